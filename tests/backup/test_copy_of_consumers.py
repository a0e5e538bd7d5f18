"""``wal copy`` from a store that is in use."""

import wal
from wal._backup import copy
from wal._cli.app import main


def test_a_copied_consumer_is_not_past_the_copied_values(tmp_path, monkeypatch):
    url, download = (tmp_path / "store").as_uri(), copy._download

    def download_and_go_on(*arguments):
        download(*arguments)
        with wal.open(url) as log, wal.consumer(url, "billing") as billing:
            log.append(b"two")
            billing.commit(billing.poll()[-1][0])

    with wal.open(url) as log, wal.consumer(url, "billing"):
        log.append(b"one")
    monkeypatch.setattr(copy, "_download", download_and_go_on)
    assert main(["copy", url, str(tmp_path / "new")]) == 0
    with wal.consumer(tmp_path / "new", "billing") as billing:
        assert billing.position <= 1

"""URLs of stores."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import wal
from support.commands import run
from support.servers import Etcd, Postgres
from wal._remote.urls import open_store
from wal.stores import MemoryStore, PostgresStore


def test_a_url_opens_the_storage(tmp_path: Path, etcd: Etcd, postgres: Postgres) -> None:
    urls = [
        f"{tmp_path.as_uri()}/with%20a%20space",
        f"etcd://{','.join(etcd.endpoints)}/by-url",
        f"{postgres.url}?log=by-url&application_name=test",
    ]
    for url in urls:
        assert not wal.exists(url)
        with wal.open_storage(url)[0] as storage:
            storage.save_entry([wal.Entry(1, b"one")])
        assert wal.exists(url)
        with wal.open_reader(url) as reader:
            assert reader.read_all().entries == [wal.Entry(1, b"one")]
    assert Path(tmp_path, "with a space", "log").is_dir()


def test_buckets_have_urls(monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("obstore")
    account = dict.fromkeys(["client_email", "private_key", "private_key_id"], "dummy")
    account |= {"gcs_base_url": "http://127.0.0.1:1", "disable_oauth": True}
    monkeypatch.setenv("GOOGLE_SERVICE_ACCOUNT_KEY", json.dumps(account))
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
    for name in "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY":
        monkeypatch.setenv(name, "dummy")
    for url in ("s3://bucket/orders", "gs://bucket/orders/eu"):
        assert open_store(url).name == url


def test_options_of_postgresql_are_passed_on() -> None:
    pytest.importorskip("psycopg")
    with pytest.raises(ValueError, match=r"connection string.*unknown"):
        open_store("postgresql://db/app?log=orders&unknown=1")
    store = open_store("postgresql:///app?log=orders&options=-c%20search_path%3Dlogs")
    assert isinstance(store, PostgresStore)
    assert store._options["options"] == "-c search_path=logs"
    assert store._options["dbname"] == "app"


def test_a_password_in_a_url_is_refused_and_not_repeated() -> None:
    for url in (
        "postgresql://user:secret@db/app?log=orders",
        "postgresql://db/app?log=orders&password=secret",
        "etcd://user:secret@10.0.0.1:2379/orders",
        "s3://key:secret@bucket/orders",
    ):
        with pytest.raises(ValueError, match="password") as caught:
            open_store(url)
        assert "secret" not in str(caught.value)


def test_incomplete_urls_say_what_is_missing() -> None:
    for url, words in {
        "s3://bucket": "s3://bucket/NAME",
        "etcd://h1:2379,h2:2379": "/NAME",
        "etcd:///orders": "etcd://HOST:PORT/NAME",
        "postgresql://db/app": "log=NAME",
        "file://host/path": "three slashes",
        "s3://bucket/orders?region=eu": "options",
        "file:///data/orders?": "%3F",
        "file:///data/orders?2": "%3F",
        "file:///data/orders#2": "%23",
        "http://example.org/orders": "Use one of",
        "data": "write file:///",
    }.items():
        with pytest.raises(ValueError, match=words):
            open_store(url)


def test_a_url_without_all_its_slashes_is_corrected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for url, correct in {"file:/tmp/x": "file:///tmp/x", "s3:/bucket/orders": "s3://bucket/orders"}.items():
        with pytest.raises(ValueError, match=f": {correct}$"):
            wal.open(url)


def test_options_for_directories_are_refused() -> None:
    with pytest.raises(TypeError, match="segment_bytes"):
        wal.open_storage(MemoryStore(), segment_bytes=4096)


def test_functions_for_directories_refuse_urls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise there would be a directory with the name ``s3:``."""
    monkeypatch.chdir(tmp_path)
    for url in "s3://bucket/orders", Path("s3://bucket/orders"):
        for call in wal.WAL.create, wal.WALReader, wal.verify, lambda url: wal.open(Path(url)):
            with pytest.raises(ValueError, match="is a URL"):
                call(url)
    assert not list(tmp_path.iterdir())


def test_only_a_reader_is_told_to_use_walreader_for_a_directory(path) -> None:
    with pytest.raises(ValueError, match="To read a local log, use WALReader"):
        wal.open_reader(str(path))
    for command in "replicate", "restore":
        code, output = run(command, path, path)
        assert code == 2 and path.resolve().as_uri() in output and "WALReader" not in output

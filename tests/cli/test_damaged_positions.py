"""A consumer's position without an intact copy is damage, wherever it is. A note among the consumers is not."""

import pickle

import pytest

import wal
from support.commands import run
from support.damage import noise, overwrite
from support.monitoring import first_object, listed, scrape
from wal._cli.commands.metrics import Collector
from wal._cli.exits import Exit

DAMAGE = {
    "empty": lambda data: b"",
    "zeros": lambda data: bytes(len(data)),
    "cut short": lambda data: data[:20],
    "only the magic": lambda data: data[:8],
    "noise": lambda data: noise(len(data)),
    "ones": lambda data: b"\xff" * 8192,
    "a word": lambda data: b"garbage",
    "an index by hand": lambda data: b"2\n",
    "a newline": lambda data: b"\n",
    "a bit of each copy": lambda data: data.replace(b"walread1", b"walread0"),
}


def fill(location):
    with wal.open(location) as log:
        log.extend([b"order"] * 5)
    for name in "billing", "search":
        wal.consumer(location, name, start=4).close()


@pytest.fixture
def log(memory):
    fill(path := memory / "log")
    return path


@pytest.fixture
def url(memory):
    return (memory / "store").as_uri()


def damage(log, how="empty"):
    file = log / "consumers" / "billing"
    file.write_bytes(DAMAGE[how](file.read_bytes()))


def follow_the_advice(location):
    wal.remove_consumer(location, "billing")
    wal.consumer(location, "billing", start=4).close()


def check_reported(location):
    code, said = run("verify", location)
    assert (code, "billing" in said, "remove_consumer" in said, "no damage" in said) == (Exit.FOUND, True, True, False)
    assert "search" not in said
    code, said = run("verify", location, "--json")
    [error] = first_object(said)["position_damage"]
    assert (code, "billing" in error, listed(location)[0]) == (Exit.FOUND, True, Exit.FOUND)


def check_healthy(location):
    assert run("verify", location)[0] == listed(location)[0] == Exit.OK


@pytest.mark.parametrize("how", DAMAGE)
def test_verify_raises_what_the_consumer_raises(log, how):
    damage(log, how)
    with pytest.raises(wal.CorruptionError) as of_consumer:
        wal.consumer(log, "billing")
    with pytest.raises(wal.CorruptionError) as of_verify:
        wal.verify(log)
    report = wal.inspect(log)
    assert report.position_damage == (report.damage,)
    assert str(report.damage) == str(of_verify.value) == str(of_consumer.value)
    assert report.damage.path == log / "consumers" / "billing"


def test_ls_and_metrics_name_the_consumer_until_it_is_restarted(log):
    collector = Collector([log])
    assert scrape(collector, "wal_problems") == 0
    damage(log)
    check_reported(log)
    status = listed(log)[1]
    [finding] = status["findings"]
    assert finding["problem"] == "Consumer billing is stuck: its position is damaged."
    assert f"wal.remove_consumer({str(log)!r}, 'billing')" in finding["next_step"]
    assert [bool(consumer["damage"]) for consumer in status["consumers"]] == [True, False]
    assert scrape(collector, "wal_problems") == 1
    follow_the_advice(log)
    check_healthy(log)
    assert scrape(collector, "wal_problems") == 0


def test_a_copy_to_a_store_is_refused_before_it_writes(log, url):
    damage(log)
    code, said = run("copy", log, url)
    assert (code, "billing" in said) == (Exit.FOUND, True)
    assert not list(log.with_name("store").rglob("[0-9]*"))
    follow_the_advice(log)
    assert run("copy", log, url)[0] == Exit.OK
    with wal.consumer(url, "billing") as consumer:
        assert consumer.position == 3


def test_the_values_are_still_backed_up_and_repaired(log):
    damage(log)
    assert run("repair", log)[0] == Exit.OK
    for command in "copy", "salvage":
        assert run(command, log, log.with_name(command))[0] == Exit.OK
        check_reported(log.with_name(command))


def test_a_replica_that_never_had_an_intact_position_is_reported(log, url):
    damage(log)
    wal.Replicator(log, url).close()
    check_reported(url)
    assert "billing" in listed(url)[1]["position_damage"][0]
    follow_the_advice(log)
    wal.Replicator(log, url).close()
    check_healthy(url)


def test_a_replica_keeps_the_last_intact_position(log, url):
    wal.Replicator(log, url).close()
    damage(log)
    wal.Replicator(log, url).close()
    check_healthy(url)
    wal.restore(url, restored := log.with_name("restored"))
    with wal.consumer(restored, "billing") as consumer:
        assert consumer.position == 3


def test_a_position_in_a_store_is_reported_and_not_copied(memory, url):
    fill(url)
    check_healthy(url)
    overwrite(max((memory / "store/consumers/billing").glob("[0-9]*")), 0, b"\xff" * 8)
    check_reported(url)
    code, said = run("copy", url, memory / "copy")
    assert (code, "billing" in said, (memory / "copy").exists()) == (Exit.FOUND, True, False)
    follow_the_advice(url)
    check_healthy(url)
    assert run("copy", url, memory / "copy")[0] == Exit.OK


@pytest.mark.parametrize("offset", [0, 4096])
def test_one_intact_copy_is_enough(log, url, offset):
    overwrite(log / "consumers" / "billing", offset, b"\xff" * 8)
    check_healthy(log)
    wal.Replicator(log, url).close()
    check_healthy(url)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("name", "text"),
    [("README", ""), ("NOTES", "Do not delete"), ("a.pid", "123"), ("notes.txt", ""), ("NOTES", "\nGrüße\r\n" * 1000)],
    ids=["readme", "words", "pid", "empty", "long"],
)
def test_a_note_among_the_consumers_is_no_damage(log, url, name, text):
    (log / "consumers" / name).write_bytes(text.encode())
    assert wal.verify(log).position_damage == ()
    check_healthy(log)
    wal.Replicator(log, url).close()
    check_healthy(url)
    assert run("copy", log, f"{url}-copy")[0] == Exit.OK


def test_a_consumer_that_is_named_like_a_note_can_be_damaged(log):
    wal.consumer(log, "export.txt").close()
    (file := log / "consumers" / "export.txt").write_bytes(DAMAGE["zeros"](file.read_bytes()))
    assert len(wal.inspect(log).position_damage) == 1


def test_a_report_that_was_pickled_without_the_field_still_works(log):
    del (report := wal.inspect(log)).position_damage
    assert pickle.loads(pickle.dumps(report)).damage is None

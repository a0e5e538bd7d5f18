"""Unions, hard states without ``committed``, and the marks on backups. ``data/4.0/make.py`` describes them."""

import json
import re
import shutil
import struct
from dataclasses import make_dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from google_crc32c import extend

import wal
from compat.released import import_script, tree, working_in, written_since
from support.frames import CRC, SNAPSHOT, STATE, frames
from support.positions import Committing, recover

samples = import_script("4.0/make.py")

pytestmark = pytest.mark.usefixtures("own_copy")

each_kind = pytest.mark.parametrize("kind", ["local", "remote"])
each_position = pytest.mark.parametrize("name", samples.POSITIONS)

POSITION = {
    "dataclass": b'{"Position":{"line":%d} }',
    "model": b'{"Position":{"committed":0,"line":%d,"__unset__":["committed"]} }',
}


@pytest.fixture(scope="module", params=written_since("4.0"))
def unpacked(request):
    """Decompress the archive only once."""
    with working_in(f"{request.param}/logs.tar.xz", "release4"):
        yield Path.cwd()


def stored(directory):
    return b"".join(data for _, data in sorted(tree(directory).items()))


def records(directory):
    segments = sorted(Path(directory).glob("*.wal"))
    return [(frame.type, frame.data, frame.ends_save) for segment in segments for frame in frames(segment)]


def values(location):
    with wal.open(location, "r") as log:
        return [value for _, value in log]


@each_kind
def test_the_members_of_a_union_in_entries_and_markers_keep_their_classes(kind):
    called, returned = b'{"Called":{"index":1,"tool":"search"}}', b'{"Returned":{"index":2,"tool":"search"}}'
    assert b'{"Retried":{"index":3,"step":%b} }' % returned in stored(f"{kind}-agent")
    assert b'{"Checkpoint":{"index":2,"history":[%b,%b]} }' % (called, returned) in stored(f"{kind}-agent")

    storage, found = wal.open_storage(samples.place("agent", kind), registry=samples.REGISTRY)
    storage.close()
    assert (found.marker, found.entries) == (samples.Checkpoint(2, tuple(samples.STEPS)), samples.LATER)


@each_kind
def test_the_members_of_a_union_in_a_state_come_from_the_snapshot(kind):
    assert b"\x81\xa8Returned\x82\xa5index\x02\xa4tool\xa6search" in stored(f"{kind}-machine")

    def no_replay(history, step):
        pytest.fail("the snapshot was not used")

    codec = wal.JSON(samples.Called, samples.Returned)
    with wal.StateMachine(samples.place("machine", kind), no_replay, samples.History(), codec=codec) as machine:
        assert machine.state.steps == samples.STEPS


@each_kind
def test_the_list_of_nested_classes_refuses_another_version(kind):
    assert b'"tool":"search"},"__droppable__":["class Called"]} }' in stored(f"{kind}-agent")

    call = wal.stored_as("Called.2")(make_dataclass("Call", [("index", int), ("tool", str)]))
    audited = make_dataclass("Audited", [("index", int), ("call", call)], bases=(wal.JSONRecord, wal.LogEntry))
    entry = samples.Called | samples.Returned | samples.Retried | audited
    registry = wal.RecordRegistry(entry=entry, snapshot=samples.Checkpoint)
    with pytest.raises(wal.WALError, match=r"holds Called, and not Called\.2"):
        wal.open_storage(samples.place("agent", kind), registry=registry)


@each_kind
@each_position
def test_a_log_whose_state_has_no_committed_takes_its_first_snapshot(kind, name):
    data, cls = stored(f"{kind}-{name}-before"), samples.POSITIONS[name]
    assert POSITION[name] % 3 in data and POSITION[name] % 3 + b"\n" not in data

    location = samples.place(f"{name}-before", kind)
    storage, found = wal.open_storage(location, registry=wal.RecordRegistry(state=cls))
    with storage:
        assert (found.snapshot, found.state, found.entries) == (None, cls(line=3), samples.ROWS)
        storage.save_snap(samples.SNAPSHOT)
    assert recover(location, cls) == (samples.SNAPSHOT, cls(line=3), samples.ROWS[2:])


@each_kind
@each_position
def test_a_state_with_the_newline_keeps_its_snapshot_even_if_its_class_gains_committed(kind, name):
    assert POSITION[name] % 3 + b"\n" in stored(f"{kind}-{name}-after")

    for cls in samples.POSITIONS[name], Committing:
        found = recover(samples.place(f"{name}-after", kind), cls)
        assert found == (samples.SNAPSHOT, cls(line=3), samples.ROWS[2:])


def test_the_crc_record_before_a_marker_shows_that_its_snapshot_is_lost():
    found = records("local-dataclass-after")
    first, second = (number for number, (type, _, _) in enumerate(found) if type == SNAPSHOT)
    repeated_state, crc = (STATE, POSITION["dataclass"] % 1 + b"\n", False), (CRC, b"", False)
    assert found[first - 2 : first + 1] == [repeated_state, crc, (SNAPSHOT, b"\x08\x01", True)]
    assert found[second - 1 : second + 1] == [crc, (SNAPSHOT, b"\x08\x02", True)]

    wal.verify("local-dataclass-after")
    Path("local-dataclass-after/0000000000000002.snap").unlink()
    with pytest.raises(wal.CorruptionError, match="A storage has saved its snapshots in"):
        wal.verify("local-dataclass-after")


def test_a_log_and_its_consumer_continue_in_a_bucket_whose_series_have_an_end():
    pytest.importorskip("obstore")
    objects = {path.relative_to("bucket").as_posix(): data for path, data in tree("bucket").items()}
    series = {key.rpartition("/")[0] for key in objects}
    assert series >= {"log", "claims", "floor", "registry", "consumers/shipper"}
    assert {objects[f"{name}/end"] for name in series} == {b"end"}

    store = wal.stores.ObjectStore("memory:///")
    for key, data in objects.items():
        store._bucket.put(key, data)
    with wal.open(store) as log:
        log.append(b"fourth")
    assert values(store) == [*samples.VALUES, b"fourth"]
    with wal.consumer(store, "shipper") as shipper:
        assert shipper.poll()[0] == (2, b"second")


def test_a_copy_in_a_store_has_the_time_of_each_value():
    parts = [struct.pack("<IQ", len(each), int(moment.timestamp()) * 10**9) for moment, each in samples.COMMITS.items()]
    assert b"".join(samples.VALUES + parts) in stored("joined")

    moments = [moment + timedelta(seconds=shift) for moment in samples.COMMITS for shift in (0, 1)]
    with wal.open(samples.url("joined"), "r") as log:
        assert [value for _, value in log] == samples.VALUES
        assert [*map(log.index_at, moments)] == [1, 3, 3, 4]


def test_a_list_with_a_copy_id_protects_the_replica_of_the_original():
    replica, copy_id = json.loads(Path("drill/is-a-copy").read_bytes())["replicas"]
    assert replica == "/backups/replica" and re.fullmatch("copy-id:[0-9a-f]{16}", copy_id)

    assert values("drill") == samples.VALUES
    with pytest.raises(wal.WALExistsError, match="this log is a copy"):
        samples.replicate("drill", "replica")


def test_only_the_copy_that_has_signed_a_replica_continues_it():
    signature = b"%08x" % extend(0, Path("drill/is-a-copy").read_bytes())
    assert re.search(b'"owner": "[0-9a-f]{16}-%b"' % signature, stored("drill-replica"))

    with pytest.raises(wal.WALExistsError, match="this log is a copy"):
        samples.replicate("other-drill", "drill-replica")
    [upload] = Path("drill").glob("copied-*")
    upload.unlink()  # now the signature is the only proof
    with wal.open("drill") as log:
        log.append(b"fourth")
    samples.replicate("drill", "drill-replica")
    wal.restore(samples.Volume("drill-replica"), "check")
    assert values("check") == [*samples.VALUES, b"fourth"]


def test_a_restored_log_does_not_create_the_missing_directory_of_its_source():
    [source] = Path("failover").glob("restored-from-*")
    assert source.read_bytes() == b"" and values("failover") == samples.VALUES

    shutil.rmtree("replica")
    with pytest.raises(wal.StoreRefusedError, match="volume is mounted"):
        samples.replicate("failover", "replica")
    source.unlink()
    samples.replicate("failover", "replica")
    assert Path("replica").is_dir()

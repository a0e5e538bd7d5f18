"""A NumPy array is stored if it comes back the same, in a model and with an own ``marshal``, and else named."""

import pickle
import re
import struct
import warnings
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import pydantic
import pytest

import wal
from wal._codec.exactness.comparison import is_same_array

np = pytest.importorskip("numpy")


class Quantity(np.ndarray):
    pass


def quantity(items, unit):
    array = np.array(items).view(Quantity)
    array.unit = unit
    return array


GRID, PAIRS = np.arange(6.0).reshape(2, 3), np.array([(1, 0.5)], [("id", "i4"), ("weight", "f4")])
SAME = {
    "flat": (np.array([0.5, 1]), np.frombuffer(struct.pack("=2d", 0.5, 1))),
    "NaN": (np.array([np.nan, 1]), np.array([np.nan, 1])),
    "empty": (np.zeros((0, 3)), np.ones((0, 3))),
    "0-d": (np.array(0.5), np.array(0.5)),
    "strided": (GRID[:, ::-2], np.array([[2.0, 0], [5, 3]])),
    "column order": (GRID.T, GRID.T.copy()),
    "big-endian": (GRID.astype(">f4"), GRID.astype(">f4")),
    "structured": (PAIRS, PAIRS.copy()),
    "objects": (np.array([[1], {"a": GRID}], object), np.array([[1], {"a": GRID.copy()}], object)),
    "strings": (np.array(["a" * 40, ""], "T"), np.array(["a" * 40, ""], "T")),
}
CHANGED = {
    "value": (np.array([1, 300]), np.array([1, 44])),
    "NaN": (np.array([np.nan, 1]), np.array([None, 1])),
    "shape": (GRID, GRID.reshape(3, 2)),
    "broadcast": (np.ones((2, 2)), np.ones(2)),
    "strided": (np.arange(4)[::2], np.arange(2)),
    "byte order": (GRID.astype(">f4"), GRID.astype(">f4").view("<f4")),
    "bits": (GRID.astype("f4"), GRID.astype("f4").view("i4")),
    "structured": (PAIRS.repeat(2), np.array([(2, 0.5)] * 2, PAIRS.dtype)),
    "objects": (np.array([[1], None], object), np.array([[2], None], object)),
    "strings": (np.array(["a" * 40, ""], "T"), np.array(["b" * 40, ""], "T")),
    "mask": (np.ma.array([1, 2], mask=[0, 1]), np.ma.array([1, 2], mask=[0, 0])),
    "masked item": (np.ma.masked, np.zeros(1)),
    "masked to plain": (np.ma.array([1, 2], mask=[0, 1]), np.array([1, 2])),
    "unit": (quantity([1, 2], "m"), quantity([1, 2], "km")),
    "items of a subclass": (quantity([1, 2], "m"), quantity([1, 3], "m")),
    "subclass to plain": (quantity([1, 2], "m"), np.array([1, 2])),
    "to a list": (np.array([1, 2]), [1, 2]),
    "from a list": ([1, 2], np.array([1, 2])),
}
SUBTLE = {  # an own format may round, and its ``==`` decides if there is only one item
    "precision": (GRID, GRID.astype("f4")),
    "native order": (GRID.astype(">f4"), GRID.astype("<f4")),
    "sign of zero": (np.array([-0.0, 1]), np.array([0.0, 1])),
    "shape of nothing": (np.zeros((0, 3)), np.zeros(0)),
    "0-d": (np.array(0.5), np.array([0.5])),
    "0-d to a float": (np.array(0.5), 0.5),
    "names": (PAIRS, PAIRS.astype([("key", "i4"), ("weight", "f4")])),
    "type of an object": (np.array([1, None]), np.array([True, None])),
    "unit of one item": (quantity([1], "m"), quantity([1], "km")),
}


def cases(table):
    return pytest.mark.parametrize(("value", "back"), table.values(), ids=table)


def save_model(value, back):
    field = Annotated[Any, pydantic.PlainValidator(lambda _: back), pydantic.PlainSerializer(lambda _: 0)]
    cls = pydantic.create_model("Sample", vector=field)
    return wal.JSON(cls).encode_many([cls.model_construct(vector=value)] * 3)


def save_entry(path, value, back, wrap=lambda each: each):
    @dataclass
    class Sample(wal.LogEntry):
        vector: Any
        index: int

        def marshal(self):
            return struct.pack("<Q?", self.index, type(self.vector) is object)

        @classmethod
        def unmarshal(cls, data):
            return cls(wrap(back), struct.unpack("<Q?", data)[0])

    with wal.WAL.create(path, registry=wal.RecordRegistry(entry=Sample)) as log:
        return log.save(None, [Sample(wrap(value), wal.NEXT)])


@cases(SAME)
def test_an_array_that_comes_back_is_saved_without_a_warning(memory, value, back):
    assert is_same_array(value, back)
    with warnings.catch_warnings(action="error"):
        assert len(save_model(value, back)) == 3
        assert save_entry(memory / "bare", value, back) == range(1, 2)
        assert save_entry(memory / "nested", value, back, lambda each: {"all": [each]}) == range(1, 2)


@cases(CHANGED | SUBTLE)
def test_a_model_names_the_array_that_would_come_back_changed(value, back):
    assert not is_same_array(value, back) and not is_same_array(back, value)
    with pytest.raises(wal.RecordTypeError, match=r"Sample\.vector") as caught:
        save_model(value, back)
    assert "truth value" not in str(caught.value)


@cases(CHANGED)
def test_an_own_marshal_that_changes_an_array_is_refused(memory, value, back):
    with pytest.raises(wal.RecordTypeError, match=r"Sample\.vector"):
        save_entry(memory, value, back)


def test_an_own_marshal_may_round_an_array_or_pickle_a_masked_one(memory):
    with pytest.warns(RuntimeWarning, match="stored rounded"):
        save_entry(memory / "rounded", GRID / 7, (GRID / 7).astype("f4"))
    masked = np.ma.array([1, 2], mask=[0, 1], fill_value=0)
    assert save_entry(memory / "masked", masked, pickle.loads(pickle.dumps(masked))) == range(1, 2)


Vector = Annotated[
    np.ndarray,
    pydantic.PlainValidator(lambda value: np.asarray(value, "f4")),
    pydantic.PlainSerializer(np.ndarray.tolist),
]


class Document(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel):
    embedding: Vector = np.zeros(2, "f4")
    index: int = wal.NEXT


def test_a_model_with_an_array_is_recovered(memory):
    registry = wal.RecordRegistry(entry=Document)
    with wal.WAL.create(memory, registry=registry) as log:
        log.save(None, [Document(embedding=[0.1, np.nan]), Document(), Document()])
    log, _, _, (first, *others) = wal.read_wal(memory, registry=registry)
    log.close()
    assert first.embedding.tobytes() == np.array([0.1, np.nan], "f4").tobytes()
    assert [(each.embedding.tolist(), "embedding" in each.model_fields_set) for each in others] == [([0, 0], False)] * 2


def test_a_state_with_an_array_is_restored_from_its_snapshot(memory):
    class Mean(pydantic.BaseModel):
        total: Vector

    def add(state, number):
        state.total = state.total + number

    with wal.StateMachine(memory, add, Mean(total=[0, 0.1]), codec=wal.JSON(int)) as machine:
        machine.update(2)
        machine.snapshot()
        machine.verify()
        expected = machine.state.total.tobytes()
    with wal.StateMachine(memory, pytest.fail, Mean(total=[]), codec=wal.JSON(int)) as machine:
        assert machine.state.total.tobytes() == expected


def test_an_upgrade_that_omits_an_array_is_refused():
    new = pydantic.create_model("Document", embedding=(Vector, np.zeros(2, "f4")))
    codec = wal.JSON(wal.stored_as("Document.2", upgrades={"Document": lambda old: {}})(new))
    with pytest.raises(wal.RecordTypeError, match=r"Document\.embedding, which its upgrade omits"):
        codec.decode(b'{"Document":{"embedding":[1.0,2.0]} }')


def test_an_array_without_a_serializer_is_told_to_get_one():
    cls = pydantic.create_model("Sample", vector=np.ndarray, __config__={"arbitrary_types_allowed": True})
    with pytest.raises(wal.RecordTypeError, match=r"Sample\.vector.* needs a serializer"):
        wal.JSON(cls).encode(cls(vector=GRID))


@pytest.mark.parametrize("default", [np.deg2rad(30), np.float32(0.1), np.int64(3), np.True_])
def test_a_default_from_numpy_is_stored_like_the_plain_value(default):
    plain = default.item()
    codec = wal.JSON(cls := pydantic.create_model("Turn", angle=(type(plain), default), name=(str, "")))
    back = codec.decode_many(codec.encode_many([cls(), cls(angle=plain), cls(name="a")]))
    assert {(type(each.angle), each.angle) for each in back} == {(type(plain), plain)}
    assert [each.model_fields_set for each in back] == [set(), {"angle"}, {"name"}]
    with pytest.raises(wal.RecordTypeError, match=r"Turn\.angle"):
        codec.encode(cls.model_construct(angle=default))
    with pytest.raises(wal.RecordTypeError, match=r"\$\.name"):
        codec.encode(cls.model_construct(name=1))


def test_a_state_must_convert_its_default_from_numpy(memory):
    def snapshot(**options):
        cls = pydantic.create_model("Turn", angle=(float, pydantic.Field(np.float32(0.1), **options)))
        with wal.StateMachine(memory, lambda *_: None, cls(), codec=wal.JSON(int)) as machine:
            machine.update(1)
            machine.snapshot()

    with pytest.raises(wal.RecordTypeError, match=r"Turn\.angle"):  # it would compute with another precision later
        snapshot()
    snapshot(validate_default=True)


def test_the_manuals_format_refuses_a_matrix_and_warns_of_rounding(memory):
    page = (Path(__file__).parents[3] / "docs/custom-format.md").read_text(encoding="utf-8")
    source = re.search(r"@dataclass\nclass Embedding.*?\n\n\n", page, re.DOTALL)[0]
    exec(source, scope := {**globals(), "Self": Any})
    cls = scope["Embedding"]
    with wal.WAL.create(memory, registry=wal.RecordRegistry(entry=cls)) as log:
        with pytest.raises(wal.RecordTypeError, match=r"Embedding\.vector"):
            log.save(None, [cls(wal.NEXT, GRID.astype("f4"))])
        with pytest.warns(RuntimeWarning, match="stored rounded"):
            log.save(None, [cls(wal.NEXT, np.array([0.1, 0.5])), cls(wal.NEXT, np.array([1, 2], ">f4"))])
        assert [each.vector[1] for each in log.entries()] == [0.5, 2]


# --------------------------------------------------------------------------------------------- arrays in a state


def state_with(load):
    """Return a class that serves as a marker and as the state of a machine."""
    vector = Annotated[
        np.ndarray,
        pydantic.PlainValidator(lambda given: load(bytes.fromhex(given)) if isinstance(given, str) else given),
        pydantic.PlainSerializer(lambda array: array.tobytes().hex(), when_used="json"),
    ]
    bases = wal.JSONRecord, wal.Snapshot, pydantic.BaseModel
    return pydantic.create_model("State", __base__=bases, index=(int, 0), vectors=(list[vector], []))


def snapshot_and_recover(path, api, cls, vectors):
    if api == "marker":
        registry = wal.RecordRegistry(snapshot=cls)
        with wal.open_storage(path, registry=registry)[0] as storage:
            storage.save_snap(cls(index=1, vectors=vectors))
        storage, recovered = wal.open_storage(path, registry=registry)
        storage.close()
        return recovered.marker.vectors
    options = {"state_codec": wal.JSON(cls)} if api == "JSON machine" else {}
    with wal.StateMachine(path, lambda state, _: setattr(state, "vectors", vectors), cls(), **options) as machine:
        machine.update(b"")
        machine.snapshot()
    with wal.StateMachine(path, lambda *_: None, cls(), **options) as machine:
        return machine.state.vectors


@pytest.mark.parametrize("api", ["marker", "machine", "JSON machine"])
def test_an_array_of_a_state_must_not_come_back_read_only(tmp_path, api):
    with pytest.raises(wal.RecordTypeError, match=r"vectors\S+ would come back read-only.*frombuffer\(data\).copy"):
        snapshot_and_recover(tmp_path / "a", api, state_with(np.frombuffer), [np.ones(2)])
    cls = state_with(lambda data: np.frombuffer(data).copy())
    [vector] = snapshot_and_recover(tmp_path / "b", api, cls, [np.ones(2)])
    vector += 1
    assert vector.tolist() == [2, 2]


def test_marshal_finds_a_read_only_array_as_a_snapshot_would():
    with pytest.raises(wal.RecordTypeError, match="read-only"):
        state_with(np.frombuffer)(vectors=[np.ones(2)]).marshal()


def test_a_codec_of_ones_own_may_return_a_read_only_array(tmp_path, caplog):
    class Own:
        def encode(self, state):
            return state["vector"].tobytes()

        def decode(self, data):
            return {"vector": np.frombuffer(data)}

    def apply(state, _):
        state["vector"] = state["vector"] + 1

    with wal.StateMachine(tmp_path, apply, {"vector": np.ones(2)}, state_codec=Own()) as machine:
        machine.update(b"")
        machine.snapshot()
        machine.verify()
    assert not caplog.records


@pytest.mark.parametrize("api", ["marker", "machine"])
def test_arrays_of_a_state_must_not_overlap(tmp_path, api):
    cls, grid = state_with(lambda data: np.frombuffer(data).copy()), GRID.copy()
    flat = np.arange(4.0)
    for number, vectors in enumerate([[flat, flat[2:]], [flat[::-1], np.ones(2), flat], [grid[0], grid[:, 1]]]):
        with pytest.raises(wal.RecordTypeError, match=r"at State.vectors\S+ and an array that overlaps it(?!.*Pickle)"):
            snapshot_and_recover(tmp_path / str(number), api, cls, vectors)
    for name, vectors in ("rows", [*grid]), ("columns", [*grid.T]):
        back = snapshot_and_recover(tmp_path / name, api, cls, vectors)
        assert [each.tolist() for each in back] == [each.tolist() for each in vectors]

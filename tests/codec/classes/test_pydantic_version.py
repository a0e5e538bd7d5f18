"""pydantic is no dependency, so the library checks its version itself."""

import pydantic
import pytest

import wal
from wal._codec.classes.libraries import check_pydantic


@pytest.fixture
def pretend_version(monkeypatch):
    check_pydantic.cache_clear()
    yield lambda version: monkeypatch.setattr(pydantic, "VERSION", version)
    check_pydantic.cache_clear()


def new_model():
    return pydantic.create_model("Put", __base__=(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel), index=int)


def new_dataclass():
    @pydantic.dataclasses.dataclass
    class Put(wal.JSONRecord, wal.LogEntry):
        index: int

    return Put


USES = {
    "record": lambda cls, path: cls(index=1).marshal(),
    "value": lambda cls, path: wal.JSON(cls).encode(cls(index=1)),
    "state": lambda cls, path: wal.StateMachine(path, lambda state, event: None, cls(index=1)).close(),
}


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("new_class", [new_model, new_dataclass])
def test_an_old_pydantic_is_refused_with_the_way_out(pretend_version, new_class, use, path):
    cls = new_class()
    pretend_version("2.13.9")
    with pytest.raises(ImportError, match=r"pydantic 2\.14 or later, not 2\.13\.9: pip install -U pydantic"):
        USES[use](cls, path)


@pytest.mark.parametrize("version", ["2.14.0b1", "2.100.0", "3.0"])
def test_a_later_pydantic_is_accepted(pretend_version, version):
    cls = new_model()
    pretend_version(version)
    assert cls.unmarshal(cls(index=1).marshal()).index == 1

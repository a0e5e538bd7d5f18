"""No example may change the state of a machine outside ``apply``."""

import sys

import pytest


@pytest.fixture(autouse=True)
def _no_state_is_changed_in_this_process(caplog):
    yield
    records = caplog.get_records("setup") + caplog.get_records("call")
    assert [record.getMessage() for record in records if getattr(record, "wal_event", "") == "state_changed"] == []


@pytest.fixture
def errors(tmp_path):
    """The file ``errors.txt``, for the standard error of child processes. It is checked after the test."""
    path = tmp_path / "errors.txt"
    with path.open("ab") as file:
        yield file
    text = path.read_text("utf-8", "replace")
    sys.stderr.write(text)  # for the report of a failed test
    assert "state was changed" not in text

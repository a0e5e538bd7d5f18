"""The example in docs/format.md is what the library writes."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

FORMAT = Path(__file__).parents[3] / "docs" / "format.md"


def test_the_documented_program_writes_the_documented_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    example = FORMAT.read_text("utf-8").split("## Example")[1]
    program = re.search(r"```python\n(.*?)```", example, re.DOTALL)
    rows = re.findall(r"^([0-9a-f]{4})  ((?:[0-9a-f]{2} ){7}[0-9a-f]{2})   ", example, re.MULTILINE)
    assert program
    monkeypatch.chdir(tmp_path)

    exec(program[1], {})

    [segment] = Path("example").glob("*.wal")
    documented = bytearray(segment.stat().st_size)
    for offset, row in rows:
        documented[int(offset, 16) : int(offset, 16) + 8] = bytes.fromhex(row)
    assert f"`{segment.name}`" in example
    assert segment.read_bytes() == documented

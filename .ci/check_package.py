#!/usr/bin/env python3
"""
Install the package outside the checkout, from the wheel in dist/ and from a git URL, and run the manual's programs.

The binary entry of custom-format.md needs no extras. Its JSON marker does, so the default marker takes its place.
"""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LOAD_EVERY_NAME = "\nfor name in [*wal.__all__, 'aio', 'stores']:\n    getattr(wal, name)\n"
REQUIRE_NO_MSGSPEC = "\nimport importlib.util\nassert importlib.util.find_spec('msgspec') is None\n"


def programs_of(name: str) -> list[str]:
    return re.findall(r"```python\n(.*?)```", (ROOT / name).read_text(encoding="utf-8"), re.DOTALL)


def check(url: str) -> None:
    with tempfile.TemporaryDirectory() as directory:

        def run(*command: str | Path) -> None:
            subprocess.run(command, cwd=directory, check=True)

        def run_program(name: str, code: str) -> None:
            print(f"{name}, from {url}:", flush=True)
            Path(directory, name).write_text(code, encoding="utf-8")
            run("env/bin/python", "-I", "-W", "error", name)

        run(sys.executable, "-m", "venv", "env")
        install = "env/bin/pip", "install", "--quiet", "--constraint", ROOT / "constraints.txt"
        run(*install, f"wal @ {url}")
        code = programs_of("docs/custom-format.md")[0].replace(", snapshot=Checkpoint", "")
        run_program("custom_format.py", code + REQUIRE_NO_MSGSPEC)

        run(*install, f"wal[json] @ {url}")
        for number, code in enumerate(programs_of("README.md"), 1):
            for _ in range(2):  # the second run recovers
                run_program(f"readme_{number}.py", code + LOAD_EVERY_NAME)


check(next((ROOT / "dist").glob("*.whl")).as_uri())
check(ROOT.as_uri().replace("file://", "git+file://"))

"""
Run the README's first example outside the checkout: from the wheel in dist/, from a git URL, and frozen by PyInstaller.
"""

import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
EXAMPLE = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)[0]
LOAD_EVERY_NAME = "\nfor name in [*wal.__all__, 'aio', 'stores']:\n    getattr(wal, name)\n"


def check(url: str, *, freeze: bool) -> None:
    with tempfile.TemporaryDirectory() as directory:

        def run(*command: str | Path) -> None:
            subprocess.run(command, cwd=directory, check=True)

        print(f"The first example, from {url}:", flush=True)
        Path(directory, "example.py").write_text(EXAMPLE + LOAD_EVERY_NAME, encoding="utf-8")
        run(sys.executable, "-m", "venv", "env")
        install = "env/bin/pip", "install", "--quiet", "--constraint", ROOT / "constraints.txt"
        run(*install, f"wal[json] @ {url}")
        run("env/bin/python", "-W", "error", "example.py")
        if freeze:
            run(*install, "pyinstaller")
            run("env/bin/pyinstaller", "--log-level", "ERROR", "example.py")
            run("dist/example/example")


check(next((ROOT / "dist").glob("*.whl")).as_uri(), freeze=True)
check(ROOT.as_uri().replace("file://", "git+file://localhost"), freeze=False)  # older pips require a host

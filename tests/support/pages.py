"""The code that the manual prints, and the examples, for tests that run them."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
EXAMPLES = {path.name: path for path in sorted((ROOT / "examples").rglob("*.py"))}


def printed(page, text):
    """Return the one piece of inline code in a page that contains a text."""
    [code] = [code for code in re.findall(r"`([^`\n]+)`", (ROOT / page).read_text("utf-8")) if text in code]
    return code


def printed_function(page, name):
    """Return the source of a function in one of a page's examples."""
    [code] = re.findall(rf"^def {name}\(.*\n(?:    .*\n)+", (ROOT / page).read_text("utf-8"), re.MULTILINE)
    return code

"""The code that the manual prints, for tests that run it."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]


def printed(page, text):
    """Return the one piece of inline code in a page that contains a text."""
    [code] = [code for code in re.findall(r"`([^`\n]+)`", (ROOT / page).read_text("utf-8")) if text in code]
    return code


def printed_function(page, name):
    """Return the source of a function in one of a page's examples."""
    [code] = re.findall(rf"^def {name}\(.*\n(?:    .*\n)+", (ROOT / page).read_text("utf-8"), re.MULTILINE)
    return code

"""
Every shell sample in the Markdown files can be pasted into zsh, the default shell of macOS.

An interactive zsh has no comments: it passes a trailing one on as arguments, and runs one on its own line as a command.
It also refuses a pattern that matches no file, such as ``.[json]``, and expands ``!`` and a leading ``=``.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGES = [*ROOT.glob("*.md"), *(page for top in ("docs", "examples", "tests") for page in (ROOT / top).rglob("*.md"))]

SAMPLE = re.compile(r"^[ >]*```(sh|bash|zsh|shell|console|text)\n(.*?)^[ >]*```", re.DOTALL | re.MULTILINE)
LITERAL = re.compile(r"""\\.|'[^']*'|"[^"!]*\"""")
SPECIAL = re.compile(r"""(^|[\s;&|])[#=]|[][*?!'"]""")


def unsafe_commands(text):
    commands = []
    for language, sample in SAMPLE.findall(text):
        has_output = language in ("console", "text")
        commands += re.findall(r"^[ >]*\$ (.*)", sample, re.MULTILINE) if has_output else sample.splitlines()
    return [command for command in commands if SPECIAL.search(LITERAL.sub("x", command))]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_page_has_no_command_that_zsh_misreads(page):
    assert unsafe_commands(page.read_text("utf-8")) == []


@pytest.mark.parametrize(
    ("command", "is_safe"),
    [
        ("make demo  # optional", False),
        ("make demo\t#optional", False),
        ("# once the log exists", False),
        ("pip install .[json]", False),
        ("rm data/*.tmp", False),
        ('echo "done!now"', False),
        ("pip install wal ==1.2", False),
        ("echo it's", False),
        ("pip install '.[json]' \"wal[cli]\"", True),
        ("make bench OPTIONS='--only \"1 Put\" # !'", True),
        ("pip install git+file://localhost/clone#egg=wal", True),
    ],
)
@pytest.mark.parametrize(
    "page", ["```sh\n{}\n```", "1. Run:\n\n   ```bash\n   {}\n   ```", "```console\n$ {}\n[1]\n```"]
)
def test_the_check_finds_what_zsh_misreads(page, command, is_safe):
    assert (unsafe_commands(page.format(command)) == []) == is_safe

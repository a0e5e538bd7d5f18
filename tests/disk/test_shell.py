"""Suggested commands survive a shell."""

import os
import subprocess

import pytest

from wal._disk.shell import is_visible, quote_windows, shell_quote


@pytest.mark.posix("bash")
@pytest.mark.parametrize("text", ["log", "R&D jobs", "it's $HOME", "注文\u3000ログ", "a\n1'\\b", "\x1b[31m\udcff"])
def test_a_quoted_argument_reaches_the_program_unchanged(text):
    assert all(map(is_visible, shell_quote(text)))
    assert subprocess.check_output(["bash", "-c", f"printf %s {shell_quote(text)}"]) == os.fsencode(text)


def test_a_path_is_not_taken_for_an_option():
    assert shell_quote("-log") == os.path.join(".", "-log")


def test_windows_uses_double_quotes():
    assert quote_windows(r"C:\logs\a") == r"C:\logs\a"
    assert quote_windows("C:\\R&D jobs\\") == r'"C:\R&D jobs\\"'

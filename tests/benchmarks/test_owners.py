"""The benchmark of takeovers and reads still runs."""

import pytest

from benchmarks import owners
from support.servers import Postgres

pytestmark = [pytest.mark.slow, pytest.mark.skipif(Postgres.missing is not None, reason=str(Postgres.missing))]


def row_of(capsys, *arguments):
    owners.main([*arguments, "--rounds", "1"])
    return capsys.readouterr().out.splitlines()[2].strip("| ").split(" | ")


def test_a_takeover_from_further_away_ends(capsys):
    row = row_of(capsys, "takeovers", "--stores", "PostgreSQL")
    assert row[:4] == ["PostgreSQL", "this, 2 ms", "this, 10 ms", "1"]
    assert row[-1] != "inf"


def test_threads_that_read_need_few_connections(capsys):
    row = row_of(capsys, "reads", "--seconds", "0.5")
    assert 1 <= int(row[-1]) <= 12

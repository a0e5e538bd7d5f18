"""The benchmark of state machines still runs."""

import pytest

from benchmarks import machine


@pytest.mark.slow
def test_every_subject_is_measured(memory, capsys):
    machine.main(memory, seconds=0, number=128)
    assert capsys.readouterr().out.count("StateMachine") == 4

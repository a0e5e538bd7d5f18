"""Logs that 1.3.4 wrote with calls that are now refused open whole, and accept saves. See ``data/1.3.4``."""

import json
from pathlib import Path

import pytest

import wal
from compat.released import import_script, working_in

samples = import_script("1.3.4/make_refused.py")

SAMPLES = [(name, host) for name, case in samples.CASES.items() for host in case.hosts]
ACCEPTED = "snapshot_without_committed"


@pytest.fixture(scope="module")
def expected():
    with working_in("1.3.4/refused.tar.xz", ""):
        expected = json.loads(Path("expected.json").read_text())
        # 1.3.4 saved this snapshot of saved entries, and then ignored it. Reading from the start is unchanged.
        markers = [samples.Total(0, 0), samples.Total(4, 40)]
        expected[f"{ACCEPTED}-plain"][0] = repr([1, 5, markers, samples.Offset(1), samples.puts(5, 5)])
        yield expected


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("name", "host"), SAMPLES)
def test_the_log_opens_as_it_did_and_can_be_continued(expected, name, host):
    ways = samples.ways_to_open(name, host)
    found = [samples.read(name, host, open_log) for open_log in ways]
    assert found == expected[f"{name}-{host}"]

    place, registry = samples.location(name, host), samples.CASES[name].registry
    commits = registry.state is samples.Vote
    with ways[0](place, registry)[0] as log:
        [first] = log.save(None, [registry.entry(wal.NEXT)])
        state = samples.Vote(9, wal.NEXT) if commits else samples.Offset(9)
        [second] = log.save(state, [registry.entry(wal.NEXT)])
    for open_log in ways:
        log, [*_, state, entries] = open_log(place, registry)
        log.close()
        assert (state.term, entries[-2:]) == (9, [registry.entry(first), registry.entry(second)])

    if commits:
        with ways[0](place, registry)[0] as log:
            log.save_snap(marker := registry.snapshot(first, 77))
        log, [*snapshots, _, entries] = ways[0](place, registry)
        log.close()
        assert repr(marker) in repr(snapshots) and entries == [registry.entry(second)]


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("name", "host"), [each for each in SAMPLES if each[0] != ACCEPTED])
def test_the_calls_that_wrote_the_log_are_refused(memory, monkeypatch, name, host):
    monkeypatch.chdir(memory)
    with pytest.raises((wal.WALError, ValueError)):
        samples.write(name, host)

"""A hard state that has no ``committed``, gains it, or loses it, and the power fails. See ``cuts`` and ``pipeline``."""

import pytest

from crash.pipeline import VERSIONS, Pipeline
from crash.powercut.cuts import cut_power
from crash.powercut.disks import why_not

pytestmark = [pytest.mark.proof, pytest.mark.skipif(bool(why_not()), reason=f"no disks to record: {why_not()}")]


@pytest.mark.parametrize("name", ["ext4", "xfs"])
@pytest.mark.parametrize("versions", VERSIONS)
def test_no_power_cut_loses_a_line_or_counts_it_twice(versions, name, recorder, ram, effort, count):
    work = Pipeline(effort(quick=3, full=7, deep=12), versions)
    runs, cuts = effort(quick=2, full=4, deep=50), effort(quick=5, full=50, deep=400)
    count(power_cuts=cut_power(recorder, ram, name, work, runs=runs, cuts=cuts))

# SPDX-License-Identifier: Apache-2.0
"""``wal verify``: scan whole logs for damage."""

from __future__ import annotations

from contextlib import closing
from dataclasses import asdict
from functools import partial
from pathlib import Path

import wal

from ..._backup.indexed import add_range, missing_ranges
from ..._backup.scan import LogScan
from ..._engine.findings import LostSavesError
from ..._engine.inspection import list_findings
from ..._locations import check_not_a_store, is_url, local_path
from ..._rows.remote import RemoteRows
from ..arguments import AsJson, LogLocations
from ..exits import Exit, for_each, report_damage
from ..monitoring.monitor import find_logs
from ..output import explain, say, say_json
from ..progress import progress_bar
from ..snapshots import explain_external_snapshots
from ..units import index_range, plural

_MAX_GAPS = 5
"""``wal salvage`` lists them all."""


def verify(paths: LogLocations, as_json: AsJson = False) -> Exit:
    """
    Check every record and snapshot of a log for damage.

    PATH may also be a directory to search for logs, or the URL of a remote log or a replica.

    A torn write left by a crash is reported too, although the next writer repairs it.

    \b
    Examples:
      wal verify events && echo "no damage"
      wal verify /var/lib/shop s3://bucket/orders
      wal verify events --json | jq ".segments[].entries"
    """

    def check(location: str) -> Exit:
        if is_url(location):
            return _verify_remote(location, as_json=as_json)
        path = Path(location)
        logs = [path] if wal.exists(path) else find_logs([path], {}) or [path]
        return for_each(logs, partial(_verify_local, as_json=as_json))

    return for_each(paths, check)


def _verify_remote(url: str, *, as_json: bool) -> Exit:
    with progress_bar("Verifying") as progress, closing(RemoteRows(url, progress=progress)) as log:
        count = log.verify()
    if as_json:
        say_json({"path": url, log.unit: count})
    else:
        say(f"{url}: no damage in {plural(count, log.unit.removesuffix('s'))}")
    return Exit.OK


def _verify_local(path: Path, *, as_json: bool) -> Exit:
    check_not_a_store(local_path(path))
    with progress_bar("Verifying") as progress:
        report = wal.inspect(path, progress=progress)
    found = list_findings(report)
    if as_json:
        lost = next((finding for finding in found if isinstance(finding, LostSavesError)), None)
        say_json(asdict(report) | ({"lost_saves": lost} if lost else {}))
    for damage in found:
        report_damage(damage)
    if any(segment.damage for segment in report.segments) and not as_json:
        _explain_loss(path)
    if not found and not as_json:
        say(f"{path}: no damage in {report.records:,} records, {report.bytes:,} bytes")
        explain_external_snapshots(path)
    return Exit.FOUND if found else Exit.OK


def _explain_loss(path: Path) -> None:
    """List the values that a damaged log has lost."""
    intact: list[range] = []
    with progress_bar("Locating losses") as progress:
        scan = LogScan(local_path(path), progress)
        if scan.kind is None:
            return
        expected = scan.expected_values()  # first, since a writer may append during the scan
        for batch in scan.batches():
            if not isinstance(batch, wal.CorruptionError):
                add_range(intact, range(batch.first, batch.first + len(batch.values)))
    if lost := missing_ranges(intact, expected):
        shown = ", ".join(map(index_range, lost[:_MAX_GAPS])) + (", ..." if len(lost) > _MAX_GAPS else "")
        kept, missing = sum(map(len, intact)), sum(map(len, lost))
        values = f"value {shown} is" if missing == 1 else f"values {shown} are"
        explain(f"{path}: {values} lost; {kept:,} of {kept + missing:,} are intact")

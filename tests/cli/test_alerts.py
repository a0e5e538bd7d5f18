"""Each alerting rule of the manual fires when it should, and only then, according to Prometheus's own tool."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import wal
from wal._cli.commands.metrics import Collector

MANUAL = (Path(__file__).parents[2] / "docs" / "operations.md").read_text("utf-8")
RULES = re.search(r"```yaml\n(.*?)```", MANUAL, re.S)[1]
LOG = {"log": "/data"}


def counter_cases(alert, name):
    """The event is at minute 100."""
    total, created = f'{name}_total{{log="/data"}}', f'{name}_created{{log="/data"}}'
    old = {total: "1x99 stale _x9 1x99", created: "0x99 stale _x9 0x99"}  # long before, and now some scrapes fail
    return [(alert, old, LOG, [5], list(range(95, 180)))] + [
        (alert, series, LOG, [105], [95, 170])
        for series in (
            {total: "0x99 1x99", created: "0x199"},
            {total: "_x100 1x99"},  # a new process, such as one with another address
            {total: "0x9 stale _x89 1x99"},  # a restart after a long outage, in multiprocess mode
            {total: "0x99 1x99", created: "0x99 6000x99"},
            {total: "1x199", created: "0x99 6000x99"},  # a restart, after the same had happened before
            {total: "2x99 1x99", created: "0x99 6000x99"},
        )
    ]


def bucket(bound):
    return f'wal_fsync_duration_seconds_bucket{{log="/data",le="{bound}"}}'


def on_host(host, *series):
    return {name.replace("}", f',instance="{host}"}}'): "1x20" for name in series}


LAST = 'wal_last_index{log="/data"}'
LAG = 'wal_replica_lag_seconds{log="/data",replica="s3"}'
SYNCS = {bucket(0.256): "0+60x9 540x20", bucket(1.024): "0+60x30", bucket("+Inf"): "0+60x30"}
DISK = {'node_filesystem_avail_bytes{mountpoint="/data"}': "1000x359 1000-3x300"}
JOBS = {'wal_jobs{log="/data",state="failed"}': "0x9 1x9", 'wal_jobs{log="/data",state="waiting"}': "5x19"}

# The alert, a value for each minute of some series, the alert's labels, and minutes at which it fires or is quiet.
CASES = [
    *counter_cases("LogFailedRecently", "wal_failures"),
    *counter_cases("TornWriteRepaired", "wal_repairs"),
    ("SlowSyncs", SYNCS, LOG, [20], [8]),
    ("LogHasProblems", {'wal_problems{log="/data"}': "0 1 0x7 1x10 0x5"}, LOG, [18], [1, 5, 22]),
    ("LogUnreadable", {'wal_unreadable{log="/data"}': "_x5 1x5 stale"}, LOG, [7], [2, 13]),
    ("DeadLetters", JOBS, LOG | {"state": "failed"}, [12], [5]),
    ("ReplicaBehind", {LAG: "0 1 60+60x10 0"}, LOG | {"replica": "s3"}, [9], [4, 13]),
    ("NoReplica", {LAG: "0x9 stale _x10 0x5"}, LOG, [17], [5, 12, 23]),
    ("NoReplica", {LAG.replace("/data", "/other"): "0x20"}, LOG, [10], [2]),
    ("NoReplica", on_host("a", LAST, LAG) | on_host("b", LAST), LOG | {"instance": "b"}, [10], [2]),
    ("NoReplica", on_host("a", LAST, LAG.replace("/data", "/other")), LOG | {"instance": "a"}, [10], [2]),
    ("NoReplica", on_host("a", LAST, LAG, LAG.replace("s3", "gs")) | on_host("b", LAST, LAG), LOG, [], [10]),
    ("DiskFullInFourHours", DISK, {"mountpoint": "/data"}, [600], [350]),
]


def test_every_rule_has_a_case():
    assert {case[0] for case in CASES} == set(re.findall(r"alert: (\w+)", RULES))


def test_the_rules_use_metrics_that_exist(memory):
    registry = pytest.importorskip("prometheus_client").CollectorRegistry()
    wal.prometheus.PrometheusObserver("orders", registry=registry)
    names = {sample.name for metric in registry.collect() for sample in metric.samples}
    names |= {metric.name for metric in Collector([memory]).collect()}
    assert set(re.findall(r"\bwal_\w+", RULES)) <= names


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed: apt-get install prometheus")
def test_the_rules_fire_when_they_should(tmp_path):
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": name, "values": values} for name, values in series.items()],
            "alert_rule_test": [
                {"alertname": alert, "eval_time": f"{at}m", "exp_alerts": [{"exp_labels": labels}] * (at in firing)}
                for at in firing + quiet
            ],
        }
        for alert, series, labels, firing, quiet in CASES
    ]
    (tmp_path / "rules.yml").write_text(RULES)
    (tmp_path / "tests.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
    done = subprocess.run(["promtool", "test", "rules", "tests.yml"], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr

# Prometheus alerting rules for wal. Replace /data with the path of your log.

groups:
  # These rules need a PrometheusObserver in the program.
  #
  # `increase` alone would miss a repair during opening, because the counter is already 1 at its first scrape. The
  # first two rules therefore have two more lines. One catches a new time series, and looks back a day to allow for
  # failed scrapes. The other catches a restart after which the counter has the same value as before, except in the
  # multiprocess mode of prometheus_client.
  - name: wal-observer
    rules:
      # This resolves 15 minutes after a failure even if the log is still stopped, because the counter does not show
      # whether the program has reopened it.
      - alert: LogFailedRecently
        expr: >
          increase(wal_failures_total[15m]) > 0
          or (wal_failures_total > 0 unless wal_failures_total == last_over_time(wal_failures_total[1d] offset 15m))
          or (wal_failures_total > 0 and time() - wal_failures_created < 15 * 60)
      - alert: TornWriteRepaired  # investigate if nothing crashed
        expr: >
          increase(wal_repairs_total[1h]) > 0
          or (wal_repairs_total > 0 unless wal_repairs_total == last_over_time(wal_repairs_total[1d] offset 1h))
          or (wal_repairs_total > 0 and time() - wal_repairs_created < 60 * 60)
      # If the observer has `etcd_names=True`, put `etcd_disk_` before the name of the metric, or this rule never fires.
      - alert: SlowSyncs
        expr: histogram_quantile(0.99, rate(wal_fsync_duration_seconds_bucket[5m])) > 0.5

  # These rules need the exporter `wal metrics`.
  - name: wal-metrics
    rules:
      - alert: LogHasProblems  # such as a stalled queue or consumer, or a lost snapshot; wal ls explains them
        expr: wal_problems > 0
        for: 5m
      - alert: LogUnreadable
        expr: wal_unreadable > 0
      - alert: DeadLetters
        expr: wal_jobs{state="failed"} > 0
      - alert: ReplicaBehind
        expr: wal_replica_lag_seconds > 300
      # A log without a replica has no lag, so only this rule notices a replicator that never started, for example
      # because its bucket is wrong or the log was rolled back. It fires for each host that has the log but no replica,
      # and also if no exporter reports the log. With several hosts, alert on `up == 0` too, to notice one exporter
      # that is down.
      - alert: NoReplica  # one rule for each log that must be backed up
        expr: >
          (wal_last_index{log="/data"} unless ignoring(replica) wal_replica_lag_seconds)
          or on(log) absent(wal_replica_lag_seconds{log="/data"})
        for: 5m
      # This allows twice a state machine's default snapshot interval, so adjust it for `snapshot_every=` or a storage.
      # It cannot fire before the first snapshot, because a log without snapshots has no snapshot metrics.
      - alert: SnapshotsStopped
        expr: >
          wal_entries_since_snapshot > 2 * clamp_min(wal_snapshot_bytes / 100, 10000)
          unless changes(wal_snapshot_index[15m]) > 0
        for: 15m
      - alert: DiskFullInFourHours
        expr: predict_linear(wal_disk_free_bytes[6h], 4 * 3600) < 0

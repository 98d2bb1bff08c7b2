# Prometheus alert rules for Millrace. docs/start/operations.md says what to do for each.
groups:
  - name: millrace
    rules:
      # Each leader reports a group's lag in its own partitions. The coordinator's total stands in on
      # a single broker, and for groups without lag. Needs the job for /metrics/partitions.
      - record: group:millrace_lag:max
        expr: max by (group) (millrace_group_total_lag or sum by (group) (millrace_group_led_lag))
      - alert: MillraceGroupFallsBehind
        expr: group:millrace_lag:max > 100000 and delta(group:millrace_lag:max[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "group {{ $labels.group }} is {{ $value }} records behind, and its lag grows"
      # One old record is enough. Leave out the groups that run only now and then.
      - alert: MillraceGroupIsLate
        expr: max by (group) (millrace_group_lag_age_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a record has waited {{ $value | humanizeDuration }} for group {{ $labels.group }}: `millrace group describe` says why"
      - alert: MillraceGroupOvertaken
        expr: max by (group) (millrace_group_deleted_offsets) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} offsets were deleted before group {{ $labels.group }} had read them"
      - alert: MillraceJobsGivenUp
        expr: increase(millrace_share_exhausted_records_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "a share group has given up jobs on {{ $labels.instance }}: the console and the log name it"
      - alert: MillraceJobsDiscarded
        expr: increase(millrace_share_discarded_records_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "workers of a group that names no dead-letter topic reject jobs on {{ $labels.instance }}: the console and the log name the group"
      - alert: MillraceJobsExpired
        expr: increase(millrace_share_deleted_records_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "unfinished jobs were deleted on {{ $labels.instance }}: the console and the log name the group"
      - alert: MillraceQueueCrowded
        expr: millrace_share_crowded_partitions > 0
        labels: {severity: warning}
        annotations:
          summary: "jobs in backoff are stopping a queue on {{ $labels.instance }}: the console and the log name the group"
      - alert: MillraceJobsWaiting
        expr: avg_over_time(millrace_share_waiting_records{reason="backoff"}[5m]) > 50
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "jobs of share groups keep failing on {{ $labels.instance }}, and wait for a retry"
      - alert: MillraceDown
        expr: up{job="millrace"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: MillraceShardDown
        expr: millrace_shard_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "shard {{ $labels.shard }} of {{ $labels.instance }} hangs, or its disk has failed"
      - alert: MillraceOfflinePartitions
        expr: max(millrace_cluster_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader that serves"
      - alert: MillraceRefusedRecords
        expr: >-
          sum by (instance, error) (rate(millrace_response_errors_total{api="Produce",
          error=~"KafkaStorageError|NotEnoughReplicas.*"}[5m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses records: {{ $labels.error }}"
      - alert: MillraceFailedPartitions
        expr: millrace_shard_failed_partitions > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas of shard {{ $labels.shard }} of {{ $labels.instance }} are damaged"
      - alert: MillraceDamagedRecords
        expr: millrace_partition_damaged_segments > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Offsets {{ $labels.offsets }} of {{ $labels.topic }}-{{ $labels.partition }} are damaged on {{ $labels.instance }}, and could not be repaired: start the replicas that are down, and read the broker's log"
      - alert: MillraceRecordsSetAside
        expr: millrace_set_aside_entries > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has set aside records that may have been acknowledged: `millrace cluster status` names them"
      # A single broker is left out: it never survives its own loss.
      - alert: MillraceSinglePointOfFailure
        expr: min by (job, of) (millrace_cluster_survives_loss and on (job, instance) sum by (job, instance) (millrace_cluster_brokers) > 1) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the loss of one {{ $labels.of }} can interrupt the cluster: `millrace cluster status` says why"
      - alert: MillraceFullDisk
        expr: millrace_disk_free_bytes < 0.1 * millrace_disk_size_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "less than a tenth of the disk of {{ $labels.instance }} is free"
      # MillraceFullDisk warns of the disk earlier.
      - alert: MillraceNearLimit
        expr: millrace_limit_used{limit!="disk_bytes"} >= millrace_limit_warning
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its limit {{ $labels.limit }}: `millrace cluster status` says what to do"
      - alert: MillraceUnderReplicatedPartitions
        expr: max(millrace_cluster_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica that is not in sync"
      - alert: MillraceQuorumWithoutLeader
        expr: max(millrace_quorum_leader) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the metadata quorum has no leader: topics and leaders cannot change"
      # Coordinators abort a transaction after transaction.max.timeout.ms, 15 minutes by default.
      # Raise this threshold with that setting.
      - alert: MillraceHangingTransaction
        expr: millrace_oldest_open_transaction_age_seconds > 1200
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "a transaction on {{ $labels.instance }} is open for over 20 minutes, and stops read_committed consumers"
      - alert: MillraceStuckCleaner
        expr: millrace_log_cleaner_uncleanable_partitions > 0 or millrace_log_cleaner_max_overdue_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact a partition, or is an hour behind max.compaction.lag.ms"
      - alert: MillraceStalledWork
        # The average, because the lag of a stalled follower also shrinks now and then.
        expr: avg_over_time(millrace_stalled_tasks[10m]) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "background work of kind {{ $labels.kind }} makes no progress on {{ $labels.instance }}"
      - alert: MillraceHeldBackTombstones
        expr: millrace_log_cleaner_held_back_partitions > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.instance }} keep expired tombstones for another replica"
      # Set the threshold to what a failover may lose. A new mirror lags until it has caught up.
      - alert: MillraceMirrorFallsBehind
        expr: max by (mirror) (millrace_mirror_lag_seconds) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source"
      - alert: MillraceMirrorProblems
        expr: sum by (mirror) (millrace_mirror_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "mirror {{ $labels.mirror }} has problems: `millrace mirror status` says what to do"
      - alert: MillraceFailingStore
        expr: millrace_tiering_store_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store: `millrace cluster status` says why"
      # Not the lag, which grows to remote.storage.upload.interval.ms when all is well.
      - alert: MillraceUploadsFallBehind
        expr: millrace_tiering_upload_overdue_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "an upload of {{ $labels.instance }} is {{ $value | humanizeDuration }} overdue, so its disk fills"
      - alert: MillraceDamagedObject
        expr: increase(millrace_tiering_damaged_objects_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found an object in the store missing or altered: its log names it"
      # Raise the threshold with remote.storage.backup.interval.ms. A new leader of the quorum reports no age
      # until its first backup.
      - alert: MillraceOldBackup
        expr: count(millrace_tiering_store_up) unless min(millrace_tiering_last_backup_age_seconds) < 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the metadata has not been backed up for 10 minutes or more"
      - alert: MillraceHangingDisk
        expr: millrace_slow_disk == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.instance }} hangs or crawls, so the broker hands its partitions to others"
      - alert: MillraceSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (instance, le)
          (rate(millrace_journal_write_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes more than 100 ms to make one batch in a hundred durable"
      - alert: MillraceBusyShard
        expr: rate(millrace_shard_busy_seconds_total[5m]) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the core of shard {{ $labels.shard }} of {{ $labels.instance }} is busy all the time"
      - alert: MillraceClientsWait
        expr: rate(millrace_shard_admission_wait_seconds_total[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "shard {{ $labels.shard }} of {{ $labels.instance }} is saturated, and holds back the clients that cost most"
      - alert: MillraceLeaseLost
        expr: increase(millrace_leases_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not renew its lease from the metadata quorum"
      - alert: MillraceOpenFiles
        expr: process_open_fds{job="millrace"} > 0.9 * process_max_fds{job="millrace"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has nearly all the files open that it may open"

# Each test has a job `bad`, for which the alert fires after 30 minutes, and a similar job `good`, for which it does not.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'quorate_raft_role{job="bad",role="leader"}', values: 0x60 }
      - { series: 'quorate_raft_role{job="down",role="leader"}', values: 1x9 stale }
      - { series: 'quorate_raft_role{job="good",instance="a",role="leader"}', values: 1x9 0x50 }
      - { series: 'quorate_raft_role{job="good",instance="b",role="leader"}', values: 0x9 1x50 }
    alert_rule_test:
      - alertname: QuorateNoLeader
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad }
            exp_annotations:
              summary: "bad has no Raft leader"
              description: "The cluster serves no requests. Start a majority of its members, and run `quorate doctor`."
          - exp_labels: { severity: critical, job: down }
            exp_annotations:
              summary: "down has no Raft leader"
              description: "The cluster serves no requests. Start a majority of its members, and run `quorate doctor`."
  - interval: 1m
    input_series:
      - { series: 'quorate_raft_role{job="bad",role="leader"}', values: 1x60 }
      - { series: 'quorate_raft_role{job="bad",role="learner"}', values: 1x60 }
      - { series: 'quorate_raft_voters{job="bad"}', values: 2x60 }
      - { series: 'quorate_raft_role{job="good",role="leader"}', values: 1x60 }
      - { series: 'quorate_raft_voters{job="good"}', values: 1x60 }
    alert_rule_test:
      - alertname: QuorateMemberMissing
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A voter of bad is missing"
              description: "The cluster tolerates fewer failures. Run `quorate cluster status`."
  - interval: 1m
    input_series:
      - { series: 'quorate_stateful_set_replicas{job="bad"}', values: 3x60 }
      - { series: 'quorate_raft_voters{job="bad"}', values: 5x60 }
      - { series: 'quorate_stateful_set_replicas{job="good"}', values: 0x20 3x40 }
      - { series: 'quorate_raft_voters{job="good"}', values: 3x60 }
    alert_rule_test:
      - alertname: QuoratePodsDifferFromVoters
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "The StatefulSet of bad has more or fewer replicas than the cluster has voters"
              description: "The cluster may tolerate fewer failures than Kubernetes assumes. Run `quorate cluster status`."
  - interval: 1m
    input_series:
      - { series: 'quorate_ready{job="bad"}', values: 0x60 }
      - { series: 'quorate_ready{job="good"}', values: 1x27 0x30 }
    alert_rule_test:
      - alertname: QuorateNotReady
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A process of bad is not ready"
              description: "Its `/readyz` has the reason."
  - interval: 1m
    input_series:
      - { series: 'quorate_raft_term{job="bad"}', values: 1+1x60 }
      - { series: 'quorate_raft_term{job="good"}', values: 1x24 2 3 4x30 }
    alert_rule_test:
      - alertname: QuorateRaftLeaderChanges
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "The Raft leader of bad changes often"
              description: "Check the network, the disks and the CPU limits with `quorate doctor`."
  - interval: 1m
    input_series:
      - { series: 'quorate_raft_peer_lag_seconds{job="bad",peer="2"}', values: 30x60 }
      - { series: 'quorate_raft_peer_lag_seconds{job="good",peer="2"}', values: 0.1x60 }
    alert_rule_test:
      - alertname: QuorateMemberLags
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, peer: "2" }
            exp_annotations:
              summary: "Node 2 of bad lags behind"
              description: "Check that it runs, and check its disk and network."
  - interval: 1m
    input_series:
      - { series: 'quorate_raft_peer_lag_seconds{job="bad",peer="11"}', values: 8x60 }
      - { series: 'quorate_raft_learner_silence_seconds{job="bad",peer="11"}', values: 0.1x60 }
      - { series: 'quorate_raft_peer_lag_seconds{job="gone",peer="11"}', values: 60x60 }
      - { series: 'quorate_raft_learner_silence_seconds{job="gone",peer="11"}', values: 60x60 }
      - { series: 'quorate_raft_peer_lag_seconds{job="good",peer="11"}', values: 0.1x60 }
      - { series: 'quorate_raft_learner_silence_seconds{job="good",peer="11"}', values: 0.1x60 }
      - { series: 'quorate_raft_peer_lag_seconds{job="voter",peer="11"}', values: 8x60 }
      - { series: 'quorate_raft_role{job="bad",role="learner"}', values: 1x60 }
      - { series: 'quorate_values_bytes{job="bad"}', values: 9e9x60 }
      - { series: 'quorate_values_node_room_bytes{job="bad"}', values: 2e9x60 }
      - { series: 'quorate_raft_role{job="good",role="learner"}', values: 1x60 }
      - { series: 'quorate_values_bytes{job="good"}', values: 9e9x60 }
      - { series: 'quorate_values_node_room_bytes{job="good"}', values: 3e9x60 }
      - { series: 'quorate_raft_role{job="voter",role="learner"}', values: 0x60 }
      - { series: 'quorate_values_bytes{job="voter"}', values: 9e9x60 }
      - { series: 'quorate_values_node_room_bytes{job="voter"}', values: 2e9x60 }
    alert_rule_test:
      - alertname: QuorateStandbyMissing
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: gone, peer: "11" }
            exp_annotations:
              summary: "The standby 11 of gone does not respond"
              description: "A failover would lose all new writes. Check that it runs, and check the network between the sites."
      - alertname: QuorateStandbyLags
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, peer: "11" }
            exp_annotations:
              summary: "The standby 11 of bad lags behind"
              description: "A failover would lose the writes within its lag. Check its disk, and the network between the sites."
      - alertname: QuorateStandbyLacksSpace
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A standby of bad has little room on its disk"
              description: "It does not limit new jobs, so it will fall behind. Enlarge its volume."
  - interval: 1m
    input_series:
      - { series: 'quorate_log_sync_seconds_bucket{job="bad",le="0.25"}', values: 0+90x60 }
      - { series: 'quorate_log_sync_seconds_bucket{job="bad",le="1.0"}', values: 0+100x60 }
      - { series: 'quorate_log_sync_seconds_bucket{job="bad",le="+Inf"}', values: 0+100x60 }
      - { series: 'quorate_log_sync_seconds_bucket{job="good",le="0.25"}', values: 0+100x60 }
      - { series: 'quorate_log_sync_seconds_bucket{job="good",le="1.0"}', values: 0+100x60 }
      - { series: 'quorate_log_sync_seconds_bucket{job="good",le="+Inf"}', values: 0+100x60 }
    alert_rule_test:
      - alertname: QuorateSlowDisk
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A disk of bad is slow"
              description: "Each command waits for a sync. Use a faster disk, or one that nothing else uses."
  - interval: 1m
    input_series:
      - { series: 'quorate_log_full_total{job="bad"}', values: 0x27 1x30 }
      - { series: 'quorate_log_full_total{job="good"}', values: 0 9x60 }
    alert_rule_test:
      - alertname: QuorateDiskFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad }
            exp_annotations:
              summary: "A disk of bad is full or nearly full"
              description: "Free space in the data directory."
  - interval: 1m
    input_series:
      - { series: 'quorate_raft_role{job="bad",role="leader"}', values: 1x60 }
      - { series: 'quorate_values_bytes{job="bad"}', values: 9e9x60 }
      - { series: 'quorate_values_room_bytes{job="bad"}', values: 2e9x30 0x30 }
      - { series: 'quorate_raft_role{job="good",role="leader"}', values: 1x60 }
      - { series: 'quorate_values_bytes{job="good"}', values: 9e9x60 }
      - { series: 'quorate_values_room_bytes{job="good"}', values: 3e9x60 }
      - { series: 'quorate_raft_role{job="follower",role="leader"}', values: 0x60 }
      - { series: 'quorate_values_bytes{job="follower"}', values: 9e9x60 }
      - { series: 'quorate_values_room_bytes{job="follower"}', values: 0x60 }
      - { series: 'quorate_raft_role{job="unlimited",role="leader"}', values: 1x60 }
      - { series: 'quorate_values_bytes{job="unlimited"}', values: 0x60 }
      - { series: 'quorate_values_room_bytes{job="unlimited"}', values: Inf+0x60 }
    alert_rule_test:
      - alertname: QuorateRoomNearlyUsed
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "bad has little room for new jobs on its disks"
              description: "Add workers, shorten the retention, or enlarge the volumes."
      - alertname: QuorateNoRoom
        eval_time: 30m
        exp_alerts: []
      - alertname: QuorateNoRoom
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad }
            exp_annotations:
              summary: "bad rejects new jobs, because a disk is full"
              description: "Workers can still finish jobs. Run `quorate doctor`, which names the node."
  - interval: 1m
    input_series:
      - { series: 'quorate_log_time_offset_seconds{job="bad"}', values: 3600x60 }
      - { series: 'quorate_log_time_offset_seconds{job="behind"}', values: -3600x60 }
      - { series: 'quorate_log_time_offset_seconds{job="good"}', values: 2x60 }
    alert_rule_test:
      - alertname: QuorateLogTimeWrong
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "The log time of bad differs from the wall clock"
              description: "Delays, deadlines and schedules are wrong. Run `quorate doctor`, which says when this ends."
          - exp_labels: { severity: warning, job: behind }
            exp_annotations:
              summary: "The log time of behind differs from the wall clock"
              description: "Delays, deadlines and schedules are wrong. Run `quorate doctor`, which says when this ends."
  - interval: 1m
    input_series:
      - { series: 'quorate_values_damaged_total{job="bad"}', values: 0x27 1x30 }
      - { series: 'quorate_values_damaged_total{job="good"}', values: 0 1x60 }
    alert_rule_test:
      - alertname: QuorateDataDamaged
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A disk of bad has damaged stored data"
              description: "Run `quorate doctor`, and check that disk. The log of the process names the file."
  - interval: 1m
    input_series:
      - { series: 'quorate_state_bytes{job="bad"}', values: 90x60 }
      - { series: 'quorate_state_bytes_max{job="bad"}', values: 100x60 }
      - { series: 'quorate_state_bytes{job="good"}', values: 70x60 }
      - { series: 'quorate_state_bytes_max{job="good"}', values: 100x60 }
    alert_rule_test:
      - alertname: QuorateMemoryNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "bad will soon reject new data"
              description: "Let the backlog shrink, shorten the retention, or give all replicas more memory."
  - interval: 1m
    input_series:
      - { series: 'quorate_election_capacity_used_ratio{job="bad",limit="sessions"}', values: 0.9x60 }
      - { series: 'quorate_queue_capacity_used_ratio{job="good",limit="queues"}', values: 0.5x60 }
    alert_rule_test:
      - alertname: QuorateCapacityNearlyUsed
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, limit: sessions }
            exp_annotations:
              summary: "bad is near its limit on sessions"
              description: "Delete what is no longer used, or start another cluster."
  - interval: 1m
    input_series:
      - { series: 'quorate_snapshot_failures_total{job="bad"}', values: 0+1x60 }
      - { series: 'quorate_snapshot_failures_total{job="good"}', values: 3x60 }
    alert_rule_test:
      - alertname: QuorateSnapshotFails
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A replica of bad cannot store snapshots"
              description: "Its log grows until the disk is full. The log of the process has the reason."
  - interval: 1m
    input_series:
      - { series: 'quorate_backup_failures_total{job="bad"}', values: 0+1x60 }
      - { series: 'quorate_backup_failures_total{job="good"}', values: 0x27 1x30 }
    alert_rule_test:
      - alertname: QuorateBackupFails
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "The backups of bad fail"
              description: "The log of the Raft leader has the reason."
  - interval: 1m
    input_series:
      - { series: 'quorate_peer_refused_total{job="bad"}', values: 0+9x60 }
      - { series: 'quorate_peer_refused_total{job="good"}', values: 0x27 1x30 }
    alert_rule_test:
      - alertname: QuoratePeerRejected
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A replica of bad rejects a peer"
              description: "Its log has the reason, such as a certificate, a new disk or a version."
  - interval: 1m
    input_series:
      - { series: 'quorate_certificate_expiry_timestamp_seconds{job="bad"}', values: 500000x60 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{job="good"}', values: 700000x60 }
    alert_rule_test:
      - alertname: QuorateCertificateExpires
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "A certificate of bad expires within a week"
              description: "Replace the file, which needs no restart."
  - interval: 1m
    input_series:
      - { series: 'quorate_reload_rejected{job="bad"}', values: 1x60 }
      - { series: 'quorate_reload_rejected{job="good"}', values: 0x60 }
    alert_rule_test:
      - alertname: QuorateReloadRejected
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "bad cannot use a changed file"
              description: "The previous content stays in use. The log has the reason."
  - interval: 1m
    input_series:
      - { series: 'quorate_metrics_aggregated{job="bad"}', values: 1x60 }
      - { series: 'quorate_queue_aggregated_queues{job="bad",state="active"}', values: 2x60 }
      - { series: 'quorate_metrics_aggregated{job="good"}', values: 0x60 }
      - { series: 'quorate_metrics_aggregated{job="idle"}', values: 1x60 }
      - { series: 'quorate_queue_aggregated_queues{job="idle",state="active"}', values: 0x60 }
    alert_rule_test:
      - alertname: QuorateMetricsAggregated
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad }
            exp_annotations:
              summary: "bad has too many objects for separate metrics"
              description: "Alerts and autoscalers see some objects only as the sum `*`. Raise QUORATE_METRICS_OBJECTS_MAX."
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="q",state="ready"}', values: 0+60x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="good",queue="paused",state="ready"}', values: 0+60x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="good",queue="busy",state="ready"}', values: 0+60x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="good",queue="failover",state="ready"}', values: 0+60x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="q",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="paused",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="busy",state="leased"}', values: 1x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="failover",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="q"}', values: 7x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="paused"}', values: 7x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="busy"}', values: 7x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="failover"}', values: 7x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="failover",instance="new"}', values: 0+1x60 }
      - { series: 'quorate_queue_waiting{job="good",queue="paused",reason="paused"}', values: 1x60 }
      - { series: 'quorate_queue_waiting{job="bad",queue="q",reason="no_worker"}', values: 1x60 }
    alert_rule_test:
      - alertname: QuorateQueueStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad, queue: q }
            exp_annotations:
              summary: "No job of queue q starts"
              description: "Run `quorate why 'q'`."
  # The jobs die at their deadlines before they are old.
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="q",state="ready"}', values: 30x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="q",state="ready"}', values: 6x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="new",state="ready"}', values: _x27 6x30 }
      - { series: 'quorate_queue_jobs{job="good",queue="busy",state="ready"}', values: 6x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="q",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="new",state="leased"}', values: _x27 0x30 }
      - { series: 'quorate_queue_jobs{job="good",queue="busy",state="leased"}', values: 1x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="q"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="new"}', values: _x27 0x30 }
      - { series: 'quorate_queue_leases_total{job="good",queue="busy"}', values: 7x60 }
    alert_rule_test:
      - alertname: QuorateQueueStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad, queue: q }
            exp_annotations:
              summary: "No job of queue q starts"
              description: "Run `quorate why 'q'`."
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="q",state="ready"}', values: 1000x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="good",queue="q",state="delayed"}', values: 1000x60 }
    alert_rule_test:
      - alertname: QuorateQueueFallsBehind
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, queue: q }
            exp_annotations:
              summary: "Jobs of queue q wait for more than 15 minutes"
              description: "Add workers, or run `quorate why 'q'`."
  # Each of these backlogs has its own alert, and more workers would not help.
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="q",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="q",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="q"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="bad",queue="q",reason="memory"}', values: 1x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="r",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="r",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="r"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="bad",queue="r",reason="disk"}', values: 1x60 }
    alert_rule_test:
      - alertname: QuorateLeasesRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad, reason: memory }
            exp_annotations:
              summary: "bad starts no jobs, because its memory is full"
              description: "More workers do not help. Run `quorate doctor`, and give the replicas more memory."
          - exp_labels: { severity: critical, job: bad, reason: disk }
            exp_annotations:
              summary: "bad starts no jobs, because its disk is full"
              description: "More workers do not help. Run `quorate doctor`, and give the replicas more disk."
      - alertname: QuorateQueueStuck
        eval_time: 30m
        exp_alerts: []
      - alertname: QuorateQueueFallsBehind
        eval_time: 30m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="q",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="q",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="q"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="bad",queue="q",reason="dead_letters"}', values: 1x60 }
      - { series: 'quorate_queue_waiting{job="good",queue="q",reason="dead_letters"}', values: 1x10 0x50 }
    alert_rule_test:
      - alertname: QuorateDeadLettersWait
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, queue: q }
            exp_annotations:
              summary: "Dead letters wait in queue q"
              description: "Run `quorate queue causes 'q'`, then return them to their queues or cancel them."
      - alertname: QuorateQueueStuck
        eval_time: 30m
        exp_alerts: []
      - alertname: QuorateQueueFallsBehind
        eval_time: 30m
        exp_alerts: []
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="q",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="q",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="q"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="bad",queue="q",reason="moved"}', values: 1x60 }
      - { series: 'quorate_queue_finished_total{job="bad",queue="q",state="cancelled"}', values: 0+100x5 500x55 }
      - { series: 'quorate_queue_waiting{job="bad",queue="*",reason="moved"}', values: 1x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="*",state="leased"}', values: 3x60 }
      - { series: 'quorate_queue_finished_total{job="bad",queue="*",state="cancelled"}', values: 0+1x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="good",queue="copying",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="copying",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="copying"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="good",queue="copying",reason="moved"}', values: 1x60 }
      - { series: 'quorate_queue_finished_total{job="good",queue="copying",state="cancelled"}', values: 0+100x60 }
      - { series: 'quorate_queue_oldest_job_age_seconds{job="good",queue="running",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="running",state="leased"}', values: 1x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="running"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="good",queue="running",reason="moved"}', values: 1x60 }
    alert_rule_test:
      - alertname: QuorateJobsInMovedQueue
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad, queue: q }
            exp_annotations:
              summary: "Jobs wait in queue q, which has moved to another cluster"
              description: "They do not run here. Switch their producer, and repeat `quorate queue move 'q'`."
          - exp_labels: { severity: critical, job: bad, queue: "*" }
            exp_annotations:
              summary: "Jobs wait in queue *, which has moved to another cluster"
              description: "They do not run here. Switch their producer, and repeat `quorate queue move '*'`."
      - alertname: QuorateQueueStuck
        eval_time: 30m
        exp_alerts: []
      - alertname: QuorateQueueFallsBehind
        eval_time: 30m
        exp_alerts: []
  # Dead letters in the sum neither hide the backlog of another queue, nor count as one.
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_oldest_job_age_seconds{job="bad",queue="*",state="ready"}', values: 1000+60x60 }
      - { series: 'quorate_queue_jobs{job="bad",queue="*",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="bad",queue="*"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="bad",queue="*",reason="dead_letters"}', values: 1x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="*",state="leased"}', values: 0x60 }
      - { series: 'quorate_queue_leases_total{job="good",queue="*"}', values: 7x60 }
      - { series: 'quorate_queue_waiting{job="good",queue="*",reason="dead_letters"}', values: 1x60 }
      - { series: 'quorate_queue_jobs{job="good",queue="*",state="ready"}', values: 6x60 }
    alert_rule_test:
      - alertname: QuorateQueueStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad, queue: "*" }
            exp_annotations:
              summary: "No job of queue * starts"
              description: "Run `quorate why '*'`."
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_limit_used_ratio{job="bad",queue="q",limit="max_jobs"}', values: 0.9x60 }
      - { series: 'quorate_queue_limit_used_ratio{job="good",queue="q",limit="concurrency"}', values: 1x60 }
    alert_rule_test:
      - alertname: QuorateQueueNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, queue: q, limit: max_jobs }
            exp_annotations:
              summary: "Queue q is near its max_jobs"
              description: "It will reject new jobs. Add workers, or raise the limit."
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_finished_total{job="bad",queue="q",state="dead"}', values: 0x27 1x30 }
      - { series: 'quorate_queue_finished_total{job="good",queue="q",state="completed"}', values: 0+9x60 }
    alert_rule_test:
      - alertname: QuorateJobsDie
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, queue: q }
            exp_annotations:
              summary: "Jobs of queue q have died"
              description: "Run `quorate queue causes 'q'`, or that command for its dead-letter queue."
  - interval: 1m
    input_series:
      - { series: 'quorate_queue_attempts_total{job="bad",queue="q",outcome="lost"}', values: 0+5x60 }
      - { series: 'quorate_queue_attempts_total{job="bad",queue="q",outcome="completed"}', values: 0+5x60 }
      - { series: 'quorate_queue_attempts_total{job="good",queue="q",outcome="failed"}', values: 0+1x60 }
      - { series: 'quorate_queue_attempts_total{job="good",queue="q",outcome="completed"}', values: 0+9x60 }
    alert_rule_test:
      - alertname: QuorateAttemptsFail
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, queue: q }
            exp_annotations:
              summary: "More than a quarter of the attempts in queue q fail"
              description: "Run `quorate queue causes 'q'`, and check the workers."
  - interval: 1m
    input_series:
      - { series: 'quorate_election_terms_total{job="bad",election="e"}', values: 0+1x60 }
      - { series: 'quorate_election_terms_total{job="good",election="e"}', values: 1x24 2 3 4x30 }
      - { series: 'quorate_election_terms_total{job="good",election="*"}', values: 0+9x60 }
    alert_rule_test:
      - alertname: QuorateElectionFlaps
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, election: e }
            exp_annotations:
              summary: "The leader of election e changes too often"
              description: "Look at the causes of the losses, and at the renewal margin."
  - interval: 1m
    input_series:
      - { series: 'quorate_election_holders{job="bad",election="e"}', values: 0x60 }
      - { series: 'quorate_election_holders{job="good",election="e"}', values: 1x29 0 1x30 }
    alert_rule_test:
      - alertname: QuorateElectionVacant
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, election: e }
            exp_annotations:
              summary: "Election e has no leader"
              description: "Start a candidate, or run `quorate election get e`."
  - interval: 1m
    input_series:
      - { series: 'quorate_scatter_replica_latency_seconds{job="bad",fanout="f",shard="a",replica="1",statistic="average"}', values: 0.02x60 }
      - { series: 'quorate_scatter_replica_latency_seconds{job="bad",fanout="f",shard="b",replica="1",statistic="average"}', values: 0.02x60 }
      - { series: 'quorate_scatter_replica_latency_seconds{job="bad",fanout="f",shard="c",replica="1",statistic="average"}', values: 0.3x60 }
      - { series: 'quorate_scatter_replica_latency_seconds{job="good",fanout="f",shard="a",replica="1",statistic="average"}', values: 0.02x60 }
      - { series: 'quorate_scatter_replica_latency_seconds{job="good",fanout="f",shard="b",replica="1",statistic="average"}', values: 0.02x60 }
      - { series: 'quorate_scatter_replica_latency_seconds{job="good",fanout="f",shard="b",replica="2",statistic="average"}', values: 0.3x60 }
    alert_rule_test:
      - alertname: QuorateShardSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, fanout: f, shard: c }
            exp_annotations:
              summary: "Shard c of f is much slower than the others"
              description: "All its replicas are slow, so hedges do not help. Split the shard, or add replicas."
  - interval: 1m
    input_series:
      - { series: 'quorate_scatter_replica_health{job="bad",fanout="f",shard="a",replica="1",health="healthy"}', values: 0x60 }
      - { series: 'quorate_scatter_replica_health{job="good",fanout="f",shard="a",replica="1",health="healthy"}', values: 0x60 }
      - { series: 'quorate_scatter_replica_health{job="good",fanout="f",shard="a",replica="2",health="healthy"}', values: 1x60 }
    alert_rule_test:
      - alertname: QuorateShardDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: bad, fanout: f, shard: a }
            exp_annotations:
              summary: "Shard a of f has no healthy replica"
              description: "Responses fail or lack this shard. Read the logs of its leaves."
  - interval: 1m
    input_series:
      - { series: 'quorate_scatter_requests_total{job="bad",fanout="f",verdict="partial"}', values: 0+10x60 }
      - { series: 'quorate_scatter_requests_total{job="bad",fanout="f",verdict="complete"}', values: 0+90x60 }
      - { series: 'quorate_scatter_requests_total{job="good",fanout="f",verdict="failed"}', values: 0+1x60 }
      - { series: 'quorate_scatter_requests_total{job="good",fanout="f",verdict="complete"}', values: 0+99x60 }
      - { series: 'quorate_scatter_requests_total{job="good",fanout="f",verdict="rejected"}', values: 0+50x60 }
    alert_rule_test:
      - alertname: QuorateResponsesIncomplete
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: bad, fanout: f }
            exp_annotations:
              summary: "More than 5% of the responses of f are partial or fail"
              description: "Look at the latency and the health of the replicas."

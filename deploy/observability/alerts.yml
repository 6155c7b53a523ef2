# Alert rules for Prometheus. Each cluster needs its own value of the label `job`. Adjust the thresholds to your workload.
# `promtool test rules alerts.test.yml` tests them.
groups:
  - name: quorate-cluster
    rules:
      # If all replicas are down, they have no series. The rule therefore remembers a cluster for a day.
      - alert: QuorateNoLeader
        expr: |
          group by (job) (last_over_time(quorate_raft_role{role="leader"}[1d]))
          unless max by (job) (quorate_raft_role{role="leader"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no Raft leader"
          description: "The cluster serves no requests. Start a majority of its members, and run `quorate doctor`."
      - alert: QuorateMemberMissing
        expr: count by (job) (quorate_raft_role{role=~"leader|follower"} == 1) < max by (job) (quorate_raft_voters)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A voter of {{ $labels.job }} is missing"
          description: "The cluster tolerates fewer failures. Run `quorate cluster status`."
      - alert: QuoratePodsDifferFromVoters
        expr: (max by (job) (quorate_stateful_set_replicas) > 0) != max by (job) (quorate_raft_voters)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The StatefulSet of {{ $labels.job }} has more or fewer replicas than the cluster has voters"
          description: "The cluster may tolerate fewer failures than Kubernetes assumes. Run `quorate cluster status`."
      - alert: QuorateNotReady
        expr: quorate_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A process of {{ $labels.job }} is not ready"
          description: "Its `/readyz` has the reason."
      - alert: QuorateRaftLeaderChanges
        expr: max by (job) (changes(quorate_raft_term[15m])) > 4
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The Raft leader of {{ $labels.job }} changes often"
          description: "Check the network, the disks and the CPU limits with `quorate doctor`."
      - alert: QuorateMemberLags
        expr: max by (job, peer) (quorate_raft_peer_lag_seconds) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.peer }} of {{ $labels.job }} lags behind"
          description: "Check that it runs, and check its disk and network."
      - alert: QuorateStandbyMissing
        expr: max by (job, peer) (quorate_raft_learner_silence_seconds) > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.peer }} of {{ $labels.job }} does not respond"
          description: "A failover would lose all new writes. Check that it runs, and check the network between the sites."
      - alert: QuorateStandbyLags
        expr: max by (job, peer) (quorate_raft_peer_lag_seconds and quorate_raft_learner_silence_seconds <= 10) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.peer }} of {{ $labels.job }} lags behind"
          description: "A failover would lose the writes within its lag. Check its disk, and the network between the sites."
      - alert: QuorateStandbyLacksSpace
        expr: |
          quorate_values_node_room_bytes < clamp_min(quorate_values_bytes / 4, 128 * 1024 * 1024)
          and ignoring (role) quorate_raft_role{role="learner"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A standby of {{ $labels.job }} has little room on its disk"
          description: "It does not limit new jobs, so it will fall behind. Enlarge its volume."
      - alert: QuorateLogTimeWrong
        expr: max by (job) (abs(quorate_log_time_offset_seconds)) >= 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The log time of {{ $labels.job }} differs from the wall clock"
          description: "Delays, deadlines and schedules are wrong. Run `quorate doctor`, which says when this ends."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.job }} is slow"
          description: "Each command waits for a sync. Use a faster disk, or one that nothing else uses."
      - alert: QuorateDiskFull
        expr: increase(quorate_log_full_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.job }} is full or nearly full"
          description: "Free space in the data directory."
      # Only the Raft leader knows the disks of all members.
      - alert: QuorateRoomNearlyUsed
        expr: |
          max by (job) (
            quorate_values_room_bytes < clamp_min(quorate_values_bytes / 4, 128 * 1024 * 1024)
            and ignoring (role) quorate_raft_role{role="leader"} == 1
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has little room for new jobs on its disks"
          description: "Add workers, shorten the retention, or enlarge the volumes."
      # Workers free some room between the rejections, so the rule remembers a minute.
      - alert: QuorateNoRoom
        expr: |
          max by (job) (
            min_over_time(quorate_values_room_bytes[1m]) == 0
            and ignoring (role) quorate_raft_role{role="leader"} == 1
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} rejects new jobs, because a disk is full"
          description: "Workers can still finish jobs. Run `quorate doctor`, which names the node."
      - alert: QuorateDataDamaged
        expr: increase(quorate_values_damaged_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.job }} has damaged stored data"
          description: "Run `quorate doctor`, and check that disk. The log of the process names the file."
      - alert: QuorateMemoryNearlyFull
        expr: max by (job) (quorate_state_bytes / quorate_state_bytes_max) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} will soon reject new data"
          description: "Let the backlog shrink, shorten the retention, or give all replicas more memory."
      - alert: QuorateCapacityNearlyUsed
        expr: max by (job, limit) (quorate_queue_capacity_used_ratio or quorate_election_capacity_used_ratio) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is near its limit on {{ $labels.limit }}"
          description: "Delete what is no longer used, or start another cluster."
      - alert: QuorateSnapshotFails
        expr: increase(quorate_snapshot_failures_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A replica of {{ $labels.job }} cannot store snapshots"
          description: "Its log grows until the disk is full. The log of the process has the reason."
      - alert: QuorateBackupFails
        expr: sum by (job) (increase(quorate_backup_failures_total[5m])) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backups of {{ $labels.job }} fail"
          description: "The log of the Raft leader has the reason."
      - alert: QuoratePeerRejected
        expr: increase(quorate_peer_refused_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A replica of {{ $labels.job }} rejects a peer"
          description: "Its log has the reason, such as a certificate, a new disk or a version."
      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.job }} expires within a week"
          description: "Replace the file, which needs no restart."
      - alert: QuorateReloadRejected
        expr: quorate_reload_rejected == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} cannot use a changed file"
          description: "The previous content stays in use. The log has the reason."
      # Idle queues need no series of their own.
      - alert: QuorateMetricsAggregated
        expr: |
          max by (job) (
            quorate_metrics_aggregated
            unless ignoring (state) quorate_queue_aggregated_queues{state="active"} == 0
          ) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has too many objects for separate metrics"
          description: "Alerts and autoscalers see some objects only as the sum `*`. Raise QUORATE_METRICS_OBJECTS_MAX."
  - name: quorate-work-queue
    rules:
      - alert: QuorateQueueStuck
        # Jobs with short deadlines never become old, so it also counts if some job was ready all the time.
        # The queue `*` is a sum, whose age leaves out paused queues and dead letters.
        expr: |
          (
            max by (job, queue) (quorate_queue_oldest_job_age_seconds{state="ready"}) > 5 * 60
            or (
              min by (job, queue) (min_over_time(quorate_queue_jobs{queue!="*",state="ready"}[5m])) > 0
              and max by (job, queue) (quorate_queue_jobs{state="ready"} offset 5m) > 0
            )
          )
          and sum by (job, queue) (increase(quorate_queue_leases_total[5m])) == 0
          and max by (job, queue) (quorate_queue_jobs{state="leased"}) == 0
          unless max by (job, queue) (quorate_queue_waiting{queue!="*",reason=~"paused|moved|rate|dead_letters|memory|disk"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No job of queue {{ $labels.queue }} starts"
          description: "Run `quorate why '{{ $labels.queue }}'`."
      - alert: QuorateQueueFallsBehind
        expr: |
          max by (job, queue) (quorate_queue_oldest_job_age_seconds{state="ready"}) > 15 * 60
          unless max by (job, queue) (quorate_queue_waiting{queue!="*",reason=~"paused|moved|dead_letters|memory|disk"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Jobs of queue {{ $labels.queue }} wait for more than 15 minutes"
          description: "Add workers, or run `quorate why '{{ $labels.queue }}'`."
      - alert: QuorateLeasesRefused
        expr: max by (job, reason) (quorate_queue_waiting{reason=~"memory|disk"}) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} starts no jobs, because its {{ $labels.reason }} is full"
          description: "More workers do not help. Run `quorate doctor`, and give the replicas more {{ $labels.reason }}."
      # A move waits for the running jobs, and cancels each job that it has copied. The sum `*` leaves out such queues.
      - alert: QuorateJobsInMovedQueue
        expr: |
          max by (job, queue) (quorate_queue_waiting{reason="moved"}) == 1
          unless sum by (job, queue) (increase(quorate_queue_finished_total{queue!="*",state="cancelled"}[5m])) > 0
          unless max by (job, queue) (quorate_queue_jobs{queue!="*",state="leased"}) > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Jobs wait in queue {{ $labels.queue }}, which has moved to another cluster"
          description: "They do not run here. Switch their producer, and repeat `quorate queue move '{{ $labels.queue }}'`."
      - alert: QuorateDeadLettersWait
        expr: max by (job, queue) (quorate_queue_waiting{reason="dead_letters"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Dead letters wait in queue {{ $labels.queue }}"
          description: "Run `quorate queue causes '{{ $labels.queue }}'`, then return them to their queues or cancel them."
      - alert: QuorateQueueNearlyFull
        expr: max by (job, queue, limit) (quorate_queue_limit_used_ratio{limit!="concurrency"}) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Queue {{ $labels.queue }} is near its {{ $labels.limit }}"
          description: "It will reject new jobs. Add workers, or raise the limit."
      - alert: QuorateJobsDie
        expr: sum by (job, queue) (increase(quorate_queue_finished_total{state="dead"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Jobs of queue {{ $labels.queue }} have died"
          description: "Run `quorate queue causes '{{ $labels.queue }}'`, or that command for its dead-letter queue."
      - alert: QuorateAttemptsFail
        expr: |
          sum by (job, queue) (rate(quorate_queue_attempts_total{outcome=~"failed|lost|stalled"}[5m]))
          / sum by (job, queue) (rate(quorate_queue_attempts_total[5m])) > 0.25
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "More than a quarter of the attempts in queue {{ $labels.queue }} fail"
          description: "Run `quorate queue causes '{{ $labels.queue }}'`, and check the workers."
  - name: quorate-leader-election
    rules:
      - alert: QuorateElectionFlaps
        expr: sum by (job, election) (increase(quorate_election_terms_total{election!="*"}[15m])) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The leader of election {{ $labels.election }} changes too often"
          description: "Look at the causes of the losses, and at the renewal margin."
      - alert: QuorateElectionVacant
        expr: max by (job, election) (quorate_election_holders) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Election {{ $labels.election }} has no leader"
          description: "Start a candidate, or run `quorate election get {{ $labels.election }}`."
  - name: quorate-scatter-gather
    rules:
      - alert: QuorateShardSlow
        expr: |
          min by (job, fanout, shard) (avg_over_time(quorate_scatter_replica_latency_seconds{statistic="average"}[2m])) > 0.05
          > on (job, fanout) group_left () 3 * quantile by (job, fanout) (
            0.25, min by (job, fanout, shard) (avg_over_time(quorate_scatter_replica_latency_seconds{statistic="average"}[2m]))
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.fanout }} is much slower than the others"
          description: "All its replicas are slow, so hedges do not help. Split the shard, or add replicas."
      - alert: QuorateShardDown
        expr: sum by (job, fanout, shard) (quorate_scatter_replica_health{health="healthy"}) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.fanout }} has no healthy replica"
          description: "Responses fail or lack this shard. Read the logs of its leaves."
      - alert: QuorateResponsesIncomplete
        expr: |
          sum by (job, fanout) (rate(quorate_scatter_requests_total{verdict=~"partial|failed"}[5m]))
          / sum by (job, fanout) (rate(quorate_scatter_requests_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 5% of the responses of {{ $labels.fanout }} are partial or fail"
          description: "Look at the latency and the health of the replicas."

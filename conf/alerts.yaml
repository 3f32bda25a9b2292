# Prometheus alerting rules for Trireme. "critical" is meant to page, and "warning" to open a ticket.
#
# Each runbook_url is a path in Trireme's manual. Replace the part before the # with the address of your copy.
#
# A group is identified by job, namespace, cluster and node_id, so scrape all its nodes in one job. If your
# Prometheus adds a cluster label of its own, Trireme's becomes exported_cluster; the rules accept both.
# RocketMQ exports some of the same metrics, but without a peer_id, which is why the rules select on that label.
groups:
  - name: trireme-availability
    rules:
      # A follower that is caught up has a leader, even if Prometheus cannot scrape that leader.
      - alert: TriremeNoLeader
        expr: |
          max by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_raft_ready) == 0
          unless (
            max by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_raft_caught_up) == 1
            unless max by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_raft_leader) == 1
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.node_id }} has no leader and serves no clients.
          runbook_url: docs/troubleshooting.md#there-is-no-leader

      # The lookback also notices targets that service discovery has dropped, which have no "up" series.
      - alert: TriremeGroupDown
        expr: |
          group by (job, namespace, cluster, exported_cluster, node_id) (last_over_time(rocketmq_raft_ready[1d]))
          unless group by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_raft_ready)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No node of group {{ $labels.node_id }} reports metrics.
          runbook_url: docs/troubleshooting.md#a-group-reports-no-metrics

      # Name servers remember a group until it is retired, even one that Prometheus has forgotten or never scraped.
      - alert: TriremeGroupMissing
        expr: |
          min by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_namesrv_group_missing) == 1
          unless on (job, namespace, cluster, exported_cluster, node_id) ALERTS{alertname="TriremeGroupDown"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The name servers have lost all nodes of group {{ $labels.node_id }}.
          runbook_url: docs/troubleshooting.md#a-group-is-missing

      - alert: TriremeMetricsMissing
        expr: absent(rocketmq_raft_ready)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Prometheus scrapes no Trireme node, so the other alerts cannot fire.
          runbook_url: docs/troubleshooting.md#a-group-reports-no-metrics

      # Either the leader gets no response from the node, or Prometheus gets none while it does from other nodes.
      # A node that the leader no longer lists has been removed.
      - alert: TriremeNodeDown
        expr: |
          group by (job, namespace, cluster, exported_cluster, node_id, peer_id) (
            label_replace(
              rocketmq_raft_peer_connected == 0 and ignoring (peer) rocketmq_raft_ready == 1,
              "peer_id", "$1", "peer", "(.*)"
            )
            or (
              last_over_time(rocketmq_raft_ready[1d])
              unless on (job, namespace, cluster, exported_cluster, node_id, peer_id) rocketmq_raft_ready
              and on (job, namespace, cluster, exported_cluster, node_id) rocketmq_raft_ready
              unless (
                last_over_time(rocketmq_raft_ready[1d])
                and on (job, namespace, cluster, exported_cluster, node_id) rocketmq_raft_peer_connected
                unless on (job, namespace, cluster, exported_cluster, node_id, peer_id)
                  label_replace(rocketmq_raft_peer_connected, "peer_id", "$1", "peer", "(.*)")
              )
            )
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} is not responding to its leader or to
            Prometheus.
          runbook_url: docs/troubleshooting.md#a-node-is-not-responding

      # The leader's own judgment. For a leader too old to report it, the share of followers that are connected, caught
      # up and able to vote. A standalone node has none.
      - alert: TriremeMajorityAtRisk
        expr: |
          min by (job, namespace, cluster, exported_cluster, node_id) (
            rocketmq_raft_failures_survived < 1 and rocketmq_raft_voters > 1 and rocketmq_raft_ready == 1
          )
          or avg by (job, namespace, cluster, exported_cluster, node_id) (
            (
              rocketmq_raft_peer_connected
              unless on (job, namespace, cluster, exported_cluster, node_id, peer) label_replace(
                rocketmq_raft_caught_up == 0 or rocketmq_raft_fenced == 1, "peer", "$1", "peer_id", "(.*)"
              )
              or 0 * rocketmq_raft_peer_connected
            )
            and ignoring (peer) rocketmq_raft_ready == 1
            unless ignoring (peer) rocketmq_raft_failures_survived
          ) <= 0.5
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.node_id }} cannot tolerate another failure.
          runbook_url: docs/troubleshooting.md#the-majority-is-at-risk

      - alert: TriremeFollowerBehind
        expr: |
          rocketmq_raft_caught_up == 0
          unless (rocketmq_raft_fenced == 1 or rocketmq_raft_halted == 1)
          and on (job, namespace, cluster, exported_cluster, node_id) rocketmq_raft_ready == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} is behind its leader and serves no clients.
          runbook_url: docs/troubleshooting.md#a-follower-lags

      - alert: TriremeNodeFenced
        expr: rocketmq_raft_fenced == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.peer_id }} of group {{ $labels.node_id }} is fenced and cannot vote.
          runbook_url: docs/troubleshooting.md#a-node-is-fenced

      - alert: TriremeNodeHalted
        expr: rocketmq_raft_halted == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.peer_id }} of group {{ $labels.node_id }} has stopped applying entries.
          runbook_url: docs/troubleshooting.md#a-node-has-halted

      - alert: TriremeNodeRestarting
        expr: |
          changes(
            max by (job, namespace, cluster, exported_cluster, node_id, peer_id) (rocketmq_start_time_seconds)[30m:30s]
          ) > 3
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} restarted {{ $value }} times in 30 minutes.
          runbook_url: docs/troubleshooting.md#a-node-exited

      # Only the leader's term counts. A rolling restart changes it up to four times.
      - alert: TriremeLeaderFlapping
        expr: |
          changes(
            max by (job, namespace, cluster, exported_cluster, node_id) (
              rocketmq_raft_term and rocketmq_raft_ready == 1
            )[15m:15s]
          ) > 6
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.node_id }} changed its leader {{ $value }} times in 15 minutes.
          runbook_url: docs/troubleshooting.md#the-leader-keeps-changing

      # Errors that the client caused, such as an oversized message or a missing permission, have other codes.
      - alert: TriremeSendsFailing
        expr: |
          sum by (job, namespace, cluster, exported_cluster, node_id) (rate(rocketmq_rpc_latency_milliseconds_count{
            peer_id!="", request_code=~"send_(batch_)?message.*",
            response_code=~"system_error|system_busy|service_not_available"
          }[3m]))
          / sum by (job, namespace, cluster, exported_cluster, node_id) (rate(rocketmq_rpc_latency_milliseconds_count{
            peer_id!="", request_code=~"send_(batch_)?message.*"
          }[3m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Group {{ $labels.node_id }} fails {{ $value | humanizePercentage }} of its sends.
          runbook_url: docs/troubleshooting.md#sends-fail-or-are-slow

      - alert: TriremeSendsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, namespace, cluster, exported_cluster, node_id, le) (
            rate(rocketmq_rpc_latency_milliseconds_bucket{peer_id!="", request_code=~"send_(batch_)?message.*"}[5m])
          )) > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 send latency of group {{ $labels.node_id }} is {{ $value | printf "%.0f" }} ms.
          runbook_url: docs/troubleshooting.md#sends-fail-or-are-slow

  - name: trireme-storage
    rules:
      - alert: TriremeDiskFull
        expr: rocketmq_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.peer_id }} of group {{ $labels.node_id }} rejects sends for lack of disk space.
          runbook_url: docs/troubleshooting.md#the-disk-is-full

      # By default, retention holds usage at 75% if it can, and deletes consumed messages early once most disks exceed 85%.
      - alert: TriremeDiskFilling
        expr: 1 - rocketmq_disk_available_bytes / rocketmq_disk_total_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The disk of node {{ $labels.peer_id }} of group {{ $labels.node_id }} is {{ $value | humanizePercentage }}
            full.
          runbook_url: docs/troubleshooting.md#the-disk-is-filling-up

      - alert: TriremeDiskSlow
        expr: histogram_quantile(0.99, rate(rocketmq_storage_fsync_latency_milliseconds_bucket[5m])) > 500
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The p99 fsync latency of node {{ $labels.peer_id }} of group {{ $labels.node_id }} is
            {{ $value | printf "%.0f" }} ms.
          runbook_url: docs/troubleshooting.md#the-disk-is-slow

      - alert: TriremeLogDamaged
        expr: rocketmq_storage_damaged_bytes > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} cannot repair {{ $value | humanize1024 }}B of
            its log.
          runbook_url: docs/troubleshooting.md#the-log-is-damaged

      # The second half covers a repair at startup, before the first scrape.
      - alert: TriremeLogRepaired
        expr: |
          increase(rocketmq_storage_repaired_total[1h]) > 0
          or rocketmq_storage_repaired_total > 0 and time() - rocketmq_start_time_seconds < 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} repaired damage in its log; its disk may be
            failing.
          runbook_url: docs/troubleshooting.md#the-log-is-damaged

      - alert: TriremeIndexWritesFailing
        expr: rocketmq_storage_unwritten_bytes > 16 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} cannot write its consume queues or its key
            index.
          runbook_url: docs/troubleshooting.md#the-indexes-cannot-be-written

      - alert: TriremeBucketUnreadable
        expr: rocketmq_bucket_up == 0 or rocketmq_bucket_damaged_objects > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} cannot read its bucket, or some of the objects.
          runbook_url: docs/troubleshooting.md#the-bucket-fails

      # A backlog that shrinks is left alone, such as that of a group which has just got its bucket.
      - alert: TriremeUploadsBehind
        expr: |
          min_over_time(rocketmq_bucket_backlog_bytes[5m]) >= rocketmq_bucket_backlog_bytes offset 5m > 0
          and increase(rocketmq_bucket_errors_total[5m]) > 0
          or min_over_time(rocketmq_bucket_backlog_bytes[5m]) > rocketmq_bucket_backlog_bytes offset 15m > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} has {{ $value | humanize1024 }}B waiting to be
            uploaded.
          runbook_url: docs/troubleshooting.md#the-bucket-fails

  - name: trireme-consumers
    rules:
      # Only the leader reports lag. The range keeps the alert active across a failover.
      - alert: TriremeConsumerLagging
        expr: |
          max by (job, namespace, cluster, exported_cluster, node_id, consumer_group, topic) (
            last_over_time(rocketmq_consumer_lag_latency_milliseconds{peer_id!="", is_system="false"}[2m])
          ) / 1000 > 15 * 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Consumer group {{ $labels.consumer_group }} is {{ $value | humanizeDuration }} behind on topic
            {{ $labels.topic }} in group {{ $labels.node_id }}.
          runbook_url: docs/troubleshooting.md#a-consumer-group-is-behind

      # increase() would miss the first dead letter, which creates the series, and the series moves with the
      # leader. So subtract the group's earlier count, which is 0 if a leader was scraped and reported none.
      - alert: TriremeDeadLetters
        expr: |
          max by (job, namespace, cluster, exported_cluster, node_id, consumer_group) (
            last_over_time(rocketmq_send_to_dlq_messages_total{peer_id!=""}[5m])
          ) - (
            max by (job, namespace, cluster, exported_cluster, node_id, consumer_group) (
              last_over_time(rocketmq_send_to_dlq_messages_total{peer_id!=""}[5m] offset 1h)
            )
            or 0 * max by (job, namespace, cluster, exported_cluster, node_id, consumer_group) (
              last_over_time(rocketmq_send_to_dlq_messages_total{peer_id!=""}[5m])
            )
            and on (job, namespace, cluster, exported_cluster, node_id)
              max_over_time(rocketmq_raft_ready[5m] offset 1h) == 1
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Consumer group {{ $labels.consumer_group }} has {{ $value | humanize }} new dead letters in group
            {{ $labels.node_id }}.
          runbook_url: docs/troubleshooting.md#messages-go-to-the-dead-letter-topic

      # The first deletion creates the series, so a new series counts as an increase.
      - alert: TriremeUnreadMessagesDeleted
        expr: |
          group by (job, namespace, cluster, exported_cluster, node_id, consumer_group, topic) (
            increase(rocketmq_consumer_deleted_unread_messages_total[1h]) > 0
            or rocketmq_consumer_deleted_unread_messages_total
            unless last_over_time(rocketmq_consumer_deleted_unread_messages_total[5m] offset 55m)
          )
        labels: {severity: warning}
        annotations:
          summary: >-
            Retention deleted messages of topic {{ $labels.topic }} that consumer group {{ $labels.consumer_group }}
            had not read, in group {{ $labels.node_id }}.
          runbook_url: docs/troubleshooting.md#retention-deleted-unread-messages

  # The nodes report their registrations, so the first two rules also cover name servers that are not scraped.
  - name: trireme-routing
    rules:
      - alert: TriremeGroupUnregistered
        expr: |
          max by (job, namespace, cluster, exported_cluster, node_id) (
            rocketmq_broker_registered and ignoring (namesrv) rocketmq_raft_ready == 1
          ) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No name server knows the leader of group {{ $labels.node_id }}.
          runbook_url: docs/troubleshooting.md#clients-have-no-route-or-cannot-connect

      - alert: TriremeGroupClosed
        expr: |
          group by (job, namespace, cluster, exported_cluster, node_id, kind) (
            rocketmq_alarms_by_kind{kind=~"writePermWiped|brokerPermission"} > 0
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.node_id }} is closed to producers or consumers ({{ $labels.kind }}).
          runbook_url: docs/troubleshooting.md#a-group-is-closed

      - alert: TriremeNameServerDown
        expr: min by (job, namespace, cluster, exported_cluster, node_id, namesrv) (rocketmq_broker_registered) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Nodes of group {{ $labels.node_id }} cannot register with name server {{ $labels.namesrv }}.
          runbook_url: docs/troubleshooting.md#a-name-server-is-down

      - alert: TriremeProxyDown
        expr: up == 0 and on (job, namespace, instance) last_over_time(rocketmq_proxy_response_bytes[1d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Proxy {{ $labels.instance }} is not responding.
          runbook_url: docs/troubleshooting.md#a-proxy-is-down

      - alert: TriremeAllProxiesDown
        expr: |
          group by (job, namespace, cluster) (last_over_time(rocketmq_proxy_response_bytes[1d]))
          unless group by (job, namespace, cluster) (rocketmq_proxy_response_bytes)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No proxy of job {{ $labels.job }} reports metrics.
          runbook_url: docs/troubleshooting.md#a-proxy-is-down

      # If the group has no leader at all, TriremeNoLeader is the alert to act on.
      # A proxy knows only the group's name. If several groups share it, all of them must have a leader.
      - alert: TriremeProxyHasNoLeader
        expr: |
          rocketmq_proxy_leader == 0 and on (node_id) rocketmq_raft_ready == 1
          unless on (node_id) ALERTS{alertname=~"Trireme(NoLeader|GroupDown)"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Proxy {{ $labels.instance }} cannot find the leader of group {{ $labels.node_id }}.
          runbook_url: docs/troubleshooting.md#a-proxy-cannot-find-the-leader

  - name: trireme-maintenance
    rules:
      - alert: TriremeCertificateExpiring
        expr: rocketmq_tls_certificate_left_seconds < 14 * 86400 >= 2 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate of node {{ $labels.peer_id }} of group {{ $labels.node_id }} expires in
            {{ $value | humanizeDuration }}.
          runbook_url: docs/troubleshooting.md#a-certificate-is-about-to-expire

      - alert: TriremeCertificateExpiryImminent
        expr: rocketmq_tls_certificate_left_seconds < 2 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            The certificate of node {{ $labels.peer_id }} of group {{ $labels.node_id }} expires within two days, or
            has expired.
          runbook_url: docs/troubleshooting.md#a-certificate-is-about-to-expire

      # A hold is normal while no higher level is available, since it then waits for the next upgrade.
      - alert: TriremeUpgradeNotFinalized
        expr: |
          min by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_raft_supported_feature_level)
          > max by (job, namespace, cluster, exported_cluster, node_id) (rocketmq_raft_feature_level)
          and on (job, namespace, cluster, exported_cluster, node_id) rocketmq_raft_feature_level_held == 1
        for: 7d
        labels: {severity: warning}
        annotations:
          summary: Group {{ $labels.node_id }} was upgraded a week ago, but its feature level is still held.
          runbook_url: docs/troubleshooting.md#an-upgrade-was-not-finalized

      # The threshold suits a daily backup. A node forgets the last read when it restarts, so look back for a week.
      - alert: TriremeBackupStale
        expr: |
          time() - max by (job, namespace, cluster, exported_cluster, node_id) (
            max_over_time((time() - rocketmq_backup_last_read_age_seconds)[7d:5m])
          ) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: No backup has read from group {{ $labels.node_id }} for {{ $value | humanizeDuration }}.
          runbook_url: docs/troubleshooting.md#the-backup-is-stale

      # Catches the alarms that have no rule of their own. It stays quiet while another alert explains them.
      - alert: TriremeNodeAlarm
        expr: |
          rocketmq_alarms > 0
          unless rocketmq_alarms
            <= sum without (kind, severity) (rocketmq_alarms_by_kind{kind=~"writePermWiped|brokerPermission"})
          unless on (job, namespace, cluster, exported_cluster, node_id) (
            ALERTS{alertname=~"Trireme(NoLeader|Node(Down|Fenced|Halted)|FollowerBehind)"}
            or ALERTS{alertname=~"Trireme(UnreadMessagesDeleted|NameServerDown)"}
          )
          unless on (job, namespace, cluster, exported_cluster, node_id, peer_id)
            ALERTS{alertname=~"Trireme(DiskFull|LogDamaged|IndexWritesFailing|BucketUnreadable|Certificate.+)"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Node {{ $labels.peer_id }} of group {{ $labels.node_id }} has an alarm; trireme admin status shows it.
          runbook_url: docs/troubleshooting.md#a-node-raises-an-alarm

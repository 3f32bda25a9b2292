# Unit tests of the alerting rules, for `promtool test rules`.
#
# Most scenarios hold one group in trouble and others that are near misses. Each lists every alert that fires, so an
# alert for a near miss, or a second alert for the same trouble, fails the test. Series have one sample per minute.
rule_files: [../../conf/alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a group has no leader, while groups of the same name elsewhere have one
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{job="j", namespace="a", cluster="k8s", exported_cluster="c", node_id="g", peer_id="n0"}', values: 1 0x5}
      - {series: 'rocketmq_raft_ready{job="k", namespace="a", cluster="k8s", exported_cluster="c", node_id="g", peer_id="n0"}', values: 1x6}
      - {series: 'rocketmq_raft_ready{job="j", namespace="b", cluster="k8s", exported_cluster="c", node_id="g", peer_id="n0"}', values: 1x6}
      - {series: 'rocketmq_raft_ready{job="j", namespace="a", cluster="eks", exported_cluster="c", node_id="g", peer_id="n0"}', values: 1x6}
      - {series: 'rocketmq_raft_ready{job="j", namespace="a", cluster="k8s", exported_cluster="d", node_id="g", peer_id="n0"}', values: 1x6}
      - {series: 'rocketmq_raft_ready{job="j", namespace="a", cluster="k8s", exported_cluster="c", node_id="h", peer_id="n0"}', values: 1x6}
    alert_rule_test:
      - {eval_time: 1m, alertname: TriremeNoLeader}
      - eval_time: 2m
        alertname: TriremeNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: j, namespace: a, cluster: k8s, exported_cluster: c, node_id: g}
            exp_annotations:
              summary: Group g has no leader and serves no clients.
              runbook_url: docs/troubleshooting.md#there-is-no-leader

  - name: a leader that is not scraped differs from one that is not ready
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="hidden", peer_id="n0"}', values: 1 stale}
      - {series: 'rocketmq_raft_ready{node_id="hidden", peer_id="n1"}', values: 0x10}
      - {series: 'rocketmq_raft_caught_up{node_id="hidden", peer_id="n1"}', values: 1x10}
      - {series: 'rocketmq_raft_ready{node_id="stuck", peer_id="n0"}', values: 0x10}
      - {series: 'rocketmq_raft_leader{node_id="stuck", peer_id="n0"}', values: 1x10}
      - {series: 'rocketmq_raft_caught_up{node_id="stuck", peer_id="n1"}', values: 1x10}
    promql_expr_test:
      - eval_time: 10m
        expr: &firing count without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeNodeDown", severity="warning", node_id="hidden", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeNoLeader", severity="critical", node_id="stuck"}'}

  - name: a rolling restart with new addresses, followed by a failover, fires nothing
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0", instance="old0"}', values: 1x6 stale}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n1", instance="old1"}', values: 0x3 stale}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n2", instance="old2"}', values: 0 stale}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0", instance="new0"}', values: _x9 0x3 1x32}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n1", instance="new1"}', values: _x6 0 1x4 0x33}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n2", instance="new2"}', values: _x3 0x42}
      - {series: 'rocketmq_raft_peer_connected{node_id="g", peer_id="n0", instance="old0", peer="n1"}', values: 1x3 0 0 1 stale}
      - {series: 'rocketmq_raft_peer_connected{node_id="g", peer_id="n0", instance="old0", peer="n2"}', values: 1 0 0 1x3 stale}
      - {series: 'rocketmq_raft_caught_up{node_id="g", peer_id="n2", instance="new2"}', values: _x3 0 1x41}
      - {series: 'rocketmq_raft_term{node_id="g", peer_id="n0", instance="old0"}', values: 1x6 stale}
      - {series: 'rocketmq_raft_term{node_id="g", peer_id="n1", instance="new1"}', values: _x6 1 2x5 3x32}
      - {series: 'rocketmq_raft_term{node_id="g", peer_id="n0", instance="new0"}', values: _x9 2x3 3x32}
      - {series: 'rocketmq_start_time_seconds{node_id="g", peer_id="n0", instance="old0"}', values: 0x6 stale}
      - {series: 'rocketmq_start_time_seconds{node_id="g", peer_id="n0", instance="new0"}', values: _x9 540x36}
      - {series: 'rocketmq_alarms{node_id="g", peer_id="n0", instance="old0"}', values: 0 1x5 stale}
    promql_expr_test:
      - {eval_time: 45m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
    alert_rule_test:
      - {eval_time: 45m, alertname: TriremeMetricsMissing}

  - name: whole groups vanish, without an up series
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{namespace="a", node_id="g", peer_id="n0"}', values: 1 stale}
      - {series: 'rocketmq_raft_ready{namespace="b", node_id="g", peer_id="n0"}', values: 1x10 stale}
    alert_rule_test:
      - {eval_time: 2m, alertname: TriremeGroupDown}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeGroupDown", severity="critical", namespace="a", node_id="g"}'}

  - name: a follower stays down, in a group of three and in one of five
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="three", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="three", peer_id="n0", peer="n1"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="three", peer_id="n0", peer="n2"}', values: 0x30}
      - {series: 'rocketmq_alarms{node_id="three", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_ready{node_id="five", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="five", peer_id="n0", peer="n1"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="five", peer_id="n0", peer="n2"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="five", peer_id="n0", peer="n3"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="five", peer_id="n0", peer="n4"}', values: 0x30}
      - {series: 'rocketmq_raft_ready{node_id="standalone", peer_id="n0"}', values: 1x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: TriremeNodeDown}
      - {eval_time: 29m, alertname: TriremeMajorityAtRisk}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeNodeDown", severity="warning", node_id="three", peer_id="n2"}'}
          - {value: 1, labels: '{alertname="TriremeNodeDown", severity="warning", node_id="five", peer_id="n4"}'}
          - {value: 1, labels: '{alertname="TriremeMajorityAtRisk", severity="critical", node_id="three"}'}

  - name: a node that Prometheus no longer finds is down unless it was removed
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x10}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n1"}', values: 0 stale}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n4"}', values: 0 stale}
      - {series: 'rocketmq_raft_peer_connected{node_id="g", peer_id="n0", peer="n1"}', values: 1x10}
      - {series: 'rocketmq_raft_peer_connected{node_id="g", peer_id="n0", peer="n4"}', values: 1 stale}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeNodeDown", severity="warning", node_id="g", peer_id="n1"}'}

  - name: a connected follower is behind, fenced or halted
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="behind", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="behind", peer_id="n0", peer="n1"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="behind", peer_id="n0", peer="n2"}', values: 1x30}
      - {series: 'rocketmq_raft_caught_up{node_id="behind", peer_id="n2"}', values: 0x30}
      - {series: 'rocketmq_raft_ready{node_id="fenced", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="fenced", peer_id="n0", peer="n1"}', values: 1x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="fenced", peer_id="n0", peer="n2"}', values: 1x30}
      - {series: 'rocketmq_raft_caught_up{node_id="fenced", peer_id="n1"}', values: 0x20 1x9}
      - {series: 'rocketmq_raft_fenced{node_id="fenced", peer_id="n1"}', values: 1x30}
      - {series: 'rocketmq_raft_ready{node_id="halted", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_caught_up{node_id="halted", peer_id="n1"}', values: 1 0x29}
      - {series: 'rocketmq_raft_halted{node_id="halted", peer_id="n1"}', values: 0x1 1x28}
    alert_rule_test:
      - {eval_time: 1m, alertname: TriremeNodeHalted}
      - {eval_time: 9m, alertname: TriremeFollowerBehind}
      - {eval_time: 14m, alertname: TriremeNodeFenced}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeFollowerBehind", severity="warning", node_id="behind", peer_id="n2"}'}
          - {value: 1, labels: '{alertname="TriremeMajorityAtRisk", severity="critical", node_id="behind"}'}
          - {value: 1, labels: '{alertname="TriremeNodeFenced", severity="warning", node_id="fenced", peer_id="n1"}'}
          - {value: 1, labels: '{alertname="TriremeMajorityAtRisk", severity="critical", node_id="fenced"}'}
          - {value: 1, labels: '{alertname="TriremeNodeHalted", severity="critical", node_id="halted", peer_id="n1"}'}

  - name: leaders change and nodes restart
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="flapping", peer_id="n0"}', values: 1x10}
      - {series: 'rocketmq_raft_term{node_id="flapping", peer_id="n0"}', values: 1+1x10}
      - {series: 'rocketmq_start_time_seconds{node_id="flapping", peer_id="n1"}', values: 0+60x10}
      # One long election, and a node that campaigns without disturbing the leader.
      - {series: 'rocketmq_raft_ready{node_id="stable", peer_id="n0"}', values: 1x10}
      - {series: 'rocketmq_raft_term{node_id="stable", peer_id="n0"}', values: 1 20x9}
      - {series: 'rocketmq_raft_ready{node_id="stable", peer_id="n1"}', values: 0x10}
      - {series: 'rocketmq_raft_term{node_id="stable", peer_id="n1"}', values: 20+9x10}
    alert_rule_test:
      - {eval_time: 3m, alertname: TriremeNodeRestarting}
      - {eval_time: 6m, alertname: TriremeLeaderFlapping}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeLeaderFlapping", severity="warning", node_id="flapping"}'}
          - {value: 1, labels: '{alertname="TriremeNodeRestarting", severity="warning", node_id="flapping", peer_id="n1"}'}

  - name: sends fail or are slow
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="bad", peer_id="n0"}', values: 1x15}
      - series: rocketmq_rpc_latency_milliseconds_count{node_id="bad", peer_id="n0", request_code="send_message_v2", response_code="success"}
        values: 0+90x15
      - series: rocketmq_rpc_latency_milliseconds_count{node_id="bad", peer_id="n0", request_code="send_batch_message", response_code="system_busy"}
        values: 0+10x15
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="bad", peer_id="n0", request_code="send_message", le="1000"}', values: 0+90x15}
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="bad", peer_id="n0", request_code="send_message", le="2000"}', values: 0+100x15}
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="bad", peer_id="n0", request_code="send_message", le="+Inf"}', values: 0+100x15}
      # One failover, a client's own errors, and long polls.
      - series: rocketmq_rpc_latency_milliseconds_count{node_id="good", peer_id="n0", request_code="send_message", response_code="system_error"}
        values: 0x9 500x5
      - series: rocketmq_rpc_latency_milliseconds_count{node_id="good", peer_id="n0", request_code="send_message", response_code="no_permission"}
        values: 0+100x15
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="good", peer_id="n0", request_code="pull_message", le="3000"}', values: 0x15}
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="good", peer_id="n0", request_code="pull_message", le="+Inf"}', values: 0+9x15}
    alert_rule_test:
      - {eval_time: 5m, alertname: TriremeSendsFailing}
      - {eval_time: 10m, alertname: TriremeSendsSlow}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeSendsFailing", severity="critical", node_id="bad"}'}
          - {value: 1, labels: '{alertname="TriremeSendsSlow", severity="warning", node_id="bad"}'}

  - name: the disk of n0 is in trouble, and that of n1 is just within the limits
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{peer_id="n2"}', values: 1x20}
      - {series: 'rocketmq_disk_full{peer_id="n0"}', values: 1x20}
      - {series: 'rocketmq_disk_full{peer_id="n1"}', values: 0x20}
      - {series: 'rocketmq_disk_total_bytes{peer_id="n0"}', values: 100x20}
      - {series: 'rocketmq_disk_total_bytes{peer_id="n1"}', values: 100x20}
      - {series: 'rocketmq_disk_available_bytes{peer_id="n0"}', values: 19x20}
      - {series: 'rocketmq_disk_available_bytes{peer_id="n1"}', values: 21x20}
      - {series: 'rocketmq_storage_fsync_latency_milliseconds_bucket{peer_id="n0", le="500"}', values: 0+980x20}
      - {series: 'rocketmq_storage_fsync_latency_milliseconds_bucket{peer_id="n0", le="1000"}', values: 0+1000x20}
      - {series: 'rocketmq_storage_fsync_latency_milliseconds_bucket{peer_id="n0", le="+Inf"}', values: 0+1000x20}
      - {series: 'rocketmq_storage_fsync_latency_milliseconds_bucket{peer_id="n1", le="500"}', values: 0+995x20}
      - {series: 'rocketmq_storage_fsync_latency_milliseconds_bucket{peer_id="n1", le="1000"}', values: 0+1000x20}
      - {series: 'rocketmq_storage_fsync_latency_milliseconds_bucket{peer_id="n1", le="+Inf"}', values: 0+1000x20}
      - {series: 'rocketmq_storage_damaged_bytes{peer_id="n0"}', values: 4096x20}
      - {series: 'rocketmq_storage_damaged_bytes{peer_id="n1"}', values: 0x17 4096x2}
      - {series: 'rocketmq_storage_repaired_total{peer_id="n0"}', values: 0x5 1x14}
      - {series: 'rocketmq_storage_repaired_total{peer_id="n1"}', values: 3x5 0x14}
      - {series: 'rocketmq_storage_unwritten_bytes{peer_id="n0"}', values: 20000000x20}
      - {series: 'rocketmq_storage_unwritten_bytes{peer_id="n1"}', values: 16000000x20}
    alert_rule_test:
      - {eval_time: 0m, alertname: TriremeDiskFull}
      - {eval_time: 4m, alertname: TriremeLogDamaged}
      - {eval_time: 4m, alertname: TriremeIndexWritesFailing}
      - {eval_time: 5m, alertname: TriremeLogRepaired}
      - {eval_time: 9m, alertname: TriremeDiskFilling}
      - {eval_time: 9m, alertname: TriremeDiskSlow}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeDiskFull", severity="critical", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeDiskFilling", severity="warning", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeDiskSlow", severity="warning", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeLogDamaged", severity="critical", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeLogRepaired", severity="warning", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeIndexWritesFailing", severity="warning", peer_id="n0"}'}

  - name: the bucket fails, or its backlog is stuck or grows
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{peer_id="n2"}', values: 1x30}
      - {series: 'rocketmq_bucket_up{peer_id="n0"}', values: 0x30}
      - {series: 'rocketmq_bucket_up{peer_id="n2"}', values: 1x27 0x2}
      - {series: 'rocketmq_bucket_damaged_objects{peer_id="n1"}', values: 1x30}
      - {series: 'rocketmq_bucket_backlog_bytes{peer_id="n0"}', values: 100x30}
      - {series: 'rocketmq_bucket_backlog_bytes{peer_id="n1"}', values: 100+1x30}
      - {series: 'rocketmq_bucket_backlog_bytes{peer_id="n2"}', values: 100-1x30}
      - {series: 'rocketmq_bucket_errors_total{peer_id="n0"}', values: 0+1x30}
      - {series: 'rocketmq_bucket_errors_total{peer_id="n2"}', values: 0+1x30}
    alert_rule_test:
      - {eval_time: 4m, alertname: TriremeBucketUnreadable}
      - {eval_time: 14m, alertname: TriremeUploadsBehind}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeBucketUnreadable", severity="critical", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeBucketUnreadable", severity="critical", peer_id="n1"}'}
          - {value: 1, labels: '{alertname="TriremeUploadsBehind", severity="warning", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeUploadsBehind", severity="warning", peer_id="n1"}'}

  - name: consumer lag outlasts a failover
    interval: 1m
    input_series:
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="g", peer_id="n0", consumer_group="slow", topic="T", is_system="false"}
        values: 1200000x4 stale
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="g", peer_id="n1", consumer_group="slow", topic="T", is_system="false"}
        values: _x6 1200000x4
      - series: rocketmq_consumer_lag_latency_milliseconds{node_id="g", peer_id="n1", consumer_group="fast", topic="T", is_system="false"}
        values: 800000x10
    alert_rule_test:
      - {eval_time: 9m, alertname: TriremeConsumerLagging}
      - eval_time: 10m
        alertname: TriremeConsumerLagging
        exp_alerts:
          - exp_labels: {severity: warning, node_id: g, consumer_group: slow, topic: T}
            exp_annotations:
              summary: Consumer group slow is 20m 0s behind on topic T in group g.
              runbook_url: docs/troubleshooting.md#a-consumer-group-is-behind

  - name: only new dead letters count, whichever node reports them
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x69 0x80}
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n1"}', values: 0x69 1x80}
      - {series: 'rocketmq_send_to_dlq_messages_total{node_id="g", peer_id="n0", consumer_group="old"}', values: 7x69 stale}
      - {series: 'rocketmq_send_to_dlq_messages_total{node_id="g", peer_id="n1", consumer_group="old"}', values: _x70 7x80}
      - {series: 'rocketmq_send_to_dlq_messages_total{node_id="g", peer_id="n0", consumer_group="more"}', values: 7x69 stale}
      - {series: 'rocketmq_send_to_dlq_messages_total{node_id="g", peer_id="n1", consumer_group="more"}', values: _x70 9x80}
      - {series: 'rocketmq_send_to_dlq_messages_total{node_id="g", peer_id="n1", consumer_group="first"}', values: _x75 1x75}
    alert_rule_test:
      - {eval_time: 30m, alertname: TriremeDeadLetters}
      - {eval_time: 145m, alertname: TriremeDeadLetters}
    promql_expr_test:
      - eval_time: 80m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeDeadLetters", severity="warning", node_id="g", consumer_group="more"}'}
          - {value: 1, labels: '{alertname="TriremeDeadLetters", severity="warning", node_id="g", consumer_group="first"}'}

  - name: retention deletes unread messages twice, and every node counts them
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{peer_id="n0"}', values: 1x90}
      - {series: 'rocketmq_consumer_deleted_unread_messages_total{peer_id="n0", consumer_group="c", topic="T"}', values: _x5 812x79 900x5}
      - {series: 'rocketmq_consumer_deleted_unread_messages_total{peer_id="n1", consumer_group="c", topic="T"}', values: _x5 812x79 900x5}
    alert_rule_test:
      - {eval_time: 80m, alertname: TriremeUnreadMessagesDeleted}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples: &unread
          - {value: 1, labels: '{alertname="TriremeUnreadMessagesDeleted", severity="warning", consumer_group="c", topic="T"}'}
      - {eval_time: 90m, expr: *firing, exp_samples: *unread}

  - name: one name server fails, and then the leader loses the other
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{peer_id="n0"}', values: 1x12}
      - {series: 'rocketmq_raft_ready{peer_id="n1"}', values: 0x12}
      - {series: 'rocketmq_broker_registered{peer_id="n0", namesrv="ns1"}', values: 0x12}
      - {series: 'rocketmq_broker_registered{peer_id="n1", namesrv="ns1"}', values: 0x12}
      - {series: 'rocketmq_broker_registered{peer_id="n0", namesrv="ns2"}', values: 1x9 0x2}
      - {series: 'rocketmq_broker_registered{peer_id="n1", namesrv="ns2"}', values: 1x12}
    alert_rule_test:
      - {eval_time: 4m, alertname: TriremeNameServerDown}
      - {eval_time: 11m, alertname: TriremeGroupUnregistered}
    promql_expr_test:
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeNameServerDown", severity="warning", namesrv="ns1"}'}
          - {value: 1, labels: '{alertname="TriremeGroupUnregistered", severity="critical"}'}

  - name: proxies fail, are replaced, or lose a leader
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x10}
      - {series: 'up{job="some", instance="dead"}', values: 1 0x9}
      - {series: 'up{job="some", instance="not-a-proxy"}', values: 1 0x9}
      - {series: 'rocketmq_proxy_response_bytes{job="some", instance="dead"}', values: 0 stale}
      - {series: 'rocketmq_proxy_response_bytes{job="some", instance="replaced"}', values: 0 stale}
      - {series: 'rocketmq_proxy_response_bytes{job="some", instance="new"}', values: _ _ 0x8}
      - {series: 'rocketmq_proxy_response_bytes{job="all", instance="gone"}', values: 0 stale}
      - {series: 'rocketmq_proxy_leader{job="some", instance="new", node_id="g"}', values: _ _ 0x8}
      - {series: 'rocketmq_proxy_leader{job="some", instance="new", node_id="retired"}', values: _ _ 0x8}
    alert_rule_test:
      - {eval_time: 2m, alertname: TriremeAllProxiesDown}
      - {eval_time: 3m, alertname: TriremeProxyHasNoLeader}
      - {eval_time: 5m, alertname: TriremeProxyDown}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeProxyDown", severity="warning", job="some", instance="dead"}'}
          - {value: 1, labels: '{alertname="TriremeAllProxiesDown", severity="critical", job="all"}'}
          - {value: 1, labels: '{alertname="TriremeProxyHasNoLeader", severity="critical", job="some", instance="new", node_id="g"}'}

  - name: certificates expire, and another group has an alarm without a rule
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x15}
      - {series: 'rocketmq_tls_certificate_left_seconds{node_id="g", peer_id="n0"}', values: 1300000x15}
      - {series: 'rocketmq_tls_certificate_left_seconds{node_id="g", peer_id="n1"}', values: 1200000x15}
      - {series: 'rocketmq_tls_certificate_left_seconds{node_id="g", peer_id="n2"}', values: 300-60x15}
      - {series: 'rocketmq_alarms{node_id="g", peer_id="n1"}', values: 1x15}
      - {series: 'rocketmq_alarms{node_id="h", peer_id="n1"}', values: 1x15}
    alert_rule_test:
      - {eval_time: 9m, alertname: TriremeCertificateExpiring}
      - {eval_time: 9m, alertname: TriremeCertificateExpiryImminent}
      - {eval_time: 14m, alertname: TriremeNodeAlarm}
    promql_expr_test:
      - eval_time: 15m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeCertificateExpiring", severity="warning", node_id="g", peer_id="n1"}'}
          - {value: 1, labels: '{alertname="TriremeCertificateExpiryImminent", severity="critical", node_id="g", peer_id="n2"}'}
          - {value: 1, labels: '{alertname="TriremeNodeAlarm", severity="warning", node_id="h", peer_id="n1"}'}

  - name: a RocketMQ broker in trouble fires nothing
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x80}
      - {series: 'up{instance="rocketmq"}', values: 1x70 0x9}
      - {series: 'rocketmq_consumer_lag_latency_milliseconds{node_id="g", consumer_group="c", topic="T", is_system="false"}', values: 9000000x80}
      - {series: 'rocketmq_send_to_dlq_messages_total{node_id="g", consumer_group="c"}', values: 0+10x80}
      - {series: 'rocketmq_rpc_latency_milliseconds_count{node_id="g", request_code="send_message", response_code="system_busy"}', values: 0+9x80}
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="g", request_code="send_message", le="3000"}', values: 0x80}
      - {series: 'rocketmq_rpc_latency_milliseconds_bucket{node_id="g", request_code="send_message", le="+Inf"}', values: 0+9x80}
    promql_expr_test:
      - {eval_time: 80m, expr: 'count_over_time(ALERTS[2h])', exp_samples: []}

  - name: one node's certificate does not hide another node's alarm
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x20}
      - {series: 'rocketmq_tls_certificate_left_seconds{node_id="g", peer_id="n0"}', values: 1000000x20}
      - {series: 'rocketmq_alarms{node_id="g", peer_id="n1"}', values: 1x20}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeCertificateExpiring", severity="warning", node_id="g", peer_id="n0"}'}
          - {value: 1, labels: '{alertname="TriremeNodeAlarm", severity="warning", node_id="g", peer_id="n1"}'}

  - name: a new pod repairs its log before the first scrape
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x70}
      - {series: 'rocketmq_storage_repaired_total{node_id="g", peer_id="n0"}', values: 1x70}
      - {series: 'rocketmq_start_time_seconds{node_id="g", peer_id="n0"}', values: 0x70}
    alert_rule_test:
      - {eval_time: 65m, alertname: TriremeLogRepaired}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeLogRepaired", severity="warning", node_id="g", peer_id="n0"}'}

  - name: a proxy is not blamed when its group is down and a namesake has a leader
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{job="prod", node_id="g", peer_id="n0"}', values: 1x10}
      - {series: 'rocketmq_raft_ready{job="staging", node_id="g", peer_id="n0"}', values: 0x10}
      - {series: 'rocketmq_proxy_leader{job="staging", node_id="g"}', values: 0x10}
    alert_rule_test:
      - {eval_time: 10m, alertname: TriremeProxyHasNoLeader}

  - name: all name servers miss a group, and no other alert says so
    interval: 1m
    input_series:
      - {series: 'rocketmq_namesrv_group_missing{instance="ns1", node_id="gone"}', values: 0 1x5}
      - {series: 'rocketmq_namesrv_group_missing{instance="ns2", node_id="gone"}', values: 0 1x5}
      - {series: 'rocketmq_namesrv_group_missing{instance="ns1", node_id="cut-off"}', values: 0 1x5}
      - {series: 'rocketmq_namesrv_group_missing{instance="ns2", node_id="cut-off"}', values: 0x6}
      - {series: 'rocketmq_namesrv_group_missing{instance="ns1", node_id="retired"}', values: 0 1 1 1 stale}
      - {series: 'rocketmq_namesrv_group_missing{instance="ns1", node_id="scraped"}', values: 0 1x5}
      - {series: 'rocketmq_raft_ready{node_id="scraped", peer_id="n0"}', values: 1 stale}
    alert_rule_test:
      - {eval_time: 2m, alertname: TriremeGroupMissing}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeGroupMissing", severity="critical", node_id="gone"}'}
          - {value: 1, labels: '{alertname="TriremeGroupDown", severity="critical", node_id="scraped"}'}

  - name: a group is left closed, which hides no other alarm
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x20}
      - {series: 'rocketmq_alarms{node_id="g", peer_id="n0"}', values: 1x20}
      - {series: 'rocketmq_alarms_by_kind{node_id="g", peer_id="n0", kind="writePermWiped", severity="warning"}', values: 1x20}
      - {series: 'rocketmq_alarms{node_id="h", peer_id="n0"}', values: 2x20}
      - {series: 'rocketmq_alarms_by_kind{node_id="h", peer_id="n0", kind="brokerPermission", severity="warning"}', values: 1x20}
      - {series: 'rocketmq_alarms_by_kind{node_id="reopened", peer_id="n0", kind="writePermWiped", severity="warning"}', values: 1x5 stale}
    alert_rule_test:
      - {eval_time: 9m, alertname: TriremeGroupClosed}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeGroupClosed", severity="warning", node_id="g", kind="writePermWiped"}'}
          - {value: 1, labels: '{alertname="TriremeGroupClosed", severity="warning", node_id="h", kind="brokerPermission"}'}
          - {value: 1, labels: '{alertname="TriremeNodeAlarm", severity="warning", node_id="h", peer_id="n0"}'}

  - name: the leader says that its group survives no failure, although its followers respond
    interval: 1m
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_voters{node_id="g", peer_id="n0"}', values: 3x30}
      - {series: 'rocketmq_raft_failures_survived{node_id="g", peer_id="n0"}', values: 0x30}
      - {series: 'rocketmq_raft_peer_connected{node_id="g", peer_id="n0", peer="n1"}', values: 1x30}
      - {series: 'rocketmq_raft_ready{node_id="standalone", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_voters{node_id="standalone", peer_id="n0"}', values: 1x30}
      - {series: 'rocketmq_raft_failures_survived{node_id="standalone", peer_id="n0"}', values: 0x30}
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeMajorityAtRisk", severity="critical", node_id="g"}'}

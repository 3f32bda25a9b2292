# The scenarios of alerts.test.yaml that take days. They need a longer evaluation interval to run in seconds.
rule_files: [../../conf/alerts.yaml]
evaluation_interval: 6h

tests:
  - name: a group that vanished is reported even after the lookback has passed
    interval: 6h
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="g", peer_id="n0"}', values: 1 stale}
    promql_expr_test:
      - eval_time: 30h
        expr: &firing count without (alertstate) (ALERTS{alertstate="firing"})
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeMetricsMissing", severity="warning"}'}

  - name: a hold is forgotten after an upgrade, but not before one
    interval: 6h
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="after", peer_id="n0"}', values: 1x28}
      - {series: 'rocketmq_raft_feature_level{node_id="after", peer_id="n0"}', values: 8x28}
      - {series: 'rocketmq_raft_feature_level_held{node_id="after", peer_id="n0"}', values: 1x28}
      - {series: 'rocketmq_raft_supported_feature_level{node_id="after", peer_id="n0"}', values: 9x28}
      - {series: 'rocketmq_raft_feature_level{node_id="before", peer_id="n0"}', values: 9x28}
      - {series: 'rocketmq_raft_feature_level_held{node_id="before", peer_id="n0"}', values: 1x28}
      - {series: 'rocketmq_raft_supported_feature_level{node_id="before", peer_id="n0"}', values: 9x28}
    alert_rule_test:
      - {eval_time: 6d, alertname: TriremeUpgradeNotFinalized}
    promql_expr_test:
      - eval_time: 7d
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeUpgradeNotFinalized", severity="warning", node_id="after"}'}

  - name: a backup stops, even if its node restarts, while another only moves to a different node
    interval: 6h
    input_series:
      - {series: 'rocketmq_raft_ready{node_id="never", peer_id="n0"}', values: 1x5}
      - {series: 'rocketmq_backup_last_read_age_seconds{node_id="stopped", peer_id="n0"}', values: 0+21600x5}
      - {series: 'rocketmq_backup_last_read_age_seconds{node_id="restarted", peer_id="n0"}', values: 0 stale}
      - {series: 'rocketmq_backup_last_read_age_seconds{node_id="moved", peer_id="n0"}', values: 0+21600x5}
      - {series: 'rocketmq_backup_last_read_age_seconds{node_id="moved", peer_id="n1"}', values: 1x5}
    alert_rule_test:
      - {eval_time: 24h, alertname: TriremeBackupStale}
    promql_expr_test:
      - eval_time: 30h
        expr: *firing
        exp_samples:
          - {value: 1, labels: '{alertname="TriremeBackupStale", severity="warning", node_id="stopped"}'}
          - {value: 1, labels: '{alertname="TriremeBackupStale", severity="warning", node_id="restarted"}'}

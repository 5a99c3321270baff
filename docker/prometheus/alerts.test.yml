# Unit tests for the alerting rules: promtool test rules alerts.test.yml
#
# Each test has one healthy hour, then one hour in which the alert must fire. Series have one sample per minute.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: HearthServerDown
    interval: 1m
    input_series:
      - series: up{job="hearth", instance="a"}
        values: 1x59 0x60
      - series: up{job="other", instance="c"}
        values: 0x120
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthServerDown"}', value: 1}]

  - name: HearthServerFailed
    interval: 1m
    input_series:
      - series: hearth_warnings{job="hearth", instance="a", server="n1", subject="server", severity="error"}
        values: 0x59 1x60
      - series: hearth_warnings{job="hearth", instance="b", server="n1", subject="server", severity="error"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthServerFailed"}', value: 1}]

  - name: HearthServerNotReady
    interval: 1m
    input_series:
      - series: hearth_ready{job="hearth", instance="a"}
        values: 1x20 0 1x37 0x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthServerNotReady"}', value: 1}]

  - name: HearthServerSlow
    interval: 1m
    input_series:
      - series: hearth_warnings{job="hearth", instance="a", server="n1", subject="server", severity="warning"}
        values: 0x59 1x60
      - series: hearth_warnings{job="hearth", instance="b", server="n1", subject="server", severity="warning"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthServerSlow"}', value: 1}]

  - name: HearthServerRestarts
    interval: 1m
    input_series:
      - series: hearth_process_start_time_seconds{job="hearth", instance="a"}
        values: 1x30 2x28 3+1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthServerRestarts"}', value: 1}]

  - name: HearthPanic
    interval: 1m
    input_series:
      - series: hearth_panics_total{job="hearth", instance="a"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthPanic"}', value: 1}]

  - name: HearthOpenFilesNearLimit
    interval: 1m
    input_series:
      - series: hearth_process_open_fds{job="hearth", instance="a"}
        values: 790x59 810x60
      - series: hearth_process_max_fds{job="hearth", instance="a"}
        values: 1000x120
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthOpenFilesNearLimit"}', value: 1}]

  - name: HearthConnectionsRefused
    interval: 1m
    input_series:
      - series: hearth_connections_refused_total{job="hearth", instance="a", reason="full"}
        values: 0x59 1+1x60
      - series: hearth_connections_refused_total{job="hearth", instance="a", reason="blocked"}
        values: 0+9x120
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthConnectionsRefused"}', value: 1}]

  - name: HearthClusterWithoutOneSenior
    interval: 1m
    input_series:
      - series: hearth_cluster_enabled{job="hearth", instance="a"}
        values: 0x9 1x110
      - series: hearth_cluster_enabled{job="hearth", instance="b"}
        values: 0x9 1x110
      - series: hearth_cluster_senior{job="hearth", instance="a"}
        values: 0x9 1x110
      - series: hearth_cluster_senior{job="hearth", instance="b"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthClusterWithoutOneSenior"}', value: 1}]

  - name: HearthClusterLinkDown
    interval: 1m
    input_series:
      - series: hearth_cluster_link_up{job="hearth", instance="a", peer="n2"}
        values: 1x59 0x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthClusterLinkDown"}', value: 1}]

  - name: HearthServersNotClustered
    interval: 1m
    input_series:
      - series: hearth_warnings{job="hearth", instance="a", server="n1", subject="cluster", severity="warning"}
        values: 0x59 1x60
      - series: hearth_warnings{job="hearth", instance="b", server="n1", subject="cluster", severity="warning"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthServersNotClustered"}', value: 1}]

  - name: HearthDeliverySlow
    interval: 1m
    input_series:
      - series: hearth_message_delivery_seconds_bucket{job="hearth", instance="a", le="0.01"}
        values: 0+100x59 5900x60
      - series: hearth_message_delivery_seconds_bucket{job="hearth", instance="a", le="1"}
        values: 0+100x59 5900x60
      - series: hearth_message_delivery_seconds_bucket{job="hearth", instance="a", le="2.5"}
        values: 0+100x120
      - series: hearth_message_delivery_seconds_bucket{job="hearth", instance="a", le="+Inf"}
        values: 0+100x120
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthDeliverySlow"}', value: 1}]

  - name: HearthMessagesRefused
    interval: 1m
    input_series:
      - series: hearth_messages_refused_for_storage_total{job="hearth", instance="a"}
        values: 0x59 1+1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthMessagesRefused"}', value: 1}]

  - name: HearthAbuse
    interval: 1m
    input_series:
      - series: hearth_warnings{job="hearth", instance="a", server="n1", subject="abuse", severity="warning"}
        values: 0x59 1x60
      - series: hearth_warnings{job="hearth", instance="b", server="n1", subject="abuse", severity="warning"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthAbuse"}', value: 1}]

  - name: HearthDatabaseErrors
    interval: 1m
    input_series:
      - series: hearth_database_errors_total{job="hearth", instance="a"}
        values: 0x19 1x39 2+1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthDatabaseErrors"}', value: 1}]

  - name: HearthDatabaseFailoverAtRisk
    interval: 1m
    input_series:
      - series: hearth_warnings{job="hearth", instance="a", server="n1", subject="failover", severity="warning"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthDatabaseFailoverAtRisk"}', value: 1}]

  - name: HearthDatabaseLostCommits
    interval: 1m
    input_series:
      - series: hearth_database_lost_commits_total{job="hearth", instance="a"}
        values: 0x69 1x50
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthDatabaseLostCommits"}', value: 1}]

  - name: HearthDatabasePoolExhausted
    interval: 1m
    input_series:
      - series: hearth_database_statements_waiting{job="hearth", instance="a", pool="general"}
        values: 0x20 9 0x37 9x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthDatabasePoolExhausted"}', value: 1}]

  - name: HearthCertificateExpiresSoon
    interval: 1m
    input_series:
      - series: hearth_certificate_expiry_timestamp_seconds{job="hearth", instance="a", name="example.org"}
        values: 2595600x120
      - series: hearth_certificate_warning_timestamp_seconds{job="hearth", instance="a", name="example.org"}
        values: 3600x120
      - series: hearth_certificate_expiry_timestamp_seconds{job="hearth", instance="a", name="short-lived.example.org"}
        values: 345600x120
      - series: hearth_certificate_warning_timestamp_seconds{job="hearth", instance="a", name="short-lived.example.org"}
        values: 216000x120
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthCertificateExpiresSoon"}', value: 1}]

  - name: HearthCertificateError
    interval: 1m
    input_series:
      - series: hearth_warnings{job="hearth", instance="a", server="n1", subject="certificate", severity="error"}
        values: 0x59 1x60
      - series: hearth_warnings{job="hearth", instance="b", server="n1", subject="certificate", severity="error"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthCertificateError"}', value: 1}]

  - name: HearthSelfTestFailed
    interval: 1m
    input_series:
      - series: hearth_self_test_failed{job="hearth", instance="a"}
        values: 0x59 1x60
      - series: hearth_self_test_failed{job="hearth", instance="b"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthSelfTestFailed"}', value: 1}]

  - name: HearthBackupFailed
    interval: 1m
    input_series:
      - series: hearth_backup_failed{job="hearth", instance="a"}
        values: 0x59 1x60
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthBackupFailed"}', value: 1}]

  - name: HearthBackupOverdue
    interval: 1m
    input_series:
      - series: hearth_backup_interval_seconds{job="hearth", instance="a"}
        values: 0x44 60x75
      - series: hearth_backup_interval_seconds{job="hearth", instance="b"}
        values: 0x44 60x75
      - series: hearth_backup_last_success_timestamp_seconds{job="hearth", instance="a"}
        values: 0x120
      - series: hearth_backup_last_success_timestamp_seconds{job="hearth", instance="b"}
        values: 1x120
    promql_expr_test:
      - {eval_time: 59m, expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', exp_samples: []}
      - eval_time: 115m
        expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        exp_samples: [{labels: '{alertname="HearthBackupOverdue"}', value: 1}]

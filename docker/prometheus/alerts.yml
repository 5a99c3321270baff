# Alerting rules for Hearth. To test them, run: promtool test rules alerts.test.yml
#
# Every node exports the whole cluster's warnings, so rules on hearth_warnings aggregate away the instance label.
groups:
  - name: hearth-servers
    rules:
      - alert: HearthServerDown
        expr: up{job=~"hearth.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}."
          description: Start the node, or check admin.listen and the network.

      - alert: HearthServerFailed
        expr: max by (job, namespace, server) (hearth_warnings{subject="server", severity="error"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Peers report that node {{ $labels.server }} has failed."
          description: Restart the node. If it is permanently gone, run `hearth cluster remove`.

      - alert: HearthServerNotReady
        expr: hearth_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: Query the node's /readyz endpoint for the reason.

      - alert: HearthServerSlow
        expr: max by (job, namespace, server) (hearth_warnings{subject="server", severity="warning"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.server }} has high CPU scheduling or database latency."
          description: Run `hearth warning list` to identify the bottleneck.

      - alert: HearthServerRestarts
        expr: changes(hearth_process_start_time_seconds[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in 30 minutes."
          description: Check the node's log and memory limit.

      - alert: HearthPanic
        expr: increase(hearth_panics_total[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A task panicked on {{ $labels.instance }}."
          description: The node keeps running. Please file a bug report with the panic message from the log.

      - alert: HearthOpenFilesNearLimit
        expr: hearth_process_open_fds / hearth_process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptor limit."
          description: Raise the limit (LimitNOFILE, ulimit -n), or add a node.

      - alert: HearthConnectionsRefused
        expr: increase(hearth_connections_refused_total{reason=~"full|descriptors"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is at capacity and rejecting connections."
          description: Raise connections.max and the file descriptor limit, or add a node.

  - name: hearth-cluster
    rules:
      - alert: HearthClusterWithoutOneSenior
        expr: sum by (job, namespace) (hearth_cluster_senior and hearth_cluster_enabled == 1) != 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} leaders instead of one."
          description: Run `hearth cluster status` on each node, and check that each cluster has its own Prometheus job.

      - alert: HearthClusterLinkDown
        expr: hearth_cluster_link_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The cluster link from {{ $labels.instance }} to {{ $labels.peer }} is down."
          description: Check connectivity and firewall rules between the two nodes.

      - alert: HearthServersNotClustered
        expr: max by (job, namespace) (hearth_warnings{subject="cluster"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Multiple nodes share a database, but clustering is disabled."
          description: Run `hearth cluster enable`, or stop all but one node.

  - name: hearth-messages
    rules:
      - alert: HearthDeliverySlow
        expr: histogram_quantile(0.95, rate(hearth_message_delivery_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p95 message delivery latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: Check the node's CPU scheduling and database latency. In a cluster, also check for clock skew.

      - alert: HearthMessagesRefused
        expr: increase(hearth_messages_refused_for_storage_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting messages because it cannot store them in time."
          description: Check the database and its disk.

      - alert: HearthAbuse
        expr: max by (job, namespace) (hearth_warnings{subject="abuse"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A domain or account is messaging many strangers or repeatedly hitting limits."
          description: Run `hearth sender list` to identify the sender.

      - alert: HearthDatabaseErrors
        expr: rate(hearth_database_errors_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is reporting persistent database errors."
          description: See the node's log for details.

      - alert: HearthDatabaseFailoverAtRisk
        expr: max by (job, namespace) (hearth_warnings{subject="failover"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A database failover could fail or lose messages."
          description: Run `hearth check` or see the admin console's Overview page for the reason.

      - alert: HearthDatabaseLostCommits
        expr: sum by (job, namespace) (increase(hearth_database_lost_commits_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The database lost acknowledged commits, probably during a failover."
          description: See the admin console's Overview page for the affected period. Reapply those changes and enable synchronous replication.

      - alert: HearthDatabasePoolExhausted
        expr: hearth_database_statements_waiting > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The database connection pool on {{ $labels.instance }} is exhausted."
          description: Look for slow queries on the admin console's Database page, or raise database.max_connections.

  - name: hearth-self-test
    rules:
      - alert: HearthSelfTestFailed
        expr: max by (job, namespace) (hearth_self_test_failed) == 1
        labels: {severity: critical}
        annotations:
          summary: "The self-test failed. Users may be unable to log in, send files or make calls."
          description: Run `hearth self-test show` for the failing step and its error. Hearth retries every five minutes.

  - name: hearth-certificates-and-backups
    rules:
      - alert: HearthCertificateExpiresSoon
        expr: >-
          hearth_certificate_expiry_timestamp_seconds - time()
          and hearth_certificate_warning_timestamp_seconds < time()
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The certificate for {{ $labels.name }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          description: Renew the certificate. If it should renew automatically, run `hearth certificate acme status`.

      - alert: HearthCertificateError
        expr: max by (job, namespace, server) (hearth_warnings{subject="certificate", severity="error"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Clients reject a certificate on node {{ $labels.server }}, or will within days."
          description: Run `hearth warning list` for details.

      - alert: HearthBackupFailed
        expr: hearth_backup_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "The automatic backup on {{ $labels.instance }} failed."
          description: Run `hearth warning list` for details. Hearth retries every hour.

      - alert: HearthBackupOverdue
        expr: >-
          time() - max by (job, namespace) (hearth_backup_last_success_timestamp_seconds)
          > 3600 + max by (job, namespace) (hearth_backup_interval_seconds > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The automatic backup is overdue."
          description: Check the leader's log.

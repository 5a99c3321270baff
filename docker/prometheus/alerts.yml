# Alert rules for Hearth. Their tests: promtool test rules alerts.test.yml
#
# Every member of a cluster reports the warnings of all members. Rules on hearth_warnings therefore leave out the instance.
groups:
  - name: hearth-servers
    rules:
      - alert: HearthServerDown
        expr: up{job=~"hearth.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}."
          description: Start the server, or check admin.listen and the network.

      - alert: HearthServerFailed
        expr: max by (job, namespace, server) (hearth_warnings{subject="server", severity="error"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The other servers report that {{ $labels.server }} has failed."
          description: Start it again. If it will not come back, run hearth cluster remove.

      - alert: HearthServerNotReady
        expr: hearth_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: Its page /readyz has the reason.

      - alert: HearthServerSlow
        expr: max by (job, namespace, server) (hearth_warnings{subject="server", severity="warning"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} waits for the processor or for the database."
          description: hearth warning list says which.

      - alert: HearthServerRestarts
        expr: changes(hearth_process_start_time_seconds[30m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times in 30 minutes."
          description: Read the end of its log, and check its memory limit.

      - alert: HearthPanic
        expr: increase(hearth_panics_total[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A task of {{ $labels.instance }} has ended with an internal error."
          description: The server goes on. Please report the error, with its line from the log.

      - alert: HearthOpenFilesNearLimit
        expr: hearth_process_open_fds / hearth_process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit for open files."
          description: Raise the limit (LimitNOFILE, ulimit -n), or add a server.

      - alert: HearthConnectionsRefused
        expr: increase(hearth_connections_refused_total{reason=~"full|descriptors"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is full, and refuses connections."
          description: Raise connections.max and the limit for open files, or add a server.

  - name: hearth-cluster
    rules:
      - alert: HearthClusterWithoutOneSenior
        expr: sum by (job, namespace) (hearth_cluster_senior and hearth_cluster_enabled == 1) != 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has {{ $value }} senior servers instead of one."
          description: Run hearth cluster status on each server. Each cluster needs its own job in Prometheus.

      - alert: HearthClusterLinkDown
        expr: hearth_cluster_link_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no link to {{ $labels.peer }}."
          description: Check the network and the firewalls between them.

      - alert: HearthServersNotClustered
        expr: max by (job, namespace) (hearth_warnings{subject="cluster"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Several servers use one database, but clustering is off."
          description: Run hearth cluster enable, or stop the other servers.

  - name: hearth-messages
    rules:
      - alert: HearthDeliverySlow
        expr: histogram_quantile(0.95, rate(hearth_message_delivery_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Messages take {{ $value | humanizeDuration }} to reach the clients of {{ $labels.instance }}."
          description: Look at its waits for the processor and the database. In a cluster, check the clocks, too.

      - alert: HearthMessagesRefused
        expr: increase(hearth_messages_refused_for_storage_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses messages, because it cannot store them in time."
          description: Check the database and its disk.

      - alert: HearthAbuse
        expr: max by (job, namespace) (hearth_warnings{subject="abuse"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A domain or an account writes to many strangers, or keeps hitting limits."
          description: hearth sender list names it.

      - alert: HearthDatabaseErrors
        expr: rate(hearth_database_errors_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps getting errors from the database."
          description: Its log has the errors.

      - alert: HearthDatabaseFailoverAtRisk
        expr: max by (job, namespace) (hearth_warnings{subject="failover"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A failover of the database may fail, or lose messages."
          description: The overview of the console and hearth check name the reason.

      - alert: HearthDatabaseLostCommits
        expr: sum by (job, namespace) (increase(hearth_database_lost_commits_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The database has lost changes that it had confirmed, probably in a failover."
          description: The overview of the console names the time. Repeat the changes of that time, and replicate synchronously.

      - alert: HearthDatabasePoolExhausted
        expr: hearth_database_statements_waiting > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Statements of {{ $labels.instance }} wait for a connection to the database."
          description: Look for slow statements on the page Database, or raise database.max_connections.

  - name: hearth-self-test
    rules:
      - alert: HearthSelfTestFailed
        expr: max by (job, namespace) (hearth_self_test_failed) == 1
        labels: {severity: critical}
        annotations:
          summary: "The self-test has failed: users may not be able to log in, send files or call."
          description: hearth self-test show has the step and the reason. The server tries again every five minutes.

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
          description: Renew it. If the server should do that, run hearth certificate acme status.

      - alert: HearthCertificateError
        expr: max by (job, namespace, server) (hearth_warnings{subject="certificate", severity="error"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Clients refuse a certificate of {{ $labels.server }}, or will do so within days."
          description: hearth warning list has the reason.

      - alert: HearthBackupFailed
        expr: hearth_backup_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "The automatic backup on {{ $labels.instance }} has failed."
          description: hearth warning list has the reason. The server tries again every hour.

      - alert: HearthBackupOverdue
        expr: >-
          time() - max by (job, namespace) (hearth_backup_last_success_timestamp_seconds)
          > 3600 + max by (job, namespace) (hearth_backup_interval_seconds > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No server has made the automatic backup that is due."
          description: Check the log of the senior server.

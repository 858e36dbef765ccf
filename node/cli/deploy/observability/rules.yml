# gitquorum's alerts, for Prometheus 2.42 and newer. The command in "help" says what to do about each.
# They need the job "gitquorum", and the labels cluster and node on every target: see prometheus.yml.
groups:
  - name: gitquorum
    interval: 15s
    rules:
      # Client requests are counted by reported outcome, because Git receives "no quorum" in a response with status 200.
      - record: cluster_route:gitquorum_requests:increase1m
        expr: sum by (cluster, route) (increase(gitquorum_requests_total{route!~"peer|probe"}[1m]))
      - record: cluster_route:gitquorum_requests:increase5m
        expr: sum by (cluster, route) (increase(gitquorum_requests_total{route!~"peer|probe"}[5m]))
      - record: cluster_route:gitquorum_requests:increase1h
        expr: sum by (cluster, route) (increase(gitquorum_requests_total{route!~"peer|probe"}[1h]))
      - record: cluster_route:gitquorum_failures:increase1m
        expr: sum by (cluster, route) (increase(gitquorum_requests_total{route!~"peer|probe", told=~"failed|unknown"}[1m]))
      - record: cluster_route:gitquorum_failures:increase5m
        expr: sum by (cluster, route) (increase(gitquorum_requests_total{route!~"peer|probe", told=~"failed|unknown"}[5m]))
      - record: cluster_route:gitquorum_failures:increase1h
        expr: sum by (cluster, route) (increase(gitquorum_requests_total{route!~"peer|probe", told=~"failed|unknown"}[1h]))

      # ------------------------------------------------------------ critical: people cannot work, or soon cannot

      # A node that does not answer counts as not ready. absent(): Prometheus knows no node at all.
      - alert: NoWriteQuorum
        expr: max by (cluster) (gitquorum_ready{role="write"} or 0 * up{job="gitquorum"}) == 0 or absent(up{job="gitquorum"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }}: no node accepts pushes"
          runbook: docs/run/monitoring.md#nowritequorum
          help: gitquorum manual run/monitoring#nowritequorum

      # Fires if over 5 % of many requests keep failing, or if all of a few fail. In that case one success clears it.
      # The route "unread" (too many connections) has no successes of its own, so it is compared with all requests.
      - alert: Failing
        expr: |
          (
              cluster_route:gitquorum_failures:increase5m > 0.05 * cluster_route:gitquorum_requests:increase5m
              and cluster_route:gitquorum_failures:increase5m >= 10
              and cluster_route:gitquorum_failures:increase1m > 0.05 * cluster_route:gitquorum_requests:increase1m
            or
              cluster_route:gitquorum_requests:increase1h - cluster_route:gitquorum_failures:increase1h < 0.5
              and cluster_route:gitquorum_failures:increase1h >= 3
          ) unless (
            cluster_route:gitquorum_failures:increase1m{route="unread"}
            <= on (cluster) group_left () 0.05 * sum by (cluster) (cluster_route:gitquorum_requests:increase1m)
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }}: more than 5 % of the requests fail (route {{ $labels.route }})"
          runbook: docs/run/monitoring.md#failing
          help: gitquorum manual run/monitoring#failing

      - alert: DiskRefuses
        expr: gitquorum_disk_free_bytes < 2 * gitquorum_disk_reserve_bytes or gitquorum_disk_failed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }}: the disk of {{ $labels.node }} is nearly full, or has failed"
          runbook: docs/run/monitoring.md#diskrefuses
          help: gitquorum manual run/monitoring#diskrefuses

      # ------------------------------------------------------------ warning: it can wait until morning

      - alert: DiskFilling
        expr: 1 - gitquorum_disk_free_bytes / gitquorum_disk_size_bytes > 0.85
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the disk of {{ $labels.node }} is {{ $value | humanizePercentage }} full"
          runbook: docs/run/monitoring.md#diskfilling
          help: gitquorum manual run/monitoring#diskfilling

      # The average also catches a disk that keeps stalling. A full or failed disk raises DiskRefuses.
      - alert: Degraded
        expr: avg_over_time(gitquorum_degraded{cause!~"disk_full|disk_failed"}[5m]) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} is degraded: {{ $labels.cause }}"
          runbook: docs/run/monitoring.md#degraded
          help: gitquorum manual run/monitoring#degraded

      # Every node reports the cluster's backups. One that is cut off knows less, so all must agree.
      # The alert keeps each node's labels, which routes and silences may match.
      - alert: BackupOverdue
        expr: gitquorum_backup_overdue and on (cluster) min by (cluster) (gitquorum_backup_overdue) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} reports that a scheduled backup is overdue"
          runbook: docs/run/monitoring.md#backupoverdue
          help: gitquorum manual run/monitoring#backupoverdue

      - alert: BackupUnverified
        expr: min by (cluster) (gitquorum_backup_unverified) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the verification of the backups has failed, or is overdue"
          runbook: docs/run/monitoring.md#backupunverified
          help: gitquorum manual run/monitoring#backupunverified

      - alert: NodeDown
        expr: up{job="gitquorum"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} does not answer Prometheus"
          runbook: docs/run/monitoring.md#nodedown
          help: gitquorum manual run/monitoring#nodedown

      - alert: NodeCutOff
        expr: |
          max by (cluster, node) (
              label_replace(max by (cluster, peer) (gitquorum_peer_up) == 0, "node", "$1", "peer", "(.*)")
              and on (cluster, node) up{job="gitquorum"} == 1
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} runs, but does not reach the other nodes"
          runbook: docs/run/monitoring.md#nodecutoff
          help: gitquorum manual run/monitoring#nodecutoff

      # The broker is dead, frozen or blocked, and pushes continue over HTTP. The average also catches a flapping connection.
      - alert: BrokerDown
        expr: avg_over_time(gitquorum_broker_up[1m]) < 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} cannot use RabbitMQ"
          runbook: docs/run/monitoring.md#brokerdown
          help: gitquorum manual run/monitoring#brokerdown

      - alert: NotAMember
        expr: gitquorum_member{state=~"rejoining|stopped"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} is {{ $labels.state }}, and does not vote"
          runbook: docs/run/monitoring.md#notamember
          help: gitquorum manual run/monitoring#notamember

      - alert: Behind
        expr: gitquorum_behind_seconds > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} is {{ $value | humanizeDuration }} behind"
          runbook: docs/run/monitoring.md#behind
          help: gitquorum manual run/monitoring#behind

      # While a majority is up, a change is settled within seconds.
      - alert: InDoubt
        expr: gitquorum_doubt_seconds > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} has waited {{ $value | humanizeDuration }} for the outcome of a push"
          runbook: docs/run/monitoring.md#indoubt
          help: gitquorum manual run/monitoring#indoubt

      # "for" is longer than the rate's window, so a single slow push never fires it.
      - alert: Slow
        expr: histogram_quantile(0.9, sum by (cluster, le) (rate(gitquorum_write_seconds_bucket[10m]))) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: one write in ten takes more than a second"
          runbook: docs/run/monitoring.md#slow
          help: gitquorum manual run/monitoring#slow

      # The loop also waits for Python's interpreter lock, so it is saturated below 100 %.
      - alert: LoopBusy
        expr: rate(gitquorum_loop_cpu_seconds_total[5m]) > 0.7
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the event loop of {{ $labels.node }} is {{ $value | humanizePercentage }} busy; more cores will not help"
          runbook: docs/run/monitoring.md#loopbusy
          help: gitquorum manual run/monitoring#loopbusy

      # A repair takes minutes.
      - alert: Alarm
        expr: gitquorum_alarms > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} has an alarm that has not cleared"
          runbook: docs/run/monitoring.md#alarm
          help: gitquorum manual run/monitoring#alarm

      # A counter would miss a fault that comes before the first scrape.
      - alert: Fault
        expr: time() - gitquorum_fault_timestamp_seconds < 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} had an internal error"
          runbook: docs/run/monitoring.md#fault
          help: gitquorum manual run/monitoring#fault

      - alert: Forged
        expr: increase(gitquorum_messages_refused_total{reason=~"bad signature|unknown sender"}[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} refuses messages: {{ $labels.reason }}"
          runbook: docs/run/monitoring.md#forged
          help: gitquorum manual run/monitoring#forged

      - alert: NotLooked
        expr: time() - gitquorum_looked_timestamp_seconds > 3 * gitquorum_look_interval_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} has not checked its files for {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#notlooked
          help: gitquorum manual run/monitoring#notlooked

      - alert: CertificateEnds
        expr: gitquorum_certificate_end_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the TLS certificate of {{ $labels.node }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#certificateends
          help: gitquorum manual run/monitoring#certificateends

      # By now, the token's users have had a week of warnings.
      - alert: TokenEnds
        expr: min by (cluster) (gitquorum_token_end_timestamp_seconds) - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: a token or SSH key that is in use expires in {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#tokenends
          help: gitquorum manual run/monitoring#tokenends

      - alert: ClockOff
        expr: abs(gitquorum_clock_seconds - timestamp(gitquorum_clock_seconds)) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the clocks of {{ $labels.node }} and Prometheus differ by {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#clockoff
          help: gitquorum manual run/monitoring#clockoff

      - alert: ClockSkew
        expr: abs(gitquorum_clock_skew_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: the clocks of {{ $labels.node }} and its peers differ by {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#clockskew
          help: gitquorum manual run/monitoring#clockskew

      - alert: HistoryMissing
        expr: gitquorum_history_whole == 0 and on (cluster, node) gitquorum_member{state="member"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.node }} lacks part of the history; do not replace another node's disk"
          runbook: docs/run/monitoring.md#historymissing
          help: gitquorum manual run/monitoring#historymissing

      # A silent node is replaced after 15 minutes by default.
      - alert: UnderReplicated
        expr: sum by (cluster) (gitquorum_under_replicated) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: {{ $value }} repositories have too few copies"
          runbook: docs/run/monitoring.md#underreplicated
          help: gitquorum manual run/monitoring#underreplicated

      - alert: OutpostBehind
        expr: max by (cluster) (gitquorum_outpost_unsent_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: a push to an outpost has not reached home for {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#outpostbehind
          help: gitquorum manual run/monitoring#outpostbehind

      - alert: OutpostConflicts
        expr: sum by (cluster) (gitquorum_outpost_conflicts) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: conflicts between outposts and home wait for a merge: {{ $value }}"
          runbook: docs/run/monitoring.md#outpostconflicts
          help: gitquorum manual run/monitoring#outpostconflicts

      # Every node knows of the same events.
      - alert: HooksLate
        expr: max by (cluster) (gitquorum_hook_oldest_seconds) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: a webhook's event has waited {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#hookslate
          help: gitquorum manual run/monitoring#hookslate

      - alert: MailLate
        expr: max by (cluster) (gitquorum_mail_oldest_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: a mail has waited {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#maillate
          help: gitquorum manual run/monitoring#maillate

      - alert: MirrorLate
        expr: max by (cluster) (gitquorum_mirror_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: a push mirror has been behind for {{ $value | humanizeDuration }}"
          runbook: docs/run/monitoring.md#mirrorlate
          help: gitquorum manual run/monitoring#mirrorlate

      # A staging copy holds its mirrors on purpose.
      - alert: MirrorFailing
        expr: max by (cluster, cause) (gitquorum_mirrors_failing{cause!="held"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }}: a push mirror keeps failing with {{ $labels.cause }}"
          runbook: docs/run/monitoring.md#mirrorfailing
          help: gitquorum manual run/monitoring#mirrorfailing

      # Send this to an external service that notifies you when the alert stops arriving.
      - alert: Watchdog
        expr: vector(1)
        labels: {severity: none}
        annotations:
          summary: Prometheus and Alertmanager work; this alert always fires
          runbook: docs/run/monitoring.md#watchdog
          help: gitquorum manual run/monitoring#watchdog

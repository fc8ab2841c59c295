# Alerts for imdgo. docs/monitoring.md says what to do for each of them.
groups:
  - name: imdgo
    rules:
      - alert: ImdgoQuorumLost
        expr: max by (job) (imdgo_quorum_lost) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: The imdgo cluster of {{ $labels.job }} has lost its quorum and cannot accept writes.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#quorum_lost

      - alert: ImdgoNoLeader
        expr: imdgo_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has had no imdgo leader for a minute. Its writes fail."
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#no_leader

      # Covers every severe problem without an alert of its own, such as replicas_diverged and split_brain.
      - alert: ImdgoSevereProblem
        expr: max by (job, name) (imdgo_problems{severity="severe", name!~"quorum_lost|no_leader|not_readable"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The imdgo cluster of {{ $labels.job }} reports {{ $labels.name }}. Reads or writes fail, or return wrong results.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#{{ $labels.name }}

      - alert: ImdgoSeveralLeaders
        expr: sum by (job) (imdgo_role{role="leader"}) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} imdgo leaders, so it is split into several clusters."
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#several-leaders

      - alert: ImdgoInvalidationsPending
        expr: max by (job) (imdgo_problems{name="invalidations_pending"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Invalidations are pending in the imdgo cluster of {{ $labels.job }}, so some members may serve stale values.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#invalidations_pending

      - alert: ImdgoNotReadable
        expr: imdgo_readable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot serve imdgo reads: it is still joining or catching up."
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#not_readable

      - alert: ImdgoMemberUnreachable
        expr: max by (job) (imdgo_unreachable_members) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The imdgo cluster of {{ $labels.job }} cannot reach {{ $value }} of its members.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#member_unreachable

      # The leader removes a dead member, which is then no longer unreachable. DNS seeds do not tell how
      # many members to expect, so one or two voters count as too few if the job has more targets.
      - alert: ImdgoMembersMissing
        expr: max by (job) (imdgo_problems{name="members_missing"}) > 0 or (max by (job) (imdgo_members{kind="voter"}) <= 2) < count by (job) (up)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The imdgo cluster of {{ $labels.job }} has too few members, so it tolerates fewer failures.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#members_missing

      # The problem measures the lag in time. A limit in log entries would miss it at low write rates.
      - alert: ImdgoMemberLagging
        expr: max by (job) (imdgo_problems{name="member_lagging"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A member of the imdgo cluster of {{ $labels.job }} is more than 10 s behind. Its reads are stale.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#member_lagging

      - alert: ImdgoWriteErrors
        expr: sum by (job, reason) (rate(imdgo_write_errors_total[5m])) > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} writes per second to the imdgo cluster of {{ $labels.job }} fail: {{ $labels.reason }}."
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#failed-writes

      - alert: ImdgoSlowWrites
        expr: histogram_quantile(0.99, sum by (job, le) (rate(imdgo_write_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 write latency of the imdgo cluster of {{ $labels.job }} is {{ $value | humanizeDuration }}.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#slow-writes

      # Counts clusters instead of entries, because a merge loses deletions even if no entry is lost.
      # increase cannot see a loss that precedes the first scrape of a new instance, so the second line covers those.
      - alert: ImdgoWritesLost
        expr: >-
          max by (job) (increase(imdgo_clusters_abandoned_total[1h]) > 0
          or (imdgo_clusters_abandoned_total > 0 unless last_over_time(imdgo_clusters_abandoned_total[1d] offset 1h)))
        labels: {severity: critical}
        annotations:
          summary: The imdgo cluster of {{ $labels.job }} may have lost writes in a crash or a split brain. After a split brain, deleted entries may have reappeared.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#entries_lost

      - alert: ImdgoClusterRecovered
        expr: >-
          max by (job) (increase(imdgo_cluster_recoveries_total[1h]) > 0
          or (imdgo_cluster_recoveries_total > 0 unless last_over_time(imdgo_cluster_recoveries_total[1d] offset 1h)))
        labels: {severity: warning}
        annotations:
          summary: The imdgo cluster of {{ $labels.job }} has recovered without some of its voters, and may lack their writes.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#recovered-cluster

      - alert: ImdgoPartitionLost
        expr: max by (job) (increase(imdgo_partitions_lost_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A partition of the imdgo cluster of {{ $labels.job }} lost its replicas and restarted empty.
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#partition_lost

      - alert: ImdgoClockSkew
        expr: abs(imdgo_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The wall clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off from the imdgo leader's."
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#clock_skew

      - alert: ImdgoCertificateExpiring
        expr: imdgo_tls_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The imdgo certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#certificate_expiring

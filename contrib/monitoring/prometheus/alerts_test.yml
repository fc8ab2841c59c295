# Run with "promtool test rules alerts_test.yml". Every alert needs a case that fires it, and one that does not.
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - name: one of three instances loses the quorum
    interval: 10s
    input_series:
      - series: imdgo_quorum_lost{job="shop", instance="a"}
        values: 0 0 1x20
      - series: imdgo_quorum_lost{job="shop", instance="b"}
        values: 0x22
    alert_rule_test:
      - eval_time: 20s
        alertname: ImdgoQuorumLost
      - eval_time: 1m
        alertname: ImdgoQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop has lost its quorum and cannot accept writes.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#quorum_lost
  - name: an election is no reason for an alert, but a minute without a leader is
    interval: 10s
    input_series:
      - series: imdgo_has_leader{job="shop", instance="a"}
        values: 1 1 0 0 1x20
      - series: imdgo_has_leader{job="shop", instance="b"}
        values: 1 1 0x22
    alert_rule_test:
      - eval_time: 30s
        alertname: ImdgoNoLeader
      - eval_time: 2m
        alertname: ImdgoNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, instance: b}
            exp_annotations:
              summary: b has had no imdgo leader for a minute. Its writes fail.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#no_leader
  - name: two leaders overlap briefly, and later for minutes
    interval: 1m
    input_series:
      - series: imdgo_role{job="shop", instance="a", role="leader"}
        values: 1x10
      - series: imdgo_role{job="shop", instance="b", role="leader"}
        values: 0 1 0 0 1x6
    alert_rule_test:
      - eval_time: 1m30s
        alertname: ImdgoSeveralLeaders
      - eval_time: 7m
        alertname: ImdgoSeveralLeaders
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: shop has 2 imdgo leaders, so it is split into several clusters.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#several-leaders
  - name: writes fail often for one reason, and rarely for another
    interval: 30s
    input_series:
      - series: imdgo_write_errors_total{job="shop", instance="a", reason="full"}
        values: 0+30x20
      - series: imdgo_write_errors_total{job="shop", instance="a", reason="timeout"}
        values: 0+1x20
    alert_rule_test:
      - eval_time: 2m
        alertname: ImdgoWriteErrors
      - eval_time: 10m
        alertname: ImdgoWriteErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, reason: full}
            exp_annotations:
              summary: "1 writes per second to the imdgo cluster of shop fail: full."
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#failed-writes
  - name: replicas diverge, and invalidations are pending during an outage
    interval: 10s
    input_series:
      - series: imdgo_problems{job="shop", instance="a", name="replicas_diverged", severity="severe"}
        values: 0 1x20
      - series: imdgo_problems{job="shop", instance="a", name="quorum_lost", severity="severe"}
        values: 0 1x20
      - series: imdgo_problems{job="shop", instance="a", name="invalidations_pending", severity="warning"}
        values: 0 1x20
      - series: imdgo_problems{job="shop", instance="a", name="split_brain", severity="severe"}
        values: 0x21
    alert_rule_test:
      - eval_time: 1m
        alertname: ImdgoSevereProblem
      - eval_time: 1m
        alertname: ImdgoInvalidationsPending
      - eval_time: 2m
        alertname: ImdgoSevereProblem
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, name: replicas_diverged}
            exp_annotations:
              summary: The imdgo cluster of shop reports replicas_diverged. Reads or writes fail, or return wrong results.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#replicas_diverged
      - eval_time: 2m
        alertname: ImdgoInvalidationsPending
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: Invalidations are pending in the imdgo cluster of shop, so some members may serve stale values.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#invalidations_pending
  - name: the leader has removed dead members, with DNS seeds and with a list; small clusters are complete
    interval: 1m
    input_series:
      - series: imdgo_members{job="dns", instance="a", kind="voter"}
        values: 3 3 2x10
      - series: up{job="dns", instance="a"}
        values: 1x12
      - series: up{job="dns", instance="b"}
        values: 1x12
      - series: up{job="dns", instance="c"}
        values: 1 0x11
      - series: imdgo_members{job="pair", instance="a", kind="voter"}
        values: 2x12
      - series: up{job="pair", instance="a"}
        values: 1x12
      - series: up{job="pair", instance="b"}
        values: 1x12
      - series: up{job="single", instance="a"}
        values: 1x12
      - series: imdgo_members{job="list", instance="a", kind="voter"}
        values: 5 5 3x10
      - series: imdgo_problems{job="list", instance="a", name="members_missing", severity="warning"}
        values: 0 0 1x10
      - series: imdgo_members{job="single", instance="a", kind="voter"}
        values: 1x12
    alert_rule_test:
      - eval_time: 4m
        alertname: ImdgoMembersMissing
      - eval_time: 8m
        alertname: ImdgoMembersMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: dns}
            exp_annotations:
              summary: The imdgo cluster of dns has too few members, so it tolerates fewer failures.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#members_missing
          - exp_labels: {severity: warning, job: list}
            exp_annotations:
              summary: The imdgo cluster of list has too few members, so it tolerates fewer failures.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#members_missing
  - name: a member lags in time, although by few log entries
    interval: 1m
    input_series:
      - series: imdgo_raft_lag_entries{job="shop", instance="a"}
        values: 0+600x5
      - series: imdgo_problems{job="shop", instance="b", name="member_lagging", severity="warning"}
        values: 0 1x4
    alert_rule_test:
      - eval_time: 2m
        alertname: ImdgoMemberLagging
      - eval_time: 4m
        alertname: ImdgoMemberLagging
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: A member of the imdgo cluster of shop is more than 10 s behind. Its reads are stale.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#member_lagging
  - name: a merge loses no entries, but still pages
    interval: 1m
    input_series:
      - series: imdgo_clusters_abandoned_total{job="shop", instance="a"}
        values: 0 0 0 1x5
    alert_rule_test:
      - eval_time: 2m
        alertname: ImdgoWritesLost
      - eval_time: 4m
        alertname: ImdgoWritesLost
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop may have lost writes in a crash or a split brain. After a split brain, deleted entries may have reappeared.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#entries_lost
  - name: losses before the first scrape of a new instance are reported for an hour
    interval: 1m
    input_series:
      - series: imdgo_clusters_abandoned_total{job="shop", instance="new"}
        values: _ _ 1x70 stale 1x70
      - series: imdgo_cluster_recoveries_total{job="shop", instance="new"}
        values: _ _ 1x70
    alert_rule_test:
      - eval_time: 4m
        alertname: ImdgoWritesLost
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop may have lost writes in a crash or a split brain. After a split brain, deleted entries may have reappeared.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#entries_lost
      - eval_time: 4m
        alertname: ImdgoClusterRecovered
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop has recovered without some of its voters, and may lack their writes.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#recovered-cluster
      - eval_time: 1h5m
        alertname: ImdgoClusterRecovered
      - eval_time: 1h5m
        alertname: ImdgoWritesLost
      - eval_time: 2h13m # an hour after a failed scrape
        alertname: ImdgoWritesLost
  - name: one instance catches up, and another does not
    interval: 1m
    input_series:
      - series: imdgo_readable{job="shop", instance="a"}
        values: 0 0 0 1x5
      - series: imdgo_readable{job="shop", instance="b"}
        values: 0x8
    alert_rule_test:
      - eval_time: 4m
        alertname: ImdgoNotReadable
      - eval_time: 6m
        alertname: ImdgoNotReadable
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, instance: b}
            exp_annotations:
              summary: "b cannot serve imdgo reads: it is still joining or catching up."
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#not_readable
  - name: a member restarts, and later stays unreachable
    interval: 1m
    input_series:
      - series: imdgo_unreachable_members{job="shop", instance="a"}
        values: 1 1 0 0 1x4
      - series: imdgo_unreachable_members{job="shop", instance="b"}
        values: 1 1 0 0 1x4
    alert_rule_test:
      - eval_time: 5m
        alertname: ImdgoMemberUnreachable
      - eval_time: 7m
        alertname: ImdgoMemberUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop cannot reach 1 of its members.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#member_unreachable
  - name: 2 % of the writes are slow in one cluster, 0.5 % in another, and a third is idle
    interval: 1m
    input_series:
      - series: imdgo_write_duration_seconds_bucket{job="shop", instance="a", le="0.25"}
        values: 0+980x20
      - series: imdgo_write_duration_seconds_bucket{job="shop", instance="a", le="0.5"}
        values: 0+1000x20
      - series: imdgo_write_duration_seconds_bucket{job="shop", instance="a", le="+Inf"}
        values: 0+1000x20
      - series: imdgo_write_duration_seconds_bucket{job="fast", instance="a", le="0.25"}
        values: 0+995x20
      - series: imdgo_write_duration_seconds_bucket{job="fast", instance="a", le="0.5"}
        values: 0+1000x20
      - series: imdgo_write_duration_seconds_bucket{job="fast", instance="a", le="+Inf"}
        values: 0+1000x20
      - series: imdgo_write_duration_seconds_bucket{job="idle", instance="a", le="0.25"}
        values: 0x20
      - series: imdgo_write_duration_seconds_bucket{job="idle", instance="a", le="0.5"}
        values: 0x20
      - series: imdgo_write_duration_seconds_bucket{job="idle", instance="a", le="+Inf"}
        values: 0x20
    alert_rule_test:
      - eval_time: 9m
        alertname: ImdgoSlowWrites
      - eval_time: 15m
        alertname: ImdgoSlowWrites
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: The p99 write latency of the imdgo cluster of shop is 375ms.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#slow-writes
  - name: a recovery and a lost partition are reported for an hour
    interval: 1m
    input_series:
      - series: imdgo_cluster_recoveries_total{job="shop", instance="a"}
        values: 0 0 0 1x70
      - series: imdgo_partitions_lost_total{job="shop", instance="a"}
        values: 2 2 2 3x70
    alert_rule_test:
      - eval_time: 2m
        alertname: ImdgoClusterRecovered
      - eval_time: 2m
        alertname: ImdgoPartitionLost
      - eval_time: 1h
        alertname: ImdgoClusterRecovered
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop has recovered without some of its voters, and may lack their writes.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#recovered-cluster
      - eval_time: 1h
        alertname: ImdgoPartitionLost
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: A partition of the imdgo cluster of shop lost its replicas and restarted empty.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#partition_lost
      - eval_time: 1h5m
        alertname: ImdgoClusterRecovered
      - eval_time: 1h5m
        alertname: ImdgoPartitionLost
  - name: one clock is slightly ahead, and another far behind
    interval: 1m
    input_series:
      - series: imdgo_clock_offset_seconds{job="shop", instance="a"}
        values: 0.5x8
      - series: imdgo_clock_offset_seconds{job="shop", instance="b"}
        values: -2x8
    alert_rule_test:
      - eval_time: 4m
        alertname: ImdgoClockSkew
      - eval_time: 6m
        alertname: ImdgoClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, instance: b}
            exp_annotations:
              summary: The wall clock of b is 2s off from the imdgo leader's.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#clock_skew
  - name: a certificate has a week and a minute left
    interval: 1m
    input_series:
      - series: imdgo_tls_certificate_expiry_timestamp_seconds{job="shop", instance="a"}
        values: 604860x2
    alert_rule_test:
      - eval_time: 1m
        alertname: ImdgoCertificateExpiring
      - eval_time: 2m
        alertname: ImdgoCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, instance: a}
            exp_annotations:
              summary: The imdgo certificate of a expires in 6d 23h 59m 0s.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#certificate_expiring

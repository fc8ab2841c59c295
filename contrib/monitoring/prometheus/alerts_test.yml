# promtool test rules alerts_test.yml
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
      - eval_time: 10s
        alertname: ImdgoQuorumLost
      - eval_time: 1m
        alertname: ImdgoQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: The imdgo cluster of shop has lost its quorum and cannot accept writes.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#quorum_lost
  - name: an election is no reason for an alert
    interval: 10s
    input_series:
      - series: imdgo_has_leader{job="shop", instance="a"}
        values: 1 1 0 1x20
    alert_rule_test:
      - eval_time: 30s
        alertname: ImdgoNoLeader
      - eval_time: 2m
        alertname: ImdgoNoLeader
  - name: two leaders overlap briefly, and later for minutes
    interval: 1m
    input_series:
      - series: imdgo_role{job="shop", instance="a", role="leader"}
        values: 1x10
      - series: imdgo_role{job="shop", instance="b", role="leader"}
        values: 0 1 0 0 1x6
    alert_rule_test:
      - eval_time: 3m
        alertname: ImdgoSeveralLeaders
      - eval_time: 7m
        alertname: ImdgoSeveralLeaders
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: shop has 2 imdgo leaders, so it is split into several clusters.
              runbook_url: https://github.com/inelpandzic/imdgo/blob/main/docs/monitoring.md#several-leaders
  - name: writes fail
    interval: 30s
    input_series:
      - series: imdgo_write_errors_total{job="shop", instance="a", reason="full"}
        values: 0+30x20
    alert_rule_test:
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
    alert_rule_test:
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
  - name: the leader has removed dead members, with DNS seeds and with a list
    interval: 1m
    input_series:
      - series: imdgo_members{job="dns", instance="a", kind="voter"}
        values: 3 3 2x10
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

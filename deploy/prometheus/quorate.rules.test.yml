# promtool test rules deploy/prometheus/quorate.rules.test.yml
rule_files: [quorate.rules.yml]
evaluation_interval: 1m
tests:
  - name: one of three members is down, and then two
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: "1x30"}
      - {series: 'up{job="quorate", instance="n2"}', values: "1x9 0x20"}
      - {series: 'up{job="quorate", instance="n3"}', values: "0x30"}
    alert_rule_test:
      - eval_time: 8m
        alertname: QuorateMemberDown
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n3}
            exp_annotations:
              summary: n3 does not answer
              description: The cluster serves as long as more than half of its members run. Restart this member, or replace it.
      - eval_time: 8m
        alertname: QuorateNoMajority
        exp_alerts: []
      - eval_time: 14m
        alertname: QuorateNoMajority
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: 2 members do not answer, and nothing can be written
              description: Start members until more than half of them run. If their disks are lost, restore a backup.
  - name: data nodes have no vote, and two of them are down
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: "1x30"}
      - {series: 'up{job="quorate", instance="n2"}', values: "1x19 0x10"}
      - {series: 'up{job="quorate", instance="n3"}', values: "1x19 0x10"}
      - {series: 'quorate_member_is_data_node{job="quorate", instance="n2"}', values: "1x19"}
      - {series: 'quorate_member_is_data_node{job="quorate", instance="n3"}', values: "1x19"}
      - {series: 'quorate_member_is_counted{job="quorate", instance="n3"}', values: "0x19"}
    alert_rule_test:
      - {eval_time: 18m, alertname: QuorateMemberWaitsToBeTakenIn, exp_alerts: []}
      - {eval_time: 29m, alertname: QuorateNoMajority, exp_alerts: []}
  - name: a member has no leader for two minutes
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="quorate", instance="n1"}', values: "1x5 0x2 1x5"}
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateNoLeader
        exp_alerts: []
      - eval_time: 7m
        alertname: QuorateNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 has no leader
              description: It answers only serializable reads. Its log names the members that it cannot reach.
  - name: the store has a quota, or none
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="quorate", instance="n1"}', values: "95x20"}
      - {series: 'etcd_server_quota_backend_bytes{job="quorate", instance="n1"}', values: "100x20"}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="quorate", instance="n2"}', values: "95x20"}
      - {series: 'etcd_server_quota_backend_bytes{job="quorate", instance="n2"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 has used 95% of its quota
              description: Above the quota, only requests that free space succeed. Delete keys and compact, or raise --quota-backend-bytes.
  - name: one clock is behind
    interval: 1m
    input_series:
      - {series: 'quorate_clock_offset_seconds{job="quorate", instance="n1", member="a1"}', values: "0.002x10"}
      - {series: 'quorate_clock_offset_seconds{job="quorate", instance="n1", member="b2"}', values: "-30x10"}
    alert_rule_test:
      - eval_time: 8m
        alertname: QuorateClockWrong
        exp_alerts:
          - exp_labels: {severity: warning, member: b2}
            exp_annotations:
              summary: The clock of member b2 is off by 30s
              description: Redis keys expire by the majority's time. Repair this member's time service before a second clock fails.

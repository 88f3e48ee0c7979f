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
  - name: a member is impaired
    interval: 1m
    input_series:
      - {series: 'quorate_member_impaired{job="quorate", instance="n1", member="a1", cause="none"}', values: "0x10"}
      - {series: 'quorate_member_impaired{job="quorate", instance="n1", member="b2", cause="link-slow"}', values: "1x10"}
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateMemberImpaired
        exp_alerts:
          - exp_labels: {severity: warning, member: b2, cause: link-slow}
            exp_annotations:
              summary: "Member b2 works much worse than its peers: link-slow"
              description: The other members lead in its place. `quorate doctor` says what to do.
  - name: a link is down
    interval: 1m
    input_series:
      - {series: 'quorate_peer_detours{job="quorate", instance="n1"}', values: "0x4 1x10"}
    alert_rule_test:
      - {eval_time: 8m, alertname: QuorateLinkDown, exp_alerts: []}
      - eval_time: 12m
        alertname: QuorateLinkDown
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 reaches 1 of its peers only through another member
              description: The node's log names those peers. Repair the network between them and the node.
  - name: a disk fills up
    interval: 1m
    input_series:
      - {series: 'quorate_disk_size_bytes{job="quorate", instance="n1"}', values: "1000x30"}
      - {series: 'quorate_disk_free_bytes{job="quorate", instance="n1"}', values: "500x4 50x14 10x10"}
      - {series: 'quorate_disk_is_full{job="quorate", instance="n1"}', values: "0x19 1x10"}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateDiskNearlyFull, exp_alerts: []}
      - {eval_time: 18m, alertname: QuorateDiskFull, exp_alerts: []}
      - eval_time: 18m
        alertname: QuorateDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 has 5% of its disk left
              description: With a full disk, the node refuses writes. Enlarge the disk, or delete data.
      - eval_time: 25m
        alertname: QuorateDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: n1}
            exp_annotations:
              summary: The disk of n1 is full
              description: The node refuses writes, and other members lead its shards. Enlarge the disk, or delete data.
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
      - {series: 'quorate_keyspace_size_bytes{job="quorate", instance="n1", keyspace="redis"}', values: "95x20"}
      - {series: 'quorate_keyspace_size_bytes{job="quorate", instance="n2", keyspace="redis"}', values: "92x20"}
      - {series: 'quorate_keyspace_quota_bytes{job="quorate", instance="n2", keyspace="redis"}', values: "100x20"}
      - {series: 'quorate_keyspace_size_bytes{job="quorate", instance="n1", keyspace="kafka"}', values: "93x20"}
      - {series: 'quorate_keyspace_quota_bytes{job="quorate", instance="n1", keyspace="kafka"}', values: "100x20"}
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateKafkaNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1, keyspace: kafka}
            exp_annotations:
              summary: n1 has used 93% of its quota for Kafka's topics
              description: Above the quota, producers are refused. Delete topics, shorten their retention, or raise --kafka-quota-bytes.
      - eval_time: 15m
        alertname: QuorateRedisNearQuota
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n2, keyspace: redis}
            exp_annotations:
              summary: n2 has used 92% of its quota for Redis keys
              description: Above the quota, only commands that free space succeed. Delete keys, or raise --redis-quota-bytes.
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
  - name: all members report the same shards, and a restart is no reason for an alert
    interval: 1m
    input_series:
      - {series: 'quorate_keyspace_shards_unavailable{job="quorate", instance="n1", keyspace="redis"}', values: "0x4 2x25"}
      - {series: 'quorate_keyspace_shards_unavailable{job="quorate", instance="n2", keyspace="redis"}', values: "0x4 2x25"}
      - {series: 'quorate_keyspace_shards_under_replicated{job="quorate", instance="n1", keyspace="etcd"}', values: "3x30"}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorateShardsUnavailable, exp_alerts: []}
      - {eval_time: 10m, alertname: QuorateShardsUnderReplicated, exp_alerts: []}
      - eval_time: 7m
        alertname: QuorateShardsUnavailable
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, keyspace: redis}
            exp_annotations:
              summary: 2 shards of redis are unavailable
              description: Their keys cannot be used. quorate status names the shards, and the members to start.
      - eval_time: 20m
        alertname: QuorateShardsUnderReplicated
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, keyspace: etcd}
            exp_annotations:
              summary: 3 shards of etcd lack replicas
              description: They survive fewer failures than they should. quorate status names the shards, and the members to start or replace.
  - name: one member fails Redis commands and is slow, and another only redirects
    interval: 1m
    input_series:
      - {series: 'quorate_redis_commands_total{job="quorate", instance="n1"}', values: "0+1000x20"}
      - {series: 'quorate_redis_errors_total{job="quorate", instance="n1", code="CLUSTERDOWN"}', values: "0+100x20"}
      - {series: 'quorate_redis_commands_total{job="quorate", instance="n2"}', values: "0+1000x20"}
      - {series: 'quorate_redis_errors_total{job="quorate", instance="n2", code="MOVED"}', values: "0+500x20"}
      - {series: 'quorate_redis_request_duration_seconds_bucket{job="quorate", instance="n1", le="1"}', values: "0+900x20"}
      - {series: 'quorate_redis_request_duration_seconds_bucket{job="quorate", instance="n1", le="+Inf"}', values: "0+1000x20"}
    alert_rule_test:
      - eval_time: 18m
        alertname: QuorateRedisCommandsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 fails 10% of its Redis commands
              description: Errors that clients cause do not count. Look for unavailable shards, a full disk, or the memory limit.
      - eval_time: 18m
        alertname: QuorateRedisSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 needs 1s for one Redis request in a hundred
              description: Look at the disks, and for long scripts, pipelines or commands on large keys.
  - name: one member has repaired a replica
    interval: 1m
    input_series:
      - {series: 'quorate_damage_found_total{job="quorate", instance="n1"}', values: "0x5 1x5"}
      - {series: 'quorate_damage_found_total{job="quorate", instance="n2"}', values: "1x11"}
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateDamageFound
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 has found damaged data
              description: Its log names the shard, and says whether the replica is repaired. Check the disk.
  - name: one broker refuses records and is slow, and another only redirects
    interval: 1m
    input_series:
      - {series: 'quorate_kafka_commands_total{job="quorate", instance="n1"}', values: "0+1000x20"}
      - {series: 'quorate_kafka_errors_total{job="quorate", instance="n1", code="KAFKA_STORAGE_ERROR"}', values: "0+2000x20"}
      - {series: 'quorate_kafka_commands_total{job="quorate", instance="n2"}', values: "0+1000x20"}
      - {series: 'quorate_kafka_errors_total{job="quorate", instance="n2", code="NOT_LEADER_OR_FOLLOWER"}', values: "0+500x20"}
      - {series: 'quorate_kafka_request_duration_seconds_bucket{job="quorate", instance="n1", le="1"}', values: "0+900x20"}
      - {series: 'quorate_kafka_request_duration_seconds_bucket{job="quorate", instance="n1", le="+Inf"}', values: "0+1000x20"}
      - {series: 'quorate_kafka_transaction_ending_seconds{job="quorate", instance="n1"}', values: "0+60x20"}
      - {series: 'quorate_kafka_transaction_ending_seconds{job="quorate", instance="n2"}', values: "2x20"}
    alert_rule_test:
      - eval_time: 18m
        alertname: QuorateKafkaTransactionStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 cannot bring the end of a Kafka transaction to all of its partitions
              description: Its producer waits, and so may consumers of committed records. Look for unavailable shards.
      - eval_time: 18m
        alertname: QuorateKafkaRequestsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 gives 2 errors for each Kafka request
              description: Errors that clients cause do not count. Look for unavailable shards, a full disk, the quota, or slow replicas.
      - eval_time: 18m
        alertname: QuorateKafkaSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 needs 1s for one Kafka request in a hundred
              description: Look at the disks, and at the network between the members. Requests that wait for other clients do not count.
  - name: the registry is nearly full, and one member refuses requests and probes late
    interval: 1m
    input_series:
      - {series: 'quorate_registry_bytes{job="quorate", instance="n1"}', values: "251658240x20"}
      - {series: 'quorate_registry_bytes{job="quorate", instance="n2"}', values: "251658240x20"}
      - {series: 'quorate_consul_requests_total{job="quorate", instance="n1", code="200"}', values: "0+900x20"}
      - {series: 'quorate_consul_requests_total{job="quorate", instance="n1", code="507"}', values: "0+100x20"}
      - {series: 'quorate_consul_requests_total{job="quorate", instance="n2", code="404"}', values: "0+100x20"}
      - {series: 'quorate_probe_delay_seconds_sum{job="quorate", instance="n1"}', values: "0+600x20"}
      - {series: 'quorate_probe_delay_seconds_count{job="quorate", instance="n1"}', values: "0+60x20"}
      - {series: 'quorate_probe_delay_seconds_sum{job="quorate", instance="n2"}', values: "0x20"}
      - {series: 'quorate_probe_delay_seconds_count{job="quorate", instance="n2"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 18m
        alertname: QuorateRegistryNearLimit
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: The service registry has used 93.75% of its 256 MiB
              description: Above the limit, new instances and keys are refused. Deregister dead instances, or delete configuration keys.
      - eval_time: 18m
        alertname: QuorateConsulRequestsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 fails 10% of its Consul requests
              description: Look for a lost majority, a full disk or quota, or the limits of the registry.
      - eval_time: 18m
        alertname: QuorateProbesLate
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 begins HTTP and TCP checks 10s late on average
              description: The health of instances is out of date. Deregister dead instances, shorten timeouts, or allow more open files.
  - name: one change feed is near its bound, and another has stopped
    interval: 1m
    input_series:
      - {series: 'quorate_feed_backlog_ratio{job="quorate", instance="n1", feed="1"}', values: 0.75x5}
      - {series: 'quorate_feed_stopped{job="quorate", instance="n1", feed="1"}', values: 0x5}
      - {series: 'quorate_feed_stopped{job="quorate", instance="n1", feed="2"}', values: 1x5}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuorateFeedNearBound
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, feed: "1"}
            exp_annotations:
              summary: Change feed 1 has used 75% of its backlog
              description: It stops at the bound. Look for a partition of its topic without a leader, or a full disk or quota.
      - eval_time: 3m
        alertname: QuorateFeedStopped
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, feed: "2"}
            exp_annotations:
              summary: Change feed 2 has stopped
              description: "`quorate feed list` says why. `quorate feed restart` starts it from a new copy."
  - name: one member has held hints and missed repairs for long, and another for a moment
    interval: 1m
    input_series:
      - {series: 'quorate_eventual_hints{job="quorate", instance="n1"}', values: "12x40"}
      - {series: 'quorate_eventual_hints{job="quorate", instance="n2"}', values: "0x30 5x10"}
      - {series: 'quorate_eventual_repair_age_seconds{job="quorate", instance="n1"}', values: "3600x40"}
      - {series: 'quorate_eventual_repair_age_seconds{job="quorate", instance="n2"}', values: "5x40"}
    alert_rule_test:
      - eval_time: 38m
        alertname: QuorateEventualHintsPending
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 holds 12 eventual elements for members that are away
              description: These writes have fewer copies than N. Bring the members back, or remove them from the cluster.
      - eval_time: 38m
        alertname: QuorateEventualRepairLate
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1}
            exp_annotations:
              summary: n1 has not compared its eventual keys with some member for 1h 0m 0s
              description: Replicas may differ, and the space of deleted keys does not come back. Look for a member that is down or cut off.
  - name: a delayed standby falls behind, and the first cluster is fenced
    interval: 1m
    input_series:
      - {series: 'quorate_standby_lag_seconds{job="quorate", instance="s1"}', values: "3603x10 3660+60x9"}
      - {series: 'quorate_standby_delay_seconds{job="quorate", instance="s1"}', values: "3600x20"}
      - {series: 'quorate_standby_interval_seconds{job="quorate", instance="s1"}', values: "5x20"}
      - {series: 'quorate_fenced{job="quorate", instance="n1"}', values: "0x10 1x9"}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateStandbyLate, exp_alerts: []}
      - {eval_time: 10m, alertname: QuorateFenced, exp_alerts: []}
      - eval_time: 15m
        alertname: QuorateStandbyLate
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: s1}
            exp_annotations:
              summary: "The standby's member s1 is 1h 5m 0s behind"
              description: "The first cluster may be down, or this member cannot follow its archive. See `quorate standby status`."
      - eval_time: 15m
        alertname: QuorateFenced
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: The cluster takes no writes, because a standby takes its place
              description: "Send the clients to the standby, or run `quorate standby release`. See `quorate status`."
  - name: one member knows no new restore point, and later none does
    interval: 1m
    input_series:
      - {series: 'quorate_backup_age_seconds{job="quorate", instance="n1"}', values: "3+60x20"}
      - {series: 'quorate_backup_age_seconds{job="quorate", instance="n2"}', values: "3x10 63+60x9"}
      - {series: 'quorate_backup_interval_seconds{job="quorate", instance="n2"}', values: "5x20"}
      - {series: 'quorate_backup_warnings{job="quorate", instance="n2"}', values: "1x20"}
      - {series: 'quorate_backup_diverged{job="quorate", instance="n2"}', values: "0x10 1x9"}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateBackupLate, exp_alerts: []}
      - {eval_time: 10m, alertname: QuorateBackupDiverged, exp_alerts: []}
      - eval_time: 13m
        alertname: QuorateBackupDiverged
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: Archiving has stopped, because the archive has another history
              description: "Disks went back, or a copy of the cluster has written there. See `quorate backup status`."
      - eval_time: 15m
        alertname: QuorateBackupLate
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate}
            exp_annotations:
              summary: The archive has no recent restore point
              description: "New writes are in no backup. `quorate backup status` names the cause."
      - eval_time: 18m
        alertname: QuorateBackupWarnings
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations:
              summary: The archive needs attention
              description: "Its points lack some data, or uploads, pruning or the backup flags fail. See `quorate backup status`."
  - name: a certificate has a day left, and its authority a year
    interval: 1m
    input_series:
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate", instance="n1", usage="peer", kind="certificate"}', values: "86400x10"}
      - {series: 'quorate_certificate_expiry_timestamp_seconds{job="quorate", instance="n1", usage="peer", kind="authority"}', values: "31536000x10"}
    alert_rule_test:
      - eval_time: 8m
        alertname: QuorateCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: n1, usage: peer, kind: certificate}
            exp_annotations:
              summary: The peer certificate of n1 has less than 14 days left
              description: New connections fail after that. Replace the files, for example with `quorate cert node --replace`.

# Alerts about members that are scraped with the job name quorate. The names of the series are etcd's, so etcd's own alerts
# work as well, with that job name.
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job="quorate"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The cluster serves as long as more than half of its members run. Restart this member, or replace it."
      - alert: QuorateNoMajority
        # Data nodes have no vote. One that is down is known by its last sample.
        expr: >-
          count by (job) (up{job="quorate"} == 0 unless on (instance) last_over_time(quorate_member_is_data_node{job="quorate"}[7d]) == 1)
          > (count by (job) (up{job="quorate"} unless on (instance) last_over_time(quorate_member_is_data_node{job="quorate"}[7d]) == 1) - 1) / 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} members do not answer, and nothing can be written"
          description: "Start members until more than half of them run. If their disks are lost, restore a backup."
      - alert: QuorateNoLeader
        expr: etcd_server_has_leader{job="quorate"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          description: "It answers only serializable reads. Its log names the members that it cannot reach."
      - alert: QuorateLeaderChangesOften
        expr: increase(etcd_server_leader_changes_seen_total{job="quorate"}[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} changes of the leader within 15 minutes"
          description: "Look at the network and the disks; if both are only slow, raise --election-timeout."
      - alert: QuorateMemberWaitsToBeTakenIn
        expr: quorate_member_is_counted{job="quorate"} == 0 unless quorate_member_is_data_node{job="quorate"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no vote"
          description: "It is a learner, or it has lost its disk and still fetches the data from the others."
      - alert: QuorateDependsOnOneZone
        expr: max(quorate_zones_critical{job="quorate"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one zone would stop the cluster or some of its shards"
          description: "quorate shards topology names the zone and the shards."
      - alert: QuorateClockWrong
        expr: max by (member) (abs(quorate_clock_offset_seconds{job="quorate"})) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of member {{ $labels.member }} is off by {{ $value | humanizeDuration }}"
          description: "Redis keys expire by the majority's time. Repair this member's time service before a second clock fails."
      - alert: QuorateDiskSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate"}[5m])))
          > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} waits {{ $value | humanizeDuration }} for its disk"
          description: "Each write waits for the disks of a majority. Give the node a disk of its own."
      - alert: QuorateMemberImpaired
        expr: max by (member, cause) (quorate_member_impaired{job="quorate"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member }} works much worse than its peers: {{ $labels.cause }}"
          description: "The other members lead in its place. `quorate doctor` says what to do."
      - alert: QuorateLinkDown
        expr: quorate_peer_detours{job="quorate"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $value }} of its peers only through another member"
          description: "The node's log names those peers. Repair the network between them and the node."
      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes{job="quorate"} / quorate_disk_size_bytes < 0.1 and quorate_disk_is_full == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "With a full disk, the node refuses writes. Enlarge the disk, or delete data."
      - alert: QuorateDiskFull
        expr: quorate_disk_is_full{job="quorate"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "The node refuses writes, and other members lead its shards. Enlarge the disk, or delete data."
      - alert: QuorateNearQuota
        expr: >-
          etcd_mvcc_db_total_size_in_bytes{job="quorate"} / etcd_server_quota_backend_bytes{job="quorate"} > 0.9
          and etcd_server_quota_backend_bytes{job="quorate"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its quota"
          description: "Above the quota, only requests that free space succeed. Delete keys and compact, or raise --quota-backend-bytes."
      - alert: QuorateRedisNearQuota
        expr: quorate_keyspace_size_bytes{job="quorate", keyspace="redis"} / quorate_keyspace_quota_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its quota for Redis keys"
          description: "Above the quota, only commands that free space succeed. Delete keys, or raise --redis-quota-bytes."
      - alert: QuorateKafkaNearQuota
        expr: quorate_keyspace_size_bytes{job="quorate", keyspace="kafka"} / quorate_keyspace_quota_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its quota for Kafka's topics"
          description: "Above the quota, producers are refused. Delete topics, shorten their retention, or raise --kafka-quota-bytes."
      - alert: QuorateDamageFound
        expr: increase(quorate_damage_found_total{job="quorate"}[1h]) > 0 or quorate_replicas_damaged{job="quorate"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged data"
          description: "Its log names the shard, and says whether the replica is repaired. Check the disk."
      - alert: QuorateShardsUnavailable
        expr: max by (job, keyspace) (quorate_keyspace_shards_unavailable{job="quorate"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.keyspace }} are unavailable"
          description: "Their keys cannot be used. quorate status names the shards, and the members to start."
      - alert: QuorateShardsUnderReplicated
        expr: max by (job, keyspace) (quorate_keyspace_shards_under_replicated{job="quorate"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards of {{ $labels.keyspace }} lack replicas"
          description: "They survive fewer failures than they should. quorate status names the shards, and the members to start or replace."
      - alert: QuorateRedisCommandsFail
        expr: >-
          sum by (job, instance) (rate(quorate_redis_errors_total{job="quorate", code=~"CLUSTERDOWN|UNCERTAIN|OOM|MISCONF"}[5m]))
          / sum by (job, instance) (rate(quorate_redis_commands_total{job="quorate"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its Redis commands"
          description: "Errors that clients cause do not count. Look for unavailable shards, a full disk, or the memory limit."
      - alert: QuorateRedisSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_redis_request_duration_seconds_bucket{job="quorate"}[5m])))
          > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs {{ $value | humanizeDuration }} for one Redis request in a hundred"
          description: "Look at the disks, and for long scripts, pipelines or commands on large keys."
      - alert: QuorateKafkaRequestsFail
        expr: >-
          sum by (job, instance) (rate(quorate_kafka_errors_total{job="quorate",
          code=~"COORDINATOR_NOT_AVAILABLE|KAFKA_STORAGE_ERROR|NOT_ENOUGH_REPLICAS|REQUEST_TIMED_OUT"}[5m]))
          / sum by (job, instance) (rate(quorate_kafka_commands_total{job="quorate"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gives {{ $value | humanize }} errors for each Kafka request"
          description: "Errors that clients cause do not count. Look for unavailable shards, a full disk, the quota, or slow replicas."
      - alert: QuorateKafkaTransactionStuck
        expr: quorate_kafka_transaction_ending_seconds{job="quorate"} > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot bring the end of a Kafka transaction to all of its partitions"
          description: "Its producer waits, and so may consumers of committed records. Look for unavailable shards."
      - alert: QuorateKafkaSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_kafka_request_duration_seconds_bucket{job="quorate"}[5m])))
          > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs {{ $value | humanizeDuration }} for one Kafka request in a hundred"
          description: "Look at the disks, and at the network between the members. Requests that wait for other clients do not count."
      - alert: QuorateRegistryNearLimit
        expr: max by (job) (quorate_registry_bytes{job="quorate"}) / 2^28 > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The service registry has used {{ $value | humanizePercentage }} of its 256 MiB"
          description: "Above the limit, new instances and keys are refused. Deregister dead instances, or delete configuration keys."
      - alert: QuorateConsulRequestsFail
        expr: >-
          sum by (job, instance) (rate(quorate_consul_requests_total{job="quorate", code=~"429|500|507"}[5m]))
          / sum by (job, instance) (rate(quorate_consul_requests_total{job="quorate"}[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its Consul requests"
          description: "Look for a lost majority, a full disk or quota, or the limits of the registry."
      - alert: QuorateProbesLate
        expr: >-
          rate(quorate_probe_delay_seconds_sum{job="quorate"}[5m]) / rate(quorate_probe_delay_seconds_count{job="quorate"}[5m]) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} begins HTTP and TCP checks {{ $value | humanizeDuration }} late on average"
          description: "The health of instances is out of date. Deregister dead instances, shorten timeouts, or allow more open files."
      - alert: QuorateFeedNearBound
        expr: max by (job, feed) (quorate_feed_backlog_ratio{job="quorate"}) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Change feed {{ $labels.feed }} has used {{ $value | humanizePercentage }} of its backlog"
          description: "It stops at the bound. Look for a partition of its topic without a leader, or a full disk or quota."
      - alert: QuorateFeedStopped
        expr: max by (job, feed) (quorate_feed_stopped{job="quorate"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Change feed {{ $labels.feed }} has stopped"
          description: "`quorate feed list` says why. `quorate feed restart` starts it from a new copy."
      - alert: QuorateEventualHintsPending
        expr: quorate_eventual_hints{job="quorate"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanize }} eventual elements for members that are away"
          description: "These writes have fewer copies than N. Bring the members back, or remove them from the cluster."
      - alert: QuorateEventualRepairLate
        expr: quorate_eventual_repair_age_seconds{job="quorate"} > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not compared its eventual keys with some member for {{ $value | humanizeDuration }}"
          description: "Replicas may differ, and the space of deleted keys does not come back. Look for a member that is down or cut off."
      - alert: QuorateBackupLate
        # A member that is cut off knows no new restore point, so the least age counts.
        expr: >-
          min by (job) (quorate_backup_age_seconds{job="quorate"})
          > 2 * max by (job) (quorate_backup_interval_seconds{job="quorate"}) + 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The archive has no recent restore point
          description: "New writes are in no backup. `quorate backup status` names the cause."
      - alert: QuorateBackupDiverged
        expr: max by (job) (quorate_backup_diverged{job="quorate"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Archiving has stopped, because the archive has another history
          description: "Disks went back, or a copy of the cluster has written there. See `quorate backup status`."
      - alert: QuorateBackupWarnings
        expr: max by (job) (quorate_backup_warnings{job="quorate"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The archive needs attention
          description: "Its points lack some data, or uploads, pruning or the backup flags fail. See `quorate backup status`."
      - alert: QuorateFenced
        expr: max by (job) (quorate_fenced{job="quorate"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster takes no writes, because a standby takes its place
          description: "Send the clients to the standby, or run `quorate standby release`. See `quorate status`."
      - alert: QuorateStandbyLate
        expr: >-
          quorate_standby_lag_seconds{job="quorate"}
          > quorate_standby_delay_seconds{job="quorate"} + 3 * quorate_standby_interval_seconds{job="quorate"} + 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The standby's member {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"
          description: "The first cluster may be down, or this member cannot follow its archive. See `quorate standby status`."
      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_timestamp_seconds{job="quorate"} - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.usage }} {{ $labels.kind }} of {{ $labels.instance }} has less than 14 days left"
          description: "New connections fail after that. Replace the files, for example with `quorate cert node --replace`."

"""Where Quorate's answers are known not to be etcd's, each with its reason and the very lines that differ.

A case that is here and differs in other lines, or not at all any more, fails as one does that differs and is not here.
"""

from collections import namedtuple

Difference = namedtuple("Difference", "reason etcd quorate")

# What no request shows, because it is about how nodes are run.
IN_OPERATION = {
    "a new cluster":
        "It begins once each member has heard from every other one; etcd begins with a majority. Otherwise members whose "
        "directories were emptied, if they are a majority and the others are down, would begin an empty cluster instead "
        "of the old one. `--found-with-majority` restores etcd's rule.",
    "keys for JWTs (`--auth-token`)":
        "An RSA key has at least 2,048 bits, and at most 4,096 if tokens are signed with it; etcd takes others, too. A node "
        "with another key does not start, and says which key it is.",
    "pages of other origins (`--cors`)":
        "Where `--cors` names origins, what a page of another one sends to the JSON gateway is refused; etcd carries it out, and "
        "only keeps the page from reading the answer.",
}

DIFFERENCES = {
    "auth.permissions_are_given_and_taken": Difference(
        "A range that is empty or has no key permits nothing, so it is refused, as etcd does since 3.6; 3.5.1 keeps it.",
        etcd=[
            '< AuthRoleGrantPermissionResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
            '< AuthRoleGrantPermissionResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
            '< AuthRoleGrantPermissionResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
            '< AuthRoleGrantPermissionResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
            '    perm {}',
            "    perm {range_end='\\x00'}",
            "    perm {key='d' range_end='c'}",
            "    perm {key='d' range_end='d'}",
            '    perm {}',
            "    perm {range_end='\\x00'}",
            "    perm {key='d' range_end='c'}",
            "    perm {key='d' range_end='d'}",
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: invalid auth management',
            '< INVALID_ARGUMENT: etcdserver: invalid auth management',
            '< INVALID_ARGUMENT: etcdserver: invalid auth management',
            '< INVALID_ARGUMENT: etcdserver: invalid auth management',
        ],
    ),
    "auth.before_it_is_enabled": Difference(
        "While authentication is not enabled, tokens are ignored, as in etcd 3.6; 3.5.1 checks a token even then.",
        etcd=[
            '< UNAUTHENTICATED: etcdserver: invalid auth token',
        ],
        quorate=[
            '< PutResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
        ],
    ),
    "auth.without_authentication_again": Difference(
        "While authentication is not enabled, tokens are ignored, as in etcd 3.6; 3.5.1 checks a token even then.",
        etcd=[
            '< UNAUTHENTICATED: etcdserver: invalid auth token',
        ],
        quorate=[
            '< PutResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+2 raft_term=<measured>}',
        ],
    ),
    "auth.logging_in": Difference(
        "A failed login does not reveal that the user has no password.",
        etcd=[
            '< UNKNOWN: auth: authentication failed, password was given for no password user',
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: authentication failed, invalid user ID or password',
        ],
    ),
    "auth.transactions_are_asked_about_throughout": Difference(
        "Permissions are also checked for nested transactions, and a put that returns the previous value needs permission to read it; etcd 3.5.1 checks neither.",
        etcd=[
            '< TxnResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+4 raft_term=<measured>}',
            '    succeeded True',
            '    responses {response_txn={header={} succeeded=True responses=[{response_put={header={revision=r+4}}}]}}',
            '< TxnResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+4 raft_term=<measured>}',
            '    succeeded True',
            '    responses {response_txn={header={} succeeded=True}}',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+4 raft_term=<measured>}',
            '< TxnResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+5 raft_term=<measured>}',
            '    succeeded True',
            '    responses {response_put={header={revision=r+5}}}',
        ],
        quorate=[
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+3 raft_term=<measured>}',
            '< PERMISSION_DENIED: etcdserver: permission denied',
        ],
    ),
    "auth.leases_guard_what_is_bound_to_them": Difference(
        "A lease's keys are shown only to users who may read them, as in etcd 3.6, and its time to live only to users who may read or write some of them.",
        etcd=[
            '< LeaseTimeToLiveResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    ID 700',
            '    TTL <about what was granted>',
            '    grantedTTL 100',
            '< LeaseTimeToLiveResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    ID 700',
            '    TTL <about what was granted>',
            '    grantedTTL 100',
            "    keys 'apple'",
        ],
        quorate=[
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< PERMISSION_DENIED: etcdserver: permission denied',
        ],
    ),
    "auth.who_keeps_a_lease_and_who_sees_it": Difference(
        "To renew a lease, a user needs permission to write its keys; to list leases, permission to read all attached keys. This is as in etcd 3.6; 3.5.1 checks neither.",
        etcd=[
            '< LeaseKeepAliveResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    ID 710',
            '    TTL 100',
            '< LeaseLeasesResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    leases {ID=710}',
            '< LeaseTimeToLiveResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    ID 710',
            '    TTL <about what was granted>',
            '    grantedTTL 100',
            '< LeaseKeepAliveResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    ID 710',
            '    TTL 100',
            '< LeaseLeasesResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    leases {ID=710}',
            '< LeaseTimeToLiveResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    ID 710',
            '    TTL <about what was granted>',
            '    grantedTTL 100',
        ],
        quorate=[
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< INVALID_ARGUMENT: etcdserver: user name is empty',
            '< INVALID_ARGUMENT: etcdserver: user name is empty',
            '< INVALID_ARGUMENT: etcdserver: user name is empty',
        ],
    ),
    "auth.a_watch_with_a_wrong_token": Difference(
        "A watch that was refused has the id -1 and says that the token is wrong, as in etcd since 3.5.5, so that clients log in again.",
        etcd=[
            "    cancel_reason 'rpc error: code = PermissionDenied desc = etcdserver: permission denied'",
        ],
        quorate=[
            '    watch_id -1',
            "    cancel_reason 'rpc error: code = Unauthenticated desc = etcdserver: invalid auth token'",
        ],
    ),
    "auth.who_is_not_root_runs_nothing": Difference(
        "Permission is checked before the arguments, and the refusal always has the same words.",
        etcd=[
            '< INVALID_ARGUMENT: etcdserver: given member URLs are invalid',
            '< UNKNOWN: auth: permission denied',
            '< UNKNOWN: auth: permission denied',
        ],
        quorate=[
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< PERMISSION_DENIED: etcdserver: permission denied',
            '< PERMISSION_DENIED: etcdserver: permission denied',
        ],
    ),
    "auth.watches_are_asked_about": Difference(
        "A watch that was refused has the id -1, as in etcd since 3.5.5.",
        etcd=[
        ],
        quorate=[
            '    watch_id -1',
            '    watch_id -1',
        ],
    ),
    "auth.a_watch_without_a_token": Difference(
        "A watch that was refused has the id -1 and says what is missing, as in etcd since 3.5.5.",
        etcd=[
            "    cancel_reason 'rpc error: code = PermissionDenied desc = etcdserver: permission denied'",
        ],
        quorate=[
            '    watch_id -1',
            "    cancel_reason 'rpc error: code = InvalidArgument desc = etcdserver: user name is empty'",
        ],
    ),
    "cluster.a_learner_comes_and_goes": Difference(
        "An update of a learner's URLs leaves it a learner; etcd 3.5.1 forgets that it is one.",
        etcd=[
            "# ID=<newcomer 1> peerURLs=['http://127.0.0.1:3']",
        ],
        quorate=[
            "# ID=<newcomer 1> peerURLs=['http://127.0.0.1:3'] isLearner=True",
        ],
    ),
    "cluster.a_peer_url_without_a_host": Difference(
        'A URL without a host is refused, since no node can be reached there.',
        etcd=[
            '# taken',
        ],
        quorate=[
            '# INVALID_ARGUMENT: etcdserver: given member URLs are invalid',
        ],
    ),
    "cluster.updates_that_are_wrong": Difference(
        'URLs are checked first, and then whether another member has them; etcd accepts any URL for a known member.',
        etcd=[
            '< NOT_FOUND: etcdserver: member not found',
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: given member URLs are invalid',
        ],
    ),
    "http.health": Difference(
        'The answer has the content type of JSON.',
        etcd=[
            '# /health: (200, \'text/plain\', \'{"health":"true","reason":""}\')',
            '# /health?serializable=true: (200, \'text/plain\', \'{"health":"true","reason":""}\')',
            '# /health?serializable=false: (200, \'text/plain\', \'{"health":"true","reason":""}\')',
            '# /health?exclude=NOSPACE: (200, \'text/plain\', \'{"health":"true","reason":""}\')',
        ],
        quorate=[
            '# /health: (200, \'application/json\', \'{"health":"true","reason":""}\')',
            '# /health?serializable=true: (200, \'application/json\', \'{"health":"true","reason":""}\')',
            '# /health?serializable=false: (200, \'application/json\', \'{"health":"true","reason":""}\')',
            '# /health?exclude=NOSPACE: (200, \'application/json\', \'{"health":"true","reason":""}\')',
        ],
    ),
    "http.health_under_an_alarm": Difference(
        'The answer has the content type of JSON, and ends after the JSON.',
        etcd=[
            '# /health: (503, \'text/plain\', \'{"health":"false","reason":"ALARM CORRUPT"}\\n\')',
            '# /health?exclude=NOSPACE: (503, \'text/plain\', \'{"health":"false","reason":"ALARM CORRUPT"}\\n\')',
            '# /health?exclude=CORRUPT: (200, \'text/plain\', \'{"health":"true","reason":""}\')',
            '# /health?exclude=NOSPACE&exclude=CORRUPT: (200, \'text/plain\', \'{"health":"true","reason":""}\')',
            '# /health?serializable=true: (503, \'text/plain\', \'{"health":"false","reason":"ALARM CORRUPT"}\\n\')',
        ],
        quorate=[
            '# /health: (503, \'application/json\', \'{"health":"false","reason":"ALARM CORRUPT"}\')',
            '# /health?exclude=NOSPACE: (503, \'application/json\', \'{"health":"false","reason":"ALARM CORRUPT"}\')',
            '# /health?exclude=CORRUPT: (200, \'application/json\', \'{"health":"true","reason":""}\')',
            '# /health?exclude=NOSPACE&exclude=CORRUPT: (200, \'application/json\', \'{"health":"true","reason":""}\')',
            '# /health?serializable=true: (503, \'application/json\', \'{"health":"false","reason":"ALARM CORRUPT"}\')',
        ],
    ),
    "http.metrics": Difference(
        'No clock is read while entries are applied, so none counts as slow. Heartbeats are ordinary messages, and failed '
        'sends are counted for each peer (etcd_network_peer_sent_failures_total). There is no quota unless one is set.',
        etcd=[
            '# etcd_server_slow_apply_total: there',
            '# etcd_server_quota_backend_bytes: there',
            '# etcd_server_heartbeat_send_failures_total: there',
        ],
        quorate=[
            '# etcd_server_slow_apply_total: missing',
            '# etcd_server_quota_backend_bytes: missing',
            '# etcd_server_heartbeat_send_failures_total: missing',
        ],
    ),
    "kv.a_range_in_parts": Difference(
        'etcd has this method since 3.7.',
        etcd=[
            '< UNIMPLEMENTED: unknown method RangeStream for service etcdserverpb.KV',
        ],
        quorate=[
            '< RangeStreamResponse',
            ('    range_response {header={cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>} '
            "kvs=[{key='a' create_revision=r+1 mod_revision=r+1 version=1 value='1'}] count=1}"),
        ],
    ),
    "kv.in_an_unknown_order": Difference(
        'etcd 3.5.1 ignores this; later versions refuse it with the same text.',
        etcd=[
            '< RangeResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+16 raft_term=<measured>}',
            "    kvs {key='a' create_revision=r+2 mod_revision=r+7 version=2}",
            "    kvs {key='b' create_revision=r+4 mod_revision=r+13 version=5}",
            "    kvs {key='c' create_revision=r+1 mod_revision=r+8 version=2}",
            "    kvs {key='d' create_revision=r+5 mod_revision=r+16 version=4}",
            "    kvs {key='e' create_revision=r+3 mod_revision=r+14 version=3}",
            '    count 5',
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: invalid sort option',
        ],
    ),
    "kv.comparisons_with_an_unknown_result": Difference(
        'A condition that cannot be understood is refused, because it is there to prevent something; etcd treats it as true.',
        etcd=[
            '< TxnResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    succeeded True',
        ],
        quorate=[
            '< UNIMPLEMENTED: etcdserver: not supported: a comparison with an unknown result',
        ],
    ),
    "kv.comparisons_with_an_unknown_target": Difference(
        'A condition that cannot be understood is refused, because it is there to prevent something; etcd treats it as true.',
        etcd=[
            '< TxnResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            '    succeeded True',
        ],
        quorate=[
            '< UNIMPLEMENTED: etcdserver: not supported: a comparison with an unknown target',
        ],
    ),
    "kv.garbage": Difference(
        'The code is the same; the text is that of another decoder.',
        etcd=[
            '< INTERNAL: grpc: error unmarshalling request: unexpected EOF',
        ],
        quorate=[
            '< INTERNAL: grpc: the message does not parse: failed to decode Protobuf message: invalid varint',
        ],
    ),
    "maintenance.alarms_of_no_member": Difference(
        "An alarm for member 0 is raised on all members, and cleared from all.",
        etcd=[
            '    alarms {alarm=NOSPACE}',
            '    alarms {alarm=NOSPACE}',
            '    alarms {alarm=NOSPACE}',
        ],
        quorate=[
            '    alarms {memberID=n1 alarm=NOSPACE}',
            '    alarms {memberID=n2 alarm=NOSPACE}',
            '    alarms {memberID=n3 alarm=NOSPACE}',
            '    alarms {memberID=n1 alarm=NOSPACE}',
            '    alarms {memberID=n2 alarm=NOSPACE}',
            '    alarms {memberID=n3 alarm=NOSPACE}',
            '    alarms {memberID=n1 alarm=NOSPACE}',
            '    alarms {memberID=n2 alarm=NOSPACE}',
            '    alarms {memberID=n3 alarm=NOSPACE}',
        ],
    ),
    "maintenance.a_downgrade_that_etcd_could_make": Difference(
        "There is no older version that could read this version's data.",
        etcd=[
            '< DowngradeResponse',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
            "    version '3.5.0'",
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: invalid downgrade target version',
        ],
    ),
    "watch.garbage_ends_the_stream": Difference(
        'The code is the same; the text is that of another decoder.',
        etcd=[
            '< INTERNAL: grpc: failed to unmarshal the received message unexpected EOF',
        ],
        quorate=[
            '< INTERNAL: grpc: the message does not parse: failed to decode Protobuf message: invalid varint',
        ],
    ),
    "auth.who_may_call_what": Difference(
        "With authentication, every call needs a user, and those that change members, alarms or history need root, as in etcd since 3.5.28 (CVE-2026-33413); 3.5.1 allows some of them without a user.",
        etcd=[
            '# nobody Cluster.MemberList : done',
            '# nobody Maintenance.Status : done',
            '# nobody Maintenance.Alarm : done',
            '# nobody Maintenance.Alarm action alarm: done',
            '# nobody Maintenance.Hash : UNKNOWN: auth: user name is empty',
            '# nobody Maintenance.HashKV : UNKNOWN: auth: user name is empty',
            '# nobody Maintenance.Defragment : UNKNOWN: auth: user name is empty',
            '# nobody Lease.LeaseGrant TTL: done',
            '# nobody Lease.LeaseLeases : done',
            '# nobody KV.Compact revision: OUT_OF_RANGE: etcdserver: mvcc: required revision has been compacted',
            '# nobody Maintenance.MoveLeader targetID: FAILED_PRECONDITION: etcdserver: bad leader transferee',
            '# alice Maintenance.Alarm action alarm: done',
            '# alice Maintenance.Hash : UNKNOWN: auth: permission denied',
            '# alice Maintenance.HashKV : UNKNOWN: auth: permission denied',
            '# alice Maintenance.Defragment : UNKNOWN: auth: permission denied',
            '# alice KV.Compact revision: OUT_OF_RANGE: etcdserver: mvcc: required revision has been compacted',
            '# alice Maintenance.MoveLeader targetID: FAILED_PRECONDITION: etcdserver: bad leader transferee',
        ],
        quorate=[
            '# nobody Cluster.MemberList : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.Status : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.Alarm : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.Alarm action alarm: INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.Hash : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.HashKV : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.Defragment : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Lease.LeaseGrant TTL: INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Lease.LeaseLeases : INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody KV.Compact revision: INVALID_ARGUMENT: etcdserver: user name is empty',
            '# nobody Maintenance.MoveLeader targetID: INVALID_ARGUMENT: etcdserver: user name is empty',
            '# alice Maintenance.Alarm action alarm: PERMISSION_DENIED: etcdserver: permission denied',
            '# alice Maintenance.Hash : PERMISSION_DENIED: etcdserver: permission denied',
            '# alice Maintenance.HashKV : PERMISSION_DENIED: etcdserver: permission denied',
            '# alice Maintenance.Defragment : PERMISSION_DENIED: etcdserver: permission denied',
            '# alice KV.Compact revision: PERMISSION_DENIED: etcdserver: permission denied',
            '# alice Maintenance.MoveLeader targetID: PERMISSION_DENIED: etcdserver: permission denied',
        ],
    ),
    "nodes.flags_as_go_reads_them": Difference(
        "A node waits for a leader for five heartbeats at least, so that `--heartbeat-interval` can be given alone. The value of a flag without effect is not checked.",
        etcd=[
            '# --pre-vote=maybe: does not start',
            '# --heartbeat-interval=2000: does not start',
        ],
        quorate=[
            "# --pre-vote=maybe: serves as n1 ['http://<peer>'] ['http://<client>']",
            "# --heartbeat-interval=2000: serves as n1 ['http://<peer>'] ['http://<client>']",
        ],
    ),
    "nodes.lists_and_addresses": Difference(
        "Lists may have blanks and empty entries, and a URL may end with a slash.",
        etcd=[
            '# listen-client-urls=http://{client}, advertise-client-urls= http://{client}: does not start',
            '# advertise-client-urls=http://{client}/: does not start',
        ],
        quorate=[
            "# listen-client-urls=http://{client}, advertise-client-urls= http://{client}: serves as n1 ['http://<peer>'] ['http://<client>']",
            "# advertise-client-urls=http://{client}/: serves as n1 ['http://<peer>'] ['http://<client>']",
        ],
    ),
}

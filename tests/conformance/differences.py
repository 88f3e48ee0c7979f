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
    "auth.logging_in": Difference(
        "A failed login does not reveal that the user has no password.",
        etcd=[
            '< UNKNOWN: auth: authentication failed, password was given for no password user',
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: authentication failed, invalid user ID or password',
        ],
    ),
    "auth.who_is_not_root_runs_nothing": Difference(
        "Permission is checked before the arguments.",
        etcd=[
            '< INVALID_ARGUMENT: etcdserver: given member URLs are invalid',
        ],
        quorate=[
            '< PERMISSION_DENIED: etcdserver: permission denied',
        ],
    ),
    "cluster.a_peer_url_without_a_host": Difference(
        "A URL without a host is refused, since no node can be reached there.",
        etcd=[
            '# taken',
        ],
        quorate=[
            '# INVALID_ARGUMENT: etcdserver: given member URLs are invalid',
        ],
    ),
    "cluster.updates_that_are_wrong": Difference(
        "URLs are checked first, and then whether another member has them; etcd accepts any URL for a known member.",
        etcd=[
            '< NOT_FOUND: etcdserver: member not found',
        ],
        quorate=[
            '< INVALID_ARGUMENT: etcdserver: given member URLs are invalid',
        ],
    ),
    "gateway.fields_of_errors": Difference(
        "An error also has the fields of etcd 3.5, which its clients read. The other cases leave them out.",
        etcd=[
            "# instead of an answer: ['code', 'message']",
            "# its fields: ['code', 'message']",
        ],
        quorate=[
            "# instead of an answer: ['code', 'error', 'message']",
            "# its fields: ['code', 'grpc_code', 'http_code', 'http_status', 'message']",
        ],
    ),
    "gateway.where_nothing_is": Difference(
        "Another method than POST gets 405, as in etcd 3.5; 3.7 says 501.",
        etcd=[
            '# GET /v3/kv/range: 501',
            '# PUT /v3/kv/range: 501',
        ],
        quorate=[
            '# GET /v3/kv/range: 405',
            '# PUT /v3/kv/range: 405',
        ],
    ),
    "http.health": Difference(
        "The answer has the content type of JSON.",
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
        "The answer has the content type of JSON, and ends after the JSON.",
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
        "No clock is read while entries are applied, so none counts as slow. Heartbeats are ordinary messages, and failed"
        " sends are counted for each peer (etcd_network_peer_sent_failures_total). There is no quota unless one is set.",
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
    "kv.comparisons_with_an_unknown_result": Difference(
        "A condition that cannot be understood is refused, because it is there to prevent something; etcd treats it as "
        "true.",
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
        "A condition that cannot be understood is refused, because it is there to prevent something; etcd treats it as "
        "true.",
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
        "The code is the same; the text is that of another decoder.",
        etcd=[
            '< INTERNAL: grpc: error unmarshalling request: proto: cannot parse invalid wire-format data',
        ],
        quorate=[
            '< INTERNAL: grpc: the message does not parse: failed to decode Protobuf message: invalid varint',
        ],
    ),
    "maintenance.fields_of_a_status": Difference(
        "There is no quota unless one is set.",
        etcd=[
            '    dbSizeQuota <measured>',
        ],
        quorate=[],
    ),
    "maintenance.hashes_that_are_wrong": Difference(
        "The answer names the revision that was hashed; etcd repeats the negative one of the request.",
        etcd=[
            '    hash_revision -1',
        ],
        quorate=[
            '    hash_revision r+2',
        ],
    ),
    "nodes.flags_as_go_reads_them": Difference(
        "The `experimental-` names of earlier versions are still taken. A node waits for a leader for five heartbeats at "
        "least, so that `--heartbeat-interval` can be given alone. The value of a flag without effect is not checked.",
        etcd=[
            '# --experimental-initial-corrupt-check --experimental-corrupt-check-time=5m: does not start',
            '# --experimental-watch-progress-notify-interval=5s: does not start',
            '# --pre-vote=maybe: does not start',
            '# --heartbeat-interval=2000: does not start',
        ],
        quorate=[
            "# --experimental-initial-corrupt-check --experimental-corrupt-check-time=5m: serves as n1 ['http://<peer>'] ['http://<client>']",
            "# --experimental-watch-progress-notify-interval=5s: serves as n1 ['http://<peer>'] ['http://<client>']",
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
    "nodes.yaml_files": Difference(
        "An empty section is skipped.",
        etcd=[
            '# empty sections and values: does not start',
        ],
        quorate=[
            "# empty sections and values: serves as n1 ['http://<peer>'] ['http://<client>']",
        ],
    ),
    "transport.base64_in_lines": Difference(
        "Line breaks in base64 are skipped, as in etcd 3.5.",
        etcd=[
            '# 400',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
            '# 400',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+0 raft_term=<measured>}',
        ],
        quorate=[
            '# 200',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+1 raft_term=<measured>}',
            "    kvs {key='a' create_revision=r+1 mod_revision=r+1 version=1 value=<250 bytes>}",
            '    count 1',
            '# 200',
            '    header {cluster_id=<this cluster> member_id=n1 revision=r+2 raft_term=<measured>}',
            "    kvs {key='a' create_revision=r+1 mod_revision=r+2 version=2 value=<250 bytes>}",
            '    count 1',
        ],
    ),
    "watch.garbage_ends_the_stream": Difference(
        "The code is the same; the text is that of another decoder.",
        etcd=[
            '< INTERNAL: grpc: failed to unmarshal the received message: proto: cannot parse invalid wire-format data',
        ],
        quorate=[
            '< INTERNAL: grpc: the message does not parse: failed to decode Protobuf message: invalid varint',
        ],
    ),
    "watch.progress_on_request_without_watches": Difference(
        "A request for progress is answered on a stream without watches too, as in etcd 3.5.",
        etcd=[
            '# it is answered: False',
        ],
        quorate=[
            '# it is answered: True',
        ],
    ),
}

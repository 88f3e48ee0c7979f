//! Requests that libraries and monitoring tools send about parts of Redis that are different here. Each gets the answer of a
//! primary that logs every write, has no modules, and has its slow log and its latency monitor turned off.

use bytes::Bytes;

use crate::parse::integer;
use crate::resp::value::Value;
use crate::session::Session;

/// `name` is `acl`, `lastsave`, `latency`, `module`, `role` or `slowlog`.
pub(crate) fn respond(session: &Session, name: &str, request: &[Bytes]) -> Value {
    let none = Value::Array(Vec::new());
    let subcommand = request.get(1).map(|word| word.to_ascii_lowercase()).unwrap_or_default();
    match (name, subcommand.as_slice(), request.get(2..).unwrap_or_default()) {
        // Every node takes writes. The replicas of the shards are no replicas that a client could use.
        ("role", ..) => Value::Array(vec![Value::bulk("master"), Value::Integer(0), none]),
        // A node saves no RDB file. Backup scripts take a rising time for a finished save.
        ("lastsave", ..) => Value::Integer(0),
        ("acl", b"whoami", []) => Value::bulk(session.client.about().user.clone()),
        ("acl", ..) => {
            Value::error("ERR only ACL WHOAMI is covered; the etcd API manages the users")
        }
        ("module", b"list", []) => none,
        ("module", ..) => Value::error("ERR only MODULE LIST is covered; there are no modules"),
        ("slowlog", b"get", [count]) if !integer(count).is_ok_and(|count| count >= -1) => {
            Value::error("ERR count should be greater than or equal to -1")
        }
        ("slowlog", b"get", [] | [_])
        | ("latency", b"latest", [])
        | ("latency", b"history", [_]) => none,
        ("slowlog", b"len", []) | ("latency", b"reset", _) => Value::Integer(0),
        ("slowlog", b"reset", []) => Value::OK,
        ("slowlog", ..) => Value::error("ERR only SLOWLOG GET [count], LEN and RESET are covered"),
        _ => Value::error("ERR only LATENCY LATEST, HISTORY event and RESET are covered"),
    }
}

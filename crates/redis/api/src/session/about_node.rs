//! Requests that this node answers by itself: about the connection and the node.

use bytes::Bytes;

use super::state::Session;
use crate::resp::value::Value;

/// `ACL`
pub(super) fn acl(session: &Session, request: &[Bytes]) -> Value {
    match request {
        [_, which] if which.eq_ignore_ascii_case(b"whoami") => {
            Value::bulk(session.client.about().user.clone())
        }
        _ => Value::error("ERR only ACL WHOAMI is covered; the etcd API manages the users"),
    }
}

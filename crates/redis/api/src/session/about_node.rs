//! Requests that this node answers by itself: about the connection and the node.

use bytes::Bytes;

use super::state::{Replies, Session};
use crate::parse::words::{integer, wrong_arity};
use crate::resp::value::{ErrorText, Value};

/// `ACL`
pub(super) fn acl(session: &Session, request: &[Bytes]) -> Value {
    match request {
        [_, which] if which.eq_ignore_ascii_case(b"whoami") => {
            Value::bulk(session.client.about().user.clone())
        }
        _ => Value::error("ERR only ACL WHOAMI is covered; the etcd API manages the users"),
    }
}

/// A name that a client may give itself.
pub(crate) fn is_name(text: &[u8]) -> Result<String, ErrorText> {
    match str::from_utf8(text) {
        Ok(name) if text.iter().all(u8::is_ascii_graphic) => Ok(name.to_owned()),
        _ => Err("ERR Client names cannot contain spaces, newlines or special characters.".into()),
    }
}

pub(super) fn client(session: &mut Session, subcommand: &[u8], rest: &[Bytes]) -> Value {
    let client = session.client.clone();
    match (subcommand.to_ascii_lowercase().as_slice(), rest) {
        (b"id", []) => Value::Integer(client.id as i64),
        (b"info", []) => Value::Text(client.line()),
        (b"list", []) => Value::Text(session.service.clients.list(None)),
        (b"list", [by, ids @ ..]) if by.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
            let ids = ids.iter().map(|id| integer(id).map(|id| id as u64));
            match ids.collect::<Result<Vec<_>, _>>() {
                Ok(ids) => Value::Text(session.service.clients.list(Some(&ids))),
                Err(_) => Value::error("ERR Invalid client ID"),
            }
        }
        (b"list", _) => Value::error("ERR syntax error"),
        (b"getname", []) => match client.about().name.clone() {
            name if name.is_empty() => Value::Null,
            name => Value::bulk(name),
        },
        (b"setname", [name]) => match is_name(name) {
            Ok(name) => {
                client.about().name = name;
                Value::OK
            }
            Err(error) => Value::Error(error),
        },
        (b"setinfo", [what, text]) => match (what.to_ascii_lowercase().as_slice(), is_name(text)) {
            (b"lib-name", Ok(text)) => {
                client.about().library = text;
                Value::OK
            }
            (b"lib-ver", Ok(text)) => {
                client.about().library_version = text;
                Value::OK
            }
            (known @ (b"lib-name" | b"lib-ver"), Err(_)) => Value::error(format!(
                "ERR {} cannot contain spaces, newlines or special characters.",
                String::from_utf8_lossy(known)
            )),
            _ => {
                Value::error(format!("ERR Unrecognized option '{}'", String::from_utf8_lossy(what)))
            }
        },
        (b"no-evict" | b"no-touch", [how]) => match how.to_ascii_lowercase().as_slice() {
            b"on" | b"off" => Value::OK,
            _ => Value::error("ERR syntax error"),
        },
        (b"reply", [which]) => {
            session.replies = match which.to_ascii_lowercase().as_slice() {
                b"on" => Replies::All,
                b"off" => Replies::None,
                b"skip" if session.replies == Replies::None => Replies::None,
                b"skip" => Replies::NotNext,
                _ => return Value::error("ERR syntax error"),
            };
            Value::OK
        }
        (
            name @ (b"id" | b"info" | b"getname" | b"setname" | b"setinfo" | b"reply" | b"no-evict"
            | b"no-touch"),
            _,
        ) => {
            let name = String::from_utf8_lossy(name);
            Value::Error(wrong_arity(&format!("client|{name}")))
        }
        _ => {
            let name = String::from_utf8_lossy(subcommand);
            Value::error(format!("ERR unknown subcommand '{name}'. Try CLIENT HELP."))
        }
    }
}

//! `SHUTDOWN`, which stops a node that runs under the name `redis-server`.

use bytes::Bytes;

use super::state::Session;
use crate::parse::words::SYNTAX;
use crate::resp::value::Value;

/// `SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]`. As in Redis, success has no reply: the connection ends.
pub(super) fn respond(session: &mut Session, options: &[Bytes]) -> Value {
    let Some(shut_down) = &session.service.settings.startup.shut_down else {
        return Value::error("ERR SHUTDOWN is refused: stop the process instead");
    };
    let count = |name: &str| {
        options.iter().filter(|option| option.eq_ignore_ascii_case(name.as_bytes())).count()
    };
    let [save, no_save, now, force, abort] = ["save", "nosave", "now", "force", "abort"].map(count);
    let others = save + no_save + now + force;
    if others + abort < options.len() || (save > 0 && no_save > 0) || (abort > 0 && others > 0) {
        return Value::Error(SYNTAX);
    }
    if abort > 0 {
        return Value::error("ERR No shutdown in progress.");
    }
    // Every acknowledged write is on disk, so the options change nothing.
    tracing::info!(client = session.client.id, "a client has sent SHUTDOWN");
    shut_down();
    session.is_over = true;
    Value::Raw(Bytes::new())
}

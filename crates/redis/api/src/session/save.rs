//! `SAVE`, `BGSAVE` and `LASTSAVE`: the [export](crate::export) of all keys, into a file on this node.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::lock;
use tokio::time::sleep;

use super::state::Session;
use crate::answer;
use crate::parse::words::{Request, SYNTAX};
use crate::resp::value::Value;
use crate::service::Service;

/// For how long `BGSAVE` waits for the cut. Many clients give up after 5 s.
const CUT_AWAITED_MAX: Duration = Duration::from_secs(4);

/// `SAVE`, and `BGSAVE [SCHEDULE | CANCEL]`. No rewrite of an append-only file can delay a save, so `SCHEDULE` changes nothing.
pub(super) async fn respond(session: &Session, request: &Request<'_>) -> Value {
    let options: &[Bytes] = &request.words[1..];
    let cancels = match options {
        [] => false,
        [option] if option.eq_ignore_ascii_case(b"schedule") => false,
        [option] if option.eq_ignore_ascii_case(b"cancel") => true,
        _ => return Value::Error(SYNTAX),
    };
    let Some(place) = session.service.settings.startup.rdb_file.clone() else {
        return Value::error("ERR nothing was saved, because dbfilename is empty");
    };
    if let Err(error) = session.access.confirm().await {
        return answer::unavailable(&error);
    }
    if cancels {
        return match session.service.cancel_save() {
            true => Value::Simple("Background saving cancelled"),
            false => {
                Value::error("ERR Background saving is currently not in progress or scheduled")
            }
        };
    }
    if session.service.keyspace.is_standby() {
        return Value::error("ERR a standby saves no RDB file; ask its source");
    }
    let foreground = session.service.saves.foreground.lock().await;
    let Some(turn) = session.service.try_save_turn() else {
        return Value::error("ERR Background save already in progress");
    };
    let has_cut = session.service.saves.has_cut.notified();
    let saving = session.service.save(turn, place);
    if request.name == "bgsave" {
        drop(foreground);
        // As in Redis, the file lacks what the client does next, such as a risky migration.
        tokio::select! {
            () = has_cut => {}
            _ = saving => {}
            () = sleep(CUT_AWAITED_MAX) => {}
        }
        return Value::Simple("Background saving started");
    }
    match saving.await {
        Ok(()) => Value::OK,
        Err(error) => Value::error(format!("ERR the save has failed: {error}")),
    }
}

/// `LASTSAVE`
pub(super) fn last_time(service: &Service) -> Value {
    Value::Integer(lock(&service.saves.status).saved_at_s.cast_signed())
}

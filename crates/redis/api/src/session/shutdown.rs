//! `SHUTDOWN`, which stops a node that runs under the name `redis-server`.

use bytes::Bytes;
use quorate_core::lock;

use super::state::Session;
use crate::export::saves::StopSave;
use crate::parse::words::SYNTAX;
use crate::resp::value::Value;

/// `SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]`. As in Redis, success has no reply: the connection ends.
pub(super) async fn respond(session: &mut Session, options: &[Bytes]) -> Value {
    let service = session.service.clone();
    let Some(shut_down) = &service.settings.startup.shut_down else {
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
    tracing::info!(client = session.client.id, "a client has sent SHUTDOWN");
    let saves = save > 0 || (no_save == 0 && service.saves_by_rules());
    let mut at_stop = StopSave::Never;
    if let Some(place) = service.settings.startup.rdb_file.clone().filter(|_| saves) {
        match service.save(service.save_turn().await, place).await {
            Ok(()) => at_stop = StopSave::IfChanged,
            Err(_) if force > 0 => {}
            Err(_) => return Value::error("ERR Errors trying to SHUTDOWN. Check logs."),
        }
    }
    lock(&service.saves.status).at_stop = at_stop;
    shut_down();
    session.is_over = true;
    Value::Raw(Bytes::new())
}

//! `CLIENT NO-TOUCH`: reads that do not count as accesses for eviction.

use quorate_redis::{Command, Reply};

use crate::keyspace::{Asking, Unavailable};

/// Sends a request with [`Command::NO_TOUCH`] behind the commands, and takes its reply off again.
pub(crate) fn ask<'a>(
    mut request: Command,
    send: impl FnOnce(Command) -> Asking<'a, Reply>,
) -> Asking<'a, Reply> {
    let reads_keys = |command: &Command| {
        let mut has_keys = false;
        command.for_each_key(&mut |_| has_keys = true);
        has_keys && command.is_read() && command.as_block().is_none()
    };
    if !request.commands().iter().any(reads_keys) {
        return send(request);
    }
    let count = request.commands().len();
    let is_single = match &mut request {
        Command::Batch(commands)
        | Command::Transaction(commands)
        | Command::Guarded { commands, .. } => {
            commands.push(Command::NO_TOUCH);
            false
        }
        _ => {
            request = Command::Batch(vec![request, Command::NO_TOUCH]);
            true
        }
    };
    let sent = send(request);
    Box::pin(async move {
        match sent.await? {
            Reply::List(replies) if is_single => replies.into_iter().next().ok_or_else(|| {
                Unavailable::NotDone("the shard has not executed the command".into())
            }),
            Reply::List(mut replies) => {
                replies.truncate(count);
                Ok(Reply::List(replies))
            }
            whole => Ok(whole),
        }
    })
}

//! The keyspace of a client that is not to be told of its own writes (`NOLOOP`): each write says who made it.

use std::sync::Arc;

use quorate_redis::message::Message;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::{Patience, ScriptSite, Wait};

use crate::keyspace::{Asking, Keyspace, Topology, Unavailable};

/// Puts a [`Message::Sign`] before the commands of each write, and takes its reply off again.
pub(crate) struct Signed {
    pub(crate) keyspace: Arc<dyn Keyspace>,
    pub(crate) author: u64,
}

impl Signed {
    fn sign<'a>(
        &self,
        mut command: Command,
        send: impl FnOnce(Command) -> Asking<'a, Reply>,
    ) -> Asking<'a, Reply> {
        if command.is_read() {
            return send(command);
        }
        let sign = Message::Sign { author: self.author }.into();
        let is_single = match &mut command {
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => {
                commands.insert(0, sign);
                false
            }
            _ => {
                command = Command::Batch(vec![sign, command]);
                true
            }
        };
        let sent = send(command);
        Box::pin(async move {
            match sent.await? {
                // A leader of an older version ends a batch after its signature when it is out of memory.
                Reply::List(replies) if replies.len() < 2 => {
                    Err(Unavailable::NotDone("the shard has not executed the command".into()))
                }
                Reply::List(mut replies) if is_single => Ok(replies.swap_remove(1)),
                Reply::List(mut replies) => Ok(Reply::List(replies.split_off(1))),
                whole => Ok(whole),
            }
        })
    }
}

impl Keyspace for Signed {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.sign(command, |command| self.keyspace.ask(slot, command))
    }

    fn transact(&self, request: Command, site: ScriptSite) -> Asking<'_, Reply> {
        self.sign(request, |request| self.keyspace.transact(request, site))
    }

    fn transact_within(
        &self,
        request: Command,
        site: ScriptSite,
        wait: Arc<Wait>,
    ) -> Asking<'_, Reply> {
        self.sign(request, |request| self.keyspace.transact_within(request, site, wait))
    }

    fn patience(&self) -> Option<&Arc<Patience>> {
        self.keyspace.patience()
    }

    fn break_pipeline(&self) {
        self.keyspace.break_pipeline();
    }

    fn topology(&self) -> Arc<Topology> {
        self.keyspace.topology()
    }
}

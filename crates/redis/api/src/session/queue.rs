//! What a connection collects for its next `EXEC`.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_frontend::memory::Reservation;
use quorate_redis::database::Database;

use super::conflicts::Conflicts;
use crate::commands::selection::Selection;
use crate::commands::spec::{Flag, Spec};
use crate::monitoring::call::Call;
use crate::operation::{Keyed, Local, Operation, Walk};
use crate::parse::limits::is_limit;
use crate::parse::words::Parsed;
use crate::resp::value::{ErrorText, Value};
use crate::scripting::scripts::QueuedScripts;
use crate::transaction_size::TransactionSize;

/// The queued commands and the watched keys.
pub(super) struct Transaction {
    /// None outside `MULTI`.
    pub(super) queue: Option<Vec<Queued>>,
    /// The keys that must not change, with their versions.
    pub(super) watched: SortedMap<(Database, Bytes), Option<Bytes>>,
    /// The result of the last queued `SELECT`. The connection gets it only if `EXEC` succeeds.
    pub(super) selection: Option<Selection>,
    /// Whether a queued command or a `WATCH` was refused. The transaction must not happen without it.
    pub(super) is_aborted: bool,
    /// Whether it was aborted because its user's rules were reduced.
    pub(super) has_lost_rights: bool,
    conflicts: Conflicts,
    pub(super) scripts: QueuedScripts,
    pub(super) size: TransactionSize,
}

/// A command that waits for `EXEC`.
pub(super) enum Queued {
    /// A part of the log entry.
    Keyed(Keyed),
    Walk(Database, Walk),
    /// The reply is known already. It may be an error in the arguments.
    Reply(Value),
    /// A command that this node executes after the entry, with its name and its words.
    Local(Local, &'static str, Vec<Bytes>),
}

impl Transaction {
    pub(super) fn new(reservation: Reservation) -> Self {
        Transaction {
            queue: None,
            watched: SortedMap::new(),
            selection: None,
            is_aborted: false,
            has_lost_rights: false,
            conflicts: Conflicts::default(),
            scripts: QueuedScripts::default(),
            size: TransactionSize::new(reservation),
        }
    }

    /// Queues a request, unless it is refused.
    pub(super) fn push(
        &mut self,
        spec: &Spec,
        words: &[Bytes],
        database: Database,
        parsed: Parsed<Operation>,
    ) -> Result<(), ErrorText> {
        let parsed = parsed.map(Operation::without_waiting);
        if let Ok(operation) = &parsed {
            self.conflicts.admit(spec, words, operation)?;
        }
        let mut bytes = words[1..].iter().map(Bytes::len).sum();
        let queued = match parsed {
            Ok(Operation::Keyed(keyed)) => {
                // The call of a script has its text.
                bytes = keyed.command.bytes().max(bytes);
                Queued::Keyed(keyed)
            }
            Ok(Operation::Reply(value)) => Queued::Reply(value),
            Ok(Operation::Walk(walk)) => Queued::Walk(database, walk),
            // It would silence the whole reply to `EXEC`.
            Ok(Operation::Local(Local::Client)) if words[1].eq_ignore_ascii_case(b"reply") => {
                return Err("ERR Command 'client|reply' not allowed inside a transaction".into());
            }
            Ok(Operation::Local(local)) if !spec.is(Flag::NoMulti) => {
                Queued::Local(local, spec.name, words.to_vec())
            }
            Ok(_) => {
                return Err(format!(
                    "ERR Command '{}' not allowed inside a transaction",
                    spec.name
                )
                .into());
            }
            Err(error) if is_limit(&error) => return Err(error),
            Err(error) => Queued::Reply(Value::Error(error)),
        };
        if let Some(queue) = &mut self.queue
            && !self.is_aborted
        {
            self.size.add(bytes, size_of::<Queued>() + size_of::<Call>() + size_of_val(words))?;
            if let Queued::Local(Local::Script, ..) = queued {
                self.scripts.add(words);
            }
            queue.push(queued);
        }
        Ok(())
    }

    /// Makes the next `EXEC` fail, and frees the queued commands.
    pub(super) fn abort(&mut self) {
        self.is_aborted = true;
        if let Some(queue) = &mut self.queue {
            *queue = Vec::new();
        }
    }

    /// Ends the transaction, and forgets the watched keys.
    pub(super) fn clear(&mut self) {
        (self.queue, self.selection, self.is_aborted) = (None, None, false);
        (self.conflicts, self.scripts) = Default::default();
        self.has_lost_rights = false;
        self.watched.clear();
        self.size.clear();
    }
}

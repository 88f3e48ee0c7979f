//! Which commands a fenced cluster refuses. See [`WriteGate`](quorate_duties::WriteGate).

use quorate_redis::Command;
use quorate_redis::cross_shard::{CrossShard, Step};
use quorate_redis::extended::Extended;
use quorate_redis::script::Script;

/// Whether a command may change a client's data. Messages, `WATCH` and the node's own bookkeeping have log entries too, but
/// a standby misses nothing without them.
pub(super) fn is_write(command: &Command) -> bool {
    match command {
        Command::Set(_) => true,
        Command::Get { .. } | Command::Watch { .. } | Command::Tick => false,
        Command::InDatabase(_, command) => is_write(command),
        Command::Batch(commands)
        | Command::Transaction(commands)
        | Command::Guarded { commands, .. } => commands.iter().any(is_write),
        Command::Extended(extended) => match &**extended {
            Extended::CrossShard(CrossShard::Step { step, .. }) => match step {
                Step::Run(run) => run.commands.iter().any(is_write),
                step => matches!(step, Step::Decide { .. }),
            },
            Extended::Message(_)
            | Extended::Capture(_)
            | Extended::Eviction(_)
            | Extended::Script(Script::Keep { .. } | Script::Remember { .. }) => false,
            _ => !command.is_read(),
        },
        _ => !command.is_read(),
    }
}

/// Whether the reply to a command can tell a transaction's coordinator that the transaction has committed.
pub(super) fn gives_verdict(command: &Command) -> bool {
    matches!(command.as_cross_shard(), Some(CrossShard::Step { step: Step::Abort { .. }, .. }))
}

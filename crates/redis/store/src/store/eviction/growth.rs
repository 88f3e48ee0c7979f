//! Estimates what commands will add, and cuts or refuses those for which there is no room.

use crate::cardinality::Cardinality;
use crate::collection::Collection;
use crate::command::Command;
use crate::cross_shard::{CrossShard, Step};
use crate::dump::Dump;
use crate::eviction::Eviction;
use crate::extended::Extended;

/// About what the smallest record counts.
pub(super) const RECORD_BYTES: u64 = 16;

/// What is let in or refused on its own: each command of a batch after its signature, and a transaction as a whole.
pub(super) fn parts(command: &mut Command) -> &mut [Command] {
    match command {
        Command::Batch(commands) => {
            let first = first_part(commands);
            &mut commands[first..]
        }
        command => std::slice::from_mut(command),
    }
}

/// Ends a batch after so many of its [`parts`].
pub(super) fn cut(command: &mut Command, length: usize) {
    if let Command::Batch(commands) = command {
        commands.truncate(first_part(commands) + length);
    }
}

fn first_part(commands: &[Command]) -> usize {
    commands.first().is_some_and(Command::is_signature).into()
}

/// About how many bytes a command brings; 0 if it needs no room. A script is taken to store its arguments.
pub(super) fn growth(command: &Command) -> u64 {
    if let Some(CrossShard::Step { step: Step::Run(run), .. }) = command.as_cross_shard() {
        return if run.has_written { 0 } else { run.commands.iter().map(growth).sum() };
    }
    match command.unwrapped().1 {
        Command::Transaction(commands) | Command::Guarded { commands, .. } => {
            commands.iter().map(growth).sum()
        }
        Command::Collection(Collection::MoveMember { .. }) => 0,
        // The registry has its own bounds, and a client may need a script to free memory.
        command if command.is_for_registry() => 0,
        command if command.takes_room() => command.bytes() as u64 + RECORD_BYTES,
        command => command.as_call().filter(|call| !call.is_read_only).map_or(0, |call| {
            call.arguments.iter().map(|it| it.len() as u64).sum::<u64>() + RECORD_BYTES
        }),
    }
}

/// Whether a single command can add far more than it [brings](growth).
pub(in crate::store) fn may_expand(command: &Command) -> bool {
    match command.unwrapped().1 {
        Command::SetRange { .. }
        | Command::Copy { .. }
        | Command::CopyTo { .. }
        | Command::Collection(Collection::KeepRange { .. } | Collection::Combine(_)) => {
            command.takes_room()
        }
        Command::Extended(extended) => {
            matches!(
                **extended,
                Extended::Bitmap(_)
                    | Extended::Cardinality(Cardinality::Merge { .. })
                    | Extended::Dump(Dump::Restore { .. })
                    | Extended::Geo(_)
                    | Extended::Sort(_)
            ) && command.takes_room()
        }
        _ => false,
    }
}

/// How many commands it takes to fill some room, or all of them, and the bytes that those bring.
pub(super) fn fitting(commands: &[Command], room: u64) -> (usize, u64) {
    let mut bytes = 0;
    for (place, command) in commands.iter().enumerate() {
        bytes += growth(command);
        if bytes > room {
            return (place + 1, bytes);
        }
    }
    (commands.len(), bytes)
}

/// Refuses the commands that need room, up to one that follows a deletion or a script, which may make room for it. Returns how
/// many commands come before that one.
pub(super) fn refuse_all(commands: &mut [Command]) -> usize {
    let mut may_have_room = false;
    for (place, command) in commands.iter_mut().enumerate() {
        match growth(command) {
            0 => {}
            _ if may_have_room => return place,
            _ => refuse(command),
        }
        may_have_room |= !command.is_read();
    }
    commands.len()
}

/// Replaces a write by its refusal. A script stays: it is refused at its first write, if that takes room.
pub(super) fn refuse(command: &mut Command) {
    if command.takes_room() {
        let mut keys = Vec::new();
        command.for_each_key(&mut |key| keys.push(key.clone()));
        *command = Eviction::Refuse { keys }.into();
    }
}

//! Divides a script's command with many elements into commands with fewer, which have the same effect together.
//!
//! Job libraries pass a hundred jobs or more to one command, whatever their size. But a command must fit into a message and into
//! an entry of the log, and every replica applies it in one piece. The script is atomic, so no client sees the parts.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::collection::{Collection, HashAction, ListAction, Named, SortedAction};

/// A command with more bytes is divided.
pub(super) const WHOLE_BYTES_MAX: usize = 16 << 20;
/// A part ends with the element that passes this size.
const PART_BYTES: usize = 4 << 20;

/// The parts of a command that adds or removes elements. Any other command is its only part.
pub(super) fn divide(mut command: Command) -> Vec<Command> {
    let mut parts = Vec::new();
    while let Some(rest) = split_off(&mut command) {
        parts.push(rest);
    }
    parts.push(command);
    parts.reverse();
    parts
}

/// Whether the reply to a divided command is the sum of the replies to its parts. Otherwise it is the last of them.
pub(super) fn is_summed(command: &Command) -> bool {
    !matches!(command.unwrapped().1, Command::Collection(Collection::List { .. }))
}

/// Takes the last part off a command, unless that would be all of it.
fn split_off(command: &mut Command) -> Option<Command> {
    let database = command.unwrapped().0;
    let Command::Collection(collection) = command.unwrapped_mut() else { return None };
    let part = match collection {
        Collection::List { key, action: ListAction::Push { values, to, only_if_exists } } => {
            let (values, to, only_if_exists) = (tail(values, Bytes::len)?, *to, *only_if_exists);
            Collection::List {
                key: key.clone(),
                action: ListAction::Push { values, to, only_if_exists },
            }
        }
        Collection::Add { key, members } => {
            Collection::Add { key: key.clone(), members: tail(members, Bytes::len)? }
        }
        Collection::Sorted {
            key,
            action: SortedAction::Add { members, condition, counts_changed },
        } => {
            let members = tail(members, |(_, member)| member.len())?;
            let action = SortedAction::Add {
                members,
                condition: *condition,
                counts_changed: *counts_changed,
            };
            Collection::Sorted { key: key.clone(), action }
        }
        Collection::Hash { key, action: HashAction::Set { fields, only_if_missing: false } } => {
            let fields = tail(fields, |(field, value)| field.len() + value.len())?;
            Collection::Hash {
                key: key.clone(),
                action: HashAction::Set { fields, only_if_missing: false },
            }
        }
        Collection::Named { kind, key, action: Named::Remove { names } } => {
            let action = Named::Remove { names: tail(names, Bytes::len)? };
            Collection::Named { kind: *kind, key: key.clone(), action }
        }
        _ => return None,
    };
    Some(Command::Collection(part).in_database(database))
}

/// Takes the last elements off that make a part. None if those are all.
fn tail<T>(elements: &mut Vec<T>, bytes_of: fn(&T) -> usize) -> Option<Vec<T>> {
    let mut bytes = 0;
    let first = elements.iter().rposition(|element| {
        bytes += bytes_of(element);
        bytes >= PART_BYTES
    })?;
    (first > 0).then(|| elements.split_off(first))
}

//! The commands that cannot share a transaction.
//!
//! Commands on the connection or the node run after the transaction's log entry. Where a client could tell that from running
//! them at their place, the later command is refused, and the transaction has no effect.

use bytes::Bytes;
use quorate_core::SortedMap;

use crate::commands::spec::{Category, Spec};
use crate::info_text;
use crate::operation::{Local, Operation, Walk};
use crate::resp::value::ErrorText;

/// The classes of commands that may not follow, each with the name of the queued command that excludes it.
#[derive(Default)]
pub(super) struct Conflicts(SortedMap<Class, &'static str>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Data,
    Writes,
    /// Commands that may publish or count subscribers.
    Publishers,
    Subscriptions,
    ScriptCalls,
    FunctionCalls,
}

impl Conflicts {
    /// Records the next command of the transaction, unless an earlier one excludes it.
    pub(super) fn admit(
        &mut self,
        spec: &Spec,
        words: &[Bytes],
        operation: &Operation,
    ) -> Result<(), ErrorText> {
        if let Some((_, earlier)) = self.0.iter().find(|(class, _)| class.contains(spec, operation))
        {
            let [name, earlier] = [spec.name, earlier].map(str::to_uppercase);
            return Err(format!(
                "ERR {name} cannot follow {earlier} in one transaction; send them separately"
            )
            .into());
        }
        self.0.extend(excluded_by(operation, words).map(|class| (class, spec.name)));
        Ok(())
    }
}

impl Class {
    fn contains(self, spec: &Spec, operation: &Operation) -> bool {
        match (self, operation) {
            (Class::Data, Operation::Keyed(_) | Operation::Walk(_))
            | (Class::Writes, Operation::Walk(Walk::Clear | Walk::ClearAll))
            | (Class::Subscriptions, Operation::Local(Local::Subscribe(_))) => true,
            (Class::Writes, Operation::Keyed(keyed)) => !keyed.command.is_read(),
            (Class::Publishers, Operation::Keyed(_)) => {
                spec.category == Category::PubSub || spec.is_call()
            }
            (Class::ScriptCalls, _) => spec.name.starts_with("eval"),
            (Class::FunctionCalls, _) => spec.name.starts_with("fcall"),
            _ => false,
        }
    }
}

fn excluded_by(operation: &Operation, words: &[Bytes]) -> Option<Class> {
    let local = match operation {
        Operation::Local(local) => local,
        // The subscriber would miss the messages between the entry and its subscription.
        Operation::Keyed(_) | Operation::Walk(_) => return Some(Class::Subscriptions),
        _ => return None,
    };
    let subcommand = words.get(1).map(|word| word.to_ascii_lowercase()).unwrap_or_default();
    match (local, &subcommand[..]) {
        (Local::Subscribe(_), _) => Some(Class::Data),
        (Local::Unsubscribe(_), _) => Some(Class::Publishers),
        (Local::Config, b"set") | (Local::Cluster, b"countkeysinslot" | b"getkeysinslot") => {
            Some(Class::Writes)
        }
        (Local::ClusterScan, _) => Some(Class::Writes),
        (Local::Info, _) if info_text::asks_for(words, "keyspace") => Some(Class::Writes),
        (Local::Script, b"exists" | b"flush" | b"show") => Some(Class::ScriptCalls),
        (Local::Function, b"delete" | b"flush" | b"load" | b"restore") => {
            Some(Class::FunctionCalls)
        }
        _ => None,
    }
}

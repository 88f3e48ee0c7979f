//! The keys that a request reads or writes, as locks name them.

use quorate_core::SortedSet;

use crate::capture::Capture;
use crate::command::Command;
use crate::extended::Extended;
use crate::script::Script;
use crate::slot::{Position, SlotRange};
use crate::sort::{Lookup, Sort};
use crate::statistics::Statistics;

/// Some keys, or all of a shard.
///
/// A key is named by its slot and its hash, in whichever database. A collision costs a needless wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The keys.
    pub keys: SortedSet<Position>,
    /// Whether any other key is included too.
    pub is_whole: bool,
    /// Whether the keys may be written.
    pub writes: bool,
}

impl Footprint {
    /// The footprint of a request. For a script it has only the declared keys.
    pub fn of(request: &Command) -> Self {
        let mut footprint = Footprint { writes: !request.is_read(), ..Footprint::default() };
        footprint.add(request);
        footprint
    }

    /// Adds the keys of a request.
    pub fn add(&mut self, request: &Command) {
        match request.unwrapped().1 {
            Command::Batch(commands) | Command::Transaction(commands) => {
                return commands.iter().for_each(|command| self.add(command));
            }
            Command::Guarded { versions, commands } => {
                self.keys.extend(versions.iter().map(|(key, _)| Position::before_key(key)));
                return commands.iter().for_each(|command| self.add(command));
            }
            Command::Scan(_) | Command::Count { .. } | Command::Clear { .. } => {
                self.is_whole = true
            }
            Command::Extended(extended) => match &**extended {
                Extended::AllKeys(_) | Extended::Statistics(Statistics::Slots { .. }) => {
                    self.is_whole = true
                }
                // The first feed of a shard removes all expired keys, which no lock may hold back.
                Extended::Capture(Capture::Configure { .. } | Capture::Attach { .. }) => {
                    self.is_whole = true
                }
                Extended::Sort(Sort::Elements(sorting)) => {
                    self.is_whole |= sorting
                        .by
                        .iter()
                        .chain(&sorting.get)
                        .any(|it| matches!(it, Lookup::Key { .. }));
                }
                Extended::Script(Script::Call(call)) if call.home().is_some() => {}
                // Its key only routes it.
                Extended::Script(_) => return,
                _ => {}
            },
            _ => {}
        }
        request.for_each_key(&mut |key| self.keys.extend([Position::before_key(key)]));
    }

    /// Whether it has no key.
    pub fn is_empty(&self) -> bool {
        !self.is_whole && self.keys.is_empty()
    }

    /// Whether one of the two writes a key that the other uses.
    pub fn conflicts_with(&self, other: &Footprint) -> bool {
        (self.writes || other.writes)
            && !self.is_empty()
            && !other.is_empty()
            && (self.is_whole || other.is_whole || !self.keys.is_disjoint(&other.keys))
    }

    /// Whether it has all keys of another.
    pub fn covers(&self, other: &Footprint) -> bool {
        self.is_whole || (!other.is_whole && other.keys.is_subset(&self.keys))
    }

    /// Its part in some slots.
    pub fn within(&self, slots: SlotRange) -> Footprint {
        let keys = self
            .keys
            .range(Position::before_slot(slots.first)..)
            .take_while(|key| key.slot() <= slots.last);
        Footprint { keys: keys.copied().collect(), ..*self }
    }
}

impl Command {
    /// Whether it starts or ends the change feeds of a shard. That waits for all locks, but changes no key that a client can see.
    pub fn configures_feeds(&self) -> bool {
        matches!(self, Command::Extended(it) if matches!(**it, Extended::Capture(Capture::Configure { .. } | Capture::Attach { .. })))
    }

    /// Whether it is one step of `SCAN`, `KEYS`, `DBSIZE` or `INFO`. Those are not atomic, and need only see the
    /// acknowledged writes.
    pub fn is_walk(&self) -> bool {
        let is_step = |command: &Command| match command.unwrapped().1 {
            Command::Extended(it) => matches!(**it, Extended::Statistics(Statistics::Slots { .. })),
            command => matches!(command, Command::Scan(_) | Command::Count { .. }),
        };
        !self.commands().is_empty() && self.commands().iter().all(is_step)
    }
}

//! Predictions for a long script, in the shards that have no replica on its node.
//!
//! Such a script is mostly a loop over keys. The guess for a command is its real reply in an earlier attempt, or else the last
//! reply to a similar command. After a wrong guess the script still runs to its end, so that it fetches in batches the replies
//! that the next attempt needs.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_redis::collection::Collection;
use quorate_redis::{Command, Reply, wire};

/// The memory of an entry beside its command and its reply.
const ENTRY_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct Guesses {
    /// Whether the present script has shown itself to be long.
    pub(crate) is_active: bool,
    /// The commands so far, by their encoding.
    commands: SortedMap<Bytes, Known>,
    /// The last reply for each [`shape`].
    latest: SortedMap<u64, Reply>,
    bytes: usize,
}

#[derive(Default)]
struct Known {
    /// The first reply in the last attempt that had one.
    reply: Option<Reply>,
    /// Whether the present attempt has sent the command, and whether it has the reply.
    is_sent: bool,
    is_answered: bool,
}

impl Guesses {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A repeated command gets no guess. Otherwise a loop that pops until a list is empty would never end.
    pub(crate) fn guess(&mut self, command: &Command) -> Option<Reply> {
        let shape = shape(command).filter(|_| self.is_active)?;
        let known = self.entry(command);
        if std::mem::replace(&mut known.is_sent, true) {
            return None;
        }
        let earlier = known.reply.clone();
        earlier.or_else(|| self.latest.get(&shape).cloned())
    }

    /// Notes a leader's reply.
    pub(crate) fn learn(&mut self, command: &Command, reply: &Reply) {
        let Some(shape) = shape(command) else { return };
        self.latest.insert(shape, reply.clone());
        let known = self.entry(command);
        if !std::mem::replace(&mut known.is_answered, true) {
            let replaced = known.reply.replace(reply.clone());
            self.bytes += reply.memory();
            self.bytes -= replaced.map_or(0, |it| it.memory());
        }
    }

    pub(crate) fn end_attempt(&mut self) {
        self.is_active = false;
        for known in self.commands.values_mut() {
            (known.is_sent, known.is_answered) = (false, false);
        }
    }

    fn entry(&mut self, command: &Command) -> &mut Known {
        self.commands.entry(wire::encode_command(command)).or_insert_with_key(|encoded| {
            self.bytes += encoded.len() + ENTRY_BYTES;
            Known::default()
        })
    }
}

/// A number that similar commands share. The rarer families have none, and get no guesses.
fn shape(command: &Command) -> Option<u64> {
    let (command, mut hasher) = (command.unwrapped().1, DefaultHasher::new());
    match command {
        // Each `SPOP` has a new seed and a new reply, so its guess would be wrong in every attempt.
        Command::Extended(_) | Command::Collection(Collection::Draw { .. }) => return None,
        Command::Collection(collection) => {
            discriminant(collection).hash(&mut hasher);
            match collection {
                Collection::Named { kind, action, .. } => {
                    (kind, discriminant(action)).hash(&mut hasher)
                }
                Collection::Hash { action, .. } => discriminant(action).hash(&mut hasher),
                Collection::Sorted { action, .. } => discriminant(action).hash(&mut hasher),
                Collection::List { action, .. } => discriminant(action).hash(&mut hasher),
                _ => {}
            }
        }
        _ => {}
    }
    discriminant(command).hash(&mut hasher);
    Some(hasher.finish())
}

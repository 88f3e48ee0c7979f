//! Which writes may feed a blocked client, and which commands can follow them before that client is served.

use bytes::Bytes;
use quorate_core::SortedMap;

use super::{claimed_queue, elements_max, questions};
use crate::collection::{Collection, End, ListAction, SortedAction};
use crate::command::{Command, Kind};
use crate::footprint::Footprint;
use crate::reply::Reply;
use crate::slot::Position;
use crate::stream::{Action, GroupAction, Stream};

/// A longer batch is a bulk load. Its appends share one entry, even if waiters could tell.
const EXACT_COMMANDS_MAX: usize = 16;

/// What the waiters of a key do, as a set of flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Demand(pub(crate) u8);

impl Demand {
    const TAKES_FIRST: Demand = Demand(1);
    const TAKES_LAST: Demand = Demand(2);
    /// The first member of a sorted set can be any that is added.
    const TAKES_ANY: Demand = Demand(Demand::TAKES_FIRST.0 | Demand::TAKES_LAST.0);
    const TAKES_SEVERAL: Demand = Demand(4);
    /// A waiter waits for another key too.
    pub const CHOOSES: Demand = Demand(8);
    /// A waiter puts its element into a list.
    pub const MOVES: Demand = Demand(16);
    /// A waiter has a key in another shard.
    pub const SPANS_SHARDS: Demand = Demand(32);
    /// A waiter would rather pop from a key in another shard, whose offer may be in flight.
    pub const PREFERS_ELSEWHERE: Demand = Demand(64);
    /// A waiter claims a task. Time can feed it, and other requests need not wait for it.
    pub const CLAIMS: Demand = Demand(128);

    /// The demand of one attempt, without the flags that depend on shards.
    pub fn of(attempt: &Command) -> Demand {
        let (end, moves) = match attempt.unwrapped().1 {
            Command::Collection(Collection::Pop { kind: Kind::List, from, .. }) => {
                (Demand::at(*from), false)
            }
            Command::Collection(Collection::Pop { .. }) => (Demand::TAKES_ANY, false),
            Command::Collection(Collection::MoveItem { taken, .. }) => (Demand::at(*taken), true),
            _ => (Demand::default(), false),
        };
        end.with(Demand::MOVES, moves)
            .with(Demand::CLAIMS, claimed_queue(attempt.unwrapped().1).is_some())
            .with(Demand::TAKES_SEVERAL, elements_max(attempt) > 1)
            .with(Demand::CHOOSES, questions(attempt).nth(1).is_some())
    }

    /// The demand of a proxy, which stands for any number of such waiters, with their keys in any order.
    #[must_use]
    pub fn of_crowd(self) -> Demand {
        self.with(Demand::TAKES_SEVERAL, true)
            .with(Demand::PREFERS_ELSEWHERE, self.has(Demand::CHOOSES))
    }

    fn at(end: End) -> Demand {
        if end == End::First { Demand::TAKES_FIRST } else { Demand::TAKES_LAST }
    }

    /// Adds flags under a condition.
    #[must_use]
    pub fn with(self, flags: Demand, condition: bool) -> Demand {
        if condition { Demand(self.0 | flags.0) } else { self }
    }

    /// Whether it has a flag.
    pub fn has(self, flag: Demand) -> bool {
        self.0 & flag.0 != 0
    }

    /// Whether a waiter takes from a list or a sorted set. Its keys then have an order of priority.
    pub fn pops(self) -> bool {
        self.has(Demand::TAKES_ANY)
    }

    /// Whether a waiter must look at all its keys, after a write that has fed one key or several.
    pub fn needs_whole_attempt(self, has_fed_several: bool) -> bool {
        self.has(Demand::PREFERS_ELSEWHERE) || (has_fed_several && self.has(Demand::CHOOSES))
    }

    /// Whether serving the waiters uses other keys, after such a write.
    pub fn reaches_other_keys(self, has_fed_several: bool) -> bool {
        self.has(Demand::MOVES) || self.needs_whole_attempt(has_fed_several)
    }

    /// Whether a command only adds elements behind those that the waiters get.
    pub fn is_append(self, command: &Command, is_bulk: bool) -> bool {
        let (_, command) = command.unwrapped();
        let is_behind = match command {
            Command::Collection(Collection::List {
                action: ListAction::Push { to, .. }, ..
            }) => self.pops() && !self.has(Demand::at(*to)),
            command => !self.pops() && Stream::of(command).is_some(),
        };
        is_behind
            && is_addition(command)
            && (is_bulk || !(self.has(Demand::TAKES_SEVERAL) || self.reaches_other_keys(false)))
    }
}

/// The keys under which a single command may give a waiter something: an element, or an error.
pub fn fed_by(command: &Command) -> Footprint {
    let (_, command) = command.unwrapped();
    match (command, Stream::of(command)) {
        (Command::Collection(Collection::MoveItem { to, .. }), _) => {
            Footprint { keys: [Position::before_key(to)].into(), is_whole: false, writes: true }
        }
        (Command::Collection(Collection::Pop { .. }) | Command::Watch { .. }, _)
        | (_, Some(Stream::ReadGroup { .. }))
        | (_, Some(Stream::Group { action: GroupAction::Acknowledge(_), .. })) => {
            Footprint::default()
        }
        _ if command.is_read()
            || claimed_queue(command).is_some()
            || command.configures_feeds() =>
        {
            Footprint::default()
        }
        _ => Footprint::of(command),
    }
}

/// Whether a single command adds elements, and removes none that is new.
pub fn is_addition(command: &Command) -> bool {
    /// A stream that is trimmed to this length keeps the entries of a batch.
    const KEPT_MIN: u64 = 1000;
    let (_, command) = command.unwrapped();
    match (command, Stream::of(command)) {
        (Command::Collection(Collection::List { action, .. }), _) => {
            matches!(action, ListAction::Push { only_if_exists: false, .. })
        }
        (Command::Collection(Collection::Sorted { action, .. }), _) => {
            matches!(action, SortedAction::Add { .. })
        }
        (_, Some(Stream::Entries { action: Action::Add { trim, .. }, .. })) => {
            trim.as_ref().is_none_or(|trim| trim.length >= KEPT_MIN)
        }
        (
            _,
            Some(Stream::Entries {
                action: Action::Append { .. } | Action::AppendWithMetadata { .. },
                ..
            }),
        ) => true,
        _ => false,
    }
}

/// The stream of an event log that a single command appends to, or whose next event a question asks for.
pub fn event_stream(command: &Command) -> Option<&Bytes> {
    match Stream::of(command.unwrapped().1)? {
        Stream::Entries {
            action:
                Action::Append { stream, .. }
                | Action::AppendWithMetadata { stream, .. }
                | Action::AwaitEvent { stream, .. },
            ..
        } => Some(stream),
        _ => None,
    }
}

/// How many commands of a batch can be executed before waiters must be served. `demand` is none for a key without waiters.
pub fn uninterrupted_length(
    commands: &[Command],
    demand: impl Fn(Position) -> Option<Demand>,
) -> usize {
    let is_bulk = commands.len() > EXACT_COMMANDS_MAX;
    // Each fed key, and whether it was only appended to.
    let (mut fed, mut fed_demand) = (SortedMap::new(), Demand::default());
    for (place, command) in commands.iter().enumerate() {
        let used = Footprint::of(command);
        let awaited: Vec<_> =
            used.keys.iter().filter_map(|key| Some((*key, demand(*key)?))).collect();
        let is_append = awaited.iter().any(|(_, demand)| demand.is_append(command, is_bulk));
        let is_exempt = is_bulk && is_append;
        let interferes = |(key, _): &(Position, Demand)| match fed.get(key) {
            Some(was_append) => !(*was_append && is_append),
            None => fed_demand.has(Demand::CHOOSES) && !is_exempt,
        };
        if awaited.iter().any(interferes)
            || (fed_demand.has(Demand::MOVES) && !is_exempt)
            || (!fed.is_empty() && (used.is_whole || command.has_call()))
        {
            return place;
        }
        if (used.is_whole || command.has_call()) && used.writes {
            return place + 1;
        }
        if !awaited.is_empty() && !fed_by(command).is_empty() {
            for (key, demand) in awaited {
                fed.insert(key, is_append);
                fed_demand = fed_demand.with(demand, true);
            }
        }
    }
    commands.len()
}

/// The reply to a request as if waiters had taken the elements of earlier pushes already. None if that changes nothing.
///
/// `share` says how many of so many elements belong to the waiters of a key that have a question.
pub fn correct_lengths(
    request: &Command,
    reply: &Reply,
    share: impl Fn(Position, &Command, u64) -> u64,
) -> Option<Reply> {
    let replies = match reply {
        Reply::List(replies) => &replies[..],
        reply => std::slice::from_ref(reply),
    };
    let (mut corrected, mut owed_by_key) = (None, SortedMap::new());
    for (place, (command, reply)) in request.commands().iter().zip(replies).enumerate() {
        let (database, Command::Collection(Collection::List { key, action })) = command.unwrapped()
        else {
            continue;
        };
        let (ListAction::Push { values, .. }, Reply::Integer(length)) = (action, reply) else {
            continue;
        };
        // No waiter is served within a transaction, so there the first push decides.
        if let Command::Batch(_) = request {
            owed_by_key.clear();
        }
        let owed = *owed_by_key.entry((database, key)).or_insert_with(|| {
            let question =
                Collection::Await { kind: Kind::List, keys: vec![key.clone()], since: 0 };
            let question = Command::Collection(question).in_database(database);
            let earlier = length.unsigned_abs().saturating_sub(values.len() as u64);
            share(Position::before_key(key), &question, earlier)
        });
        if owed > 0 {
            corrected.get_or_insert_with(|| replies.to_vec())[place] =
                Reply::Integer(length - owed.cast_signed());
        }
    }
    corrected.map(|replies| request.reply_of(replies))
}

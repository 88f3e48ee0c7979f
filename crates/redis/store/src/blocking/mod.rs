//! What a blocked client's node and a shard's leader tell each other. `docs/internals/redis-blocking.md` has the protocol.
//!
//! A client's *attempt* is its command without the waiting: `LPOP` for `BLPOP`.

mod demand;

use bytes::Bytes;
use quorate_core::SortedMap;

use crate::collection::Collection;
use crate::command::{Command, Kind, UnixMillis};
use crate::extended::{Extended, Family};
use crate::footprint::Footprint;
use crate::reply::Reply;
use crate::slot::SlotRange;
use crate::stream::{Action, Id, Start, Stream};
use crate::task::Task;
pub use demand::{
    Demand, correct_lengths, event_stream, fed_by, is_addition, uninterrupted_length,
};

/// Tickets follow the time, so those of a later leader are higher.
const TICKETS_PER_MS: u64 = 1 << 10;

/// Names one registration of a blocked client. Its node draws it at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaiterId(pub u64);

/// A request to a shard's leader. It never reaches the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block {
    /// Registers a waiter, or renews its lease. The reply is a [`Status`] or `Moved`. A renewal is held for a while.
    Poll(Poll),
    /// Executes an attempt ahead of all other requests. Without an offer, the attempt is an ordinary request.
    Take {
        /// The waiter.
        id: WaiterId,
        /// See [`Offer::attempt`].
        attempt: Command,
    },
    /// Ends a registration.
    Leave(WaiterId),
    /// Is answered when the waiters of some keys are served, if that concerns other keys.
    Settle(Footprint),
    /// Stands for the polls of some registered waiters, and is held for longer. The reply is [`News`]. It needs feature level 17.
    SharedPoll(Vec<WaiterId>),
    /// As [`Block::Poll`], for a waiter that stands for clients that only their node knows. It takes nothing, and its offer holds
    /// up all later waiters until it polls with a higher ticket. It needs feature level 17.
    Proxy(Poll),
}

/// See [`Block::Poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Poll {
    /// The waiter.
    pub id: WaiterId,
    /// The [ticket](Status::ticket) that it got earlier for these keys, from whichever leader.
    pub ticket: Option<u64>,
    /// The shard's slots, as the sender knows them.
    pub slots: SlotRange,
    /// The attempt, with its keys of all shards.
    pub attempt: Command,
}

/// The reply to [`Block::Poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Waiters are served in the order of their tickets.
    pub ticket: u64,
    /// What is reserved for the waiter.
    pub offer: Option<Offer>,
}

/// The reply to [`Block::SharedPoll`]: the waiters that have an offer, and without a status those that the leader does not know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct News(pub SortedMap<WaiterId, Option<Status>>);

/// Says where a waiter finds an element. Of two offers, the lower one is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Offer {
    /// Another of its keys may have been fed too, so the whole attempt must choose.
    AnyKey,
    /// Under the key at this place of the attempt.
    Key(usize),
}

impl Offer {
    /// The part of an attempt that takes the element.
    pub fn attempt(self, whole: &Command) -> Command {
        match self {
            Offer::Key(place) => attempt_on_key(whole, place).unwrap_or_else(|| whole.clone()),
            Offer::AnyKey => whole.clone(),
        }
    }

    /// The same for a client that has made no attempt yet. The keys before the offered one may have had elements all along.
    pub fn first_attempt(self, whole: &Command) -> Command {
        let mut attempt = whole.clone();
        if let Offer::Key(place) = self
            && let Command::Collection(Collection::Pop { keys, .. }) = attempt.unwrapped_mut()
        {
            keys.truncate(place.saturating_add(1));
        }
        attempt
    }
}

impl Status {
    /// Its form as a reply.
    pub fn to_reply(self) -> Reply {
        let offer = match self.offer {
            None => Reply::Missing,
            Some(Offer::AnyKey) => Reply::Done,
            Some(Offer::Key(place)) => Reply::Integer(place as i64),
        };
        Reply::List(vec![Reply::Integer(self.ticket.cast_signed()), offer])
    }

    /// Reads such a reply.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::List(items) = reply else { return None };
        let [Reply::Integer(ticket), offer] = &items[..] else { return None };
        let offer = match offer {
            Reply::Done => Some(Offer::AnyKey),
            Reply::Integer(place) => Some(Offer::Key(usize::try_from(*place).ok()?)),
            _ => None,
        };
        Some(Status { ticket: ticket.cast_unsigned(), offer })
    }
}

impl News {
    /// Its form as a reply.
    pub fn to_reply(&self) -> Reply {
        let pairs = self.0.iter().flat_map(|(id, status)| {
            [Reply::Integer(id.0.cast_signed()), status.map_or(Reply::Missing, Status::to_reply)]
        });
        Reply::List(pairs.collect())
    }

    /// Reads such a reply.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::List(items) = reply else { return None };
        let mut news = SortedMap::new();
        for pair in items.chunks(2) {
            let [Reply::Integer(id), status] = pair else { return None };
            news.insert(WaiterId(id.cast_unsigned()), Status::from_reply(status));
        }
        Some(News(news))
    }
}

impl From<Block> for Command {
    fn from(command: Block) -> Self {
        Extended::Block(Box::new(command)).into()
    }
}

impl Command {
    /// The command of this family that it is, if it is one.
    pub fn as_block(&self) -> Option<&Block> {
        let Command::Extended(extended) = self else { return None };
        if let Extended::Block(command) = &**extended { Some(command) } else { None }
    }
}

impl Family for Block {
    fn is_read(&self) -> bool {
        !matches!(self, Block::Take { attempt, .. } if !attempt.is_read())
    }

    fn gives_values(&self) -> bool {
        matches!(self, Block::Take { .. })
    }

    fn takes_room(&self) -> bool {
        matches!(self, Block::Take { attempt, .. } if attempt.takes_room())
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        if let Block::Take { attempt, .. } = self {
            attempt.for_each_key(visit);
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Block::Poll(poll) | Block::Proxy(poll) => poll.attempt.bytes(),
            Block::SharedPoll(ids) => size_of_val(&ids[..]),
            _ => 0,
        }
    }
}

/// The next ticket at a time.
pub fn ticket_after(last: u64, now: UnixMillis) -> u64 {
    now.0.saturating_mul(TICKETS_PER_MS).max(last.saturating_add(1))
}

/// A pop or a move with its keys in a fixed order. None for streams and tasks, where an empty attempt has a result or an effect.
pub fn crowd_attempt(attempt: &Command) -> Option<Command> {
    let mut attempt = attempt.clone();
    match attempt.unwrapped_mut() {
        Command::Collection(Collection::Pop { keys, .. }) => keys.sort_unstable(),
        Command::Collection(Collection::MoveItem { .. }) => {}
        _ => return None,
    }
    Some(attempt)
}

/// The read that counts the keys that a pop or a move takes from. At 0 the attempt would find neither an element nor an error.
pub fn existence(attempt: &Command) -> Option<Command> {
    match question(attempt, 0)?.unwrapped() {
        (database, Command::Collection(Collection::Await { keys, .. })) => {
            Some(Command::Exists { keys: keys.clone() }.in_database(database))
        }
        _ => None,
    }
}

/// The read that says whether an attempt would find something. None if the command is no attempt.
pub fn question(attempt: &Command, since: u64) -> Option<Command> {
    let (database, attempt) = attempt.unwrapped();
    let question = match (attempt, Stream::of(attempt)) {
        (Command::Collection(Collection::Pop { kind, keys, .. }), _) => {
            Command::Collection(Collection::Await { kind: *kind, keys: keys.clone(), since })
        }
        (Command::Collection(Collection::MoveItem { from, .. }), _) => {
            Command::Collection(Collection::Await {
                kind: Kind::List,
                keys: vec![from.clone()],
                since,
            })
        }
        (_, Some(Stream::Read { streams, .. })) => {
            let after = |start| if let Start::After(id) = start { id } else { Id::ZERO };
            let streams = streams.iter().map(|(key, start)| (key.clone(), after(*start))).collect();
            Stream::Await { group: None, streams, since }.into()
        }
        (_, Some(Stream::ReadGroup { group, streams, .. })) => {
            let streams = streams.iter().map(|(key, _)| (key.clone(), Id::ZERO)).collect();
            Stream::Await { group: Some(group.clone()), streams, since }.into()
        }
        (_, Some(Stream::Entries { key, action })) => {
            let Action::EventsWithMetadata { stream, from, is_reversed: false, .. } = action else {
                return None;
            };
            let action = Action::AwaitEvent { stream: stream.clone(), from: *from };
            Stream::Entries { key: key.clone(), action }.into()
        }
        _ => match (claimed_queue(attempt)?.clone(), Task::of(attempt)) {
            (key, Some(Task::ClaimStep { queue, .. })) => {
                Task::AwaitStep { key, queue: queue.clone() }.into()
            }
            (key, _) => Task::Await { key }.into(),
        },
    };
    Some(question.in_database(database))
}

/// A [`question`] for each key that an attempt takes from.
pub fn questions(attempt: &Command) -> impl Iterator<Item = Command> {
    (0..).map_while(|place| question(&attempt_on_key(attempt, place)?, 0))
}

/// How many elements an attempt takes from one key at most.
pub fn elements_max(attempt: &Command) -> u64 {
    let (_, attempt) = attempt.unwrapped();
    match (attempt, Stream::of(attempt)) {
        (Command::Collection(Collection::Pop { count, .. }), _)
        | (_, Some(Stream::ReadGroup { count, .. } | Stream::Read { count, .. })) => *count,
        _ => 1,
    }
}

/// The key of an attempt that claims a task.
fn claimed_queue(attempt: &Command) -> Option<&Bytes> {
    match Task::of(attempt)? {
        Task::Claim { key, .. }
        | Task::ClaimTentatively { key, .. }
        | Task::ClaimStep { key, .. } => Some(key),
        _ => None,
    }
}

fn attempt_on_key(attempt: &Command, place: usize) -> Option<Command> {
    let (database, attempt) = attempt.unwrapped();
    let narrowed = match (attempt, Stream::of(attempt)) {
        (&Command::Collection(Collection::Pop { kind, ref keys, from, count }), _) => {
            Command::Collection(Collection::Pop {
                kind,
                keys: vec![keys.get(place)?.clone()],
                from,
                count,
            })
        }
        (Command::Collection(Collection::MoveItem { .. }), _) if place == 0 => attempt.clone(),
        (_, Some(Stream::Read { streams, count })) => {
            Stream::Read { streams: vec![streams.get(place)?.clone()], count: *count }.into()
        }
        (
            _,
            Some(&Stream::ReadGroup { ref group, ref consumer, ref streams, count, needs_ack }),
        ) => {
            let (group, consumer) = (group.clone(), consumer.clone());
            let streams = vec![streams.get(place)?.clone()];
            Stream::ReadGroup { group, consumer, streams, count, needs_ack }.into()
        }
        (_, Some(Stream::Entries { .. })) if place == 0 => attempt.clone(),
        _ if place == 0 && claimed_queue(attempt).is_some() => attempt.clone(),
        _ => return None,
    };
    Some(narrowed.in_database(database))
}

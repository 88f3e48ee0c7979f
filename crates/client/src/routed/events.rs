//! An event store: streams of events in a log, with subscriptions, snapshots and projections.
//!
//! Begin with [`RedisClient::event_log`]. `docs/services/events.md` has the guarantees.

mod aggregate;

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

use super::command::Cmd;
use super::replies::{Fields, bytes, list, number, optional, pairs, parsed, tuple};
use super::request::{BLOCK_MAX, Request};
use super::tasks::millis;
use super::{RedisClient, ServiceError, Transaction, invalid};
use crate::client::Repeat;
use crate::error::ClientError;
pub use aggregate::Aggregate;

/// How many events one request reads.
const PAGE_EVENTS: usize = 256;
/// So many events of any size fit into one reply.
const SAFE_PAGE_EVENTS: usize = 28;

/// An event to be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Unique in its stream. A repeated append is known by it, so keep it when you try again.
    pub id: Bytes,
    /// Its type.
    pub kind: Bytes,
    /// At most 1 MiB.
    pub data: Bytes,
}

/// The version that a stream must have before an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Any version.
    Any,
    /// This one. A stream without events has version 0.
    Version(u64),
}

/// A place in the order of all events of a log. The default is before the first event. Its text is the id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// When the event was appended, in milliseconds since 1970.
    pub ms: u64,
    /// Orders the events of one millisecond.
    pub sequence: u64,
}

/// Where an event is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// In its stream, from 1 on. Versions that were erased are left out.
    pub version: u64,
    /// In the log.
    pub position: Position,
}

/// An event in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recorded {
    /// The name of its stream.
    pub stream: Bytes,
    /// Where it is.
    pub place: Place,
    /// What was appended.
    pub event: Event,
    /// Its metadata; none from the calls that do not read it, such as [`EventLog::read`].
    pub metadata: Option<Bytes>,
}

/// A stream as a snapshot, and the events behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loaded {
    /// The saved state, if there is one that fits the log.
    pub snapshot: Option<Bytes>,
    /// The events that the state lacks.
    pub events: Vec<Recorded>,
    /// The version of the stream, for [`Expected::Version`].
    pub version: u64,
}

/// An event log. Cheap to clone.
#[derive(Clone)]
pub struct EventLog {
    client: RedisClient,
    key: Bytes,
}

/// Gives out all events of a log in order, each once, through failures of nodes.
pub struct Subscription {
    log: EventLog,
    position: Position,
}

/// Builds a view in other keys, for which each event counts once, however many processes run the projection.
pub struct Projection {
    log: EventLog,
    checkpoint: Bytes,
}

impl Event {
    /// An event with an id, a type and data.
    pub fn new(id: impl Into<Bytes>, kind: impl Into<Bytes>, data: impl Into<Bytes>) -> Self {
        Event { id: id.into(), kind: kind.into(), data: data.into() }
    }
}

impl Expected {
    fn word(self) -> String {
        match self {
            Expected::Any => "ANY".into(),
            Expected::Version(version) => version.to_string(),
        }
    }
}

impl RedisClient {
    /// The event log under a key. Its first event creates it.
    pub fn event_log(&self, key: &[u8]) -> EventLog {
        EventLog { client: self.clone(), key: Bytes::copy_from_slice(key) }
    }
}

impl EventLog {
    /// Appends events to a stream, all or none, and returns the place of the last. It is repeated after an unknown outcome.
    ///
    /// # Errors
    /// [`ServiceError::WrongVersion`] and [`ServiceError::EventConflict`], among others.
    pub async fn append(
        &self,
        stream: &[u8],
        expected: Expected,
        events: &[Event],
    ) -> Result<Place, ServiceError> {
        let request = Request::Shared(self.append_command(stream, expected, events));
        self.client.ask(&self.key, request, Repeat::Idempotent, place).await
    }

    /// As [`EventLog::append`], together with other writes. These happen only if the events are accepted and new.
    pub async fn append_with(
        &self,
        stream: &[u8],
        expected: Expected,
        events: &[Event],
        writes: Transaction,
    ) -> Result<Place, ServiceError> {
        let command = self.append_command(stream, expected, events);
        writes.commit_behind(&self.key, command, Repeat::Idempotent, place).await
    }

    /// As [`EventLog::append`], with up to 64 KiB of metadata for each event. A repeat may have other metadata.
    pub async fn append_with_metadata(
        &self,
        stream: &[u8],
        expected: Expected,
        events: &[(Event, Bytes)],
    ) -> Result<Place, ServiceError> {
        let mut command = Cmd::new("EVENT.APPEND");
        command.arg(&self.key[..]).arg(stream).arg("WITHMETADATA").arg(expected.word());
        for (Event { id, kind, data }, metadata) in events {
            command.arg(&id[..]).arg(&kind[..]).arg(&data[..]).arg(&metadata[..]);
        }
        self.client.ask(&self.key, Request::Shared(command), Repeat::Idempotent, place).await
    }

    /// Some events of a stream from a version on, with their metadata. It waits for one for up to `wait`, and at most 5 s.
    pub async fn follow(
        &self,
        stream: &[u8],
        from: u64,
        wait: Duration,
    ) -> Result<Vec<Recorded>, ServiceError> {
        let (mut command, wait) = (Cmd::new("EVENT.READ"), wait.min(BLOCK_MAX));
        command
            .arg(&self.key[..])
            .arg(stream)
            .arg(from)
            .arg("COUNT")
            .arg(SAFE_PAGE_EVENTS)
            .arg("WITHMETADATA");
        command.arg((!wait.is_zero()).then(|| ("BLOCK", millis(wait))));
        let read = |reply| optional(reply, |events| list(events, |event| recorded(stream, event)));
        let events = self
            .client
            .ask(&self.key, Request::Blocking(command, wait), Repeat::Harmless, read)
            .await?;
        Ok(events.unwrap_or_default())
    }

    /// The state that `apply` builds from the events of a stream.
    pub fn aggregate<T>(
        &self,
        stream: &[u8],
        initial: fn() -> T,
        apply: fn(T, &Event) -> T,
    ) -> Aggregate<T> {
        Aggregate { log: self.clone(), stream: Bytes::copy_from_slice(stream), initial, apply }
    }

    /// The events of a stream from a version on, at most `count` of them.
    pub async fn read(
        &self,
        stream: &[u8],
        from: u64,
        count: usize,
    ) -> Result<Vec<Recorded>, ServiceError> {
        self.read_pages(stream, from, count, false).await
    }

    /// As [`EventLog::read`], the newest first. With `u64::MAX` it begins at the last event.
    pub async fn read_back(
        &self,
        stream: &[u8],
        from: u64,
        count: usize,
    ) -> Result<Vec<Recorded>, ServiceError> {
        self.read_pages(stream, from.min(i64::MAX as u64), count, true).await
    }

    /// The version of a stream; 0 if it has no events.
    pub async fn version(&self, stream: &[u8]) -> Result<u64, ServiceError> {
        let mut command = Cmd::new("EVENT.VERSION");
        command.arg(&self.key[..]).arg(stream);
        self.client.ask(&self.key, Request::Shared(command), Repeat::Harmless, number).await
    }

    /// The names and versions of up to `count` streams, in the order of their names. `after` is empty for the first ones.
    pub async fn streams(
        &self,
        after: &[u8],
        count: u32,
    ) -> Result<Vec<(Bytes, u64)>, ServiceError> {
        let mut command = Cmd::new("EVENT.STREAMS");
        command.arg(&self.key[..]).arg("AFTER").arg(after).arg("COUNT").arg(count);
        let stream = |reply| {
            let [name, version] = tuple(reply)?;
            bytes(name).zip(number(version))
        };
        self.client
            .ask(&self.key, Request::Shared(command), Repeat::Harmless, |reply| list(reply, stream))
            .await
    }

    /// Erases up to `count` of a stream's newest events, and returns how many events are left.
    pub async fn delete_newest(&self, stream: &[u8], count: u32) -> Result<u64, ServiceError> {
        let mut command = Cmd::new("EVENT.DELETE");
        command.arg(&self.key[..]).arg(stream).arg("COUNT").arg(count);
        let left = |reply| {
            let [_, left] = tuple(reply)?;
            number(left)
        };
        self.client
            .ask(&self.key, Request::Shared(command), Repeat::OnlyIfItDidNotHappen, left)
            .await
    }

    /// Erases a whole stream, and returns how many events it had.
    ///
    /// # Errors
    /// A refusal if it has more than 10,000 events or 64 MiB. Then repeat [`EventLog::delete_newest`] until none is left.
    pub async fn delete(&self, stream: &[u8]) -> Result<u64, ServiceError> {
        let mut command = Cmd::new("EVENT.DELETE");
        command.arg(&self.key[..]).arg(stream);
        self.client
            .ask(&self.key, Request::Shared(command), Repeat::OnlyIfItDidNotHappen, number)
            .await
    }

    async fn read_pages(
        &self,
        stream: &[u8],
        from: u64,
        count: usize,
        is_reversed: bool,
    ) -> Result<Vec<Recorded>, ServiceError> {
        let (mut events, mut page_max) = (Vec::<Recorded>::new(), PAGE_EVENTS);
        loop {
            // Each page begins with the last event again. If that was erased meanwhile, the pages would not fit together.
            let last = events.pop();
            let from = last.as_ref().map_or(from, |last| last.place.version);
            let wanted = page_max.min(count - events.len());
            match self.read_page(stream, from, wanted, is_reversed).await {
                Ok(page) if last.is_some() && page.first() != last.as_ref() => events.clear(),
                Ok(page) => {
                    let is_last = page.len() < wanted;
                    events.extend(page);
                    if is_last || events.len() >= count {
                        return Ok(events);
                    }
                }
                Err(ServiceError::Client(ClientError::Refused { message, .. }))
                    if wanted > SAFE_PAGE_EVENTS
                        && message.starts_with("ERR the answer would have") =>
                {
                    page_max = SAFE_PAGE_EVENTS;
                    events.extend(last);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Saves the state of a stream as of one of its events, in a hash under `key`.
    pub async fn save_snapshot(
        &self,
        key: &[u8],
        place: Place,
        state: &[u8],
    ) -> Result<(), ServiceError> {
        let mut command = Cmd::new("HSET");
        command.arg(key).arg("version").arg(place.version);
        command.arg("position").arg(place.position.to_string()).arg("state").arg(state);
        // A late repeat may replace a newer snapshot. The older one is as correct.
        self.client.ask(key, Request::Shared(command), Repeat::Idempotent, |_| Some(())).await
    }

    /// The snapshot under `key`, and the later events of its stream. A snapshot of a stream that was deleted since is ignored.
    pub async fn load(&self, stream: &[u8], key: &[u8]) -> Result<Loaded, ServiceError> {
        let mut command = Cmd::new("HGETALL");
        command.arg(key);
        let read = |reply| Fields::of(reply).map(snapshot);
        let saved = self.client.ask(key, Request::Shared(command), Repeat::Harmless, read).await?;
        if let Some((place, state)) = saved {
            let mut events = self.read(stream, place.version, usize::MAX).await?;
            if events.first().is_some_and(|first| first.place == place) {
                let version = version_of(&events);
                events.remove(0);
                return Ok(Loaded { snapshot: Some(state), events, version });
            }
        }
        let events = self.read(stream, 1, usize::MAX).await?;
        Ok(Loaded { snapshot: None, version: version_of(&events), events })
    }

    /// Subscribes to the events of all streams behind a position.
    pub fn subscribe(&self, after: Position) -> Subscription {
        Subscription { log: self.clone(), position: after }
    }

    /// The projection whose position is in the string `checkpoint`.
    pub fn projection(&self, checkpoint: &[u8]) -> Projection {
        Projection { log: self.clone(), checkpoint: Bytes::copy_from_slice(checkpoint) }
    }

    fn append_command(&self, stream: &[u8], expected: Expected, events: &[Event]) -> Cmd {
        let mut command = Cmd::new("EVENT.APPEND");
        command.arg(&self.key[..]).arg(stream).arg(expected.word());
        for Event { id, kind, data } in events {
            command.arg(&id[..]).arg(&kind[..]).arg(&data[..]);
        }
        command
    }

    async fn read_page(
        &self,
        stream: &[u8],
        from: u64,
        count: usize,
        is_reversed: bool,
    ) -> Result<Vec<Recorded>, ServiceError> {
        let mut command = Cmd::new("EVENT.READ");
        command.arg(&self.key[..]).arg(stream).arg(from).arg("COUNT").arg(count);
        command.arg(is_reversed.then_some("REV"));
        let read = |reply| list(reply, |event| recorded(stream, event));
        self.client.ask(&self.key, Request::Shared(command), Repeat::Harmless, read).await
    }

    /// Some events behind a position; none if there is none for a while.
    async fn wait_after(&self, position: Position) -> Result<Vec<Recorded>, ServiceError> {
        let mut command = Cmd::new("XREAD");
        command.arg("COUNT").arg(PAGE_EVENTS).arg("BLOCK").arg(BLOCK_MAX.as_millis() as u64);
        command.arg("STREAMS").arg(&self.key[..]).arg(position.to_string());
        let read = |reply| optional(reply, |logs| list(pairs(logs)?.pop()?.1, entry));
        let request = Request::Blocking(command, BLOCK_MAX);
        Ok(self.client.ask(&self.key, request, Repeat::Harmless, read).await?.unwrap_or_default())
    }
}

impl Subscription {
    /// Waits for the next events, and returns at least one. After an error, or if the future is dropped, no event is lost.
    pub async fn next(&mut self) -> Result<Vec<Recorded>, ServiceError> {
        loop {
            let events = self.log.wait_after(self.position).await?;
            if let Some(last) = events.last() {
                self.position = last.place.position;
                return Ok(events);
            }
        }
    }

    /// The position of the last event that it has given out.
    pub fn position(&self) -> Position {
        self.position
    }
}

impl Projection {
    /// Waits for events behind the checkpoint, and returns them with a transaction that moves the checkpoint past them. Add the
    /// view's writes to it, and commit it. Read the view only through the transaction.
    ///
    /// [`ServiceError::Conflict`] at the commit means that another process was first. After that, and after an unknown outcome,
    /// call this again: the checkpoint tells which events have counted.
    pub async fn next(&self) -> Result<(Vec<Recorded>, Transaction), ServiceError> {
        loop {
            let mut transaction = self.log.client.transaction();
            let position = match transaction.get(&self.checkpoint).await? {
                None => Position::default(),
                Some(text) => String::from_utf8_lossy(&text).parse().map_err(|_| {
                    invalid("the key of the checkpoint holds something else than a position".into())
                })?,
            };
            let events = self.log.wait_after(position).await?;
            if let Some(last) = events.last() {
                transaction.put(&self.checkpoint, last.place.position.to_string().as_bytes());
                return Ok((events, transaction));
            }
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms, self.sequence)
    }
}

impl FromStr for Position {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let (ms, sequence) = text.split_once('-').unwrap_or((text, "0"));
        Ok(Position { ms: ms.parse()?, sequence: sequence.parse()? })
    }
}

fn version_of(events: &[Recorded]) -> u64 {
    events.last().map_or(0, |last| last.place.version)
}

/// An event in a reply to `EVENT.READ`.
fn recorded(stream: &[u8], reply: Value) -> Option<Recorded> {
    let mut parts = list(reply, Some)?.into_iter();
    let place = Place { version: number(parts.next()?)?, position: parsed(parts.next()?)? };
    let [id, kind, data, metadata] = std::array::from_fn(|_| parts.next().and_then(bytes));
    let event = Event { id: id?, kind: kind?, data: data? };
    Some(Recorded { stream: Bytes::copy_from_slice(stream), place, event, metadata })
}

fn place(reply: Value) -> Option<Place> {
    let [version, position] = tuple(reply)?;
    Some(Place { version: number(version)?, position: parsed(position)? })
}

fn snapshot(mut hash: Fields) -> Option<(Place, Bytes)> {
    let place =
        Place { version: number(hash.take("version"))?, position: parsed(hash.take("position"))? };
    Some((place, bytes(hash.take("state"))?))
}

/// The event in an entry of the log's Redis stream.
fn entry(reply: Value) -> Option<Recorded> {
    let [position, fields] = tuple(reply)?;
    let mut fields = Fields::of(fields)?;
    let place = Place { version: number(fields.take("version"))?, position: parsed(position)? };
    let [stream, id, kind, data] =
        ["stream", "id", "type", "data"].map(|name| bytes(fields.take(name)));
    let metadata = Some(bytes(fields.take("metadata")).unwrap_or_default());
    Some(Recorded {
        stream: stream?,
        place,
        event: Event { id: id?, kind: kind?, data: data? },
        metadata,
    })
}

//! What a subscriber and a tracking client may see, by `docs/redis/pubsub.md`.

use quorate_core::{SortedMap, SortedSet};

/// A command whose event clients listen for. Its place in the history is its number, which the event carries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) client: u64,
    pub(super) kind: Kind,
    /// The sharded channel, or the hash tag of the key. None for the plain channel.
    pub(super) tag: Option<&'static str>,
    pub(super) fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Publish,
    /// Sets a new key, which sends a keyspace notification.
    Notify,
    /// Increments a counter that clients cache.
    Increment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Unknown,
    Refused,
    /// With the number of receivers, or the counter's new value.
    Done(i64),
}

/// One connection that subscribes to all events of a kind.
pub(super) struct Subscriber {
    pub(super) kind: Kind,
    /// The version of the node's subscriptions that has this one.
    pub(super) version: u64,
    /// The number of the first write after `SUBSCRIBE` was answered.
    pub(super) since: Option<usize>,
    received: SortedSet<usize>,
    /// The received messages that must keep their order across shards.
    ordered: SortedSet<usize>,
}

/// The cache of a tracking client, by the tags of the counters.
#[derive(Default)]
pub(super) struct ClientCache {
    /// None while the read is in flight.
    pub(super) values: SortedMap<&'static str, Option<i64>>,
}

impl Subscriber {
    pub(super) fn new(kind: Kind, version: u64) -> Self {
        Subscriber {
            kind,
            version,
            since: None,
            received: SortedSet::new(),
            ordered: SortedSet::new(),
        }
    }

    /// An event arrives once, in its publisher's order, and behind all earlier ones of that publisher on its channel.
    pub(super) fn receive(
        &mut self,
        number: usize,
        is_ordered: bool,
        history: &[Write],
    ) -> Result<(), String> {
        if !self.received.insert(number) {
            return Err(format!("a subscriber gets message {number} twice"));
        }
        self.ordered.extend(is_ordered.then_some(number));
        let write = history[number];
        let is_same_client = |other: &usize| history[*other].client == write.client;
        let is_same_channel = |other: &usize| history[*other].tag == write.tag;
        let mut skipped = self.missing(&history[..number]).filter(is_same_client);
        if let Some(skipped) = skipped.find(is_same_channel) {
            return Err(format!(
                "a subscriber gets message {number} without {skipped}, and stays connected"
            ));
        }
        match self.ordered.range(number + 1..).copied().find(is_same_client) {
            Some(later) if is_ordered => Err(format!(
                "a subscriber gets message {number} after {later} of the same publisher"
            )),
            _ => Ok(()),
        }
    }

    /// The acknowledged writes whose events have yet to arrive.
    pub(super) fn missing(&self, history: &[Write]) -> impl Iterator<Item = usize> {
        (0..history.len()).filter(|number| self.lacks(*number, history))
    }

    pub(super) fn lacks(&self, number: usize, history: &[Write]) -> bool {
        self.is_owed(number, history) && !self.received.contains(&number)
    }

    fn is_owed(&self, number: usize, history: &[Write]) -> bool {
        let Write { kind, fate, .. } = history[number];
        kind == self.kind
            && matches!(fate, Fate::Done(_))
            && self.since.is_some_and(|since| since <= number)
    }
}

impl ClientCache {
    /// Whether it holds a value from before an acknowledged write.
    pub(super) fn is_older_than(&self, write: &Write) -> bool {
        let cached = write.tag.and_then(|tag| *self.values.get(tag)?);
        matches!((write.kind, write.fate, cached), (Kind::Increment, Fate::Done(new), Some(old)) if old < new)
    }
}

/// Checks an event once the fate of its write is known. `invalidated` is the cached value that the event has removed.
pub(super) fn check_event(write: &Write, invalidated: Option<i64>) -> Result<(), String> {
    match (write.fate, invalidated) {
        (Fate::Refused, _) => Err(format!("a refused command has sent an event: {write:?}")),
        (Fate::Done(new), Some(old)) if new > old + 1 => Err(format!(
            "a client that has cached {old} is not told of the next change, but of {write:?}"
        )),
        _ => Ok(()),
    }
}

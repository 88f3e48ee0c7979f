//! The deadline of a key: one more element, which lies before the key's others.
//!
//! A deadline that has passed hides the writes that were made before it. A later write stays, because its node may not have
//! seen the key at all. The next write removes the hidden ones, or else the [sweep](super::sweep) does.
//!
//! Only *confirmed* time counts: a time that a majority of the clocks has agreed with. A node without it lets nothing expire,
//! and stores a time to live as a duration. So a wrong clock can delay an expiry, but not hasten it.

use bytes::Bytes;
use quorate_core::UnixMillis;
use quorate_engine::Engine;

use super::address::Address;
use super::clock::Stamp;
use super::codec::{Codec, Malformed, fields};
use super::element::{Actor, Element, Epoch, Write, Writer};
use super::task::KeyTask;
use super::{Command, Eventual, Expiry, PrefixId};

/// Two clocks agree if they differ by no more than this.
const TOLERANCE_MS: u64 = 1_000;

/// When a key ends. Of concurrent deadlines, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum End {
    At(UnixMillis),
    /// So many milliseconds after a node with confirmed time has found it.
    After(u64),
    Never,
}

/// The value of a deadline's element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Deadline {
    end: End,
    /// A stamp that was given before the end. Stamps may run ahead of the time.
    upto: Stamp,
    /// Such a stamp from a node without confirmed time. It says nothing about the stamps of other actors.
    unconfirmed: Option<(Actor, Stamp)>,
}

/// What a request has read of its key's deadline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Lifetime {
    pub(super) element: Element,
    /// The deadline, if it has passed.
    passed: Option<Deadline>,
}

impl Deadline {
    /// The deadline that counts. None for a removed deadline, and for any other element.
    pub(super) fn of(element: &Element) -> Option<Deadline> {
        Deadline::all(element).max()
    }

    fn all(element: &Element) -> impl Iterator<Item = Deadline> {
        let live = element.writes.iter().filter(|it| element.address.is_deadline() && it.is_live());
        live.filter_map(|write| Deadline::from_bytes(write.value.clone()).ok())
    }

    pub(super) fn has_passed(&self, now: Option<UnixMillis>) -> bool {
        matches!(self.end, End::At(end) if Some(end) < now)
    }

    /// From when on the sweep has work with it.
    pub(super) fn due(&self) -> UnixMillis {
        match self.end {
            End::At(end) => later(end, 1),
            End::After(_) => UnixMillis(0),
            End::Never => UnixMillis(u64::MAX),
        }
    }

    /// Whether a write ends with this deadline.
    pub(super) fn covers(&self, write: &Write) -> bool {
        let is_earlier =
            |(actor, upto): (Actor, Stamp)| write.writer.actor == actor && write.stamp <= upto;
        !self.has_passed(Some(write.stamp.time()))
            || write.stamp <= self.upto
            || self.unconfirmed.is_some_and(is_earlier)
    }

    fn started(self, now: UnixMillis) -> Deadline {
        let End::After(ms) = self.end else { return self };
        Deadline { end: End::At(later(now, ms)), ..self }
    }
}

impl Lifetime {
    pub(super) fn new(prefix: PrefixId, key: &[u8]) -> Self {
        Lifetime { element: Element::new(Address::of_deadline(prefix, key)), passed: None }
    }

    /// Takes the deadline's element. `now` is the confirmed time.
    pub(super) fn note(&mut self, read: &Element, now: Option<UnixMillis>) {
        self.element.merge(read);
        self.passed = Deadline::of(&self.element).filter(|it| it.has_passed(now));
    }

    pub(super) fn is_over(&self) -> bool {
        self.passed.is_some()
    }

    /// When the key expires, if it does.
    pub(super) fn end(&self, now: UnixMillis) -> Option<UnixMillis> {
        if let End::At(end) = self.running()?.started(now).end { Some(end) } else { None }
    }

    /// Removes the expired writes of an element, and returns its tombstones if the key has expired.
    pub(super) fn expire(&self, element: &mut Element, epoch: Epoch) -> Option<Element> {
        let deadline = self.passed?;
        element.writes.iter_mut().filter(|it| deadline.covers(it)).for_each(|it| it.remove(epoch));
        let writes = Vec::from_iter(element.writes.iter().filter(|it| !it.is_live()).cloned());
        (!writes.is_empty()).then(|| Element { address: element.address.clone(), writes })
    }

    fn running(&self) -> Option<Deadline> {
        Deadline::of(&self.element).filter(|_| !self.is_over())
    }
}

impl<E: Engine> Eventual<E> {
    /// This node's time, if its host has checked it, or the heartbeats of a majority agree with it. A held time needs no check.
    pub(super) fn confirmed_time(&self) -> Option<UnixMillis> {
        if self.clock.held.is_some() || self.clock.is_hold_in_doubt {
            return self.clock.held;
        }
        let own = self.clock.wall?;
        let times = self.peers.values().filter_map(|peer| peer.time(self.ticks, &self.config));
        let agreeing = times.filter(|time| time.0.abs_diff(own.0) <= TOLERANCE_MS);
        let is_confirmed = self.clock.is_checked
            || 2 * (agreeing.count() + 1) > self.peers.len() + 1
            || self.config.mutants.has("expires_by_own_clock");
        is_confirmed.then_some(own)
    }

    /// The deadline's element after a write with this stamp, if it must be stored. It goes with the last page of the write:
    /// without their deadline, expired elements would show again.
    pub(super) fn next_deadline(&self, task: &KeyTask, stamp: Stamp) -> Option<Element> {
        let Lifetime { element, passed } = &task.lifetime;
        let asked = task.expiry().filter(|_| self.topology.expiring.contains(&element.prefix()));
        let running = task.lifetime.running();
        let next = match asked {
            Some(expiry) => Some((self.actor, self.new_deadline(expiry, running, stamp))),
            None if passed.is_some() => None,
            None if task.ends_key() && !self.config.mutants.has("deadline_outlives_key") => None,
            // Under the node's own actor, it would replace a deadline that another client has just set through this node.
            None => Some((Actor(!self.actor.0), self.amended_deadline(task, running?, stamp)?)),
        };
        let mut element = element.clone();
        element.remove(self.standing.epoch);
        if let Some((actor, deadline)) = next {
            let writer = Writer { actor, counts_since: None };
            element.add(&Write::new(writer, stamp, deadline.to_bytes()));
        }
        (!element.writes.is_empty()).then_some(element)
    }

    fn new_deadline(&self, expiry: Expiry, before: Option<Deadline>, stamp: Stamp) -> Deadline {
        let end = match expiry {
            Expiry::Never => End::Never,
            Expiry::In(ms) => End::After(ms),
            Expiry::At(end) => End::At(end),
        };
        let unconfirmed = before.and_then(|it| it.unconfirmed);
        match self.confirmed_time() {
            Some(now) => Deadline { end, upto: stamp, unconfirmed }.started(now),
            None => {
                Deadline { end, upto: Stamp::default(), unconfirmed: Some((self.actor, stamp)) }
            }
        }
    }

    /// The sweep starts a duration. A write whose stamp has run beyond the end makes the deadline cover that stamp.
    fn amended_deadline(
        &self,
        task: &KeyTask,
        running: Deadline,
        stamp: Stamp,
    ) -> Option<Deadline> {
        if let (Command::Sweep { now, .. }, End::After(_)) = (&task.command, running.end) {
            let latest = Deadline::all(&task.lifetime.element).map(|it| it.started(*now)).max()?;
            return Some(Deadline { end: latest.end, upto: stamp, ..running });
        }
        let is_missed = task.command.grows_data()
            && running.has_passed(Some(stamp.time()))
            && self.confirmed_time().is_some()
            && !self.config.mutants.has("fast_stamp_escapes_deadline");
        is_missed.then_some(Deadline { upto: stamp.max(running.upto), ..running })
    }
}

/// A later time that still fits a reply.
fn later(time: UnixMillis, ms: u64) -> UnixMillis {
    UnixMillis(time.0.saturating_add(ms).min(i64::MAX as u64))
}

fields!(Deadline: end, upto, unconfirmed);

impl Codec for End {
    fn put(&self, to: &mut Vec<u8>) {
        let pair: (u8, u64) = match *self {
            End::At(end) => (0, end.0),
            End::After(ms) => (1, ms),
            End::Never => (2, 0),
        };
        pair.put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Malformed> {
        match <(u8, u64)>::take(from)? {
            (0, ms) => Ok(End::At(UnixMillis(ms))),
            (1, ms) => Ok(End::After(ms)),
            (2, 0) => Ok(End::Never),
            _ => Err(Malformed("a deadline is invalid")),
        }
    }
}

//! Lets the long passes of an event loop run one after another, so that only one of them keeps its keys between steps.

#![expect(clippy::disallowed_types, reason = "the volumes of an event loop share the queue")]

use std::sync::{Arc, Mutex};

use quorate_core::{SortedSet, lock};

use super::step::Keys;

/// A replica that has failed is not polled. It loses its turn once each of the others has asked so often.
const PATIENCE_POLLS: usize = 50;

/// The queue. A clone is a handle on the same.
#[derive(Clone, Default)]
pub(super) struct Turns(Arc<Mutex<Queue>>);

/// A place in the queue, until it is dropped.
pub(super) struct Turn {
    turns: Turns,
    ticket: u64,
}

#[derive(Default)]
struct Queue {
    tickets: SortedSet<u64>,
    last_ticket: u64,
    /// The keys of the first ticket's pass.
    keys: Option<Keys>,
    /// How often the others have asked since the first one has.
    refusals: usize,
}

impl Turns {
    pub(super) fn join(&self) -> Turn {
        Turn { turns: self.clone(), ticket: lock(&self.0).join() }
    }
}

impl Turn {
    /// Whether this pass is the first in the queue. It must ask at each poll to keep its place.
    pub(super) fn has_come(&mut self) -> bool {
        let mut queue = lock(&self.turns.0);
        if !queue.tickets.contains(&self.ticket) {
            self.ticket = queue.join();
        }
        let first = queue.tickets.first().copied().unwrap_or(self.ticket);
        queue.refusals = if first == self.ticket { 0 } else { queue.refusals + 1 };
        if queue.refusals > PATIENCE_POLLS * queue.tickets.len() {
            queue.leave(first);
        }
        first == self.ticket
    }

    pub(super) fn take_keys(&self) -> Option<Keys> {
        let mut queue = lock(&self.turns.0);
        queue.is_first(self.ticket).then(|| queue.keys.take())?
    }

    pub(super) fn keep(&self, keys: Keys) {
        let mut queue = lock(&self.turns.0);
        if queue.is_first(self.ticket) {
            queue.keys = Some(keys);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        lock(&self.turns.0).leave(self.ticket);
    }
}

impl Queue {
    fn join(&mut self) -> u64 {
        self.last_ticket += 1;
        self.tickets.insert(self.last_ticket);
        self.last_ticket
    }

    fn leave(&mut self, ticket: u64) {
        if self.is_first(ticket) {
            (self.keys, self.refusals) = (None, 0);
        }
        self.tickets.remove(&ticket);
    }

    fn is_first(&self, ticket: u64) -> bool {
        self.tickets.first() == Some(&ticket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_waits_for_the_earlier_ones_while_they_are_polled() {
        let turns = Turns::default();
        let [mut first, mut second, mut third] = [(); 3].map(|()| turns.join());
        assert!((0..1_000).all(|_| first.has_come() && !second.has_come() && !third.has_come()));
        assert!((0..1_000).any(|_| !third.has_come() && second.has_come()));
        assert!(!first.has_come());
        drop(second);
        assert!(!first.has_come() && third.has_come());
    }
}

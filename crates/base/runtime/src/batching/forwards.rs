//! Lets the requests that a node forwards to a peer share a message.
//!
//! The forwards of one turn always do. Those of several turns do only while they come as a *steady stream*, which does not wait
//! for answers: then they are held for a moment, or until another message goes to that peer. This only delays messages, as any
//! network may, so the protocol need not know.
//!
//! Holding begins when several forwards have left without a word from the peer, which a lone client does not cause. Several
//! clients that wait for their answers may cause it. But their stream dries up when it is held, and then holding is tried more
//! and more rarely.

use std::time::Instant;

use quorate_core::{NodeId, SortedMap};

use super::{DRY_AFTER, HOLD_FOR};

/// Holding begins after so many unanswered messages.
const UNANSWERED_MIN: u32 = 2;
/// Holding ends once so many holds in a row were cut short, because those do not show that the stream goes on.
const SHORT_HOLDS_MAX: u32 = 8;
/// The most messages between two attempts to hold.
const PAUSE_MAX: u32 = 4_096;
/// The most forwards in one message.
const MERGED_MAX: usize = 64;

/// The forwards that have not left, by peer.
pub(crate) struct Forwards<M>(SortedMap<NodeId, Queue<M>>);

struct Queue<M> {
    message: Option<M>,
    merged: usize,
    stream: Stream,
}

/// Decides when the forwards for one peer leave.
#[derive(Default)]
struct Stream {
    /// Whether this turn has brought a forward.
    has_new: bool,
    /// Whether this turn writes to the peer anyway.
    is_sending: bool,
    last_at: Option<Instant>,
    held_since: Option<Instant>,
    unanswered: u32,
    /// Above 0 while the stream counts as steady.
    short_holds_left: u32,
    /// How many more messages leave without waiting.
    pause: u32,
    /// The length of the last pause, halved for each full hold since.
    backoff: u32,
}

impl<M> Forwards<M> {
    pub(crate) fn new() -> Self {
        Forwards(SortedMap::new())
    }

    /// Adds a forward. Returns the merged message if that is full.
    pub(crate) fn add(&mut self, to: NodeId, forward: M, merge: fn(&mut M, M)) -> Option<M> {
        let empty = || Queue { message: None, merged: 0, stream: Stream::default() };
        let queue = self.0.entry(to).or_insert_with(empty);
        match &mut queue.message {
            Some(message) => merge(message, forward),
            None => (queue.message, queue.merged) = (Some(forward), 0),
        }
        queue.merged += 1;
        queue.stream.has_new = true;
        if queue.merged < MERGED_MAX { None } else { self.take(to) }
    }

    /// Takes the forwards for a peer, because a message is about to be written to it.
    pub(crate) fn take(&mut self, to: NodeId) -> Option<M> {
        let queue = self.0.get_mut(&to)?;
        queue.stream.is_sending = true;
        queue.message.take()
    }

    /// A peer has sent a message.
    pub(crate) fn on_heard(&mut self, from: NodeId) {
        if let Some(queue) = self.0.get_mut(&from) {
            queue.stream.unanswered = 0;
        }
    }

    /// Gives `send` the messages that leave in this turn.
    pub(crate) fn end_turn(&mut self, now: Instant, mut send: impl FnMut(NodeId, M)) {
        for (to, queue) in &mut self.0 {
            if queue.stream.releases(now)
                && let Some(message) = queue.message.take()
            {
                send(*to, message);
            }
        }
    }

    /// When held forwards need a turn.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        let held = self.0.values().filter_map(|it| it.stream.held_since.and(it.stream.last_at));
        held.min().map(|at| at + DRY_AFTER)
    }
}

impl Stream {
    fn releases(&mut self, now: Instant) -> bool {
        let (has_new, is_sending) =
            (std::mem::take(&mut self.has_new), std::mem::take(&mut self.is_sending));
        if !has_new && self.held_since.is_none() {
            return false;
        }
        let is_dry = self.last_at.is_none_or(|at| now >= at + DRY_AFTER);
        if has_new {
            self.last_at = Some(now);
        }
        if is_dry {
            (self.unanswered, self.short_holds_left) = (0, 0);
        } else if self.unanswered >= UNANSWERED_MIN && self.pause == 0 && self.short_holds_left == 0
        {
            self.short_holds_left = SHORT_HOLDS_MAX;
        }
        match self.held_since {
            Some(_) if is_dry => {}
            Some(since) if has_new && now >= since + HOLD_FOR => {
                (self.short_holds_left, self.backoff) = (SHORT_HOLDS_MAX, self.backoff / 2);
            }
            _ if self.short_holds_left > 0 && !is_sending => {
                self.held_since.get_or_insert(now);
                return false;
            }
            Some(_) => self.short_holds_left -= 1,
            None => self.pause = self.pause.saturating_sub(1),
        }
        if self.held_since.take().is_some() && self.short_holds_left == 0 {
            self.backoff = (4 * self.backoff + 4).min(PAUSE_MAX);
            self.pause = self.backoff;
        }
        self.unanswered = self.unanswered.saturating_add(1);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const PEER: NodeId = NodeId(1);
    const STEP: Duration = Duration::from_micros(100);

    /// Runs against a peer that answers all it has in each `round` steps. `arrives` gets the step and the number of unanswered
    /// requests. Returns for each message how many steps its requests were held.
    fn messages(round: u32, arrives: impl Fn(u32, usize) -> bool) -> Vec<Vec<u32>> {
        let (start, mut forwards) = (Instant::now(), Forwards::<Vec<u32>>::new());
        let (mut sent, mut open, mut at_peer) = (Vec::<Vec<u32>>::new(), 0_usize, 0_usize);
        for step in 0..20_000_u32 {
            if step.is_multiple_of(round) && at_peer > 0 {
                open -= std::mem::take(&mut at_peer);
                forwards.on_heard(PEER);
            }
            if arrives(step, open) {
                open += 1;
                assert_eq!(forwards.add(PEER, vec![step], |all, one| all.extend(one)), None);
            }
            forwards.end_turn(start + STEP * step, |_, message| {
                at_peer += message.len();
                sent.push(message.iter().map(|came| step - came).collect());
            });
            assert_eq!(forwards.due_at().is_some(), open > at_peer);
        }
        sent
    }

    fn held(messages: &[Vec<u32>]) -> usize {
        messages.iter().filter(|waits| waits[0] > 0).count()
    }

    #[test]
    fn a_lone_client_never_waits_and_several_that_wait_for_answers_rarely_do() {
        assert_eq!(held(&messages(3, |_, open| open == 0)), 0);
        let several = messages(5, |_, open| open < 4);
        assert!(held(&several) < several.len() / 500, "{}", held(&several));
    }

    #[test]
    fn a_steady_stream_shares_messages_and_the_next_lone_client_waits_at_most_once() {
        let stream = messages(20, |step, _| step.is_multiple_of(5));
        assert!(stream[2..].iter().all(|waits| *waits == [10, 5, 0]));
        let both = messages(5, |step, open| step < 1_000 || open == 0);
        assert!(both.iter().filter(|waits| waits.len() == 1 && waits[0] > 0).count() <= 1);
    }

    #[test]
    fn the_forwards_of_a_turn_keep_their_order_in_messages_of_bounded_size() {
        let mut forwards = Forwards::<Vec<usize>>::new();
        let add = |it| forwards.add(PEER, vec![it], |all, one| all.extend(one));
        let mut sent: Vec<Vec<usize>> = (0..=2 * MERGED_MAX).filter_map(add).collect();
        sent.extend(forwards.take(PEER));
        assert_eq!(sent.len(), 3);
        assert!(sent.into_iter().flatten().eq(0..=2 * MERGED_MAX));
    }
}

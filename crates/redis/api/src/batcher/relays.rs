//! Sends a pipeline across shards [leg by leg](Relay) in the shared batches. Its connection wakes up only at the end.
//!
//! A transaction takes three round trips whatever its length, but locks and evaluates each command before it applies it. So a
//! pipeline may have the more legs, the more clients share each batch, unless the round trips are slow.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::vec;

use quorate_core::{Mutants, lock};
use quorate_redis::{Command, Reply};
use quorate_redis_transaction::{Leg, Relay};
use tokio::sync::oneshot;

use super::{Batcher, COMMANDS_MAX, Waiting};
use crate::keyspace::{Topology, Unavailable};

/// The most legs of a relay, however many clients there are.
const LEGS_MAX: usize = 32;
/// A batch is slow if it takes longer than this, beside the work for the waiting clients.
const SLOW_BATCH: Duration = Duration::from_millis(3);
const WORK_PER_CLIENT: Duration = Duration::from_micros(50);
/// After so many slow batches in a row, long relays are left to transactions for some time.
const SLOW_IN_A_ROW: u32 = 32;
const SLOW_FOR: Duration = Duration::from_secs(5);

/// A relay with the connection that waits for it.
pub(super) struct Relayed {
    pub(super) relay: Relay,
    /// Whether the connection may still use shared batches. Its access can be revoked between two legs.
    may_go_on: Box<dyn Fn() -> bool + Send>,
    ended: oneshot::Sender<Relay>,
}

/// How long the latest batches with legs have taken.
#[derive(Default)]
pub(super) struct Pace {
    slow_in_a_row: u32,
    slow_until: Option<Instant>,
}

impl Batcher {
    /// The relay for commands that the batcher [takes](Batcher::takes), if they need several shards and each leg can share.
    pub(crate) fn plan_relay(commands: Vec<Command>, topology: &Topology) -> Option<Relay> {
        if commands.len() > COMMANDS_MAX / 2 {
            return None;
        }
        let legs = Leg::divide(commands.iter(), |slot| topology.place_of(slot))?;
        // A batch that is not shared can mix reads and writes, and so may need far fewer round trips.
        let unshared = legs.chunk_by(|one, other| one.shard == other.shard).count();
        if unshared < 2 || legs.len() > LEGS_MAX.min(unshared * 3 / 2) {
            return None;
        }
        let mut end = 0;
        let all_fit = legs.iter().all(|leg| {
            end += leg.length;
            leg.length == 1 || Batcher::takes_all(commands[end - leg.length..end].iter())
        });
        all_fit.then(|| Relay::new(commands, legs))
    }

    /// Sends a relay as far as it gets, and gives it back. It is not begun if a transaction is cheaper.
    pub(crate) fn relay(
        self: &Arc<Self>,
        relay: Relay,
        may_go_on: Box<dyn Fn() -> bool + Send>,
    ) -> oneshot::Receiver<Relay> {
        let (ended, receiver) = oneshot::channel();
        self.enqueue(Waiting::Leg(Box::new(Relayed { relay, may_go_on, ended })));
        receiver
    }

    /// Whether a relay's next leg is to be sent. The batcher decides that, because it knows all pipelines that arrived together.
    pub(super) fn is_worth_sending(&self, relay: &Relay) -> bool {
        let legs = relay.legs();
        if !relay.replies.is_empty() || legs.len() <= self.batches_max() {
            return true;
        }
        let is_read = legs.iter().all(|leg| leg.is_read);
        let slow_until = lock(&self.paces)[usize::from(is_read)].slow_until;
        2 * legs.len() <= self.clients() && slow_until.is_none_or(|until| until < Instant::now())
    }

    /// Notes that a batch with legs has its reply.
    pub(super) fn note_pace(&self, is_read: bool, sent: Instant) {
        let (now, mut paces) = (Instant::now(), lock(&self.paces));
        let pace = &mut paces[usize::from(is_read)];
        let is_slow = now - sent > SLOW_BATCH + WORK_PER_CLIENT * self.clients() as u32;
        pace.slow_in_a_row = if is_slow { pace.slow_in_a_row.saturating_add(1) } else { 0 };
        pace.slow_until = (pace.slow_in_a_row >= SLOW_IN_A_ROW).then_some(now + SLOW_FOR);
    }

    /// Gives a relay the outcome of its leg's batch, and queues its next leg.
    pub(super) fn continue_relay(
        self: &Arc<Self>,
        mut relayed: Box<Relayed>,
        replies: &mut Result<vec::IntoIter<Reply>, Unavailable>,
    ) {
        match replies {
            Ok(replies) => relayed.relay.receive(replies),
            // The command that is too new for the cluster, or meets damage, may be another client's.
            Err(error) if error.is_before_upgrade() || error.is_damage() => return relayed.end(),
            Err(error) => relayed.relay.fail(error.clone(), Mutants::NONE),
        }
        if relayed.relay.legs().is_empty() || relayed.ended.is_closed() || !(relayed.may_go_on)() {
            return relayed.end();
        }
        self.enqueue(Waiting::Leg(relayed));
    }
}

impl Relayed {
    pub(super) fn end(self) {
        // The connection may have ended.
        let _ = self.ended.send(self.relay);
    }
}

//! Keeps each publisher's messages in order across shards.
//!
//! Without faults, a publisher is answered only after its message has reached the listeners. A fault can release the answer while
//! the delivery is in flight: the leader drops the listener, or another replica answers. The publisher's next message may then
//! arrive first, through another shard.
//!
//! So the publisher's node puts a [`Stamp`] on each message, and the receiving node checks it with [`PublishOrder`]. A message
//! that was overtaken is not passed on, and its subscribers are told of a gap. The rule depends neither on time nor on who
//! answers.

use quorate_core::SortedMap;

use crate::Command;
use crate::extended::Extended;
use crate::message::{Message, Publication};
use crate::script::Script;

/// How many publishers a generation of [`PublishOrder`] holds.
const GENERATION_MAX: usize = 1 << 16;

/// A message's publisher, and its place among that publisher's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// A random number for the present boot of the publisher's node.
    pub node: u64,
    /// The publisher's connection at that node.
    pub connection: u64,
    /// Comes from one counter for all connections of the node. Messages with the same number may arrive in any order.
    pub sequence: u64,
}

/// The highest sequence number that a node has passed on from each publisher.
#[derive(Debug, Default)]
pub struct PublishOrder {
    /// Two generations of publishers, by node and connection. When the recent one is full, the older one is forgotten.
    recent: SortedMap<(u64, u64), u64>,
    older: SortedMap<(u64, u64), u64>,
    /// The highest number of each node's forgotten publishers. So forgetting may cause a gap, but no wrong order.
    floors: SortedMap<u64, u64>,
}

impl PublishOrder {
    /// Records a message. Returns false if a later one of its publisher may have been passed on.
    pub fn admit(&mut self, message: &Publication) -> bool {
        let Some(Stamp { node, connection, sequence }) = message.stamp else { return true };
        let publisher = (node, connection);
        let known = self.recent.get(&publisher).or_else(|| self.older.get(&publisher));
        if known.or_else(|| self.floors.get(&node)).is_some_and(|highest| sequence < *highest) {
            return false;
        }
        self.recent.insert(publisher, sequence);
        if self.recent.len() >= GENERATION_MAX {
            self.forget_older();
        }
        true
    }

    fn forget_older(&mut self) {
        let forgotten = std::mem::replace(&mut self.older, std::mem::take(&mut self.recent));
        for ((node, _), sequence) in forgotten {
            let floor = self.floors.entry(node).or_default();
            *floor = sequence.max(*floor);
        }
    }
}

impl Command {
    /// Visits the stamp of each of its messages and script calls.
    pub fn for_each_stamp(&mut self, visit: &mut dyn FnMut(&mut Option<Stamp>)) {
        match self.unwrapped_mut() {
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => {
                commands.iter_mut().for_each(|command| command.for_each_stamp(visit));
            }
            Command::Extended(extended) => match &mut **extended {
                Extended::Message(Message::Publish(message)) => visit(&mut message.stamp),
                Extended::Script(Script::Call(call)) => visit(&mut call.stamp),
                _ => {}
            },
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Call;
    use crate::{StoreLevel, wire};

    fn message(node: u64, connection: u64, sequence: u64) -> Publication {
        let stamp = Some(Stamp { node, connection, sequence });
        Publication { channel: "news".into(), payload: "a".into(), is_sharded: true, stamp }
    }

    #[test]
    fn only_a_later_message_of_the_same_publisher_overtakes() {
        let mut order = PublishOrder::default();
        for (node, connection, sequence) in [(1, 1, 5), (1, 1, 5), (1, 2, 3), (2, 1, 3)] {
            assert!(order.admit(&message(node, connection, sequence)));
        }
        assert!(!order.admit(&message(1, 1, 3)));
        assert!(!order.admit(&message(1, 1, 4)));
    }

    #[test]
    fn a_forgotten_publisher_keeps_its_order() {
        let mut order = PublishOrder::default();
        for number in 1..=3 * GENERATION_MAX as u64 {
            assert!(order.admit(&message(1, number, number)));
            assert!(!order.admit(&message(1, 1, 0)));
        }
        assert!(order.recent.len() + order.older.len() < 2 * GENERATION_MAX);
        assert!(order.admit(&message(1, 1, u64::MAX)));
        assert!(order.admit(&message(2, 1, 0)));
    }

    #[test]
    fn stamps_are_sent_only_from_their_level_on() {
        let message = message(u64::MAX, 2, 3);
        let call = Script::Call(Call { stamp: message.stamp, ..Call::default() });
        for stamped in [call.into(), Message::Publish(message).into()] {
            let mut command = Command::Batch(vec![stamped]);
            command.adapt_to(StoreLevel::CrossShard);
            assert_eq!(command.level(), StoreLevel::CrossShard);
            assert_eq!(wire::decode_command(wire::encode_command(&command)).unwrap(), command);
            command.adapt_to(StoreLevel::ShardWide);
            assert_eq!(command.level(), StoreLevel::Extended);
        }
    }
}

//! Finds the transactions that need help.

use std::collections::BTreeMap;

use quorate_kafka_catalog::TopicKeyspace;
use quorate_kafka_groups::transactions::Participant;
pub use quorate_kafka_keyspace::transactions::{Delivery, Unfinished};
use quorate_multiraft::directory::Directory;

use crate::node::Models;

impl Models {
    pub(super) fn unfinished(&mut self, with_doubts: bool, directory: &Directory) -> Unfinished {
        let (mut doubts, mut participants) = (Vec::new(), BTreeMap::new());
        if with_doubts {
            for (group, ticket) in
                self.partitions.doubts().into_iter().chain(self.coordinators.doubts())
            {
                let participant = participants.entry(group).or_insert_with(|| {
                    let (keyspace, index) = directory.partition_of(group)?;
                    let topic = keyspace.topic_name().unwrap_or_default().into();
                    Some(Participant { serial: keyspace.serial, index, topic })
                });
                doubts.extend(participant.clone().map(|it| (ticket, it)));
            }
        }
        Unfinished {
            endings: self.coordinators.endings(),
            doubts,
            census: self.coordinators.census(),
        }
    }
}

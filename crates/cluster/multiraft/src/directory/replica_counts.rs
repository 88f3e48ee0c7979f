//! The replica counts that the cluster chooses, so that all shards survive the faults that root survives. They belong to feature
//! level 15.
//!
//! | keyspace | replicas |
//! |---|---|
//! | the coordinators, and a topic that a feed has created | [`Directory::own_replicas`], unless a user has chosen a count |
//! | a topic with two replicas | three, because the majority of two is both |
//!
//! Kafka's clients go on seeing the count that a topic was given, because Terraform replaces a topic whose count differs.

use quorate_raft::Membership;

use super::{Directory, Keyspace, Kind, REPLICAS, TOPIC_REPLICAS};

impl Directory {
    /// The replica count of what the cluster creates for itself: five once root has had five voters, and three before.
    pub fn own_replicas(&self) -> u32 {
        self.stored_own_replicas().max(TOPIC_REPLICAS)
    }

    /// This directory, with [`Directory::own_replicas`] for these members. The version stays. It needs level 15.
    ///
    /// The count never falls. Otherwise the replacement of one voter of five would drop replicas and copy them again.
    pub fn with_own_replicas(mut self, root: &Membership) -> Directory {
        let has_five = root.voters().len() >= REPLICAS as usize;
        let count = if has_five { REPLICAS } else { self.own_replicas() };
        self.registry.get_or_insert_default().own_replicas = count;
        self
    }

    /// This directory, in which a keyspace keeps the replica count that it was given. The version stays.
    pub fn with_chosen_count(mut self, name: &str) -> Directory {
        let has_level = self.stored_own_replicas() > 0;
        for keyspace in self.keyspaces.iter_mut().filter(|it| it.name == name) {
            keyspace.is_count_chosen = has_level;
        }
        self
    }

    /// How many replicas each shard of a keyspace is to have, if there are so many members.
    pub fn wanted_replicas(&self, keyspace: &Keyspace) -> u32 {
        let kind = Kind(keyspace.kind as u8);
        let is_own = kind == Kind::COORDINATORS || keyspace.feed.is_some();
        match keyspace.replicas {
            TOPIC_REPLICAS if is_own && !keyspace.is_count_chosen => self.own_replicas(),
            2 if kind == Kind::TOPIC && self.stored_own_replicas() > 0 => TOPIC_REPLICAS,
            given => given,
        }
    }

    fn stored_own_replicas(&self) -> u32 {
        self.registry.as_ref().map_or(0, |registry| registry.own_replicas)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;

    use super::*;
    use crate::directory::{COORDINATOR_KEYSPACE, Feed, NewTopic};

    fn voters(count: u64) -> Membership {
        Membership::of_voters((1..=count).map(NodeId))
    }

    /// The coordinators, topics with one to three replicas, and one with three and a feed.
    fn with_topics(directory: &Directory, root: &Membership) -> Directory {
        let mut next = directory.create_coordinators(1, root).unwrap();
        for (id, replicas) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
            let name = format!("t{id}");
            let topic = NewTopic { name, partitions: 1, replicas, settings: [].into() };
            next = next.create_topic(&topic, [id; 16], root).unwrap();
        }
        next.with_feed("t4", &Feed::default()).unwrap().0
    }

    fn counts(directory: &Directory) -> Vec<u32> {
        directory.keyspaces().map(|it| it.replicas).collect()
    }

    #[test]
    fn an_existing_cluster_gets_the_counts_of_its_voters_and_never_fewer() {
        let old = with_topics(&Directory::default(), &voters(5));
        assert_eq!(counts(&old), [3, 1, 2, 3, 3]);
        let of_three = old.with_own_replicas(&voters(3));
        assert_eq!(counts(&of_three), [3, 1, 3, 3, 3]);
        let of_five = of_three.with_own_replicas(&voters(5));
        assert_eq!(counts(&of_five), [5, 1, 3, 3, 5]);
        assert_eq!(of_five.clone().with_own_replicas(&voters(4)), of_five);
        assert_eq!(of_five.topic("t2").map(|it| it.replicas), Some(2));
    }

    #[test]
    fn new_shards_begin_with_their_counts_and_a_chosen_count_stays() {
        let root = voters(5);
        let new = with_topics(&Directory::default().with_own_replicas(&root), &root);
        let grown = new.grow_topic([2; 16], 2, &root).unwrap();
        assert!(grown.coordinators().iter().all(|it| it.nodes().len() == 5));
        assert!(grown.topic("t2").unwrap().shards.iter().all(|it| it.nodes().len() == 3));
        let chosen = grown.set_replicas(COORDINATOR_KEYSPACE, 3).unwrap();
        assert_eq!(counts(&chosen.with_chosen_count("topic/t4")), [3, 1, 3, 3, 3]);
    }
}

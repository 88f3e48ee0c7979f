//! The group's copy of its topics, and the targets that follow from them.
//!
//! Applying an entry must not depend on a node's catalog. So brokers compare the copy with their catalogs, and add the
//! differences to a heartbeat.

use std::sync::Arc;

use quorate_core::{SortedMap, SortedSet};

use super::assignors::{self, Demand};
use super::{Assignor, Consumer, Matches, PAUSED, Survey, Topic, TopicId};
use crate::Phase;
use crate::group::Group;

impl Consumer {
    /// Whether two records would get the same target.
    pub(super) fn subscribes_like(&self, other: &Consumer) -> bool {
        (&self.names, &self.pattern, &self.user, self.assignor)
            == (&other.names, &other.pattern, &other.user, other.assignor)
    }
}

impl Group {
    pub(super) fn topic(&self, name: &str) -> Option<&Topic> {
        let topics = &self.head.topics;
        topics.get(topics.binary_search_by(|it| it.name.as_str().cmp(name)).ok()?)
    }

    pub(super) fn names_by_id(&self) -> SortedMap<TopicId, &str> {
        self.head.topics.iter().map(|it| (it.id, it.name.as_str())).collect::<SortedMap<_, _>>()
    }

    /// The topics that a member reads. A name may come twice.
    pub(crate) fn subscription<'a>(
        &'a self,
        consumer: &'a Consumer,
    ) -> impl Iterator<Item = &'a String> {
        let matched = self.matches_for(consumer).map(|it| it.names.as_slice());
        consumer.names.iter().chain(matched.unwrap_or_default())
    }

    /// The assignor that most members vote for.
    pub(crate) fn assignor(&self) -> Assignor {
        let votes = |wanted: Assignor| {
            self.consumers().filter(|it| it.assignor == Some(wanted as i32)).count()
        };
        if votes(Assignor::Range) > votes(Assignor::Uniform) {
            Assignor::Range
        } else {
            Assignor::Uniform
        }
    }

    pub(crate) fn survey(&self, member: &str) -> Survey {
        let topics = match self.head.has_consumer_protocol {
            true => self.head.topics.clone(),
            false => self.classic_topics(),
        };
        let matches = self.consumer(member).and_then(|(_, it)| self.matches_for(it)).cloned();
        Survey { topics, matches }
    }

    /// Takes what a broker has looked up, and returns whether any of it is new.
    pub(super) fn learn(&mut self, topics: &[Topic], matches: Option<&Matches>) -> bool {
        let has_new_topics = topics.iter().any(|it| self.topic(&it.name) != Some(it));
        if has_new_topics {
            let all = self
                .head
                .topics
                .iter()
                .chain(topics)
                .map(|it| (it.name.as_str(), it))
                .collect::<SortedMap<_, _>>();
            let merged = all.into_values().cloned().collect();
            self.head.topics = merged;
        }
        let Some(new) = matches.filter(|it| !self.head.matches.contains(it)) else {
            return has_new_topics;
        };
        self.head.matches.retain(|it| (&it.pattern, &it.user) != (&new.pattern, &new.user));
        self.head.matches.push(new.clone());
        true
    }

    /// Raises the group's epoch, and gives each member its target.
    pub(super) fn begin_epoch(&mut self) {
        // As in Kafka, epoch 1 is that of a new group without members.
        self.head.generation = self.next_generation().max(2);
        self.head.set_phase(if self.members.is_empty() {
            Phase::Empty
        } else {
            Phase::Reconciling
        });
        let mut matches = std::mem::take(&mut self.head.matches);
        matches.retain(|matches| self.consumers().any(|it| matches.is_for(it)));
        self.head.matches = matches;
        let (topics, demands) = self.demands();
        self.head.topics = topics;
        let targets = match self.assignor() {
            Assignor::Uniform => {
                let previous = Vec::from_iter(self.consumers().map(|it| it.target.as_slice()));
                assignors::uniform(demands, &previous)
            }
            Assignor::Range => {
                let instances =
                    Vec::from_iter(self.members.values().map(|it| it.instance.as_deref()));
                assignors::range(demands, &instances)
            }
        };
        for (member, mut target) in self.members.values_mut().zip(targets) {
            target.sort_unstable();
            if member.consumer.as_ref().is_some_and(|it| it.target != target) {
                let consumer = Arc::make_mut(member).consumer.get_or_insert_default();
                if consumer.epoch == PAUSED {
                    consumer.claims.retain(|it| target.binary_search(&it.partition).is_ok());
                }
                consumer.target = target;
            }
        }
    }

    fn matches_for(&self, consumer: &Consumer) -> Option<&Matches> {
        self.head.matches.iter().find(|it| it.is_for(consumer))
    }

    /// The topics that have a subscriber or a claim, and the subscribers of each.
    fn demands(&self) -> (Vec<Topic>, Vec<Demand>) {
        let (mut wanted, mut claimed) = (SortedMap::<&str, Vec<usize>>::new(), SortedSet::new());
        for (member, consumer) in self.consumers().enumerate() {
            self.subscription(consumer)
                .for_each(|name| wanted.entry(name).or_default().push(member));
            claimed.extend(consumer.claims.iter().map(|it| it.partition.topic));
        }
        for topic in self.head.topics.iter().filter(|it| claimed.contains(&it.id)) {
            wanted.entry(&topic.name).or_default();
        }
        let (mut topics, mut demands) = (Vec::new(), Vec::new());
        for (name, mut members) in wanted {
            let topic = self.topic(name).cloned().unwrap_or_else(|| Topic::unknown(name));
            members.dedup();
            if topic.partitions > 0 && !members.is_empty() {
                demands.push(Demand {
                    topic: topic.id,
                    partitions: topic.partitions as usize,
                    members,
                });
            }
            topics.push(topic);
        }
        (topics, demands)
    }
}

//! The controller: it elects leaders, decides on the in-sync replicas, and coordinates the consumer group.

use quorate_core::{Input, NodeId, SortedSet};

use super::{Config, Effects, Epoch, Group, Message, Partition, Record, ReplicatedLog, Timer};

/// The controller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Controller {
    partition: Partition,
    group: Group,
    /// The brokers whose sessions have expired.
    silent: SortedSet<NodeId>,
}

impl Controller {
    pub(super) fn recover(
        config: &Config,
        partition: Partition,
        group: Group,
        out: &mut Effects<'_>,
    ) -> Self {
        for node in config.brokers.iter().chain(&group.owner) {
            renew_session(config, *node, out);
        }
        Controller { partition, group, silent: SortedSet::new() }
    }

    /// The partition, as it has decided.
    pub fn partition(&self) -> &Partition {
        &self.partition
    }

    /// The consumer group.
    pub fn group(&self) -> Group {
        self.group
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<ReplicatedLog>,
        out: &mut Effects<'_>,
    ) {
        match input {
            Input::Deliver { from, message: Message::Heartbeat(version) } => {
                if version < self.partition.version {
                    out.send(from, Message::Metadata(self.partition.clone()));
                }
                if config.brokers.contains(&from) {
                    self.silent.remove(&from);
                    renew_session(config, from, out);
                    self.elect(config, out);
                }
            }
            // The version refuses a leader that was replaced, and a proposal that comes twice.
            Input::Deliver { message: Message::AlterIsr(version, isr), .. }
                if version == self.partition.version =>
            {
                self.partition.isr = isr;
                self.publish(&config.brokers, out);
            }
            Input::Deliver { from, message: Message::Commit(generation, offset) } => {
                self.on_commit(config, from, generation, offset, out);
            }
            Input::Fire(Timer::Session(node)) if self.group.owner == Some(node) => {
                self.assign(None, out);
            }
            Input::Fire(Timer::Session(node)) => {
                self.silent.insert(node);
                self.elect(config, out);
            }
            _ => {}
        }
    }

    /// Replaces a silent leader. No logs are compared: every in-sync replica has all that is committed.
    fn elect(&mut self, config: &Config, out: &mut Effects<'_>) {
        if !self.silent.contains(&self.partition.leader) {
            return;
        }
        let mut isr = &self.partition.isr - &self.silent;
        if isr.is_empty() && config.is_unclean {
            isr.extend(config.brokers.iter().find(|broker| !self.silent.contains(broker)));
        }
        let Some(&leader) = isr.first() else { return };
        let epoch = Epoch(self.partition.epoch.0 + 1);
        self.partition = Partition { version: self.partition.version, epoch, leader, isr };
        self.publish(&[&config.brokers[..], &config.clients[..]].concat(), out);
    }

    fn publish(&mut self, to: &[NodeId], out: &mut Effects<'_>) {
        self.partition.version += 1;
        out.persist(Record::Partition(self.partition.clone()));
        for node in to {
            out.send(*node, Message::Metadata(self.partition.clone()));
        }
    }

    fn on_commit(
        &mut self,
        config: &Config,
        from: NodeId,
        generation: u32,
        offset: usize,
        out: &mut Effects<'_>,
    ) {
        if self.group.owner.is_none() {
            self.assign(Some(from), out);
        }
        let (is_owner, is_current) =
            (self.group.owner == Some(from), generation == self.group.generation);
        if is_owner {
            renew_session(config, from, out);
        }
        if !is_current {
            out.send(from, Message::Assignment(self.group));
        }
        let may_commit = (is_owner && is_current) || config.mutants.has("takes_any_commit");
        if may_commit && offset > self.group.offset {
            self.group.offset = offset;
            out.persist(Record::Group(self.group));
        }
    }

    fn assign(&mut self, owner: Option<NodeId>, out: &mut Effects<'_>) {
        self.group = Group { generation: self.group.generation + 1, owner, ..self.group };
        out.persist(Record::Group(self.group));
    }
}

fn renew_session(config: &Config, node: NodeId, out: &mut Effects<'_>) {
    out.arm(Timer::Session(node), config.session_timeout..config.session_timeout);
}

//! The master: it raises the version of the chunk, has missing replicas copied, and grants the lease.

use std::mem::take;

use quorate_core::{Input, NodeId, Out, SortedSet};

use super::{Config, Durable, Gfs, Message, Record, Timer, Version};

/// The attempt to give all replicas a new version.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Round {
    /// The chunkservers that have taken the version.
    pub taken: SortedSet<NodeId>,
    /// Those that were offered it and have not answered.
    pub silent: SortedSet<NodeId>,
    /// The last that was to get a copy, if any.
    recruit: Option<NodeId>,
    /// False after a copy has failed, so that a dead spare does not delay the lease again.
    may_copy: bool,
}

/// What the master is doing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// There is no lease, and none is needed.
    Idle,
    /// It has restarted, and waits until a lease from before the crash has expired.
    Waiting,
    /// It offers a new version.
    Raising(Round),
    /// This chunkserver is the primary.
    Leased(NodeId),
}

/// The master. Only its two versions are on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Master {
    /// Replicas below this version are stale.
    pub version: Version,
    /// The highest version that it has offered.
    pub offered: Version,
    /// The chunkservers that it knows to have the version.
    pub holders: SortedSet<NodeId>,
    /// What it is doing.
    pub phase: Phase,
    /// The clients that wait for a primary.
    asking: SortedSet<NodeId>,
    /// The last chunkserver that did not answer. The search for a spare begins after it.
    suspect: NodeId,
}

impl Master {
    pub(super) fn recover(config: &Config, durable: &Durable, out: &mut Out<'_, Gfs>) -> Self {
        let mut master = Master {
            version: durable.version.max(Version(1)),
            offered: durable.offered.max(Version(1)),
            holders: SortedSet::new(),
            phase: Phase::Idle,
            asking: SortedSet::new(),
            suspect: config.master,
        };
        if durable.offered == Version(0) {
            master.holders.extend(config.chunkservers.iter().take(config.replicas));
        } else {
            master.phase = Phase::Waiting;
            out.arm(Timer::Lease, config.lease..config.lease);
        }
        master
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Gfs>, out: &mut Out<'_, Gfs>) {
        match input {
            Input::Deliver { from, message: Message::Locate } => {
                if let Phase::Leased(primary) = self.phase {
                    return out.send(from, Message::Primary(primary));
                }
                self.asking.insert(from);
                if self.phase == Phase::Idle {
                    self.raise(config, self.holders.clone(), true, out);
                }
            }
            Input::Deliver { from, message: Message::Taken(version) }
                if version == self.offered =>
            {
                self.on_taken(config, from, out);
            }
            Input::Fire(Timer::Round) => self.on_timeout(config, out),
            Input::Fire(Timer::Lease) => {
                self.phase = Phase::Idle;
                if self.holders.len() < config.replicas || !self.asking.is_empty() {
                    self.raise(config, self.holders.clone(), true, out);
                }
            }
            _ => {}
        }
    }

    /// Offers a new version to these chunkservers, or to all if it knows of none. Stale ones will not answer.
    fn raise(
        &mut self,
        config: &Config,
        mut servers: SortedSet<NodeId>,
        may_copy: bool,
        out: &mut Out<'_, Gfs>,
    ) {
        if servers.is_empty() {
            servers.extend(&config.chunkservers);
        }
        if !config.mutants.has("keeps_the_version") {
            self.offered.0 += 1;
        }
        out.persist(Record::Offered(self.offered));
        servers.iter().for_each(|to| out.send(*to, Message::Raise(self.version, self.offered)));
        let round = Round { taken: SortedSet::new(), silent: servers, recruit: None, may_copy };
        self.phase = Phase::Raising(round);
        out.arm(Timer::Round, config.round_timeout..config.round_timeout);
    }

    fn on_taken(&mut self, config: &Config, server: NodeId, out: &mut Out<'_, Gfs>) {
        let Phase::Raising(round) = &mut self.phase else { return };
        if !round.silent.remove(&server) {
            return;
        }
        round.taken.insert(server);
        if !round.silent.is_empty() {
            return;
        }
        let spares = config.chunkservers.iter().filter(|spare| !round.taken.contains(spare));
        let spare = spares.min_by_key(|spare| **spare <= self.suspect).copied();
        let needs_copy = round.taken.len() < config.replicas && !config.mutants.has("never_copies");
        match spare.filter(|_| needs_copy && round.may_copy) {
            // The source has the new version, so no append of an older one can succeed without being in the copy.
            Some(spare) => {
                round.silent.insert(spare);
                round.recruit = Some(spare);
                out.send(server, Message::CopyTo(self.offered, spare));
                out.arm(Timer::Round, config.round_timeout..config.round_timeout);
            }
            None => {
                let holders = take(&mut round.taken);
                self.grant(config, holders, out);
            }
        }
    }

    fn on_timeout(&mut self, config: &Config, out: &mut Out<'_, Gfs>) {
        let Phase::Raising(round) = &mut self.phase else { return };
        self.suspect = round.silent.last().copied().unwrap_or(self.suspect);
        let (taken, may_copy) = (take(&mut round.taken), round.may_copy && round.recruit.is_none());
        if config.mutants.has("goes_on_without_the_silent") && !taken.is_empty() {
            return self.grant(config, taken, out);
        }
        // A silent chunkserver may have taken the version, or may still take it. It would miss the appends of this lease, and
        // not look stale. So the others go on to a version that it was never offered.
        self.raise(config, taken, may_copy, out);
    }

    fn grant(&mut self, config: &Config, holders: SortedSet<NodeId>, out: &mut Out<'_, Gfs>) {
        let Some(&primary) = holders.first() else { return };
        self.version = self.offered;
        // Section 4.5: the version is durable everywhere before a client can write.
        if !config.mutants.has("forgets_the_version") {
            out.persist(Record::Version(self.version));
        }
        out.send(primary, Message::Grant(self.version, holders.iter().skip(1).copied().collect()));
        take(&mut self.asking).into_iter().for_each(|to| out.send(to, Message::Primary(primary)));
        (self.holders, self.phase) = (holders, Phase::Leased(primary));
        out.disarm(Timer::Round);
        out.arm(Timer::Lease, config.lease..config.lease);
    }
}

//! To the process, the engine of eventual keys is one more replica of the Redis keyspace: it counts for that quota, and is
//! scrubbed and defragmented.

use quorate_engine::{Engine, EngineError};
use quorate_eventual::{Eventual, Gap};
use quorate_multiraft::Host;
use quorate_multiraft::care::{Answer, Damage, Parcel, Position, ReplicaInfo, Task};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::health::ReplicaReport;
use quorate_raft::Index;

use crate::{EVENTUAL, EventualHost, PrefixDirectory, RingHealth};

/// What the machine has found wrong with its engine.
#[derive(Default)]
pub(super) struct Damages {
    last: Option<Damage>,
    /// How often the machine has replaced its engine.
    resets: u64,
    /// Whether it has damage that it has not given up yet.
    is_damaged: bool,
}

impl Damages {
    pub(super) fn note(&mut self, machine: &Eventual) {
        let (stats, found) = (machine.stats(), machine.failure().filter(|it| it.is_damage()));
        let was_reset = std::mem::replace(&mut self.resets, stats.counters.resets) < self.resets;
        let was_damaged = std::mem::replace(&mut self.is_damaged, found.is_some());
        if !was_damaged && (self.is_damaged || was_reset) {
            let error = found.cloned().unwrap_or_else(|| EngineError::Corrupt {
                what: "the engine of eventual keys".into(),
                why: "it was unreadable or incomplete".into(),
            });
            let count = self.last.as_ref().map_or(0, |it| it.count) + 1;
            self.last = Some(Damage::new(count, error));
        }
        if let Some(last) = &mut self.last {
            last.is_repaired |= !self.is_damaged && stats.is_complete;
        }
    }
}

impl EventualHost {
    /// The engine's size and damage; none without a machine.
    pub(super) fn info(&self) -> Option<ReplicaInfo> {
        let machine = self.machine.as_ref()?;
        Some(ReplicaInfo {
            group: EVENTUAL,
            kind: Some(Kind::SLOTS),
            size: machine.engine().size(),
            is_disk_full: matches!(machine.failure(), Some(EngineError::Full { .. })),
            damage: self.damages.last.clone(),
        })
    }

    /// Whether this node is [settled](RingHealth::is_settled); none without a machine.
    pub(super) fn report(&self, host: &Host) -> Option<ReplicaReport> {
        let machine = self.machine.as_ref()?;
        let (topology, stats) = (machine.topology(), machine.stats());
        let is_on_ring =
            topology.members.iter().any(|it| it.node == self.config.me && it.is_on_ring);
        let is_settled = if is_on_ring { stats.is_complete } else { stats.elements == 0 };
        let has_lost_keys = match machine.gap() {
            // The first disk of a member has replaced no copy.
            Some(Gap::NewDisk) => host.root().incarnation != 0,
            Some(Gap::LostKeys) => true,
            None => false,
        };
        Some(ReplicaReport::of_guest(
            topology.version,
            is_settled && machine.failure().is_none(),
            has_lost_keys,
        ))
    }

    /// Whether a starting node is, or is about to be, a home of keys that it has not been sent yet. Root must have caught up.
    ///
    /// With a new disk it goes by the same report as health and the removal of members. A node that has kept all its keys does
    /// not wait for a member that is down.
    pub(super) fn check_lacks_keys(&mut self, host: &Host) -> bool {
        let (directory, me) = (host.directory(), self.config.me);
        let Some(keys) = directory.eventual().filter(|it| it.active().next().is_some()) else {
            self.precedes_all_keys = true;
            return false;
        };
        if !self.is_active || self.config.mutants.has("is_ready_without_its_keys") {
            return false;
        }
        if keys.members().all(|it| it != me) {
            return directory.belongs_on_ring(me, &host.root().members);
        }
        match &self.machine {
            Some(machine) if self.has_kept_engine => machine.awaits_keys(),
            _ => !self.report(host).is_some_and(|it| keys.is_settled(&it)),
        }
    }

    /// Executes a maintenance task on the engine.
    pub(super) fn care(&mut self, task: Task, host: &Host) -> Answer {
        let Some(machine) = &mut self.machine else { return Answer::Unusable };
        match task {
            Task::Wake | Task::Collect | Task::DropEntries(_) | Task::ForgetDigest(_) => {
                Answer::Done
            }
            Task::Reclaim(effort) => Answer::Reclaiming(machine.engine_mut().reclaim(effort)),
            Task::Scrub(below) => machine
                .engine()
                .scrub(below)
                .map_or(Answer::Done, |it| Answer::Scrub(Parcel::new(it))),
            // The scrub asks whether other nodes can replace all that is here.
            Task::Position => {
                let keys =
                    host.directory().eventual().filter(|keys| keys.active().all(|it| it.n > 1));
                let voters =
                    keys.map_or_else(|| vec![self.config.me], |keys| keys.members().collect());
                Answer::Position(Position {
                    applied: Index(0),
                    last: Index(0),
                    is_leader: false,
                    voters,
                })
            }
            // The machines compare their keys themselves.
            Task::DigestAt(_) | Task::Replace => Answer::Unusable,
        }
    }
}

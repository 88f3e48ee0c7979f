//! Feature levels: what members may tell each other while not all of them are of one version.
//!
//! A version that brings a new kind of command or record, evaluates an entry in another way, or adds a field to what others
//! keep, must not do so before every member knows it: replicas of an earlier version would stop, or come to hold other data.
//! So each such thing has a *level*, and each version knows the levels up to its own ([`LEVEL`]). The cluster has a level,
//! too, which is a part of its store: it begins at 0, and only rises.
//!
//! *How a level is raised.* A node that knows and [needs](Config::level_needed) more than its cluster's level announces that
//! ([`MemberChange::Announce`]). Once all members have, learners too, the leader proposes
//! [`Command::RaiseLevel`](quorate_kv::request::Command::RaiseLevel). What is behind that entry may be of the new level:
//! [`Store::level`](quorate_kv::store::Store::level) is to be asked wherever something of a level is proposed, written or
//! evaluated.
//!
//! *Every cluster rises to [`LEVEL`].* Once all members say that they know it, the leader [demands](MemberChange::demand) it.
//! A lower level is raised only [beside an earlier version](Root::note_earlier_member), by what the members' flags need.
//!
//! *Until then an upgrade can be undone.* So an announcement holds for the run of the node that made it, and no longer: a
//! node that went back to an earlier version announces nothing, and the level is not raised. The leader must have heard each
//! member lately, too. A proposal can reach the log late, through another leader, when other members have come: so the entry
//! counts only in the term of the leader that proposed it, and if all members at its place in the log have announced the
//! level. What remains is a node that stops, to go back, in the moment in which the level is raised. It is told so
//! when it starts, and goes on with the version that it had.
//!
//! *A [hold](LevelHold) keeps that way open.* A holding node announces nothing, as an earlier version would, so the hold needs no
//! record. `quorate upgrade finalize` makes an announcement with [`MemberInfo::ENDS_HOLD`], which all members follow.
//!
//! *After a rise,* a node that knows less than the level doesn't start, or stops where it finds it, and says why. The store's
//! record about itself has another format then, which versions without levels refuse.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_kv::request::{Level, RaiseLevelRequest};
use quorate_multiraft::model::Committed;
use quorate_raft as raft;

use crate::behaviours::{self, BehaviourChange, Behaviours};
use crate::members::{MemberChange, MemberInfo};
use crate::{Config, Root};

/// The highest level that this version knows. A node that announces nothing knows level 0.
///
/// | level | what it brings |
/// |---|---|
/// | 0 | everything from before there were levels |
/// | 1 | the directory of shards, and so the Redis keyspace |
/// | 2 | hashes, lists, sets and sorted sets in the Redis keyspace, and transactions that watch keys |
/// | 3 | in the directory: the balancer with its settings, preferred leaders, replicas that are added or removed; event loops |
/// | 4 | in the Redis keyspace: streams, scripts, messages, eviction and the other extended commands |
/// | 5 | etcd's keyspace in shards: root's ledger, and those shards in the directory |
/// | 6 | commits that say which permissions they [need](quorate_kv::ledger::Needs) |
/// | 7 | in the Redis keyspace: bounded entries, transactions that abort whole, exact `WATCH`, and rewinding a shard's time |
/// | 8 | named keyspaces; directory deltas; zones; data nodes; forwarded writes in the log; leader announcements |
/// | 9 | recovered shards; Kafka; in Redis: transactions across shards, databases, a shared memory limit, and long bitmaps |
/// | 10 | in the Redis keyspace: small collections as one record, tasks, and event logs |
/// | 11 | Redis ACLs; in the Redis keyspace: counts of expiring keys, and the write commands of Redis 8 |
/// | 12 | reserved spans in etcd's shards; Kafka's transactions, change feeds and followed topics; eventual keys |
/// | 13 | for eventual keys: zones on the ring, and names of disks |
/// | 14 | the participants of Kafka transactions store their verdicts, and a recovered coordinator asks for them |
/// | 15 | replica counts that the cluster chooses: of coordinators, of the topics of feeds, and of topics with two replicas |
/// | 16 | compactions of the service registry's prefix |
/// | 17 | each node chooses its own event loops; quotas of clients; more than 4,096 partitions |
/// | 18 | direct grants and login names of users; the registry's policies and tokens; Kafka's further settings and records |
/// | 19 | the archive; hosts in the registry; managed tasks and events; Redis' ordered pipelines and large values |
/// | 20 | blobs: files that the write-ahead log shares with partitions |
/// | 21 | the choice between earlier and new behaviours; a cluster's identity; timelines; new keys for tokens; held time |
/// | 21 | revoked certificates, and login names that have ended; engines that drop ranges |
/// | 21 | the loads of shards and the sizes of disks in the directory; two nodes that join a shard together |
/// | 21 | the load from which on shards split; the mark of an automatic split; the bound on moves |
/// | 21 | the types of the registry's script and alias checks |
/// | 21 | merges of Redis shards, their moves between event loops, and the cancellation of splits |
pub const LEVEL: Level = Level(21);

/// The level that a member asks for if it has, or wants, shards of any kind.
pub const WITH_SHARDS: Level = Level(21);

/// The first level that all clusters rise to. From there on, the level says nothing about the flags of the members.
pub const ALL_CLUSTERS: Level = Level(21);

/// The level from which on root's membership may have the cluster's identity.
pub const IDENTITY: Level = Level(21);

/// The level from which on the calls between members use the connections that exist.
pub const SHARED_CONNECTIONS: Level = Level(21);

/// The level from which on root records restore points, logs have hashes, and an archive may have further timelines.
pub const TIMELINES: Level = Level(quorate_multiraft::log_hash::LEVEL);

/// The level from which on an archive is compressed, merges its small pieces, and may be thinned out: version 2 of its format.
pub const LEAN_ARCHIVE: Level = Level(21);

/// The level from which on an operator may choose the ids of Kafka's brokers and of their cluster.
pub const BROKER_IDS: Level = Level(21);

/// The level from which on roles may have grants on all APIs and groups, and users may have a second password.
pub const ROLES: Level = quorate_kv::auth::roles::LEVEL;

/// The level from which on the halves of a split share files, and their engines drop ranges.
pub const SHARED_TABLES: Level = Level(21);

/// The level from which on a timeline may have an end, and the archive's settings a fence.
pub const FENCES: Level = Level(21);

/// The level from which on the directory may hold time.
pub const TIME_HOLD: Level = Level(21);

/// The level from which on a node's logs and partitions may have blobs.
pub const BLOBS: Level = Level(20);

/// The level from which on users may have direct grants and login names, and the registry may have policies and tokens.
pub const GRANTS: Level = quorate_kv::auth::grants::LEVEL;

/// The level from which on Kafka's topics, brokers and groups may have the settings and records that level 17 does not know.
pub const KAFKA_EXTENSIONS: Level = Level(18);

/// The level from which on leaders may answer reads by lease.
pub const LEASE_READS: Level = Level(quorate_multiraft::host::LEASE_LEVEL);

/// The level from which on the directory may have the settings of an archive.
pub const ARCHIVE: Level = Level(19);

/// The level from which on an archive has hashes of states, and may be pruned externally.
pub const ARCHIVE_HASHES: Level = Level(21);

/// The level from which on there may be a Redis keyspace.
pub const HASH_KEYSPACE: Level = Level(1);

/// The level from which on the directory says how shards are placed, and root's leader runs the balancer.
pub const PLACEMENT: Level = Level(3);

/// The level from which on etcd's keyspace may have shards.
pub const RANGES: Level = Level(5);

/// The level from which on a commit may say which permissions it needs.
pub const NEEDS: Level = Level(6);

/// The level from which on there may be named keyspaces, zones and data nodes.
pub const KEYSPACES: Level = Level(quorate_multiraft::LEVEL);

/// The level from which on a request to etcd's shards may reserve spans. A cluster with such shards rises to it at once: their
/// [recovery](quorate_multiraft::recovery::LEVEL) needs a level too, and none can be raised once members are lost.
pub const RESERVATIONS: Level = Level(12);

/// The level from which on each node chooses its event loops.
pub const OWN_LOOPS: Level = Level(quorate_multiraft::layout::LEVEL);

/// The level from which on Redis shards take locks, for transactions and for the cut of a backup.
pub const REDIS_LOCKS: Level = Level(9);

/// The level from which on there may be topics, coordinators, brokers, producer ids, ACLs and SCRAM verifiers.
pub const KAFKA: Level = quorate_kv::auth::acl::LEVEL;

/// The level from which on there may be Kafka transactions, change feeds and followed topics.
pub const KAFKA_TRANSACTIONS: Level = Level(12);

/// The level from which on the participants of Kafka transactions store their verdicts.
pub const KAFKA_VERDICTS: Level = Level(14);

/// The level from which on a timestamp in the far future keeps no Kafka segment from retention and compaction.
pub const KAFKA_FAR_TIMESTAMPS: Level = Level(15);

/// The level from which on the cluster chooses some replica counts.
pub const REPLICA_COUNTS: Level = Level(15);

/// The level from which on the registry's history is compacted. A cluster rises to it if any member serves the registry.
pub const REGISTRY: Level = quorate_kv::reserved::LEVEL;

/// The level from which on the registry may have further nodes, prepared queries and gRPC checks.
pub const HOSTS: Level = Level(19);

/// The level from which on a cluster may have more than 4,096 partitions. Earlier versions cannot survey so many.
pub const MANY_PARTITIONS: Level = Level(17);

/// The level from which on a feed may be restarted. The relay of an earlier version would write no `reset` record.
pub const FEED_RESTARTS: Level = Level(21);

/// The level from which on a topic may have more than 1,024 partitions.
pub const WIDE_TOPICS: Level = Level(21);

/// The level from which on an entry of a partition may let a new producer begin above sequence 0.
pub const FIRST_SEQUENCES: Level = Level(21);

/// The level from which on a prefix of Redis keys may be eventual.
pub const EVENTUAL: Level = Level(12);

/// The level from which on the ring of eventual keys has zones, and their disks have names.
pub const RING_ZONES: Level = Level(13);

/// The level from which on Redis clients may have more than 16 databases.
pub const FURTHER_DATABASES: Level = Level(19);

/// The level from which on eventual keys may expire and are counted by their trees, and their prefixes may be undeclared.
pub const EVENTUAL_LIFETIMES: Level = Level(19);

/// The [changes](crate::behaviours) that a cluster of an earlier release leaves to its operator.
pub const BEHAVIOUR_CHANGES: [BehaviourChange; 7] = [
    BehaviourChange {
        name: "kafka-variables",
        summary: "Nodes read KAFKA_LISTENERS, KAFKA_BROKER_RACK and all other KAFKA_ variables.",
        ends: behaviours::IGNORES_VARIABLES,
        needs_restart: true,
    },
    BehaviourChange {
        name: "certificate-logins",
        summary: "A client certificate logs Redis and Kafka clients in.",
        ends: behaviours::IGNORES_CERTIFICATES,
        needs_restart: false,
    },
    BehaviourChange {
        name: "flush-all-shards",
        summary: "FLUSHALL and FLUSHDB at the Redis cluster port empty all shards.",
        ends: behaviours::FLUSHES_OWN_SHARDS,
        needs_restart: false,
    },
    BehaviourChange {
        name: "ipv6",
        summary: "Redis and Kafka ports at 0.0.0.0 take IPv6 too.",
        ends: behaviours::ONLY_IPV4,
        needs_restart: true,
    },
    BehaviourChange {
        name: "foreign-settings",
        summary: "Each setting of etcd, Redis or Kafka takes effect, is harmless, or stops the start.",
        ends: behaviours::IGNORES_SETTINGS,
        needs_restart: true,
    },
    BehaviourChange {
        name: "balance-by-load",
        summary: "Shards follow the load and the sizes of the disks.",
        ends: behaviours::IGNORES_LOAD,
        needs_restart: false,
    },
    BehaviourChange {
        name: "authority-expiry",
        summary: "Nodes refuse the certificates of an authority that has expired.",
        ends: behaviours::TRUSTS_EXPIRED,
        needs_restart: false,
    },
];

/// The level from which on there may be Redis users, and passwords of more than 72 bytes.
pub const REDIS_USERS: Level = quorate_kv::auth::redis::LEVEL;

/// After this time, a member with the registry and shards asks for [`REGISTRY`] first, because all members follow that level.
const REGISTRY_FIRST_AFTER: Duration = Duration::from_secs(3);

/// Whether a node keeps its cluster's level from rising until the upgrade is finalized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelHold {
    /// The level rises when all members know it.
    Off,
    /// The node announces no level.
    On,
    /// For an initial member with an empty disk. A new cluster needs its level to serve, and has no version to go back to. So the
    /// node holds the level only if its peers tell it that it has lost its data.
    UnlessClusterIsNew,
}

impl Root {
    /// Lets this node, as the leader, raise the cluster to a lower level than its own while it has these members. A member that
    /// is upgraded changes the membership with its next announcement, so an upgraded cluster does not stop at such a level.
    pub fn note_earlier_member(&mut self, members: Arc<raft::Membership>) {
        self.mixed_members = Some(members);
    }

    /// Whether time alone is about to change this node's announcement.
    pub fn awaits_announcement(&self) -> bool {
        !self.awaited_registry.is_zero() && self.awaited_registry <= REGISTRY_FIRST_AFTER
    }

    pub(crate) fn count_wait_for_registry(&mut self) {
        if !self.config.serves_registry || self.store().level() >= REGISTRY {
            self.awaited_registry = Duration::ZERO;
        } else if self.raft().leader(&self.config.raft).is_some() {
            self.awaited_registry += self.config.tick_interval;
        }
    }

    /// The highest level that this node knows and needs. Shards need theirs, whatever the node was told.
    fn level_wanted(&self) -> Level {
        let of_shards = if self.store().directory_version() == 0 { Level(0) } else { WITH_SHARDS };
        let needed = self.config.level_needed.max(of_shards);
        let has = needed.max(self.store().level());
        // Beside earlier versions, a member without any flag for shards keeps the others from creating them by its level.
        let follows = |it: &Level| (RESERVATIONS..*it).contains(&has) && self.is_announced(*it);
        let wanted = if self.awaited_registry >= REGISTRY_FIRST_AFTER {
            REGISTRY
        } else if let Some(level) =
            [WITH_SHARDS, BLOBS, ARCHIVE, OWN_LOOPS].into_iter().find(follows)
        {
            level
        } else if has < REGISTRY && self.is_announced(REGISTRY) {
            REGISTRY
        } else {
            needed
        };
        self.config.level.min(wanted)
    }

    /// Whether some member has announced exactly this level.
    fn is_announced(&self, level: Level) -> bool {
        let mut members = self.raft().committed_membership().members.values();
        members.any(|member| MemberInfo::decode_or_default(&member.context).level == level.0)
    }

    /// What the leader is yet to note about this node, so that the cluster's level can be raised.
    pub(crate) fn announcement(&self) -> Option<MemberChange> {
        let (level, request_bit) = self.level_to_reach();
        let (node, run) = (self.config.raft.me, self.raft().boot());
        let member = self.raft().committed_membership().get(node)?;
        // An announcement must not hold for a later run of an earlier version.
        let is_wanted = self.raft().is_run_durable()
            && level > self.store().level()
            && MemberInfo::decode_or_default(&member.context).announced_in(run) != level.0;
        is_wanted.then_some(MemberChange::Announce { node, level, run: run | request_bit })
    }

    /// The level that this node asks for, and the bit with which its announcement passes on an operator's request.
    fn level_to_reach(&self) -> (Level, u64) {
        if let Some(level) = self.requested_level(MemberInfo::ends_hold) {
            return (level, MemberInfo::ENDS_HOLD);
        }
        if self.holds_level() {
            return (self.store().level(), 0);
        }
        match self.requested_level(MemberInfo::demands_level) {
            Some(level) => (self.level_wanted().max(level), MemberInfo::DEMANDS_LEVEL),
            None => (self.level_wanted(), 0),
        }
    }

    /// The highest level in the chosen announcements, as far as this node knows it, if the cluster's level is lower.
    fn requested_level(&self, is_chosen: fn(&MemberInfo) -> bool) -> Option<Level> {
        if self.store().level() >= self.config.level {
            return None;
        }
        let members = self.raft().committed_membership().members.values();
        let chosen = members.map(|it| MemberInfo::decode_or_default(&it.context)).filter(is_chosen);
        let level = self.config.level.min(Level(chosen.map(|it| it.level).max()?));
        (level > self.store().level()).then_some(level)
    }

    /// Whether this node knows a higher level than the cluster has, and keeps the cluster from rising.
    pub fn holds_level(&self) -> bool {
        let is_on = match self.config.level_hold {
            LevelHold::Off => false,
            LevelHold::On => true,
            LevelHold::UnlessClusterIsNew => self.raft().incarnation() != 0,
        };
        is_on
            && self.store().level() < self.config.level
            && self.requested_level(MemberInfo::ends_hold).is_none()
    }

    /// The level that every member knows, if this node leads and the cluster's level is lower.
    pub(crate) fn level_to_propose(&self) -> Option<RaiseLevelRequest> {
        let raft = self.raft();
        let members = raft.committed_membership();
        let is_changing = !Arc::ptr_eq(raft.membership(), members) || members.is_joint();
        let (highest, _) = self.level_to_reach();
        if highest <= self.store().level() || !raft.is_leader() || is_changing {
            return None;
        }
        let known = members.members.iter().map(|(node, member)| {
            self.level_of(*node, &MemberInfo::decode_or_default(&member.context))
        });
        let level = match self.config.mutants().has("raises_level_for_most") {
            true => known.max(),
            false => known.min(),
        };
        let level = level.unwrap_or(highest).min(highest);
        let is_mixed = self.mixed_members.as_ref() == Some(members);
        if self.config.skips_lower_levels && level < self.config.level && !is_mixed {
            return None;
        }
        let kept = match self.store().level() {
            _ if level < behaviours::LEVEL => Behaviours::NONE,
            // A new cluster comes to such a level only if it does not skip the lower ones.
            from if behaviours::are_ended_by(from) => match self.config.skips_lower_levels {
                true => behaviours::kept_at(from),
                false => Behaviours::NONE,
            },
            _ => self.config.kept_behaviours,
        };
        let raise = RaiseLevelRequest { level, term: raft.term().0, kept };
        (level > self.store().level()).then_some(raise)
    }

    /// The level that a member is sure to know.
    fn level_of(&self, node: NodeId, info: &MemberInfo) -> Level {
        if self.config.mutants().has("announcements_outlive_their_run") {
            return Level(info.level);
        }
        if node == self.config.raft.me {
            return Level(info.announced_in(self.raft().boot()));
        }
        match self.raft().is_following(&self.config.raft, node) {
            true => Level(info.announced_in(self.raft().known_boot(node))),
            false => Level(0),
        }
    }
}

/// Whether what the leader found before it proposed to raise the level still held when the entry got its place in the
/// log. Every replica finds the same.
pub(crate) fn is_known_to_all(
    config: &Config,
    raise: &RaiseLevelRequest,
    entry: &Committed<'_>,
) -> bool {
    if config.mutants().has("raises_level_after_it_was_judged") {
        return true;
    }
    let then = entry.raft.snapshot_at(entry.index);
    let membership = then.expect("an entry was compacted before it was applied").membership;
    let knows = |member: &raft::Member| {
        MemberInfo::decode_or_default(&member.context).level >= raise.level.0
    };
    raise.term == entry.term.0 && !membership.is_joint() && membership.members.values().all(knows)
}

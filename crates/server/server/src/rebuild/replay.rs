//! Runs the event loops of a stopped node without peers, until their logs are applied. Nothing is sent, and no record is written.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_backup::{Assessment, ExamineReplica, ExportShards, ExportUnsharded};
use quorate_core::{GroupId, Host, Input, NodeId, RequestId, Visible, World};
use quorate_duties::Call;
use quorate_keyspaces::exports::{Exported, Selection};
use quorate_keyspaces::ranges::backup::{GetSources, Salvage};
use quorate_keyspaces::ranges::salvage::Source;
use quorate_loops::engines::{self, EngineResources, EnginesError};
use quorate_loops::recovery::{self, RecoveryError, draw_log_id};
use quorate_node::backup::Backup;
use quorate_node::event_loops::{ClusterView, EventLoop, Follow, GetCluster, GetRoot, RootState};
use quorate_node::members::MemberInfo;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{self as node, DEFAULT_GROUP, Durable, Node, Record, Timer};
use quorate_raft as raft;
use quorate_storage::data_dir::{self, DataDir};
use quorate_storage::vfs::DiskVfs;

use super::{RebuildError, swap};
use crate::keyspaces::KEYSPACES;
use crate::layout::{self, loop_dir};
use crate::node::ServerError;
use crate::{founders, wal_dir};

const TICK_EVERY: Duration = Duration::from_millis(10);
/// After how long without progress the log counts as impossible to apply. A split copies a whole shard in one step.
const STALLED_MAX: Duration = Duration::from_secs(600);
/// Above the number of any record in a log. The records of a replay are counted on from here.
const LAST_RECORD: u64 = 1 << 62;

/// Which entries are applied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Entries {
    /// A damaged log is an error, and stays where it is.
    Committed,
    /// A damaged log is set aside, and the engines are all that is left. So it is with [`Entries::All`].
    CommittedIfSound,
    /// The last ones may have been acknowledged without this node's knowledge. They may also have been replaced, so the directory
    /// is first marked, and the node never joins its old cluster again.
    All,
}

/// A node whose logs are applied.
pub(super) struct Replayed {
    /// The first has root.
    loops: Vec<Loop>,
    root: RootState,
    pub(super) cluster: u64,
    /// Whether a log has been set aside.
    pub(super) has_lost_log: bool,
    /// They are unlocked after the engines are closed.
    _data_dirs: Vec<DataDir<DiskVfs>>,
}

struct Loop {
    config: node::Config,
    host: Host<Node>,
}

/// Keeps the last answer, and drops all other effects.
#[derive(Default)]
struct Isolation(Option<NodeResponse>);

/// The state of root after the entries that its log knows to be committed. No shard runs, and a damaged log stays where it is.
pub(crate) fn replay_root(
    data_dir: &DataDir<DiskVfs>,
    config: node::Config,
    resources: &EngineResources,
) -> Result<ClusterView, RebuildError> {
    let engine = engines::open_one(data_dir.path(), DEFAULT_GROUP, resources);
    let base = Durable::new([(DEFAULT_GROUP, engine.map_err(ServerError::from)?)].into());
    let options = recovery::log_options(data_dir.log_id(), 0);
    let recovered = recovery::read_log(data_dir.log_dir(), options, base, Arc::default());
    let config = node::Config { is_offline: true, layout: None, ..config };
    let mut first = Loop::boot(config, recovered.map_err(ServerError::from)?.durable)?;
    first.catch_up()?;
    Ok(first.ask(GetCluster))
}

impl Replayed {
    /// Applies the logs of the node that is rebuilt.
    pub(super) fn open(path: &Path, entries: Entries) -> Result<Self, RebuildError> {
        Replayed::open_marking(path, entries, swap::begin)
    }

    /// Applies the logs of another member. Its damaged log is never set aside.
    pub(super) fn open_other(path: &Path, entries: Entries) -> Result<Self, RebuildError> {
        let entries = if entries == Entries::All { entries } else { Entries::Committed };
        Replayed::open_marking(path, entries, swap::supersede)
    }

    fn open_marking(
        path: &Path,
        entries: Entries,
        mark: fn(&Path) -> io::Result<()>,
    ) -> Result<Self, RebuildError> {
        let identity = data_dir::identity_at(&DiskVfs, path)?;
        let identity = identity.ok_or_else(|| RebuildError::Empty(path.into()))?;
        let mut data_dir = DataDir::open(&DiskVfs, path, &identity, draw_log_id())?;
        layout::finish_migration(&mut data_dir)?;
        let layout = layout::stored(&data_dir).map_err(ServerError::from)?;
        if entries == Entries::All {
            mark(path)?;
        }
        let raft = raft::Config::new(NodeId(identity.node_id), Vec::new());
        let config = node::Config {
            is_offline: true,
            layout,
            ..node::Config::new(KEYSPACES, vec![DEFAULT_GROUP], raft)
        };
        let resources =
            EngineResources::new(&Arc::default(), &Default::default(), Default::default());
        let mut first = Loop::open(&mut data_dir, config.clone(), &resources, entries)?;
        first.catch_up()?;
        let root = first.ask(GetRoot);
        let count = config.layout.as_ref().map_or(1, |it| it.loops(first.host.state().directory()));
        let (mut loops, mut data_dirs) = (vec![first], vec![data_dir]);
        for number in 1..count {
            let path = loop_dir(path, number);
            // The shards of a loop without a directory are reported as lost.
            if data_dir::identity_at(&DiskVfs, &path)?.is_some() {
                let mut data_dir = DataDir::open(&DiskVfs, &path, &identity, draw_log_id())?;
                let event_loop = EventLoop(number);
                let config = node::Config { groups: Vec::new(), event_loop, ..config.clone() };
                let mut other = Loop::open(&mut data_dir, config, &resources, entries)?;
                other.ask(Follow(root.clone()));
                other.catch_up()?;
                loops.push(other);
                data_dirs.push(data_dir);
            }
        }
        let has_lost_log = data_dirs.iter().any(|it| it.memory_lost().is_some());
        Ok(Replayed {
            loops,
            root,
            cluster: identity.cluster_id,
            has_lost_log,
            _data_dirs: data_dirs,
        })
    }

    /// Views of the replicas of etcd's shards.
    pub(super) fn sources(&mut self) -> Vec<Source> {
        self.loops.iter_mut().flat_map(|it| it.ask(GetSources)).collect()
    }

    /// Views of the replicas of all other shards.
    pub(super) fn export(&mut self) -> Vec<Exported> {
        self.loops.iter_mut().flat_map(|it| it.ask(ExportShards(Selection::All))).collect()
    }

    pub(super) fn id(&self) -> quorate_core::NodeId {
        self.loops[0].config.raft.me
    }

    /// Views of the data that is in no shard.
    pub(super) fn export_unsharded(&mut self) -> Vec<Exported> {
        self.loops.iter_mut().flat_map(|it| it.ask(ExportUnsharded)).collect()
    }

    /// Adds the evidence of the replicas that an assessment has chosen on this node.
    pub(super) fn examine(&mut self, assessment: &mut Assessment) {
        let me = self.id();
        let chosen = assessment.shards.values().filter_map(|it| Some((it.group, it.replica?)));
        let own: Vec<_> = chosen.filter(|(_, (node, _))| *node == me).collect();
        for (shard, (_, group)) in own {
            let call = ExamineReplica { group: GroupId(group), with_tail: true };
            assessment
                .add_evidence(shard, self.loops.iter_mut().find_map(|it| it.ask(call.clone())));
        }
    }

    /// Adds the evidence of this node's root.
    pub(super) fn examine_root(&mut self, assessment: &mut Assessment) {
        let call = ExamineReplica { group: DEFAULT_GROUP, with_tail: false };
        assessment.root = self.loops[0].ask(call).unwrap_or_default();
    }

    /// A view of root, with etcd's keys from these sources.
    pub(super) fn salvage(&mut self, sources: Vec<Source>) -> Result<Backup, RebuildError> {
        self.loops[0].ask(Salvage(sources)).map_err(|it| RebuildError::Unusable(it.to_string()))
    }

    /// The term and the index of the last entry that root has applied.
    pub(super) fn root_recency(&self) -> Option<(Option<raft::Term>, raft::Index)> {
        let (_, root) = self.loops[0].host.state().shards().next()?;
        Some((root.raft().log().term_at(root.applied()), root.applied()))
    }

    /// The space that root's replica occupies.
    pub(super) fn root_bytes(&self) -> u64 {
        self.loops[0].host.state().shards().map(|(_, root)| root.store().size().disk_bytes).sum()
    }

    /// How many entries follow the commit indexes.
    pub(super) fn uncommitted(&self) -> u64 {
        let rafts = self.loops.iter().flat_map(|it| it.host.state().rafts());
        rafts.map(|raft| raft.log().last_index().0.saturating_sub(raft.commit().0)).sum()
    }

    /// This member, and the others.
    pub(super) fn members(&self) -> (MemberInfo, Vec<MemberInfo>) {
        let (me, members) = (self.loops[0].config.raft.me, &self.root.members);
        let info = |member: &raft::Member| MemberInfo::decode_or_default(&member.context);
        let others = members.members.iter().filter(|(node, _)| **node != me);
        (members.get(me).map(info).unwrap_or_default(), others.map(|(_, it)| info(it)).collect())
    }
}

impl Loop {
    fn open(
        data_dir: &mut DataDir<DiskVfs>,
        config: node::Config,
        resources: &EngineResources,
        entries: Entries,
    ) -> Result<Self, RebuildError> {
        wal_dir::prepare(data_dir, None).map_err(ServerError::from)?;
        let keeps_log = |_: &DataDir<DiskVfs>| Ok(entries == Entries::Committed);
        let mut durable =
            match recovery::recover(data_dir, &config, &Arc::default(), resources, &keeps_log) {
                Err(RecoveryError::OnlyCopy { damage, .. }) => {
                    return Err(RebuildError::DamagedLog {
                        dir: data_dir.path().into(),
                        why: damage.to_string(),
                    });
                }
                recovered => recovered.map_err(ServerError::from)?.durable,
            };
        if entries == Entries::All {
            for group in durable.logs.groups.values_mut() {
                group.commit = group.commit.max(group.log.last_index());
            }
        }
        Loop::boot(config, durable)
    }

    fn boot(mut config: node::Config, durable: Durable) -> Result<Self, RebuildError> {
        if config.raft.bootstrap.members.is_empty() {
            let founders = founders::first_in(&durable).map_err(EnginesError::from);
            config.raft.bootstrap = founders.map_err(ServerError::from)?.unwrap_or_default();
        }
        let host = Host::boot(&config, durable, LAST_RECORD, &mut Isolation::default());
        Ok(Loop { config, host })
    }

    fn catch_up(&mut self) -> Result<(), RebuildError> {
        let (mut least, mut since) = (u64::MAX, Instant::now());
        loop {
            self.step(Input::Fire(Timer::Tick));
            let node = self.host.state();
            if let Some(why) = node.why_unread().map(ToString::to_string).or(node.why_halted()) {
                return Err(RebuildError::Unusable(why));
            }
            match node.backlog() {
                0 => return Ok(()),
                backlog if backlog < least => (least, since) = (backlog, Instant::now()),
                _ if since.elapsed() > STALLED_MAX => {
                    let why = "its log cannot be applied, perhaps because the disk is full";
                    return Err(RebuildError::Unusable(why.into()));
                }
                _ => std::thread::sleep(TICK_EVERY),
            }
        }
    }

    fn ask<C: Call>(&mut self, call: C) -> C::Reply {
        let request = NodeRequest::new(DEFAULT_GROUP, call.into());
        let answer = self.step(Input::Ask { id: RequestId(1), request });
        answer
            .and_then(|it| it.into_reply::<C>().ok())
            .expect("these calls are answered in their own step")
    }

    fn step(&mut self, input: Input<Node>) -> Option<NodeResponse> {
        let mut world = Isolation::default();
        self.host.step(&self.config, input, &mut world);
        self.host.synced(&self.config, self.host.persisted(), &mut world);
        world.0
    }
}

impl World<Node> for Isolation {
    fn persist(&mut self, _: Record) {}

    fn emit(&mut self, visible: Visible<Node>) {
        if let Visible::Reply { response, .. } = visible {
            self.0 = Some(response);
        }
    }

    fn arm(&mut self, _: Timer, _: Range<Duration>) {}

    fn disarm(&mut self, _: Timer) {}

    fn choose(&mut self, _: u32) -> u32 {
        0
    }

    fn release(&mut self, _: u64) {}
}

//! Several event loops in one process, so that a node uses several cores.
//!
//! The slots of the hash keyspace are divided among the loops in equal ranges ([`EventLoop::of`]), in the same way on all nodes.
//! A shard is in the loop of its slots, and so are the shards that are split off it. Each loop is a [`Node`] of its own, with its
//! own log, engines and connections. It exchanges messages only with the same loop of other nodes.
//!
//! The first loop also has root. The others have no replica of it, and are told what they need to know. The process repeats
//! three requests for that:
//!
//! 1. [`LoopRequest::Root`] asks the first loop for the [`RootState`].
//! 2. [`LoopRequest::Follow`] gives it to another loop, which answers with the directory that its splits and moves have led to.
//! 3. [`LoopRequest::Propose`] has the first loop propose that directory.
//!
//! A loop starts its replicas at the first `Follow`. To a loop, an old state looks like a replica of root that lags, which is
//! safe. The state must be of the present run of the process, because requests to other nodes are named by that run.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Input, NodeId, Out, RequestId};
use quorate_engine::Engine;
use quorate_kv::request::Level;
use quorate_raft::Membership;
use quorate_redis::Slot;
use quorate_redis::slot::SLOTS;

use crate::clock::Reading;
use crate::directory::Directory;
use crate::etcd::{self, Shard};
use crate::members::MemberInfo;
use crate::node::{Config, DEFAULT_GROUP, Node};
use crate::service::NodeResponse;

/// The most event loops of a node.
pub const EVENT_LOOPS_MAX: u32 = 16;

/// One of the event loops of a node, counted from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventLoop(pub u32);

impl EventLoop {
    /// The loop that has root.
    pub const FIRST: EventLoop = EventLoop(0);

    /// The loop that has a slot, if there are `loops` of them.
    pub fn of(slot: Slot, loops: u32) -> Self {
        EventLoop(((u32::from(slot.number()) + 1) * loops.max(1) - 1) / u32::from(SLOTS))
    }
}

/// What the hash keyspace needs to know of this node's replica of root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RootState {
    pub(crate) memory: Memory,
    pub(crate) members: Arc<Membership>,
    pub(crate) level: Level,
    pub(crate) directory_version: u64,
    pub(crate) directory: Bytes,
}

/// What a node knows of its own memory: that of its member of the root group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    pub(crate) incarnation: u64,
    pub(crate) run: u64,
    pub(crate) is_run_durable: bool,
}

impl RootState {
    pub(crate) fn of<E: Engine>(root: &Shard<E>) -> Self {
        let (raft, store) = (root.raft(), root.store());
        let (incarnation, run) = (raft.incarnation(), raft.boot());
        RootState {
            memory: Memory { incarnation, run, is_run_durable: raft.is_run_durable() },
            members: raft.committed_membership().clone(),
            level: store.level(),
            directory_version: store.directory_version(),
            directory: store.directory().clone(),
        }
    }

    /// How many event loops the hash keyspace has; none while there is no hash keyspace.
    pub fn event_loops(&self) -> Option<u32> {
        let directory = Directory::read(self.directory.clone()).ok()?;
        (!directory.is_empty()).then(|| directory.event_loops())
    }

    /// Whether a node is the only voter, so that no other node has its data.
    pub fn is_only_voter(&self, node: NodeId) -> bool {
        self.members.voters().iter().eq([&node])
    }
}

/// What the process asks of its event loops. No client can send these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoopRequest {
    /// To the first loop: give the state of root. The answer is [`NodeResponse::Root`].
    Root,
    /// To another loop: this is the state of root. The answer is [`NodeResponse::DueDirectory`].
    Follow(RootState),
    /// To the first loop: propose this directory. It counts only if it was made from the newest one.
    Propose(Directory),
    /// To every loop, several times a second: the process's clocks. The answer is [`NodeResponse::Clock`].
    Clock(Reading),
    /// To every loop, until the node is [ready](crate::readiness). The answer is [`NodeResponse::Votes`].
    Votes {
        /// The version that the first loop has answered with; 0 for the first loop.
        directory_version: u64,
    },
    /// To every loop, repeatedly: the process is about to [stop](crate::drain). The answer is [`NodeResponse::Draining`].
    Drain,
}

impl<E: Engine> Node<E> {
    pub(crate) fn take_loop_request(
        &mut self,
        config: &Config,
        id: RequestId,
        request: LoopRequest,
        out: &mut Out<'_, Self>,
    ) {
        match (request, self.shards.get(&DEFAULT_GROUP)) {
            // Not early: the run and the incarnation must be durable in this log before another log depends on them.
            (LoopRequest::Root, Some(root)) => {
                out.reply(id, NodeResponse::Root(RootState::of(root)));
            }
            (LoopRequest::Propose(directory), Some(_)) => {
                let request = etcd::proposal(&directory);
                self.step_group(config, DEFAULT_GROUP, Input::Ask { id, request }, out);
            }
            (LoopRequest::Follow(root), None) => {
                self.slots.follow(&root, &mut self.shared, out);
                out.reply_early(id, NodeResponse::DueDirectory(self.slots.due_directory()));
            }
            (LoopRequest::Clock(reading), _) => {
                let status = self.slots.on_clock_reading(reading, &mut self.shared, out);
                out.reply_early(id, NodeResponse::Clock(status));
            }
            (LoopRequest::Votes { directory_version }, _) => {
                let votes = self.check_votes(config, directory_version, out);
                out.reply_early(id, NodeResponse::Votes(votes));
            }
            (LoopRequest::Drain, _) => {
                let remaining = self.drain(config, out);
                out.reply_early(id, NodeResponse::Draining(remaining));
            }
            (request, _) => unreachable!("the process has sent {request:?} to the wrong loop"),
        }
    }
}

/// Where peers reach the members of root.
pub(crate) fn peer_urls(members: &Membership) -> BTreeMap<NodeId, Vec<String>> {
    let urls = |node| Some(MemberInfo::decode_or_default(&members.get(node)?.context).peer_urls);
    members.nodes().into_iter().filter_map(|node| Some((node, urls(node)?))).collect()
}

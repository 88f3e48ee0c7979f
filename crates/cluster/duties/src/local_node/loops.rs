//! Finds the event loop for a request, and makes sure that the loop knows what the request's client has seen.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::lock;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::{EventLoop, LoopLayout, layout};
use quorate_root::error::Error;
use tokio::sync::watch;

use crate::LocalNode;
use crate::event_loops::ClusterView;
use crate::rest::LoopChanges;

/// How long a request waits for its event loop to start.
const LOOPS_START_WITHIN: Duration = Duration::from_secs(5);
/// How long a reader of the directory waits until the other loops are told. That takes long only if root's disk hangs.
const TOLD_WITHIN: Duration = Duration::from_secs(1);
/// How long the first shards wait for the level of own layouts. It never comes while a member runs an earlier version.
const LEVEL_WITHIN: Duration = Duration::from_secs(2);
const LEVEL_CHECK_EVERY: Duration = Duration::from_millis(20);

/// What the process knows about its loops.
#[derive(Debug, Default)]
pub(crate) struct LoopState {
    /// The directory's version and the level that are in the inbox of each loop.
    pub(crate) told: OnceLock<watch::Receiver<(u64, u32)>>,
    /// The unread and the invalid messages of the loops beside the first.
    pub(crate) unusable: [AtomicU64; 2],
    pub(crate) changes: LoopChanges,
    /// The loop of each slot, and the version of the directory that says so.
    of_slots: OnceLock<Box<[AtomicU8]>>,
    slots_version: Mutex<u64>,
    of_guest: OnceLock<EventLoop>,
    shard_elections: OnceLock<Arc<AtomicU64>>,
}

impl LoopState {
    fn place_slots(&self, layout: &LoopLayout, directory: &Directory) {
        let mut version = lock(&self.slots_version);
        if *version >= directory.version {
            return;
        }
        *version = directory.version;
        let mut homes = Vec::new();
        for shard in directory.shards() {
            let home = layout.of_shard(directory, Kind::SLOTS, shard);
            homes.resize(usize::from(*shard.slots().end()) + 1, home.0 as u8);
        }
        let table =
            self.of_slots.get_or_init(|| homes.iter().copied().map(AtomicU8::new).collect());
        table.iter().zip(homes).for_each(|(known, home)| known.store(home, Relaxed));
    }
}

impl LocalNode {
    /// Lets this node and all its clones read the counter of the event loops.
    pub fn set_shard_elections(&self, counter: Arc<AtomicU64>) {
        self.loop_state().shard_elections.get_or_init(|| counter);
    }

    /// How often a replica of a shard has entered a new term, in any loop. Root does not count.
    pub fn shard_elections(&self) -> u64 {
        self.loop_state().shard_elections.get().map_or(0, |counter| counter.load(Relaxed))
    }

    /// As [`LocalNode::cluster`], but gives the loops of the shards some seconds to start.
    pub fn cluster_with_loops(
        &self,
        is_linearizable: bool,
    ) -> BoxFuture<'_, Result<ClusterView, Error>> {
        Box::pin(async move {
            let have_started = self.loop_count() > 1;
            let cluster = self.cluster(is_linearizable).await?;
            if have_started || !cluster.needs_loops {
                return Ok(cluster);
            }
            self.timeout(LOOPS_START_WITHIN, self.loops_started()).await;
            self.cluster(false).await
        })
    }

    /// Whether the node needs loops that do not run yet. It answers meanwhile, but its lists and sizes lack their replicas.
    ///
    /// # Errors
    /// See [`LocalNode`].
    pub fn lacks_loops(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let have_started = self.loops_started().now_or_never().is_some();
            Ok(!have_started && self.cluster(false).await?.needs_loops)
        })
    }

    /// Waits until the node [lacks no loops](LocalNode::lacks_loops), and the new loops know root's directory.
    ///
    /// # Errors
    /// See [`LocalNode`].
    pub fn await_loops(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.lacks_loops().await? {
                self.loops_started().await;
                self.cluster(false).await?;
            }
            Ok(())
        })
    }

    /// Finds out which loops have the slots and the guest machine, unless that is known.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if those loops do not start in time.
    pub fn find_loops(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let LoopState { of_slots, of_guest, .. } = self.loop_state();
            if of_slots.get().is_some() {
                return Ok(());
            }
            let ClusterView { directory, layout, .. } = self.cluster_with_loops(false).await?;
            let layout = layout
                .filter(|it| it.loops(&directory) <= self.loop_count())
                .ok_or(Error::NoLeader)?;
            of_guest.get_or_init(|| layout.of_guest());
            if !directory.is_empty() {
                self.loop_state().place_slots(&layout, &directory);
            }
            Ok(())
        })
    }

    /// As [`LocalNode::find_loops`], and follows the slots that have gone to other loops since.
    ///
    /// # Errors
    /// The same.
    pub fn follow_slots(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.find_loops().await?;
            let ClusterView { directory, layout, .. } = self.cluster(false).await?;
            if let Some(layout) = layout.filter(|_| !directory.is_empty()) {
                self.loop_state().place_slots(&layout, &directory);
            }
            Ok(())
        })
    }

    /// The loop of a hash slot; the first loop until the loops are [found](LocalNode::find_loops).
    #[inline]
    pub fn loop_of_slot(&self, slot: u16) -> EventLoop {
        let number = self.loop_state().of_slots.get().and_then(|it| it.get(usize::from(slot)));
        number.map_or(EventLoop::FIRST, |it| EventLoop(it.load(Relaxed).into()))
    }

    /// The loop of the guest machine; the first loop until the others run.
    pub async fn loop_of_guest(&self) -> EventLoop {
        let found = &self.loop_state().of_guest;
        if found.get().is_none() && self.loop_count() > 1 {
            self.find_loops().await.ok();
        }
        found.get().copied().unwrap_or(EventLoop::FIRST)
    }

    /// Waits until later calls find at least this directory and this level in each running loop.
    pub async fn await_told(&self, directory_version: u64, level: u32) {
        let is_told = |told: &(u64, u32)| told.0 >= directory_version && told.1 >= level;
        let told = self.loop_state().told.get();
        if let Some(mut told) =
            told.filter(|it| self.loop_count() > 1 && !is_told(&it.borrow())).cloned()
        {
            self.timeout(TOLD_WITHIN, async { told.wait_for(is_told).await.is_ok() }).await;
        }
    }

    /// Gives a rising level a moment before the first shards are made. Otherwise they share root's loop until a restart.
    pub async fn await_own_layouts(&self) {
        let (deadline, too_low) = (self.uptime() + LEVEL_WITHIN, 1..layout::LEVEL);
        while self
            .cluster(false)
            .await
            .is_ok_and(|it| it.layout.is_none() && too_low.contains(&it.level))
            && self.uptime() < deadline
        {
            self.sleep(LEVEL_CHECK_EVERY).await;
        }
    }

    pub(crate) fn loop_state(&self) -> &LoopState {
        &self.shared.loops
    }
}

//! Which shards belong to this event loop, by the node's [layout](crate::layout).

use quorate_core::GroupId;

use super::{Context, Host, Owners, Signal};
use crate::directory::{Kind, ShardEntry};
use crate::{EventLoop, LoopLayout};

impl Host {
    /// The same host, before its first step, in a node with this layout or without one.
    #[must_use]
    pub fn with_layout(self, layout: Option<LoopLayout>) -> Self {
        Host { layout, ..self }
    }

    /// The node's layout; none until the process has chosen it.
    pub fn layout(&self) -> Option<&LoopLayout> {
        self.layout.as_ref()
    }

    /// The node's number of event loops; none while that is not decided.
    pub fn loops(&self) -> Option<u32> {
        let is_fixed =
            |it: &&LoopLayout| **it != LoopLayout::Uniform || self.directory.has_event_loops();
        self.layout().filter(is_fixed).map(|it| it.loops(&self.directory))
    }

    /// Whether the node has other loops than the first, or has shards that wait for its layout.
    pub fn needs_loops(&self) -> bool {
        self.loops().map_or(self.directory.has_event_loops(), |loops| loops > 1)
    }

    /// The loop of a shard. Without a layout it is known only for the ranges that all layouts put beside root.
    pub fn loop_of(&self, kind: Kind, shard: &ShardEntry) -> Option<EventLoop> {
        match &self.layout {
            Some(layout) => Some(layout.of_shard(&self.directory, kind, shard)),
            None => {
                (kind == Kind::RANGES && *shard.slots().start() == 0).then_some(EventLoop::FIRST)
            }
        }
    }

    /// The loop of a hash slot; none without a layout.
    pub fn loop_of_slot(&self, slot: u16) -> Option<EventLoop> {
        self.layout().map(|it| it.of_slot(&self.directory, slot))
    }

    /// Whether this loop routes a shard's requests, and hosts its replica if the node has one.
    pub fn is_home_of(&self, kind: Kind, shard: &ShardEntry) -> bool {
        self.loop_of(kind, shard) == Some(self.config.event_loop)
    }

    /// Whether the directory has a group, and it belongs to another loop.
    pub(crate) fn is_in_other_loop(&self, group: GroupId) -> bool {
        let home = self.layout().and_then(|it| it.of_group(&self.directory, group));
        home.is_some_and(|home| home != self.config.event_loop)
    }

    /// Whether this loop runs the guest machine.
    pub fn is_home_of_guest(&self) -> bool {
        self.layout().is_some_and(|it| it.of_guest() == self.config.event_loop)
    }

    /// The ranges of one of the node's loops, the retired ones too.
    pub fn ranges_in(&self, event_loop: EventLoop) -> impl Iterator<Item = &ShardEntry> {
        let all = self.directory.ranges().iter().chain(self.directory.retired());
        all.filter(move |it| self.loop_of(Kind::RANGES, it) == Some(event_loop))
    }
}

impl Context<'_> {
    /// Gives the node its layout, unless it has one, and creates the replicas that have waited for it.
    pub fn set_layout(&mut self, owners: &mut Owners<'_>, layout: LoopLayout) {
        if self.host.layout.is_none() {
            self.host.layout = Some(layout);
            self.signal(owners, &Signal::Directory);
        }
    }
}

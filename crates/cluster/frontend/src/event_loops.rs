//! The event loops of a node beside the first: which of them takes a request, and on which thread a connection is served.
//!
//! [`quorate_duties::event_loops`] says how the shards are divided among them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_duties::event_loops::{EventLoop, LoopLayout};
use quorate_duties::service::{NodeRequest, NodeResponse};
use quorate_runtime::Handle;
use tokio::runtime;
use tokio::sync::SetOnce;

/// The loops beside the first. There are none until the node has shards that need them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct EventLoops(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The second loop is the first of these.
    running: SetOnce<(LoopLayout, Vec<RunningLoop>)>,
    /// The threads that the data loops are expected to run on.
    expected: Vec<runtime::Handle>,
    /// How many connections were given a thread.
    connections: AtomicUsize,
}

/// An event loop that has a thread of its own.
#[derive(Clone, Debug)]
pub struct RunningLoop {
    /// Takes its requests.
    pub node: Handle<NodeRequest, NodeResponse>,
    /// Runs tasks on its thread.
    pub thread: runtime::Handle,
}

impl EventLoops {
    /// Loops that do not run yet. Until they do, connections go to these threads, because a connection never changes its thread.
    pub fn expected_on(threads: Vec<runtime::Handle>) -> Self {
        EventLoops(Arc::new(Shared { expected: threads, ..Shared::default() }))
    }

    /// Makes the loops known, in their order, beginning with the second. Only the first call counts.
    pub fn set(&self, layout: LoopLayout, running: Vec<RunningLoop>) {
        // The number of loops never changes in a run, so a second call has nothing new.
        let _ = self.0.running.set((layout, running));
    }

    /// The thread for a new connection; none for that of the first loop. The data loops take turns.
    pub fn next_thread(&self) -> Option<&runtime::Handle> {
        let turn = self.0.connections.fetch_add(1, Ordering::Relaxed);
        let Some((layout, running)) = self.0.running.get() else {
            return self.0.expected.get(turn.checked_rem(self.0.expected.len())?);
        };
        let running = running.get(layout.range_loops() as usize..)?;
        let threads = running.len() + usize::from(*layout == LoopLayout::Uniform);
        running.get(turn.checked_rem(threads)?).map(|running| &running.thread)
    }

    /// The number of the loop whose thread [`EventLoops::next_thread`] has given. Before the loops run, that is the second loop.
    pub fn number_of(&self, thread: &runtime::Handle) -> u32 {
        let place = self.running().iter().position(|it| std::ptr::eq(&it.thread, thread));
        place.unwrap_or(0) as u32 + 1
    }

    /// The loops that run, beginning with the second.
    pub fn running(&self) -> &[RunningLoop] {
        self.0.running.get().map_or(&[], |(_, running)| running.as_slice())
    }

    /// A loop beside the first, if it runs.
    pub(crate) fn get(&self, EventLoop(number): EventLoop) -> Option<&RunningLoop> {
        self.running().get((number as usize).checked_sub(1)?)
    }

    /// Waits until the loops run.
    pub async fn started(&self) {
        self.0.running.wait().await;
    }
}

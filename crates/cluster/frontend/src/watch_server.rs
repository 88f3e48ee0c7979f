//! The thread on which all watches of a node are served, whichever protocol they come from.
//!
//! One [`Hub`] has all of them. It runs beside the event loop, so that neither writes nor other requests wait while it reads
//! the disk or matches changes with watches. A connection sends it [`Order`]s, and gets [`Notice`]s.

mod queued;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::{Mutants, SortedMap};
use quorate_kv::watch::{History, Hub, Limits, Notice, Refusal, SilentShard, StreamId, Watch};
use quorate_root::error::Error;
use quorate_runtime::memory::SMALL_BYTES;
use quorate_runtime::tasks;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, MissedTickBehavior};

use crate::node_client::NodeClient;
use queued::QueuedEvents;
pub use queued::UNCOUNTED_NOTICE_BYTES;

/// How long to wait before asking again a node whose store cannot be read.
const PAUSE: Duration = Duration::from_millis(100);

/// An order to the watch server, about one stream of watches.
#[derive(Debug)]
pub enum Order {
    /// Begin a stream. [`WatchServer::open`] sends this.
    Open {
        /// The stream.
        stream: StreamId,
        /// Where its notices go.
        notices: UnboundedSender<Notice>,
    },
    /// End a stream.
    Close {
        /// The stream.
        stream: StreamId,
    },
    /// Create a watch.
    Create {
        /// The stream that it belongs to.
        stream: StreamId,
        /// Its id in the stream; 0 for the next that is free.
        id: i64,
        /// The keys, and from when on.
        watch: Watch,
        /// The store as it was when the client asked.
        history: History,
    },
    /// Refuse to create a watch. The answer keeps its place among those to other requests.
    Refuse {
        /// The stream.
        stream: StreamId,
        /// The reason.
        why: Refusal,
        /// As for [`Order::Create`].
        history: History,
    },
    /// End a watch.
    Cancel {
        /// The stream that it belongs to.
        stream: StreamId,
        /// Its id.
        id: i64,
    },
    /// Report how far a stream's watches have come.
    Inquire {
        /// The stream.
        stream: StreamId,
        /// As for [`Order::Create`].
        history: History,
    },
    /// Notices of this size have gone to the client, and more may follow.
    Sent {
        /// The stream.
        stream: StreamId,
        /// The size, as [`Notice::bytes`] counts it.
        bytes: usize,
    },
}

/// Counts for metrics.
#[derive(Debug, Default)]
pub struct Watched {
    /// Streams that are open.
    pub streams: AtomicU64,
    /// Watches in all of them.
    pub watches: AtomicU64,
    /// Those of them that have yet to catch up.
    pub behind: AtomicU64,
    /// Events that were sent.
    pub events: AtomicU64,
    /// The newest term of the node that is known from its histories.
    pub term: AtomicU64,
}

/// Sends orders to the thread, which begins with the first stream and ends when this is dropped.
#[derive(Debug)]
pub struct WatchServer {
    node: NodeClient,
    progress_interval: Duration,
    next_stream: AtomicU64,
    orders: OnceLock<UnboundedSender<Order>>,
    watched: Arc<Watched>,
}

impl WatchServer {
    /// A server for the watches of a node. A watch that asks for it is told at this interval how far the store is.
    pub fn new(node: NodeClient, progress_interval: Duration) -> Self {
        WatchServer {
            node,
            progress_interval,
            next_stream: AtomicU64::new(0),
            orders: OnceLock::new(),
            watched: Arc::default(),
        }
    }

    /// The counts.
    pub fn watched(&self) -> &Watched {
        &self.watched
    }

    /// The node.
    pub(crate) fn node(&self) -> &NodeClient {
        &self.node
    }

    /// Begins a stream. Its notices end when the node has stopped.
    pub fn open(&self) -> (StreamId, UnboundedReceiver<Notice>) {
        let stream = StreamId(self.next_stream.fetch_add(1, Relaxed));
        let (sender, notices) = unbounded_channel();
        self.order(Order::Open { stream, notices: sender });
        (stream, notices)
    }

    /// Passes an order on. If the node has stopped, it has no effect, and the stream's notices have ended.
    pub fn order(&self, order: Order) {
        let orders = self.orders.get_or_init(|| self.start());
        let _ = orders.send(order);
    }

    fn start(&self) -> UnboundedSender<Order> {
        let (sender, orders) = unbounded_channel();
        let serving = Serving {
            node: self.node.clone(),
            hub: None,
            streams: SortedMap::new(),
            is_unread: false,
            queued: QueuedEvents::default(),
            is_short: false,
            watched: self.watched.clone(),
        };
        let progress_interval = self.progress_interval;
        let thread = std::thread::Builder::new().name("watch".to_owned());
        let started = thread.spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            match runtime {
                Ok(runtime) => runtime
                    .block_on(tasks::supervised("watches", serving.run(orders, progress_interval))),
                Err(error) => tracing::error!(%error, "cannot serve watches"),
            }
        });
        if let Err(error) = started {
            tracing::error!(%error, "cannot serve watches; raise the limit on threads");
        }
        sender
    }
}

struct Serving {
    node: NodeClient,
    /// None before the first watch.
    hub: Option<Hub>,
    streams: SortedMap<StreamId, UnboundedSender<Notice>>,
    /// Whether the hub could not read its history at the last step.
    is_unread: bool,
    queued: QueuedEvents,
    /// Whether large events stay in the store, because too many are queued.
    is_short: bool,
    watched: Arc<Watched>,
}

impl Serving {
    async fn run(mut self, mut orders: UnboundedReceiver<Order>, progress_interval: Duration) {
        let mut ticks = tokio::time::interval(progress_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let node = self.node.clone();
        // The next history, while there are watches.
        let mut awaited = None;
        // When the node may be asked for its present history. It outlasts the turns, or frequent orders would postpone it.
        let mut ask_at = Instant::now();
        // The next list of silent shards, while there are some.
        let mut silent = None;
        loop {
            let mut has_more = self.work();
            if let Some(hub) = self.hub.as_mut().filter(|hub| self.is_unread && hub.is_sharded()) {
                silent = None;
                has_more = silent_shards(&node, Duration::ZERO)
                    .await
                    .is_some_and(|it| hub.explain_failure(it));
            }
            if silent.is_none() && self.hub.as_ref().is_some_and(Hub::has_silent_shards) {
                silent = Some(Box::pin(silent_shards(&node, PAUSE)));
            }
            self.count();
            let needs_history = self.hub.as_ref().is_some_and(Hub::needs_history);
            if awaited.is_none()
                && let Some(hub) = self.hub.as_ref().filter(|hub| hub.watches() > 0)
            {
                awaited = Some(Box::pin(node.history(Some(hub.known()))));
            }
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(order) => {
                        self.take(order);
                        while let Ok(order) = orders.try_recv() {
                            self.take(order);
                        }
                    }
                    // The server was dropped.
                    None => return,
                },
                answer = async { awaited.as_mut().expect("it is awaited").await },
                    if awaited.is_some() =>
                {
                    awaited = None;
                    match answer {
                        Ok(history) => {
                            self.watched.term.fetch_max(history.term, Relaxed);
                            if let Some(hub) = &mut self.hub {
                                hub.learn(history);
                            }
                        }
                        Err(Error::Stopped) => return,
                        // The store cannot be read now.
                        Err(_) => tokio::time::sleep(PAUSE).await,
                    }
                }
                shards = async { silent.as_mut().expect("it is awaited").await }, if silent.is_some() => {
                    silent = None;
                    if let Some((hub, shards)) = self.hub.as_mut().zip(shards) {
                        hub.set_silent(shards);
                    }
                }
                _ = ticks.tick() => {
                    if let Some(hub) = &mut self.hub {
                        hub.tick();
                    }
                }
                () = tokio::time::sleep_until(ask_at), if self.is_unread || needs_history => {
                    ask_at = Instant::now() + PAUSE;
                    // The hub needs a history that it can read, and the next change may never come.
                    match node.history(None).await {
                        Ok(history) => {
                            if let Some(hub) = &mut self.hub {
                                hub.learn(history);
                            }
                        }
                        Err(Error::Stopped) => return,
                        Err(_) => {}
                    }
                }
                () = std::future::ready(()), if has_more => {}
                () = tokio::time::sleep(PAUSE), if self.is_short => {}
            }
        }
    }

    /// Takes a step, and passes the notices on. Returns whether there is more to do now.
    fn work(&mut self) -> bool {
        let Some(hub) = &mut self.hub else { return false };
        let replies = &self.node.memory().replies;
        self.is_short = self.queued.exceed(replies.bytes() / 4);
        if self.is_short {
            replies.refuse();
        }
        hub.limit_notices(self.is_short.then_some(SMALL_BYTES));
        let outcome = hub.work();
        hub.close_history();
        if let Err(error) = &outcome
            && !self.is_unread
        {
            tracing::warn!(%error, "watches wait for a state that can be read");
        }
        self.is_unread = outcome.is_err();
        let has_more = outcome.unwrap_or(false);
        for (stream, notice) in hub.take_notices() {
            self.queued.add(&notice);
            if let Notice::Events { events, .. } = &notice {
                self.watched.events.fetch_add(events.len() as u64, Relaxed);
            }
            if let Some(notices) = self.streams.get(&stream) {
                // A call that has ended closes its stream.
                let _ = notices.send(notice);
            }
        }
        has_more
    }

    fn take(&mut self, order: Order) {
        match order {
            Order::Open { stream, notices } => {
                self.streams.insert(stream, notices);
                if let Some(hub) = &mut self.hub {
                    hub.open(stream);
                }
            }
            Order::Close { stream } => {
                self.streams.remove(&stream);
                if let Some(hub) = &mut self.hub {
                    hub.close(stream);
                }
            }
            Order::Create { stream, id, watch, history } => {
                self.hub(&history).create(stream, id, watch, history);
            }
            Order::Refuse { stream, why, history } => {
                self.hub(&history).refuse(stream, why, history.now);
            }
            Order::Cancel { stream, id } => {
                if let Some(hub) = &mut self.hub {
                    hub.cancel(stream, id);
                }
            }
            Order::Inquire { stream, history } => self.hub(&history).inquire(stream, history),
            Order::Sent { stream, bytes } => {
                if let Some(hub) = &mut self.hub {
                    hub.sent(stream, bytes);
                }
            }
        }
    }

    /// The hub, which begins at this history if there is none yet.
    fn hub(&mut self, history: &History) -> &mut Hub {
        self.hub.get_or_insert_with(|| {
            let mut hub = Hub::new(history.clone(), Limits::default(), Mutants::NONE);
            for stream in self.streams.keys() {
                hub.open(*stream);
            }
            hub
        })
    }

    fn count(&self) {
        let hub = self.hub.as_ref();
        self.watched.streams.store(self.streams.len() as u64, Relaxed);
        self.watched.watches.store(hub.map_or(0, Hub::watches) as u64, Relaxed);
        self.watched.behind.store(hub.map_or(0, Hub::watches_behind) as u64, Relaxed);
    }
}

/// The shards that do not give their changes after a pause; none if the node cannot tell.
async fn silent_shards(node: &NodeClient, pause: Duration) -> Option<Vec<SilentShard>> {
    tokio::time::sleep(pause).await;
    node.silent_shards().await
}

#[cfg(test)]
mod tests {
    use quorate_core::GroupId;
    use quorate_duties::Call;
    use quorate_duties::root_calls::GetHistory;
    use quorate_engine::{MemoryDisk, MemoryEngine};
    use quorate_kv::request::{Command, KeyRange, LeaseId, PutRequest, RangeEnd, Revision};
    use quorate_kv::store::Store;
    use quorate_runtime::Handle;

    use super::*;
    use crate::store_readers::StoreReaders;

    /// Shorter than [`PAUSE`], so that the server never rests for that long.
    const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);

    fn put(store: &mut Store) -> History {
        let put = PutRequest {
            key: "k".into(),
            value: "v".into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        store.apply(&Command::Put(put)).unwrap();
        History::new(1, store.prepare_changes())
    }

    #[tokio::test]
    async fn what_could_not_be_read_is_told_once_it_can_though_nothing_new_comes() {
        let disk = MemoryDisk::new();
        let mut store =
            Store::open(MemoryEngine::open(disk.clone()).into(), Mutants::NONE).unwrap();
        put(&mut store);
        disk.set_failing(true);
        let unreadable = History::new(1, store.prepare_changes());
        disk.set_failing(false);
        await_the_first_put(store, None, unreadable).await;
    }

    #[tokio::test]
    async fn a_watch_with_an_older_history_than_the_server_is_told_though_nothing_new_comes() {
        let mut store = Store::in_memory();
        let older = put(&mut store);
        let newer = put(&mut store);
        await_the_first_put(store, Some(newer), older).await;
    }

    /// Watches a store from its first put on, with a history. Another watch may have brought a history before.
    async fn await_the_first_put(mut store: Store, before: Option<History>, history: History) {
        let (node, mut questions) = Handle::channel();
        let node = NodeClient::new(node, GroupId(1), StoreReaders::default(), Arc::default());
        let watch_server = WatchServer::new(node, PROGRESS_INTERVAL);
        let (stream, mut notices) = watch_server.open();
        let range = KeyRange { start: "k".into(), end: RangeEnd::Single };
        if let Some(history) = before {
            let watch = Watch::of(range.clone());
            watch_server.order(Order::Create { stream, id: 2, watch, history });
            assert!(matches!(notices.recv().await, Some(Notice::Created { .. })));
        }
        let watch = Watch { start: Revision(2), ..Watch::of(range) };
        watch_server.order(Order::Create { stream, id: 1, watch, history });
        let mut waiting = Vec::new();
        let node = async {
            while let Some(question) = questions.recv().await {
                match question.request.body.call() {
                    Some(GetHistory { beyond: None }) => {
                        let history = History::new(1, store.prepare_changes());
                        let _ = question.answer.send(GetHistory::answer(history));
                    }
                    // There is nothing beyond what the hub knows.
                    _ => waiting.push(question),
                }
            }
        };
        let told = async {
            while !matches!(notices.recv().await.expect("it goes on"), Notice::Events { .. }) {}
        };
        tokio::select! {
            () = node => panic!("the watch server stopped asking"),
            () = told => {}
            () = tokio::time::sleep(Duration::from_secs(20)) => panic!("the event is never told"),
        }
    }
}

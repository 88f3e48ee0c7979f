//! The calls of the console, the page at `/` that shows the cluster and its data.
//!
//! | module | what it does |
//! |---|---|
//! | `calls` | answers the calls of the page, and identifies their users |
//! | `report` | says what this node knows about the cluster |
//! | `history` | keeps this node's rates and latencies of the last day |
//! | `events` | keeps the last changes that this node has seen |
//!
//! No call here asks another node, so each is answered without a majority. The page asks every member, and combines the answers.
//! Each client API shows its own data as a [`DataView`].

mod calls;
pub(crate) mod events;
mod history;
mod report;

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant, SystemTime};

use quorate_admin::console::DataView;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::private_names;
use quorate_core::lock;
use quorate_duties::rest::Changing;
use quorate_root::error::Error;
use quorate_runtime::{beat, tasks};
use serde_json::Value;

pub use calls::ConsoleLogin;
use events::{Look, Observer};
use history::History;

/// The beginning of the paths of the console's calls.
const PREFIX: &str = "/console/api/";
/// How often the node's state is compared with the previous one. A state that lasts less long may give no event.
const OBSERVE_EVERY: Duration = Duration::from_millis(500);

/// The console of one node.
#[derive(Debug)]
pub struct Console {
    endpoints: Arc<Endpoints>,
    login: Arc<dyn ConsoleLogin>,
    views: Vec<Arc<dyn DataView>>,
    started: Instant,
    /// Tells this run of the node from earlier ones.
    run: u128,
    history: Mutex<History>,
    observer: Mutex<Observer>,
}

/// Lets a command find the node's console.
#[derive(Default)]
struct RunningConsole(Mutex<Weak<Console>>);

impl Console {
    /// Begins to record the history and the events. That ends when the node stops.
    pub fn start(
        endpoints: Arc<Endpoints>,
        login: Arc<dyn ConsoleLogin>,
        views: Vec<Arc<dyn DataView>>,
    ) -> Arc<Self> {
        let started = Instant::now();
        let console = Arc::new(Console {
            history: Mutex::new(History::new(started, history::read(&endpoints))),
            observer: Mutex::new(Observer::new(endpoints.member, started)),
            run: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros(),
            endpoints,
            login,
            views,
            started,
        });
        *lock(&console.endpoints.node.state::<RunningConsole>().0) = Arc::downgrade(&console);
        let recorded = console.clone();
        tasks::spawn("console history", async move {
            tokio::select! {
                () = recorded.record_history() => {}
                () = recorded.record_events() => {}
            }
        });
        console
    }

    async fn record_history(&self) {
        loop {
            beat::next_round(history::STEP).await;
            lock(&self.history).add(Instant::now(), history::read(&self.endpoints));
        }
    }

    async fn record_events(&self) {
        loop {
            let is_changing = self.endpoints.node.is_changing(Changing::STORAGE);
            let unchanged = lock(&self.observer).last_look().filter(|_| !is_changing).cloned();
            match Look::at(&self.endpoints, unchanged).await {
                Ok(look) => lock(&self.observer).observe(look, Instant::now()),
                Err(Error::Stopped) => return,
                // The node cannot read its state. The next look finds what has changed meanwhile.
                Err(_) => {}
            }
            beat::next_round(OBSERVE_EVERY).await;
        }
    }
}

/// The node's recent events, without private names.
pub(crate) fn public_events(endpoints: &Endpoints) -> Vec<Value> {
    let console = lock(&endpoints.node.state::<RunningConsole>().0).upgrade();
    let Some(console) = console else { return Vec::new() };
    lock(&console.observer).events(0, &private_names::of(endpoints), Instant::now())
}

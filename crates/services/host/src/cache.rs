//! Serves reads of the catalog and of health with `?cached`. Each token has its own entries.
//!
//! A blocking query keeps each entry current. While the members are away, the entry is served with its `Age`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::{HeaderValue, StatusCode, header};
use quorate_api_consul::call::ReadOptions;
use quorate_core::lock;
use quorate_frontend::tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::host::HostAgent;
use crate::members::{MemberCall, Outcome, index_of};

const ENTRIES_MAX: usize = 1024;
/// Past this size of all bodies, a further read is not cached.
const BYTES_MAX: usize = 32 << 20;
const UNUSED_FOR_MAX: Duration = Duration::from_secs(30 * 60);
/// The pauses between two refreshes of an entry.
const AFTER_ANSWER: Duration = Duration::from_millis(50);
const AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The entries by token and path.
#[derive(Default)]
pub(crate) struct Cache(Mutex<BTreeMap<(String, String), watch::Sender<Entry>>>);

struct Entry {
    /// None until the first refresh has ended. A refusal or a first failure ends the entry.
    outcome: Option<Outcome>,
    failing_since: Option<Instant>,
    used_at: Instant,
}

impl Entry {
    fn index(&self) -> Option<u64> {
        index_of(self.outcome.as_ref()?.as_ref().ok()?)
    }

    fn bytes(&self) -> usize {
        self.outcome.iter().flatten().map(|it| it.body().len()).sum()
    }
}

impl HostAgent {
    /// None if the cache is full.
    pub(crate) async fn read_cached(
        self: &Arc<Self>,
        call: &MemberCall,
        options: ReadOptions,
    ) -> Option<Outcome> {
        let mut entry = self.entry(call.unblocked())?;
        let is_hit = entry.borrow().outcome.is_some();
        drop(entry.wait_for(|it| it.outcome.is_some()).await);
        if let Some(seen) = options.seen {
            let has_news = |it: &Entry| it.index().is_none_or(|index| seen.is_older_than(index));
            drop(timeout(options.wait, entry.wait_for(has_news)).await);
        }
        let entry = entry.borrow();
        let silence = self.is_away().then(|| self.members.silence());
        let age = entry.failing_since.map(|it| it.elapsed()).max(silence).unwrap_or_default();
        Some(entry.outcome.clone()?.map(|mut response| {
            let headers = response.headers_mut();
            headers
                .insert("x-cache", HeaderValue::from_static(if is_hit { "HIT" } else { "MISS" }));
            if is_hit {
                headers.insert(header::AGE, age.as_secs().into());
            }
            response
        }))
    }

    fn entry(self: &Arc<Self>, call: MemberCall) -> Option<watch::Receiver<Entry>> {
        let (mut all, key) = (lock(&self.cache.0), (call.token.clone(), call.path.clone()));
        if let Some(entry) = all.get(&key) {
            entry.send_if_modified(|it| {
                it.used_at = Instant::now();
                false
            });
            return Some(entry.subscribe());
        }
        if all.len() >= ENTRIES_MAX
            || all.values().map(|it| it.borrow().bytes()).sum::<usize>() > BYTES_MAX
        {
            return None;
        }
        let (entry, reader) =
            watch::channel(Entry { outcome: None, failing_since: None, used_at: Instant::now() });
        all.insert(key.clone(), entry.clone());
        let host = self.clone();
        tasks::spawn("cached read", async move {
            host.refresh(&call, &entry).await;
            lock(&host.cache.0).remove(&key);
        });
        Some(reader)
    }

    /// Returns when the entry is to be dropped.
    async fn refresh(&self, plain: &MemberCall, entry: &watch::Sender<Entry>) {
        let (mut users, mut seen) = (self.users_version.subscribe(), None);
        while entry.receiver_count() > 0 || entry.borrow().used_at.elapsed() < UNUSED_FOR_MAX {
            let call = seen.take().map_or_else(|| plain.clone(), |index| plain.after(index));
            let outcome = tokio::select! {
                outcome = self.members.send(&call) => outcome,
                // A token that has lost a right must see less, though no index rises.
                _ = users.changed() => continue,
            };
            let has_failed = !outcome.as_ref().is_ok_and(|it| {
                !it.status().is_server_error() && it.status() != StatusCode::TOO_MANY_REQUESTS
            });
            if has_failed && entry.borrow().outcome.is_some() {
                entry.send_modify(|it| _ = it.failing_since.get_or_insert_with(Instant::now));
                sleep(AFTER_FAILURE).await;
                continue;
            }
            entry.send_modify(|it| (it.outcome, it.failing_since) = (Some(outcome), None));
            seen = entry.borrow().index();
            if seen.is_none() {
                return;
            }
            sleep(AFTER_ANSWER).await;
        }
    }
}

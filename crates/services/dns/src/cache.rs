//! The cache from which a host's agent answers. It holds the members' whole responses, by question.
//!
//! An answer is asked for again when it is a second old. While no member answers, the old one is served (RFC 8767).

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::RData;
use quorate_core::lock;
use quorate_frontend::tasks;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::host::HostDns;
use crate::records::{Answer, shuffled};

const FRESH_FOR: Duration = Duration::from_secs(1);
/// How long a query waits for the members if there is an old answer, and if there is none.
const REFRESH_WITHIN: Duration = Duration::from_millis(500);
const FIRST_WITHIN: Duration = Duration::from_secs(4);
/// Each entry has at most 64 KiB.
const ENTRIES_MAX: usize = 4096;
const REFRESHES_MAX: usize = 256;

/// The source of a cache's answers.
pub trait Upstream: Debug + Send + Sync {
    /// Returns the response that a DNS message would get over TCP.
    fn ask(&self, query: Vec<u8>) -> UpstreamReply<'_>;

    /// The host's settings now.
    fn settings(&self) -> Arc<HostDns>;
}

/// The future of [`Upstream::ask`].
pub type UpstreamReply<'a> =
    Pin<Box<dyn Future<Output = Result<Vec<u8>, UpstreamError>> + Send + 'a>>;

/// Why there is no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamError {
    /// No member has answered. The old answer stays.
    Unavailable,
    /// The agent lacks the rights. The old answer is dropped.
    Denied,
}

#[derive(Debug)]
pub(crate) struct Cache {
    pub(crate) upstream: Arc<dyn Upstream>,
    entries: Mutex<BTreeMap<Vec<u8>, watch::Sender<Entry>>>,
    refreshes: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Entry {
    /// Empty if there is none.
    response: Vec<u8>,
    has_records: bool,
    asked_at: Option<Instant>,
    is_asking: bool,
}

impl Cache {
    pub(crate) fn new(upstream: Arc<dyn Upstream>) -> Self {
        Cache {
            upstream,
            entries: Mutex::default(),
            refreshes: Arc::new(Semaphore::new(REFRESHES_MAX)),
        }
    }

    pub(crate) async fn answer(&self, query: &Query) -> Answer {
        let Some(question) = question(query) else { return Answer::error(ResponseCode::Refused) };
        let entry = self.entry(&question);
        self.refresh_if_old(&entry, question);
        let (deadline, mut changes) = (entry.borrow().deadline(), entry.subscribe());
        drop(timeout_at(deadline, changes.wait_for(|it| !it.is_asking)).await);
        let message = Message::from_vec(&entry.borrow().response);
        message.map_or_else(|_| Answer::error(ResponseCode::ServFail), answer_in)
    }

    fn entry(&self, question: &[u8]) -> watch::Sender<Entry> {
        let mut entries = lock(&self.entries);
        if entries.len() >= ENTRIES_MAX && !entries.contains_key(question) {
            // Queries for unknown names must not push out the answers that an outage needs.
            let least = entries
                .iter()
                .min_by_key(|(_, entry)| entry.borrow().worth())
                .map(|(key, _)| key.clone());
            entries.remove(&least.unwrap_or_default());
        }
        entries
            .entry(question.to_vec())
            .or_insert_with(|| watch::Sender::new(Entry::default()))
            .clone()
    }

    /// The refresh outlasts the query, so that the answer of a slow member serves the next query.
    fn refresh_if_old(&self, entry: &watch::Sender<Entry>, question: Vec<u8>) {
        let Ok(permit) = self.refreshes.clone().try_acquire_owned() else { return };
        if !entry.send_if_modified(Entry::begin_refresh) {
            return;
        }
        let (upstream, entry) = (self.upstream.clone(), entry.clone());
        tasks::spawn("DNS refresh", async move {
            let result = upstream.ask(question).await;
            entry.send_modify(|it| it.end_refresh(result));
            drop(permit);
        });
    }
}

impl Entry {
    fn begin_refresh(&mut self) -> bool {
        let is_due = !self.is_asking && self.asked_at.is_none_or(|at| at.elapsed() >= FRESH_FOR);
        if is_due {
            (self.is_asking, self.asked_at) = (true, Some(Instant::now()));
        }
        is_due
    }

    fn end_refresh(&mut self, result: Result<Vec<u8>, UpstreamError>) {
        self.is_asking = false;
        if result == Err(UpstreamError::Denied) {
            (self.has_records, self.response) = (false, Vec::new());
        } else if let Ok(response) = result
            && let Ok(message) = Message::from_vec(&response)
            && message.metadata.response_code != ResponseCode::ServFail
        {
            (self.has_records, self.response) = (!message.answers.is_empty(), response);
        }
    }

    fn deadline(&self) -> Instant {
        let within = if self.response.is_empty() { FIRST_WITHIN } else { REFRESH_WITHIN };
        self.asked_at.unwrap_or_else(Instant::now) + within
    }

    fn worth(&self) -> (bool, Option<Instant>) {
        (self.has_records, self.asked_at)
    }
}

/// The message that all equal queries share; none for a domain that no member knows.
fn question(query: &Query) -> Option<Vec<u8>> {
    let mut query = query.clone();
    query.name = query.name.to_lowercase();
    if !matches!(query.name.iter().next_back()?, b"consul" | b"arpa") {
        return None;
    }
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.queries.push(query);
    message.to_vec().ok()
}

/// The records behind the aliases get a new order for each query.
fn answer_in(mut message: Message) -> Answer {
    let mut records = message.answers;
    let aliases = records.iter().take_while(|it| matches!(it.data, RData::CNAME(_))).count();
    let rest = records.split_off(aliases);
    records.extend(shuffled(rest));
    let (code, authority) = (message.metadata.response_code, message.authorities.pop());
    Answer { code, records, authority, additional: message.additionals }
}

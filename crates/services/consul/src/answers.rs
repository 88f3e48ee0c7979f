//! Shares the work of a query between all requests that have it at the same time: its index is computed once for each revision,
//! and its answer is encoded once for each index. A filtered answer is shared only between the requests of one caller.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_agent::Agent;
use quorate_core::lock;
use quorate_frontend::fair::FairConnection;
use quorate_frontend::memory::{MEMORY_WITHIN, MemoryPool, SMALL_BYTES, guarded};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::store_readers::ReaderTurns;
use quorate_kv::request::Revision;
use quorate_registry::topic::Topic;
use quorate_registry::view::View;

use crate::call::Query;
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::fairness::API;
use crate::json::StoredNode;
use crate::select::{Selection, select};

/// A longer answer is encoded on another thread than the event loop.
const SHORT_BYTES: usize = 512 << 10;
/// How often a large cached answer checks whether clients need its memory.
const CHECK_MEMORY_EVERY: Duration = Duration::from_secs(1);

/// A query, with its caller if the answer is filtered.
type Question = (Query, Option<Caller>);

/// The queries in flight.
#[derive(Debug)]
pub(crate) struct Answers {
    agent: Arc<Agent>,
    client: NodeClient,
    /// The shared node.
    pub(crate) node: Arc<StoredNode>,
    /// Each with the number of its requests.
    queries: Mutex<HashMap<Question, (Arc<Cache>, usize)>>,
    replies: Arc<MemoryPool>,
    /// An answer is shared among clients, so all take their turns as one.
    turns: ReaderTurns,
    /// How many answers were encoded.
    pub(crate) encoded: AtomicU64,
}

#[derive(Debug, Default)]
struct Cache {
    /// A revision of the view, and the index at it.
    index: Mutex<(Revision, u64)>,
    answer: tokio::sync::Mutex<Option<Answer>>,
}

/// One request's share in a query.
pub(crate) struct Share<'a> {
    answers: &'a Answers,
    question: Question,
    pub(crate) topic: Topic,
    cache: Arc<Cache>,
}

#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) index: u64,
    /// None for 404.
    pub(crate) body: Option<Bytes>,
    /// The version of the users that have filtered it.
    filtered_at: Option<u64>,
}

impl Answers {
    pub(crate) fn new(agent: Arc<Agent>, client: NodeClient, node: StoredNode) -> Self {
        Answers {
            replies: client.memory().replies.for_api(),
            turns: ReaderTurns::new(&client, API, "", FairConnection::new()),
            client,
            agent,
            node: Arc::new(node),
            queries: Mutex::default(),
            encoded: AtomicU64::new(0),
        }
    }

    /// With a caller, the answer has only what that caller may read.
    pub(crate) fn share(&self, query: &Query, caller: Option<&Caller>) -> Share<'_> {
        let question = (query.clone(), caller.cloned());
        let mut queries = lock(&self.queries);
        let (cache, requests) = queries.entry(question.clone()).or_default();
        *requests += 1;
        Share { answers: self, question, topic: query.topic(), cache: cache.clone() }
    }

    pub(crate) async fn encode(
        &self,
        Selection { bytes, is_slow, encode }: Selection,
    ) -> Result<Bytes, ConsulError> {
        let mut reservation = self.replies.reservation();
        if bytes > SMALL_BYTES {
            reservation.wait_for(bytes, MEMORY_WITHIN).await?;
        }
        self.encoded.fetch_add(1, Relaxed);
        let work = move || {
            let mut bytes = encode();
            bytes.shrink_to_fit();
            reservation.force(if bytes.len() > SMALL_BYTES { bytes.len() } else { 0 });
            guarded(bytes.into(), Box::new(reservation))
        };
        if bytes <= SHORT_BYTES && !is_slow {
            return Ok(work());
        }
        let readers = self.client.readers();
        Ok(readers.run((self.turns.next().await, readers.begin_to_read().await?), work).await?)
    }
}

impl Share<'_> {
    /// The query's index now.
    pub(crate) fn index(&self) -> u64 {
        self.answers.agent.read(|view| self.index_in(view))
    }

    /// The query's answer now.
    pub(crate) async fn answer(&self) -> Result<Answer, ConsulError> {
        let needed = self.index();
        let mut cached = self.cache.answer.lock().await;
        let (agent, (query, caller)) = (&self.answers.agent, &self.question);
        let version = caller.as_ref().map(|_| agent.table().version());
        if let Some(answer) =
            cached.as_ref().filter(|it| it.index >= needed && it.filtered_at == version)
        {
            return Ok(answer.clone());
        }
        // The new answer may need the memory of the old one.
        *cached = None;
        let (index, selection) = agent.read(|view| {
            // The users are at least as new as the view, so the answer has nothing that was written after a revocation.
            let rights = caller.as_ref().map(|it| it.rights(agent)).transpose()?;
            Ok::<_, ConsulError>((
                self.index_in(view),
                select(view, &self.answers.node, query, rights.as_ref()),
            ))
        })?;
        let body = match selection {
            Some(selection) => Some(self.answers.encode(selection).await?),
            None => None,
        };
        if body.as_ref().is_some_and(|body| body.len() > SMALL_BYTES) {
            let (cache, replies) = (Arc::downgrade(&self.cache), self.answers.replies.clone());
            tokio::spawn(evict_in_shortage(cache, index, replies));
        }
        Ok(cached.insert(Answer { index, body, filtered_at: version }).clone())
    }

    fn index_in(&self, view: &View) -> u64 {
        let mut known = lock(&self.cache.index);
        if known.0 != view.revision() {
            *known = (view.revision(), view.index(&self.topic).0.cast_unsigned());
        }
        known.1
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        let mut queries = lock(&self.answers.queries);
        if let Some((_, requests)) = queries.get_mut(&self.question) {
            *requests -= 1;
            if *requests == 0 {
                queries.remove(&self.question);
            }
        }
    }
}

/// Drops a cached answer when memory is short. Blocking queries would keep it for minutes.
async fn evict_in_shortage(cache: Weak<Cache>, index: u64, replies: Arc<MemoryPool>) {
    loop {
        tokio::time::sleep(CHECK_MEMORY_EVERY).await;
        let Some(cache) = cache.upgrade() else { return };
        let mut cached = cache.answer.lock().await;
        cached.take_if(|answer| answer.index == index && replies.is_short());
        if cached.as_ref().is_none_or(|answer| answer.index != index) {
            return;
        }
    }
}

//! Fetch sessions (KIP-227): a client names only the partitions whose position has changed, and is told only of those with news.
//!
//! A session is a filter around a whole fetch: [`FetchSession::complete`] adds the unnamed partitions to the request, and
//! [`FetchSession::shorten`] removes the unchanged ones from the response. So each fetch checks the rights for all partitions.
//!
//! A connection has at most one session, which ends with it. So no other client can use or evict a session. A client whose
//! session is gone or was not granted names all partitions again.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_core::SortedMap;
use quorate_frontend::memory::{MemoryPool, Reservation};
use quorate_kafka_wire::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use quorate_kafka_wire::{ErrorCode, Uuid};

/// The epochs of the requests that name all partitions.
const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;
/// A completed request may name a topic for each partition, and must stay within the items of a request.
const PARTITIONS_MAX: usize = 1 << 14;
/// The memory of a partition in a half-empty run of the map, without its topic's name, and the map's spare room.
const PARTITION_BYTES: usize = 2 * size_of::<(PartitionKey, SessionPartition)>();
const SESSION_BYTES: usize = 6 * PARTITION_BYTES;
/// No topic has a longer name.
const NAME_BYTES_MAX: usize = 249;

/// Ids differ between connections, so a request with the id from an earlier connection finds no session.
static OPENED: AtomicU32 = AtomicU32::new(0);

/// A topic's name and id, one of which is empty, and the partition's number.
type PartitionKey = (String, Uuid, i32);

/// The client of a session.
#[derive(Clone, Default)]
pub(super) struct SessionOwner {
    /// While authentication is off, a connection may log in after its first fetch.
    pub(super) user: Option<String>,
    pub(super) has_topic_ids: bool,
}

/// The partitions that a client fetches.
pub(super) struct FetchSession {
    id: i32,
    /// The epoch of the last request.
    epoch: i32,
    owner: SessionOwner,
    partitions: SortedMap<PartitionKey, SessionPartition>,
    last_turn: u64,
    memory: Reservation,
}

#[derive(Default)]
struct SessionPartition {
    wanted: FetchPartition,
    /// Its place in the queue for the bytes of a response.
    turn: u64,
    /// The start, the last stable offset and the end that the client knows.
    told: Option<[i64; 3]>,
}

impl FetchSession {
    /// Opens, continues or closes a connection's session, and makes the request name all partitions. Returns whether the
    /// request belongs to the session.
    pub(super) fn complete(
        current: &mut Option<Self>,
        request: &mut FetchRequest,
        owner: SessionOwner,
        pool: &Arc<MemoryPool>,
    ) -> Result<bool, ErrorCode> {
        match request.session_epoch {
            CLOSING_EPOCH => {
                current.take_if(|it| it.id == request.session_id);
                return Ok(false);
            }
            OPENING_EPOCH => {
                *current = Some(FetchSession::new(owner, pool));
                current.take_if(|it| !it.update(request));
                return Ok(current.is_some());
            }
            _ => {}
        }
        let session = current
            .as_mut()
            .filter(|it| it.id == request.session_id && it.owner.user == owner.user)
            .ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if request.session_epoch != session.epoch.checked_add(1).unwrap_or(1) {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.owner.has_topic_ids != owner.has_topic_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        if !session.update(request) {
            *current = None;
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        request.topics = session.queue();
        current.take_if(|it| it.partitions.is_empty());
        Ok(current.is_some())
    }

    /// Removes the partitions without news from a response. Those with records go to the end of the queue, so none starves.
    pub(super) fn shorten(&mut self, response: &mut FetchResponse) {
        response.session_id = self.id;
        for topic in &mut response.responses {
            let mut key = (topic.topic.clone(), topic.topic_id, 0);
            topic.partitions.retain(|data| {
                key.2 = data.partition_index;
                let Some(known) = self.partitions.get_mut(&key) else { return true };
                let has_records = data.records.as_ref().is_some_and(|it| !it.is_empty());
                if has_records {
                    self.last_turn += 1;
                    known.turn = self.last_turn;
                }
                let is_served = !data.error_code.is_error() && data.preferred_read_replica < 0;
                let offsets = [data.log_start_offset, data.last_stable_offset, data.high_watermark];
                let before = std::mem::replace(&mut known.told, is_served.then_some(offsets));
                has_records || !is_served || before != known.told
            });
        }
        response.responses.retain(|topic| !topic.partitions.is_empty());
    }

    fn new(owner: SessionOwner, pool: &Arc<MemoryPool>) -> Self {
        let id = 1 + (OPENED.fetch_add(1, Ordering::Relaxed) % i32::MAX as u32) as i32;
        let (partitions, memory) = (SortedMap::new(), pool.reservation());
        FetchSession { id, epoch: OPENING_EPOCH, owner, partitions, last_turn: 0, memory }
    }

    /// Takes the changes in a request. False if the session has become too large, and must be dropped.
    fn update(&mut self, request: &FetchRequest) -> bool {
        self.epoch = request.session_epoch;
        if request.topics.iter().any(|it| it.topic.len() > NAME_BYTES_MAX) {
            return false;
        }
        for topic in &request.topics {
            for wanted in &topic.partitions {
                self.last_turn += 1;
                let key = (topic.topic.clone(), topic.topic_id, wanted.partition);
                let new = SessionPartition { turn: self.last_turn, ..Default::default() };
                self.partitions.entry(key).or_insert(new).wanted = wanted.clone();
            }
        }
        for topic in &request.forgotten_topics_data {
            let mut key = (topic.topic.clone(), topic.topic_id, 0);
            for number in &topic.partitions {
                key.2 = *number;
                self.partitions.remove(&key);
            }
        }
        let sizes = self.partitions.keys().map(|(name, ..)| PARTITION_BYTES + name.len());
        let bytes = SESSION_BYTES + sizes.sum::<usize>();
        self.memory.shrink_to(bytes);
        self.partitions.len() <= PARTITIONS_MAX && self.memory.grow_if_ample(bytes)
    }

    /// All partitions in the order of their turns.
    fn queue(&self) -> Vec<FetchTopic> {
        let mut all = Vec::from_iter(&self.partitions);
        all.sort_unstable_by_key(|(_, it)| it.turn);
        let runs = all.chunk_by(|(one, _), (other, _)| one.0 == other.0 && one.1 == other.1);
        Vec::from_iter(runs.map(|run| {
            let (topic, topic_id, _) = run[0].0.clone();
            let partitions = run.iter().map(|(_, it)| it.wanted.clone()).collect();
            FetchTopic { topic, topic_id, partitions }
        }))
    }
}

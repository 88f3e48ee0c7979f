//! Root's state machine: an etcd store, and the answers that wait for it.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::RequestId;
use quorate_engine::snapshot::Reader;
use quorate_engine::{AnyEngine, BatchNumber, EngineError};
use quorate_kv::auth::{Principal, rotation};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, CompactResponse, Query, Response, Revision};
use quorate_kv::reserved;
use quorate_kv::store::snapshot::{SnapshotContents, SnapshotWriter};
use quorate_kv::store::{Allowance, Answered, Applied, Read, Store};
use quorate_kv::wire::{self, WireError};
use quorate_multiraft::model::{Committed, Digest, EngineState, StateMachine, Stop, joined_digest};
use quorate_raft::{Entry, Raft};

use crate::directory::DecodedDirectory;
use crate::error::Error;
use crate::expiries::Expiries;
use crate::long_read::{LongAnswer, LongRead};
use crate::requests::{concerns_keys, reads_keys};
use crate::stats::Stats;
use crate::storage;
use crate::{Answer, Config, KeyOperation, KeyRequest, levels};

pub(crate) struct State {
    config: Arc<Config>,
    pub(crate) store: Store,
    pub(crate) directory: DecodedDirectory,
    pub(crate) stats: Stats,
    pub(crate) expiries: Expiries,
    /// Compactions whose answer waits until their garbage is gone, in the order of the log.
    compactions: VecDeque<(Revision, RequestId, Answer)>,
    /// Whether one was applied in this step.
    pub(crate) has_compacted: bool,
    /// Commands whose long answers are read from a view at the end of the batch, each with the term.
    unread: Vec<(RequestId, u64, Applied)>,
    /// The answers of both kinds that are due.
    pub(crate) late_answers: Vec<(RequestId, Answer)>,
}

impl State {
    pub(crate) fn new(store: Store, config: Arc<Config>) -> Self {
        State {
            config,
            directory: DecodedDirectory::of(&store),
            store,
            stats: Stats::default(),
            expiries: Expiries::default(),
            compactions: VecDeque::new(),
            has_compacted: false,
            unread: Vec::new(),
            late_answers: Vec::new(),
        }
    }

    /// Takes a step in removing what compactions have put out of reach. Returns whether the next step is to be taken soon:
    /// there is more to remove, or a compaction waits for watches to be told of their changes.
    pub(crate) fn collect_garbage(&mut self) -> Result<bool, EngineError> {
        let has_more = self.store.collect_garbage(self.config.collected_at_once);
        self.stats.count_keys_of_leases(self.store.take_lease_keys_deleted());
        self.answer_compactions(self.store.collected());
        Ok(has_more? || !self.compactions.is_empty())
    }

    fn answer_compactions(&mut self, upto: Revision) {
        while let Some((_, id, answer)) = self.compactions.pop_front_if(|(at, ..)| *at <= upto) {
            self.late_answers.push((id, answer));
        }
    }

    /// The reads of a transaction are executed only if a client awaits the answer here.
    fn execute(
        &mut self,
        user: Option<&Principal>,
        command: &Command,
        entry: &Committed<'_>,
    ) -> Result<Result<Applied, StoreError>, WireError> {
        Ok(match command {
            Command::Tick(tick) => self.apply_tick(tick, entry.term).map(Applied::whole),
            Command::RaiseLevel(raise) if !levels::is_known_to_all(&self.config, raise, entry) => {
                Ok(Applied::whole(Response::Ticked))
            }
            Command::RaiseLevel(raise) => {
                let (level, known) = (raise.level, self.config.level);
                if level > known && !self.config.mutants().has("goes_on_behind_newer_level") {
                    return Err(WireError::NewerLevel { level, known });
                }
                if self.store.level() < rotation::LEVEL
                    && level >= rotation::LEVEL
                    && self.directory.current.catalog().has_had_plain_archive()
                {
                    self.store.note_archived_key();
                }
                self.change(|store, next| store.apply_within(command, next, None))
            }
            // Its node notes it in the directory, and it is made once the feeds have passed its revision.
            Command::Compact(compact) if self.is_held_by_feeds(compact.revision) => {
                let response =
                    Response::Compact(CompactResponse { revision: self.store.revision() });
                self.store.authorize(user, command).map(|()| Applied::whole(response))
            }
            Command::CompactPrefix(revision) => {
                self.store.authorize(user, command).and_then(|()| {
                    let allowed = Command::CompactPrefix(self.prefix_hold().min(*revision));
                    self.change(|store, next| store.apply_within(&allowed, next, None))
                })
            }
            // Permission is decided here: by all entries before this one, and by none after it.
            _ => self.store.authorize(user, command).and_then(|()| {
                let reads = entry.id.map(|_| Allowance::SHORT);
                self.change(|store, next| store.apply_within(command, next, reads))
            }),
        })
    }

    /// Whether a valid compaction would drop changes that a feed has not delivered.
    fn is_held_by_feeds(&self, revision: Revision) -> bool {
        self.store.compact_revision() < revision
            && revision <= self.store.revision()
            && self.directory.current.history_hold().is_some_and(|hold| hold < revision.0)
            && !self.config.mutants().has("compacts_past_a_feed")
    }

    /// The revision up to which the feeds of reserved keys have delivered.
    fn prefix_hold(&self) -> Revision {
        let directory = &self.directory.current;
        if directory.version != self.store.directory_version() {
            return Revision(0);
        }
        let holds = directory.history_holds().filter(|(prefix, _)| reserved::meets_prefix(prefix));
        holds.map(|(_, revision)| Revision(revision)).min().unwrap_or(Revision::LAST)
    }

    /// Where a revision comes from is decided here, and only here: it is counted, also for the writes of shards.
    pub(crate) fn change(
        &mut self,
        change: impl FnOnce(&mut Store, Revision) -> Result<Applied, StoreError>,
    ) -> Result<Applied, StoreError> {
        let next = self.store.revision().next();
        let keys_before = self.store.live_keys();
        let done = change(&mut self.store, next)?;
        self.stats.count(&done.response, keys_before.saturating_sub(self.store.live_keys()));
        Ok(done)
    }

    /// Checks the permission for a query, and answers it. A query that takes long is returned for another thread.
    pub(crate) fn answer(&mut self, user: Option<&Principal>, query: &Query, term: u64) -> Answer {
        let done = |response| Answer::Done { term, outcome: Ok(response) };
        let answer = self.store.authorize_query(user, query).and_then(|()| {
            Ok(match query {
                Query::Range(range) => match self.store.read(range, Allowance::SHORT)? {
                    Read::Answer(answer) => done(Response::Range(answer)),
                    Read::Prepared(range) => Answer::LongRead(LongRead::new(term, *range)),
                },
                _ => match self.store.answer(query, Allowance::SHORT)? {
                    Answered::Now(answer) => done(answer),
                    Answered::Later(answer) => Answer::LongAnswer(LongAnswer::new(term, answer)),
                },
            })
        });
        match &answer {
            Ok(Answer::Done { outcome: Ok(response), .. }) => self.stats.count(response, 0),
            Ok(_) => self.stats.count_long_read(),
            Err(_) => {}
        }
        answer.unwrap_or_else(|error| Answer::Done { term, outcome: Err(error.into()) })
    }
}

impl StateMachine for State {
    type Query = (Option<Principal>, Query);
    /// None if the answer comes [late](State::late_answers), or is not awaited.
    type Reply = Option<Answer>;

    fn apply(&mut self, entry: Committed<'_>) -> Result<Option<Answer>, Stop> {
        let unknown = |error: WireError| Stop::Unknown(error.to_string());
        let (user, command) = match wire::decode_with_principal(entry.payload.clone()) {
            Err(_) if self.config.mutants().has("skips_unknown_command") => return Ok(None),
            decoded => decoded.map_err(unknown)?,
        };
        if self.store.ledger().is_some() && concerns_keys(&command) {
            // It was proposed before its node knew of the shards.
            let operation = KeyOperation::Command(command);
            return Ok(Some(Answer::ForShards(KeyRequest { user, operation })));
        }
        let term = entry.raft.term().0;
        if matches!(&command, Command::RecordPoints(it) if it.term != entry.term.0) {
            return Ok(Some(Answer::Done { term, outcome: Err(Error::NotLeader) }));
        }
        let executed = self.execute(user.as_ref(), &command, &entry);
        self.directory.follow(&self.store, &command);
        let applied = match executed.map_err(unknown)? {
            Ok(applied) => applied,
            Err(StoreError::Storage(error)) => return Err(error.into()),
            Err(error) => return Ok(Some(Answer::Done { term, outcome: Err(error.into()) })),
        };
        self.has_compacted |= matches!(command, Command::Compact(_) | Command::CompactPrefix(_));
        self.expiries.note(&self.config, entry.raft, &command, &applied.response);
        let Some(id) = entry.id else { return Ok(None) };
        if !applied.is_whole() {
            self.unread.push((id, term, applied));
            return Ok(None);
        }
        let answer = Answer::Done { term, outcome: Ok(applied.response) };
        if matches!(command, Command::Compact(it) if it.physical) && self.store.has_garbage() {
            self.compactions.push_back((self.store.compact_revision(), id, answer));
            return Ok(None);
        }
        Ok(Some(answer))
    }

    fn query(
        &mut self,
        (user, query): &Self::Query,
        raft: &Raft,
    ) -> Result<Option<Answer>, EngineError> {
        if self.store.ledger().is_some() && reads_keys(query) {
            // The keys went into shards while it waited.
            let operation = KeyOperation::Query { query: query.clone(), serializable: false };
            return Ok(Some(Answer::ForShards(KeyRequest { user: user.clone(), operation })));
        }
        match self.answer(user.as_ref(), query, raft.term().0) {
            Answer::Done { outcome: Err(Error::Store(StoreError::Storage(error))), .. } => {
                Err(error)
            }
            answer => Ok(Some(answer)),
        }
    }

    /// With a ledger, the shards wait for root's entries.
    fn may_defer(&self, payload: &[u8]) -> bool {
        self.store.ledger().is_none() && wire::is_plain_write(payload)
    }

    fn prefetch(&self, entries: &[Entry]) {
        self.store.prefetch(&mut entries.iter().filter_map(|it| wire::key_of_put(&it.payload)));
    }

    fn has_garbage(&self) -> bool {
        self.store.has_garbage()
    }

    fn archive_digest(&mut self) -> Digest {
        // With a ledger, root has at most old copies of the shards' keys, and no restore reads those.
        let keys = self.store.ledger().is_none().then(|| self.digest());
        joined_digest(Box::new(self.store.prepare_records_digest()), keys)
    }
}

impl EngineState for State {
    type Contents = SnapshotContents;

    fn engine(&self) -> &AnyEngine {
        self.store.engine()
    }

    fn engine_mut(&mut self) -> &mut AnyEngine {
        self.store.engine_mut()
    }

    fn marker(&self) -> &[u8] {
        self.store.applied()
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        let batch = match marker {
            Some(marker) => self.store.commit_with(marker),
            None => self.store.commit(),
        };
        for (id, term, applied) in self.unread.drain(..) {
            let answer = LongAnswer::new(term, self.store.prepare_rest(applied));
            self.late_answers.push((id, Answer::LongAnswer(answer)));
        }
        batch
    }

    fn digest(&mut self) -> Digest {
        storage::digest(&mut self.store)
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<Reader, EngineError> {
        self.store.snapshot(chunk_bytes)
    }

    fn new_contents(&self) -> SnapshotContents {
        storage::new_contents(&self.config)
    }

    fn install(&mut self, import: SnapshotWriter) -> Result<bool, EngineError> {
        let is_installed = self.store.adopt(import).is_ok();
        if is_installed {
            self.directory = DecodedDirectory::of(&self.store);
            self.expiries.forget();
            self.answer_compactions(Revision::LAST);
        }
        Ok(is_installed)
    }
}

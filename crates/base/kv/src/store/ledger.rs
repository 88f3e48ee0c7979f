//! Root's part of a sharded keyspace: the ledger of recent commits, which gives each write its revision.
//!
//! A write was evaluated at some revision, without locks. It is committed if no commit since then has changed what it
//! assumes. So it has the same effect as if it had been evaluated here, and the order of revisions is a serial order.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `n` | [`Head`] | there from the first shards on |
//! | `o` revision | [`Commit`], without what it assumes | a commit that is recent, or that a shard has yet to apply |
//! | `nf` lease | a footprint | where the keys of a lease may be: see `footprints.rs`. Since level 12 |
//! | `nq` place | [`Reservation`](crate::ledger::Reservation) | see `reservations.rs`. Since level 12 |
//!
//! # Invariants
//! - Every commit above the floor is here. One below it is here as long as one of its shards may lack it.
//! - A commit names only shards that were live at its revision.
//! - Root's own keys do not change from the first shards on. They are removed in steps once these have their copies.

mod batch;
mod conflicts;
mod footprints;
mod recent;
mod reservations;

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use super::Store;
use super::arena::Arena;
use super::layout::{damaged, is_live};
use super::map::Map;
use super::write::Step;
use crate::error::Error;
use crate::ledger::{
    BATCHES, Commit, Due, Forget, LedgerCommand, Position, RECOVERY_MARGIN, Route,
};
use crate::request::{LeaseId, Response, Revision};
pub use footprints::FOOTPRINT_SPANS;
use footprints::Footprints;
use recent::Recent;
use reservations::Reservations;

const HEAD_KEY: &[u8] = b"n";
const COMMIT: u8 = b'o';

/// The families that hold keys, their versions, changes and bindings, in order.
const FAMILIES_OF_KEYS: [u8; 4] = *b"bhkr";

#[derive(Clone, PartialEq, Message)]
struct Head {
    /// The revision of root when the first shards began.
    #[prost(int64, tag = "1")]
    since: i64,
    #[prost(int64, tag = "2")]
    floor: i64,
    /// As [`Ledger::last`] was when this was written.
    #[prost(message, repeated, tag = "3")]
    last: Vec<Position>,
    #[prost(uint32, repeated, tag = "4")]
    live: Vec<u32>,
    #[prost(bool, tag = "5")]
    keeps_keys: bool,
    /// The revision of the last recovery since level 12.
    #[prost(int64, tag = "6")]
    recovered_at: i64,
}

/// The ledger, as the engine has it too.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    since: Revision,
    floor: Revision,
    last: SortedMap<u32, Revision>,
    live: SortedSet<u32>,
    keeps_keys: bool,
    commits: SortedMap<Revision, Commit>,
    /// The revisions of each shard's commits, in order.
    by_shard: SortedMap<u32, VecDeque<Revision>>,
    recent: Recent,
    examined: u64,
    reservations: Reservations,
    footprints: Footprints,
    /// Where the removal of root's own keys goes on; none when it is over. It begins again at each start.
    purged_below: Option<Bytes>,
}

impl Ledger {
    /// The revision of root when the first shards began.
    pub fn since(&self) -> Revision {
        self.since
    }

    /// A write that was evaluated below this revision is not committed any more.
    pub fn floor(&self) -> Revision {
        self.floor
    }

    /// The revision of a shard's last commit, or of its birth. A replica that is settled to it knows all of the shard's past.
    pub fn last(&self, shard: u32) -> Option<Revision> {
        self.last.get(&shard).copied()
    }

    /// Whether a shard takes writes.
    pub fn is_live(&self, shard: u32) -> bool {
        self.live.contains(&shard)
    }

    /// Whether a route would change nothing in this ledger.
    pub fn has_route(&self, route: &Route) -> bool {
        let all: SortedSet<&u32> = route.live.iter().chain(&route.retired).collect();
        self.keeps_keys == route.keeps_keys
            && self.live == route.live.iter().copied().collect()
            && self.last.keys().eq(all)
    }

    /// How many commits it has not forgotten yet.
    pub fn commit_count(&self) -> usize {
        self.commits.len()
    }

    /// The commits from a revision on, in order. Only those above the floor are all here.
    pub fn commits_from(&self, from: Revision) -> impl Iterator<Item = (Revision, &Commit)> {
        self.commits.range(from..).map(|(revision, commit)| (*revision, commit))
    }

    /// The commits of a shard after a revision, in order.
    pub fn commits_of(
        &self,
        shard: u32,
        after: Revision,
    ) -> impl Iterator<Item = (Revision, &Commit)> {
        let all = self.by_shard.get(&shard).into_iter();
        let revisions =
            all.flat_map(move |all| all.range(all.partition_point(|it| *it <= after)..));
        revisions.filter_map(|revision| Some((*revision, self.commits.get(revision)?)))
    }

    /// The same, as the shard is told of them.
    pub fn due(&self, shard: u32, after: Revision) -> impl Iterator<Item = Due> {
        self.commits_of(shard, after).map(|(revision, commit)| Due {
            revision: revision.0,
            id: commit.id.clone(),
            ended_lease: commit.ending.as_ref().map(|ending| ending.lease),
        })
    }

    /// Whether it holds no commit.
    pub fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    /// Whether root has keys of its own that may go.
    pub(super) fn is_purging(&self) -> bool {
        !self.keeps_keys && self.purged_below.is_some()
    }

    /// Whether a key of the map is the ledger's.
    pub(super) fn hold(raw: &[u8]) -> bool {
        raw.starts_with(HEAD_KEY) || raw.first() == Some(&COMMIT)
    }

    /// That in a map; none if the keyspace is not sharded.
    pub(super) fn read(map: Map<'_>) -> Result<Option<Self>, EngineError> {
        let Some(head) = map.get(HEAD_KEY)? else { return Ok(None) };
        let head = Head::decode(head).map_err(malformed)?;
        let mut ledger = Ledger {
            since: Revision(head.since),
            floor: Revision(head.floor),
            last: head.last.iter().map(|it| (it.shard, Revision(it.revision))).collect(),
            live: head.live.into_iter().collect(),
            keeps_keys: head.keeps_keys,
            purged_below: Some(Bytes::new()),
            reservations: Reservations::read(map)?,
            footprints: Footprints::read(map, Revision(head.recovered_at))?,
            ..Ledger::default()
        };
        let family = |byte: u8| Bytes::copy_from_slice(&[byte]);
        for pair in map.scan((Bound::Included(family(COMMIT)), Bound::Excluded(family(COMMIT + 1))))
        {
            let (raw, record) = pair?;
            let revision = (&raw[1..]).try_get_i64();
            let revision = revision.map_err(|_| damaged("the ledger", "a key is cut short"))?;
            ledger.add(Revision(revision), Commit::decode(&record[..]).map_err(malformed)?);
        }
        Ok(Some(ledger))
    }

    fn add(&mut self, revision: Revision, commit: Commit) {
        for shard in &commit.shards {
            let revisions = self.by_shard.entry(*shard).or_default();
            if revisions.back() != Some(&revision) {
                revisions.push_back(revision);
            }
            self.last.entry(*shard).and_modify(|last| *last = revision.max(*last));
        }
        self.recent.add(revision, &commit);
        self.commits.insert(revision, commit);
    }

    fn head(&self) -> Bytes {
        let last =
            self.last.iter().map(|(shard, last)| Position { shard: *shard, revision: last.0 });
        let head = Head {
            since: self.since.0,
            floor: self.floor.0,
            last: last.collect(),
            live: self.live.iter().copied().collect(),
            keeps_keys: self.keeps_keys,
            recovered_at: self.footprints.recovered_at.0,
        };
        head.encode_to_vec().into()
    }
}

fn malformed(error: prost::DecodeError) -> EngineError {
    damaged("the ledger", error.to_string())
}

/// A copy that does not keep the entry of a message in memory, and its record.
fn stored<M: Message + Default>(message: &M) -> (M, Bytes) {
    let record = Bytes::from(message.encode_to_vec());
    (M::decode(record.clone()).expect("it was encoded just now"), record)
}

/// The key of a record in one of the tables that follow the head.
fn table_key(table: u8, id: [u8; 8]) -> Bytes {
    [HEAD_KEY, &[table], &id].concat().into()
}

/// The records of such a table, each with its id.
fn table_records<M: Message + Default>(
    map: Map<'_>,
    table: u8,
) -> Result<Vec<([u8; 8], M)>, EngineError> {
    let (first, last) = (table_key(table, [0; 8]), table_key(table, [u8::MAX; 8]));
    let records = map.scan((Bound::Included(first), Bound::Included(last))).map(|pair| {
        let (raw, record) = pair?;
        let id = raw.last_chunk().ok_or_else(|| damaged("the ledger", "a key is cut short"))?;
        Ok((*id, M::decode(&record[..]).map_err(malformed)?))
    });
    records.collect()
}

fn commit_key(arena: &mut Arena, revision: Revision) -> Bytes {
    arena.lay(1 + size_of::<Revision>(), |raw| {
        raw.put_u8(COMMIT);
        raw.put_i64(revision.0);
    })
}

impl Store {
    /// The ledger, if the keys are in shards. Then this store's own keys must not be read or written.
    pub fn ledger(&self) -> Option<&Ledger> {
        self.ledger.as_ref()
    }

    /// The oldest revision that the shards keep. It follows a compaction at the pace of the floor, so that a write can still read
    /// its answer, and a watch that keeps up its changes.
    pub fn kept_revision(&self) -> Revision {
        self.ledger.as_ref().map_or(self.meta.compacted, |it| it.floor.min(self.meta.compacted))
    }

    pub(super) fn change_ledger(
        &mut self,
        command: &LedgerCommand,
        step: &mut Step,
    ) -> Result<Response, Error> {
        match command {
            LedgerCommand::Route(route) => self.route(route, step)?,
            LedgerCommand::Commit(commit) => return self.commit_write(commit, step),
            LedgerCommand::Forget(forget) => self.forget(forget),
            LedgerCommand::Batch(_) => unreachable!("a batch is not applied as one step"),
        }
        Ok(Response::Ticked)
    }

    fn route(&mut self, route: &Route, step: &mut Step) -> Result<(), Error> {
        self.set_directory(route.version, &route.directory, &route.records)?;
        if route.is_recovery {
            step.skip(RECOVERY_MARGIN);
        }
        let now = step.now();
        let ledger = self.ledger.get_or_insert_with(|| Ledger {
            since: now,
            floor: now,
            purged_below: Some(Bytes::new()),
            ..Ledger::default()
        });
        let shards = route.live.iter().chain(&route.retired);
        ledger.last = shards.map(|shard| (*shard, ledger.last(*shard).unwrap_or(now))).collect();
        ledger.live = route.live.iter().copied().collect();
        ledger.keeps_keys = route.keeps_keys;
        if route.is_recovery {
            // What a watch was told, or a write has evaluated, may be among the lost commits.
            (ledger.floor, self.meta.compacted) = (now, now);
            if self.meta.level >= BATCHES && !self.mutants.has("keeps_footprints_in_a_recovery") {
                ledger.footprints.recovered_at = now;
            }
        }
        self.pending.set(Bytes::from_static(HEAD_KEY), Some(ledger.head()));
        Ok(())
    }

    fn commit_write(&mut self, commit: &Commit, step: &mut Step) -> Result<Response, Error> {
        if !self.still_holds(commit) {
            return Err(Error::Conflict);
        }
        let made = if commit.writes.is_empty() { step.now() } else { step.take_place().revision };
        self.record(commit, made);
        Ok(Response::Committed(made))
    }

    /// Enters a commit that holds. If it writes, it has this revision.
    fn record(&mut self, commit: &Commit, revision: Revision) {
        if let Some(ending) = &commit.ending {
            self.drop_lease(LeaseId(ending.lease));
        }
        let Some(ledger) = self.ledger.as_mut().filter(|_| !commit.writes.is_empty()) else {
            return;
        };
        if self.meta.level >= BATCHES && !self.mutants.has("leaves_keys_out_of_footprints") {
            ledger.footprints.note(commit, &mut self.pending);
        }
        let (unchanged, present) = (Vec::new(), Vec::new());
        let (kept, record) = match (&commit.unchanged[..], &commit.present[..], &commit.needs) {
            ([], [], None) => stored(commit),
            _ => stored(&Commit { unchanged, present, needs: None, ..commit.clone() }),
        };
        self.pending.set(commit_key(&mut self.arena, revision), Some(record));
        ledger.add(revision, kept);
    }

    /// Whether all that a commit assumes is true now.
    fn still_holds(&mut self, commit: &Commit) -> bool {
        let Some(ledger) = &self.ledger else { return false };
        let is_recent =
            Revision(commit.seen) >= ledger.floor || self.mutants.has("commits_below_the_floor");
        let is_routed = commit.shards.iter().all(|shard| ledger.is_live(*shard))
            || self.mutants.has("commits_to_a_retired_shard");
        let mut leases = commit.writes.iter().filter_map(|write| write.lease);
        let has_leases = leases.all(|lease| self.lease_exists(LeaseId(lease)))
            || self.mutants.has("binds_to_an_ended_lease");
        let may_end = commit.ending.as_ref().is_none_or(|ending| {
            self.is_lease_over(LeaseId(ending.lease)).is_some_and(|over| over || !ending.is_expiry)
        });
        // Needs were judged before, by `Store::authorize`.
        let is_permitted = commit.auth_version == self.auth.version()
            || commit.needs.is_some()
            || self.mutants.has("commits_by_revoked_permissions");
        let is_valid = is_recent && is_routed && has_leases && may_end && is_permitted;
        is_valid
            && (self.ledger.as_mut().is_some_and(|ledger| !ledger.has_conflict(commit))
                || self.mutants.has("commits_despite_conflicts"))
    }

    fn forget(&mut self, forget: &Forget) {
        let Some(ledger) = &mut self.ledger else { return };
        let floor = Revision(forget.floor).min(self.meta.revision);
        let is_heeded = !self.mutants.has("raises_the_floor_under_a_reservation");
        let held = if is_heeded { ledger.reservations.floor() } else { floor };
        ledger.floor = ledger.floor.max(floor.min(held));
        ledger.recent.forget(ledger.floor);
        let applied: SortedMap<u32, i64> =
            forget.applied.iter().map(|it| (it.shard, it.revision)).collect::<SortedMap<_, _>>();
        let is_careless = self.mutants.has("forgets_unapplied_commits");
        let Ledger { commits, by_shard, last, floor, .. } = ledger;
        let is_applied = |revision: &Revision, commit: &mut Commit| {
            let has = |shard| applied.get(shard).is_some_and(|applied| *applied >= revision.0);
            commit.shards.iter().all(|shard| has(shard) || !last.contains_key(shard)) || is_careless
        };
        let mut forgotten = Vec::new();
        for (revision, _) in commits.extract_if(..=*floor, is_applied) {
            forgotten.push(revision);
            self.pending.set(commit_key(&mut self.arena, revision), None);
        }
        by_shard.retain(|_, revisions| {
            revisions.retain(|it| it > floor || forgotten.binary_search(it).is_err());
            !revisions.is_empty()
        });
        self.pending.set(Bytes::from_static(HEAD_KEY), Some(ledger.head()));
    }

    /// Removes so many records of the keys that root had before its shards. Returns whether there are more.
    pub(super) fn purge(&mut self, records_max: usize) -> Result<bool, EngineError> {
        let ledger = self.ledger.as_ref().filter(|ledger| ledger.is_purging());
        let Some(from) = ledger.and_then(|ledger| ledger.purged_below.clone()) else {
            return Ok(false);
        };
        self.commit();
        let families = FAMILIES_OF_KEYS.into_iter().filter(|family| from.first() <= Some(family));
        let records = families.flat_map(|family| {
            let start = from.clone().max(Bytes::copy_from_slice(&[family]));
            let end = Bytes::copy_from_slice(&[family + 1]);
            self.map().scan((Bound::Included(start), Bound::Excluded(end)))
        });
        let doomed: Vec<_> = records.take(records_max).collect::<Result<_, _>>()?;
        let next = doomed.last().map(|(raw, _)| raw.clone());
        for (raw, _) in doomed {
            self.meta.live_keys -= u64::from(is_live(&raw));
            self.batch.delete(raw);
        }
        self.meta.bytes = 0;
        self.is_meta_stale = true;
        self.commit();
        let has_more = next.is_some();
        if let Some(ledger) = &mut self.ledger {
            ledger.purged_below = next;
        }
        Ok(has_more)
    }
}

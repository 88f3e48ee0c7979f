//! The leader revokes a lease when its time is over, with the same entry as a client would. So this needs no feature level.
//!
//! The lease clock (`leases.rs`) must allow for the slowest tick, and ends a lease a second late. But the leader knows when it
//! has applied each grant and renewal, which was after the client asked for it. From then on it counts the time to live.
//!
//! A revocation has no condition, and an acknowledged renewal must not come before it in the log. So the leader looks at all
//! entries that it has yet to apply, and [puts the revocation right behind them](Raft::propose_in_place). No other leader
//! proposes it again. By log matching, it is committed behind exactly these entries or not at all.
//!
//! The notes are only in memory, and each lease gets one attempt. The lease clock ends the leases that are left: for example,
//! those that were last renewed under another leader.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{RequestId, SortedMap, SortedSet};
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::request::{Command, LeaseId, Response};
use quorate_kv::store::Store;
use quorate_kv::wire;
use quorate_multiraft::Context;
use quorate_raft::{Index, Raft, Term};

use crate::{Config, ENDED_PER_TICK, OWN_REQUESTS, Root};

/// When the leases are over that were granted or renewed while this replica has led.
#[derive(Debug, Default)]
pub(crate) struct Expiries {
    /// The term that the notes are of.
    term: Term,
    /// The time that was counted for leases.
    now: Duration,
    due: SortedMap<LeaseId, Duration>,
    by_due: SortedSet<(Duration, LeaseId)>,
    /// The leases whose time is over, and that no entry up to `searched` renews.
    overdue: SortedSet<LeaseId>,
    searched: Index,
    /// With shards: those that have become overdue, until the keyspace takes them.
    newly_overdue: Vec<LeaseId>,
    /// The number of entries that were proposed in this run.
    proposed: u64,
}

impl Expiries {
    /// Takes note of a command that was applied.
    pub(crate) fn note(
        &mut self,
        config: &Config,
        raft: &Raft,
        command: &Command,
        done: &Response,
    ) {
        let (id, ttl_seconds) = match (command, done) {
            (_, Response::LeaseGrant(grant)) => (grant.id, grant.ttl_seconds),
            (Command::LeaseRenew(id), Response::LeaseRenew(renewal)) => (*id, renewal.ttl_seconds),
            _ => return,
        };
        if config.ends_leases_on_time && self.follow(raft) {
            let ttl = Duration::from_secs(ttl_seconds.try_into().unwrap_or(0));
            let due = (self.now + config.uncounted_max()).saturating_add(ttl);
            if let Some(before) = self.due.insert(id, due) {
                self.by_due.remove(&(before, id));
            }
            self.by_due.insert((due, id));
            self.overdue.remove(&id);
        }
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now += time;
    }

    /// Drops all notes, because a renewal may have been missed.
    pub(crate) fn forget(&mut self) {
        *self = Expiries { proposed: self.proposed, ..Expiries::default() };
    }

    /// Drops the notes of another term. Returns whether the replica leads.
    fn follow(&mut self, raft: &Raft) -> bool {
        if !raft.is_leader() || self.term != raft.term() {
            self.forget();
            self.term = raft.term();
        }
        raft.is_leader()
    }

    /// Finds the next leases whose time is over.
    fn find_overdue(&mut self, store: &Store) -> Vec<LeaseId> {
        let exists = |id: &LeaseId| store.leases_from(*id).next() == Some(*id);
        if self.due.len() + self.overdue.len() > 2 * store.leases() {
            self.due.retain(|id, _| exists(id));
            self.by_due.retain(|(_, id)| exists(id));
            self.overdue.retain(exists);
        }
        let mut found = Vec::new();
        while found.len() < ENDED_PER_TICK
            && let Some(&(due, id)) = self.by_due.first()
            && due <= self.now
        {
            self.by_due.pop_first();
            self.due.remove(&id);
            found.extend(Some(id).filter(exists));
        }
        self.overdue.extend(&found);
        if !found.is_empty() {
            self.searched = Index(0);
        }
        found
    }

    /// Spares the leases that are granted or renewed by an entry which is yet to be applied.
    fn search(&mut self, config: &Config, raft: &Raft, applied: Index) {
        for payload in raft.payloads_after(&config.raft, self.searched.max(applied)) {
            match wire::decode_with_principal(payload.clone()) {
                Ok((_, Command::LeaseRenew(id))) => _ = self.overdue.remove(&id),
                Ok((_, Command::LeaseGrant(grant))) => _ = self.overdue.remove(&grant.id),
                _ => {}
            }
        }
        self.searched = raft.log().last_index();
    }
}

impl Root {
    /// With shards: the leases whose time has run out at the last tick. [`Root::end_overdue`] may end each.
    pub fn newly_overdue(&self) -> &[LeaseId] {
        &self.replica.state.expiries.newly_overdue
    }

    /// Proposes entries that each end a lease without a condition, for those of the leases that are still overdue.
    pub fn end_overdue(&mut self, ends: Vec<(LeaseId, Bytes)>, cx: &mut Context<'_>) {
        let (applied, may_end) =
            (self.applied(), self.why_unusable().is_none() && !self.is_corrupt());
        let expiries = &mut self.replica.state.expiries;
        if ends.is_empty() || !may_end || !expiries.follow(&self.replica.raft) {
            return;
        }
        expiries.search(&self.config, &self.replica.raft, applied);
        for (id, entry) in ends {
            let expiries = &mut self.replica.state.expiries;
            if expiries.overdue.remove(&id) {
                // The node's own requests never have their ids in the log: see `names.rs`.
                expiries.proposed += 1;
                let name = RequestId(OWN_REQUESTS.0 + expiries.proposed);
                self.replica.propose_in_place(name, entry, cx);
            }
        }
    }

    /// At a tick: revokes the leases whose time is over.
    pub(crate) fn revoke_overdue(&mut self, cx: &mut Context<'_>) {
        let state = &mut self.replica.state;
        if !state.expiries.follow(&self.replica.raft) {
            return;
        }
        let overdue = state.expiries.find_overdue(&state.store);
        if state.store.ledger().is_some() {
            state.expiries.newly_overdue = overdue;
            return;
        }
        // This user exists and may do everything, as long as authentication is enabled.
        let user = || Principal::new(ROOT.into(), None);
        let user = state.store.auth().is_enabled().then(user);
        let end = |id| (id, wire::encode_for(user.as_ref(), &Command::LeaseRevoke(id)));
        self.end_overdue(overdue.into_iter().map(end).collect(), cx);
    }
}

//! Judges a history over all shards: it must be strictly serializable, in the order of its revisions.
//!
//! That needs no search. Every answer names its revision, and the watchers have seen the changes of each. So the requests are
//! carried out again, in that order, by one store without shards, which must give the same answers and make the same changes. A
//! revision that no answer names must be explained by a request of unknown outcome, or by the end of a lease. And a request's
//! revision must not be below any that a client had seen before it was sent.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_duties::root_calls::{Execute, ReadStore};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{
    Command, Event, KeyRange, LeaseGrantRequest, LeaseId, Operation, Query, RangeRequest, Response,
    Revision,
};
use quorate_kv::store::{Changes, Portion, Store};
use quorate_kv::validate::validate;
use quorate_node::KeyOperation;
use quorate_node::error::Error;
use quorate_node::service::RequestBody;

use super::requests::{self, TOTAL};

const WHOLE: Portion = Portion { changes: usize::MAX, bytes: usize::MAX };

/// A request, and what came of it.
#[derive(Debug)]
struct Call {
    body: KeyOperation,
    /// The newest revision that any client had seen when it was sent.
    after: Revision,
    outcome: Result<Response, Error>,
    /// How many requests had been sent when its answer came.
    sent_by_then: usize,
}

#[derive(Default)]
pub(super) struct Judge {
    calls: Vec<Call>,
    /// What each watcher was told of each revision.
    events: [SortedMap<Revision, Vec<Event>>; 2],
    newest: Revision,
    broken: Option<String>,
    /// How many requests had been sent when the last effect of a fault ended.
    sent_under_faults: usize,
    tally: SortedMap<&'static str, u64>,
}

/// The revision that an answer names, and whether the request has surely made it.
fn place_of(response: &Response) -> Option<(Revision, bool)> {
    fn changes(response: &Response) -> bool {
        match response {
            Response::Put(_) => true,
            Response::DeleteRange(deletion) => deletion.deleted > 0,
            Response::Txn(txn) => txn.responses.iter().any(changes),
            _ => false,
        }
    }
    let revision = match response {
        Response::Range(it) => it.revision,
        Response::Put(it) => it.revision,
        Response::DeleteRange(it) => it.revision,
        Response::Txn(it) => it.revision,
        Response::LeaseRevoke(it) => it.revision,
        Response::LeaseGrant(it) => it.revision,
        Response::Compact(it) => it.revision,
        _ => return None,
    };
    Some((revision, changes(response)))
}

/// The operations of a request, in all its blocks.
fn operations(body: &KeyOperation) -> Vec<Operation> {
    fn flat(operation: Operation) -> Vec<Operation> {
        match operation {
            Operation::Txn(txn) => {
                txn.success.into_iter().chain(txn.failure).flat_map(flat).collect()
            }
            other => vec![other],
        }
    }
    match body.clone() {
        KeyOperation::Command(Command::Put(put)) => vec![Operation::Put(put)],
        KeyOperation::Command(Command::Txn(txn))
        | KeyOperation::Query { query: Query::Txn(txn), .. } => flat(Operation::Txn(txn)),
        KeyOperation::Query { query: Query::Range(range), .. } => vec![Operation::Range(range)],
        _ => Vec::new(),
    }
}

/// Carries out a command. All leases live on in this store, since their ends have no place among the revisions.
fn apply(store: &mut Store, command: &Command) -> Result<Response, StoreError> {
    let response = store.apply(command)?;
    if let Command::LeaseRevoke(id) = command {
        store.apply(&Command::LeaseGrant(LeaseGrantRequest { id: *id, ttl_seconds: 1 }))?;
    }
    Ok(response)
}

fn changes_at(store: &mut Store, revision: Revision) -> Vec<Event> {
    store
        .prepare_changes()
        .read(revision, revision, WHOLE, true)
        .expect("memory can be read")
        .events
}

fn copy_of(store: &mut Store) -> Store {
    let mut copy = Store::in_memory();
    let mut reader = store.snapshot(1 << 20).expect("memory can be read");
    let mut writer = copy.import().expect("memory can be written");
    while let Some(chunk) = reader.read().expect("memory can be read") {
        writer.add(&chunk).expect("it is a snapshot");
    }
    copy.adopt(writer).expect("it is whole");
    copy
}

impl Judge {
    /// The newest revision that any client has seen.
    pub(super) fn newest(&self) -> Revision {
        self.newest.max(Revision(1))
    }

    pub(super) fn tally(&self) -> Vec<(&'static str, u64)> {
        let names = [
            "etcd requests answered",
            "etcd requests refused",
            "etcd requests of unknown outcome",
            "etcd requests of unknown outcome that happened",
            "leases ended",
            "sums of accounts",
        ];
        names.map(|name| (name, self.tally.get(name).copied().unwrap_or(0))).to_vec()
    }

    fn count(&mut self, name: &'static str) {
        *self.tally.entry(name).or_default() += 1;
    }

    /// A request is sent. Returns its number.
    pub(super) fn invoke(&mut self, body: RequestBody) -> usize {
        let body = match body.call().cloned() {
            Some(ReadStore { query, serializable }) => KeyOperation::Query { query, serializable },
            None => KeyOperation::Command(
                body.call::<Execute>().expect("a client reads or writes").0.clone(),
            ),
        };
        let (after, outcome) = (self.newest(), Err(Error::TimedOut));
        self.calls.push(Call { body, after, outcome, sent_by_then: usize::MAX });
        self.calls.len() - 1
    }

    pub(super) fn complete(&mut self, number: usize, outcome: Result<Response, Error>) {
        if let Some((revision, _)) = outcome.as_ref().ok().and_then(place_of) {
            self.newest = self.newest.max(revision);
        }
        self.count(match outcome {
            Ok(_) => "etcd requests answered",
            Err(Error::TimedOut) => "etcd requests of unknown outcome",
            Err(_) => "etcd requests refused",
        });
        (self.calls[number].outcome, self.calls[number].sent_by_then) = (outcome, self.calls.len());
    }

    /// A user's request was denied, for a reason that is checked elsewhere. It must have no effect.
    pub(super) fn deny(&mut self, number: usize) {
        self.complete(number, Err(Error::Unsupported("denied")));
    }

    /// All requests so far may meet faults.
    pub(super) fn note_faults(&mut self) {
        self.sent_under_faults = self.calls.len();
    }

    /// A watcher that had all changes up to a revision is told the next ones.
    pub(super) fn watched(&mut self, watcher: usize, before: Revision, changes: Changes) {
        self.newest = self.newest.max(changes.upto);
        let revisions = || changes.events.iter().map(|event| event.kv.mod_revision);
        if !revisions().is_sorted() || revisions().any(|at| at <= before || at > changes.upto) {
            self.broken = Some(format!("a watcher at {before:?} was told {changes:?}"));
        }
        for event in changes.events {
            self.events[watcher].entry(event.kv.mod_revision).or_default().push(event);
        }
    }

    /// Judges all that happened up to the revision that the first watcher has come to.
    pub(super) fn replay(&mut self, upto: Revision) -> Result<(), String> {
        self.broken.take().map_or(Ok(()), Err)?;
        let mut store = Store::in_memory();
        for id in 1..=self.calls.len() as i64 {
            let grant = LeaseGrantRequest { id: LeaseId(id), ttl_seconds: 1 };
            store.apply(&Command::LeaseGrant(grant)).expect("the id is free");
        }
        // At each revision, the request that has made it comes first.
        let mut answered: SortedMap<Revision, Vec<(bool, usize)>> = SortedMap::new();
        for (number, call) in self.calls.iter().enumerate() {
            let Some((revision, has_made)) = call.outcome.as_ref().ok().and_then(place_of) else {
                continue;
            };
            let is_serializable =
                matches!(call.body, KeyOperation::Query { serializable: true, .. });
            if revision.0 - i64::from(has_made) < call.after.0 && !is_serializable {
                return Err(format!("a request took effect before it was sent: {call:?}"));
            }
            answered.entry(revision).or_default().push((!has_made, number));
        }
        let (mut unknown, mut ended) = (self.unknown_commands(), Vec::new());
        for revision in (1..=upto.0).map(Revision) {
            let mut here = answered.remove(&revision).unwrap_or_default();
            here.sort_unstable();
            if revision > store.revision() && here.first().is_none_or(|(is_read, _)| *is_read) {
                self.explain(&mut store, &mut unknown, &mut ended)?;
            }
            for (_, number) in here {
                self.repeat(&mut store, number, &mut ended)?;
            }
            self.check_state(&mut store, revision, &ended)?;
        }
        (0..self.calls.len()).try_for_each(|number| self.check_refusal(&store, number))
    }

    /// The writes that may have happened, each with the revision after which it was sent.
    fn unknown_commands(&self) -> Vec<(Revision, Command)> {
        let unknown = self.calls.iter().filter(|call| call.outcome == Err(Error::TimedOut));
        let commands = unknown.filter_map(|call| match &call.body {
            KeyOperation::Command(
                it @ (Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_)),
            ) => validate(it, usize::MAX).is_ok().then(|| (call.after, it.clone())),
            _ => None,
        });
        commands.collect()
    }

    /// Whether a lease may have ended before so many requests were sent, or was never granted.
    fn may_lack(&self, id: LeaseId, sent: usize) -> bool {
        self.calls.iter().take(sent).any(|call| match call.body {
            KeyOperation::Command(Command::LeaseRevoke(revoked)) => revoked == id,
            KeyOperation::Command(Command::LeaseGrant(grant)) => {
                grant.id == id && grant.ttl_seconds == 0
            }
            _ => false,
        })
    }

    /// Makes the next revision, which no answer names, as the watchers have seen it.
    fn explain(
        &mut self,
        store: &mut Store,
        unknown: &mut Vec<(Revision, Command)>,
        ended: &mut Vec<LeaseId>,
    ) -> Result<(), String> {
        let revision = store.revision().next();
        let seen = self.events[0].get(&revision).ok_or(format!("{revision:?} has no changes"))?;
        let mut explains = |command: &Command| {
            let mut copy = copy_of(store);
            apply(&mut copy, command).is_ok() && changes_at(&mut copy, revision) == *seen
        };
        let lease =
            seen[0].prev_kv.as_ref().map(|kv| kv.lease).filter(|id| self.may_lack(*id, usize::MAX));
        let write = unknown.iter().position(|(after, it)| *after < revision && explains(it));
        let end = lease.filter(|id| explains(&Command::LeaseRevoke(*id)));
        let command = match (write, end) {
            (None, None) => return Err(format!("no request explains {revision:?}: {seen:?}")),
            // If both explain it, the write may still explain another, and the lease may still be there.
            (Some(_), Some(id)) => Command::LeaseRevoke(id),
            (None, Some(id)) => {
                ended.push(id);
                self.count("leases ended");
                Command::LeaseRevoke(id)
            }
            (Some(place), None) => {
                self.count("etcd requests of unknown outcome that happened");
                // Two deletions may look the same here, and it is not known which one is left.
                let is_put = self.events[0][&revision].iter().any(|event| !event.is_deletion);
                if is_put { unknown.remove(place).1 } else { unknown[place].1.clone() }
            }
        };
        apply(store, &command).map(drop).map_err(|error| error.to_string())
    }

    /// Carries out a request again that was answered at the revision of the store, or has made the next.
    fn repeat(
        &self,
        store: &mut Store,
        number: usize,
        ended: &mut Vec<LeaseId>,
    ) -> Result<(), String> {
        let call = &self.calls[number];
        let expected = match &call.body {
            KeyOperation::Command(Command::LeaseRevoke(id)) => {
                ended.push(*id);
                return Ok(());
            }
            KeyOperation::Command(Command::LeaseGrant(_) | Command::Compact(_)) => return Ok(()),
            KeyOperation::Command(command) => apply(store, command),
            KeyOperation::Query { query, .. } => store.query(query),
        };
        match expected.map_err(Error::from) {
            expected if expected == call.outcome => Ok(()),
            expected => Err(format!("one store would have answered {expected:?} to {call:?}")),
        }
    }

    fn check_state(
        &mut self,
        store: &mut Store,
        revision: Revision,
        ended: &[LeaseId],
    ) -> Result<(), String> {
        let made = changes_at(store, revision);
        let bare: Vec<Event> =
            made.iter().map(|it| Event { prev_kv: None, ..it.clone() }).collect();
        let first = self.events[0].get(&revision).cloned().unwrap_or_default();
        let second = self.events[1]
            .range(revision..)
            .next()
            .is_some()
            .then(|| self.events[1].get(&revision));
        if first != made || second.is_some_and(|it| it.cloned().unwrap_or_default() != bare) {
            return Err(format!(
                "{revision:?} has changed {made:?}, and the watchers saw {first:?} and {second:?}"
            ));
        }
        let kvs = requests::contents(store).map_err(|error| error.to_string())?;
        if let Some(kv) = kvs.iter().find(|kv| ended.contains(&kv.lease)) {
            return Err(format!(
                "at {revision:?}, a key is bound to a lease that has ended: {kv:?}"
            ));
        }
        let accounts = kvs.iter().filter(|kv| requests::accounts().holds(&kv.key));
        match accounts.map(requests::balance).reduce(|sum, money| sum + money) {
            None => {}
            Some(TOTAL) => self.count("sums of accounts"),
            Some(sum) => {
                return Err(format!("at {revision:?}, the accounts hold {sum} and not {TOTAL}"));
            }
        }
        Ok(())
    }

    /// A refusal that says something about the keys must have been true at some moment of its request.
    fn check_refusal(&self, store: &Store, number: usize) -> Result<(), String> {
        let call = &self.calls[number];
        let Err(Error::Store(refusal)) = &call.outcome else { return Ok(()) };
        let is_serializable = matches!(call.body, KeyOperation::Query { serializable: true, .. });
        let is_absent = |key: &Bytes, at| {
            let read = RangeRequest {
                revision: Some(Revision(at)),
                ..RangeRequest::of(KeyRange::only(key))
            };
            !matches!(store.query(&Query::Range(read)), Ok(Response::Range(range)) if range.count > 0)
        };
        let is_granted = |id| {
            let is_grant = |it: &Call| matches!(&it.outcome, Ok(Response::LeaseGrant(grant)) if grant.id == id);
            self.calls.iter().any(|it| is_grant(it) && it.sent_by_then <= number)
        };
        let lacks =
            |id| id != LeaseId(0) && (!is_granted(id) || self.may_lack(id, call.sent_by_then));
        let is_compacted = |at| {
            let mut earlier = self.calls.iter().take(call.sent_by_then);
            earlier.any(|it| matches!(it.body, KeyOperation::Command(Command::Compact(to)) if to.revision > at))
        };
        let is_reason = |operation: &Operation| match (refusal, operation) {
            (StoreError::KeyNotFound, Operation::Put(put)) => {
                (call.after.0..=store.revision().next().0).any(|at| is_absent(&put.key, at))
            }
            (StoreError::LeaseNotFound, Operation::Put(put)) => lacks(put.lease),
            (StoreError::FutureRevision, Operation::Range(range)) => {
                range.revision > Some(call.after) || is_serializable
            }
            (StoreError::Compacted, Operation::Range(range)) => {
                range.revision.is_some_and(is_compacted)
            }
            _ => false,
        };
        let is_true = match (&call.body, refusal) {
            (KeyOperation::Command(Command::LeaseRevoke(id)), StoreError::LeaseNotFound) => {
                lacks(*id)
            }
            (KeyOperation::Command(Command::Compact(_)), StoreError::Compacted) => true,
            (KeyOperation::Command(command), StoreError::DuplicateKey) => {
                validate(command, usize::MAX).is_err()
            }
            // Only a request that takes seconds keeps meeting conflicts.
            (_, StoreError::Conflict) => number < self.sent_under_faults,
            (_, StoreError::Storage(error)) => {
                !error.is_damage() && number < self.sent_under_faults
            }
            _ => operations(&call.body).iter().any(is_reason),
        };
        if is_true {
            Ok(())
        } else {
            Err(format!("a request was refused without a reason: {call:?}"))
        }
    }
}

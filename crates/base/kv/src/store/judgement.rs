//! Long conditions are judged before their transaction goes through the log.
//!
//! Every later entry waits until the conditions of a transaction are judged, on every replica. A condition may pass over
//! millions of keys, and a transaction may have many conditions. So the node that is asked judges them first, from a view of
//! its store, on another thread. Then it proposes
//!
//! ```text
//! if <guards> { <the transaction, with the outcome in place of each long condition> }
//! ```
//!
//! | found | guard |
//! |---|---|
//! | the condition fails for a key | that key was not written since |
//! | it fails for no key | no key of the range was written since; and one of them is there, if that matters |
//!
//! Guards and outcomes are ordinary conditions that are [quick to judge](super::conditions). So replicas of earlier versions
//! agree, after a pass over the range. The entry names the same keys as the transaction, so it needs the same permissions.
//!
//! If a guard fails, nothing has happened. The node looks at the keys that were written since, and proposes again. While
//! others keep writing to the range, the guards keep failing. Then conditions that are not very long are judged in the log
//! after all ([`Findings::give_up_guards`]).

use bytes::Bytes;
use quorate_core::SortedSet;

use super::Store;
use super::answer::{FrozenState, State};
use super::conditions::Found;
use super::read::Allowance;
use crate::error::Error;
use crate::request::{
    Compare, CompareTarget, DeleteRangeRequest, DeleteRangeResponse, KeyRange, Operation, RangeEnd,
    Relation, Response, Revision, TXN_DEPTH_MAX, TxnRequest, TxnResponse,
};

/// The most bytes of keys in the guards of one transaction. With them, the longest request still fits into an entry.
pub const GUARD_BYTES_MAX: usize = 1 << 20;

/// The most keys that conditions pass in the log if their guards keep failing. Other clients wait meanwhile.
pub const UNGUARDED_KEYS_MAX: usize = 1 << 17;

/// A condition is small if it passes at most 1/128 of the keys that an entry may. It stays in the entry, and needs no guard.
const SMALL_SHARE: usize = 128;

const TOO_MANY_KEYS: Error =
    Error::Unsupported("conditions over so many keys; use fewer conditions or shorter ranges");
const TOO_MANY_GUARDS: Error =
    Error::Unsupported("so many conditions over long ranges; use fewer of them, or shorter keys");
const TOO_DEEP: Error =
    Error::Unsupported("conditions over long ranges in a transaction of 32 levels; nest it less");

/// What is known about the conditions of a transaction. At first, nothing is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The revision of the store.
    at: Revision,
    /// For each condition over a range, in the order of [`ranges_of`]; none for a small one.
    found: Vec<Option<Found>>,
    /// The most keys that it took to find them.
    keys_passed: usize,
    is_unguarded: bool,
}

impl Findings {
    /// Has the conditions judged in the log, unless they pass more than [`UNGUARDED_KEYS_MAX`] keys.
    pub fn give_up_guards(&mut self) {
        self.is_unguarded = self.keys_passed <= UNGUARDED_KEYS_MAX;
    }
}

/// What is to become of a transaction that writes.
#[derive(Debug)]
pub enum Judgement {
    /// Its conditions are short. It goes through the log as it is.
    Short,
    /// Its conditions are long, and are yet to be judged.
    Long(PreparedFindings),
    /// This one goes through the log in its place. [`answer_of_guarded`] reads the answer.
    Guarded(TxnRequest),
}

/// Conditions that are ready to be judged, on any thread, by the store as it was when they were prepared.
#[derive(Debug)]
pub struct PreparedFindings {
    frozen: FrozenState,
    txn: TxnRequest,
    earlier: Findings,
    in_log: Allowance,
}

impl PreparedFindings {
    /// Judges the conditions. It reads from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// `Unsupported` beyond [`Allowance::TXN`], and `Storage` if the engine could not be read.
    pub fn compute(&self) -> Result<Findings, Error> {
        match self.frozen.state().find(&self.txn, &self.earlier, self.in_log, Allowance::TXN) {
            Err(Error::AnswerTooLarge) => Err(TOO_MANY_KEYS),
            outcome => outcome,
        }
    }
}

/// A deletion whose range begins with many keys that were deleted lately.
#[derive(Debug)]
pub struct PreparedDeletion {
    frozen: FrozenState,
    request: DeleteRangeRequest,
}

impl PreparedDeletion {
    /// A transaction that does the same in either block, and leaves out those keys if none of them is written meanwhile.
    /// [`answer_of_narrowed`] reads its answer. It reads from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// `Storage` if the engine could not be read.
    pub fn narrow(&self) -> Result<TxnRequest, Error> {
        let (state, range) = (self.frozen.state(), &self.request.range);
        let first = state.map.pass_now(range).find_map(Result::transpose).transpose()?;
        let deletion = |start: Bytes| {
            let range = KeyRange { start, end: range.end.clone() };
            Operation::DeleteRange(DeleteRangeRequest { range, ..self.request.clone() })
        };
        let first = first.map(|(key, _)| key);
        let end = first.clone().map_or(range.end.clone(), RangeEnd::Before);
        Ok(TxnRequest {
            compare: vec![unwritten(KeyRange { end, ..range.clone() }, state.now)],
            success: first.map(deletion).into_iter().collect(),
            failure: vec![deletion(range.start.clone())],
        })
    }
}

impl Store {
    /// Says how a transaction that writes is to go through the log, where its conditions may pass over so many keys. If they are
    /// long, what was applied and not committed is committed.
    ///
    /// # Errors
    /// `Unsupported` if it would not fit into an entry with its guards, and `Storage` if the engine could not be read.
    pub fn judge(
        &mut self,
        txn: &TxnRequest,
        earlier: &Findings,
        in_log: Allowance,
    ) -> Result<Judgement, Error> {
        let state = self.state();
        let judged = if earlier.is_unguarded {
            guarded(txn, Findings::default()).map(Judgement::Guarded)
        } else if earlier.found.is_empty() {
            // Each counts, because others may be reached by the time that the entry is applied.
            let mut left = in_log;
            let look = |compare| state.look(compare, &mut left).map(drop);
            ranges_of(txn).into_iter().try_for_each(look).map(|()| Judgement::Short)
        } else {
            let findings = state.find(txn, earlier, in_log, in_log);
            findings.and_then(|findings| guarded(txn, findings)).map(Judgement::Guarded)
        };
        match judged {
            Err(Error::AnswerTooLarge) if depth(txn) >= TXN_DEPTH_MAX => Err(TOO_DEEP),
            Err(Error::AnswerTooLarge) => {
                let (frozen, txn, earlier) = (self.freeze(), txn.clone(), earlier.clone());
                Ok(Judgement::Long(PreparedFindings { frozen, txn, earlier, in_log }))
            }
            judged => judged,
        }
    }

    /// Prepares a deletion, if it would pass over more deleted keys than an entry may before it finds one to delete. What was
    /// applied and not committed is committed then.
    pub fn prepare_deletion(
        &mut self,
        request: &DeleteRangeRequest,
        in_log: Allowance,
    ) -> Option<PreparedDeletion> {
        let is_long = request.range.end != RangeEnd::Single && {
            let passed = self.map().pass_now(&request.range);
            passed.take_while(|passed| matches!(passed, Ok(None))).nth(in_log.keys).is_some()
        };
        is_long.then(|| PreparedDeletion { frozen: self.freeze(), request: request.clone() })
    }
}

impl State<'_> {
    /// Judges the conditions over ranges, except small ones. It is `AnswerTooLarge` if that takes more than is allowed.
    fn find(
        self,
        txn: &TxnRequest,
        earlier: &Findings,
        in_log: Allowance,
        mut allowance: Allowance,
    ) -> Result<Findings, Error> {
        let written = match !earlier.found.is_empty() && earlier.at <= self.now {
            true => self.written_after(earlier.at, &mut allowance)?,
            false => None,
        };
        // Writes outside the ranges do not count as keys of the conditions.
        let allowed = allowance.keys;
        let mut for_small = in_log.keys / 2;
        let mut found = Vec::new();
        for (number, compare) in ranges_of(txn).into_iter().enumerate() {
            let before = earlier.found.get(number).and_then(Option::as_ref);
            if before.is_none() && for_small > 0 {
                let share = for_small.min(in_log.keys / SMALL_SHARE);
                let mut left = Allowance { keys: share, ..in_log };
                let is_small = self.look(compare, &mut left).is_ok();
                for_small -= share - left.keys;
                if is_small {
                    found.push(None);
                    continue;
                }
            }
            let again = match (before, &written) {
                (Some(before), Some(written)) => {
                    self.look_again(compare, before, written, &mut allowance)?
                }
                _ => None,
            };
            found.push(Some(again.map_or_else(|| self.look(compare, &mut allowance), Ok)?));
        }
        let keys_passed = earlier.keys_passed.max(allowed - allowance.keys);
        Ok(Findings { at: self.now, found, keys_passed, is_unguarded: false })
    }
}

/// The answer to a transaction, made from that to its [guarded](Judgement::Guarded) form; none if nothing has happened.
pub fn answer_of_guarded(mut answer: TxnResponse) -> Option<TxnResponse> {
    match answer.responses.pop() {
        Some(Response::Txn(inner)) => Some(TxnResponse { revision: answer.revision, ..inner }),
        _ => None,
    }
}

/// The answer to a deletion, made from that to its [narrowed](PreparedDeletion::narrow) form.
pub fn answer_of_narrowed(mut answer: TxnResponse) -> Response {
    let nothing = DeleteRangeResponse { revision: answer.revision, deleted: 0, prev_kvs: vec![] };
    answer.responses.pop().unwrap_or(Response::DeleteRange(nothing))
}

/// A transaction that does what this one does as long as the findings are true, and else nothing.
fn guarded(txn: &TxnRequest, Findings { at, found, .. }: Findings) -> Result<TxnRequest, Error> {
    let (mut inner, mut found) = (txn.clone(), found.into_iter());
    let (mut guards, mut known) = (Vec::new(), SortedSet::new());
    change_ranges(&mut inner, &mut |compare| {
        let Some(found) = found.next().flatten() else { return };
        let holds = found.holds(compare);
        let new = guards_of(compare, found, at).into_iter();
        guards.extend(new.filter(|guard| known.insert(guard.clone())));
        // No version is negative.
        compare.relation = if holds { Relation::Greater } else { Relation::Less };
        compare.target = CompareTarget::Version(-1);
    });
    if guards.iter().map(|guard| size(&guard.range)).sum::<usize>() > GUARD_BYTES_MAX {
        return Err(TOO_MANY_GUARDS);
    }
    Ok(TxnRequest { compare: guards, success: vec![Operation::Txn(inner)], failure: Vec::new() })
}

/// Conditions that only hold as long as the same would be found.
fn guards_of(compare: &Compare, found: Found, at: Revision) -> Vec<Compare> {
    let of_key = |start, relation, target| {
        let range = KeyRange { start, end: RangeEnd::Single };
        Compare { range, relation, target }
    };
    let unwritten = unwritten(compare.range.clone(), at);
    match found {
        Found::Failing(key, written) => {
            vec![of_key(key, Relation::Equal, CompareTarget::ModRevision(written))]
        }
        Found::NoneFails(Some(key)) if !compare.holds_for(None) => {
            vec![unwritten, of_key(key, Relation::Greater, CompareTarget::Version(0))]
        }
        Found::NoneFails(_) => vec![unwritten],
    }
}

/// That no key of a range was written after a revision.
fn unwritten(range: KeyRange, since: Revision) -> Compare {
    Compare { range, relation: Relation::Less, target: CompareTarget::ModRevision(since.next()) }
}

/// More bytes than a guard over a range takes in an entry.
fn size(range: &KeyRange) -> usize {
    let end = if let RangeEnd::Before(end) = &range.end { end.len() } else { 0 };
    64 + range.start.len() + end
}

/// The conditions over ranges: those of a transaction itself, then those of the transactions in its blocks.
fn ranges_of(txn: &TxnRequest) -> Vec<&Compare> {
    let own = txn.compare.iter().filter(|compare| compare.range.end != RangeEnd::Single);
    own.chain(nested(txn).flat_map(ranges_of)).collect()
}

/// Changes the conditions over ranges, in the order of [`ranges_of`].
fn change_ranges(txn: &mut TxnRequest, change: &mut dyn FnMut(&mut Compare)) {
    let own = txn.compare.iter_mut().filter(|compare| compare.range.end != RangeEnd::Single);
    own.for_each(&mut *change);
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        if let Operation::Txn(nested) = operation {
            change_ranges(nested, change);
        }
    }
}

fn depth(txn: &TxnRequest) -> usize {
    1 + nested(txn).map(depth).max().unwrap_or(0)
}

fn nested(txn: &TxnRequest) -> impl Iterator<Item = &TxnRequest> {
    txn.success.iter().chain(&txn.failure).filter_map(|operation| match operation {
        Operation::Txn(nested) => Some(nested),
        _ => None,
    })
}

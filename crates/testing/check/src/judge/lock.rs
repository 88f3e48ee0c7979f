//! The judge of locks: one holder at a time, and fencing tokens that rise.
//!
//! A client *certainly holds* a lock from the answer to its request until it asks to release it, or until the time to live
//! has passed since it asked. Looked for:
//! - `two-holders`: two clients certainly hold one lock at the same time;
//! - `token-not-rising`: a token that is no higher than one that was given before it was asked for.

use std::collections::HashMap;
use std::time::Duration;

use quorate_core::SortedMap;

use crate::judge::{Bar, Findings, Op, Picture};

/// What a lock service is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockRequest {
    /// Take this lock, for at least this time or without a limit.
    Acquire(u64, Option<Duration>),
    /// Give this lock up.
    Release(u64),
}

/// One request. The answer to [`LockRequest::Acquire`] may have a fencing token.
pub type LockOp = Op<LockRequest, Option<u64>>;

/// A lock that was granted.
struct Hold<'h> {
    op: &'h LockOp,
    from: Duration,
    until: Duration,
    token: Option<u64>,
}

/// What is wrong with the history. The operations are in the order of their invocations.
pub fn judge(ops: &[LockOp]) -> Findings {
    let mut locks: SortedMap<u64, Vec<Hold<'_>>> = SortedMap::new();
    let mut next_release = HashMap::new();
    for op in ops.iter().rev() {
        match (op.request, op.answered_at()) {
            (LockRequest::Release(lock), _) if op.is_possible() => {
                next_release.insert((op.client, lock), op.invoked);
            }
            (LockRequest::Acquire(lock, ttl), Some(from)) => {
                let expiry = op.invoked.saturating_add(ttl.unwrap_or(Duration::MAX));
                let until =
                    next_release.get(&(op.client, lock)).map_or(expiry, |it| expiry.min(*it));
                let token = op.answer().copied().flatten();
                locks.entry(lock).or_default().push(Hold { op, from, until, token });
            }
            _ => {}
        }
    }
    let mut found = Findings::default();
    for (lock, mut holds) in locks {
        holds.sort_by_key(|hold| hold.from);
        judge_overlaps(lock, &holds, &mut found);
        judge_tokens(lock, &holds, &mut found);
    }
    found
}

fn judge_overlaps(lock: u64, holds: &[Hold<'_>], found: &mut Findings) {
    let mut longest: Option<&Hold<'_>> = None;
    for hold in holds.iter().filter(|hold| hold.from < hold.until) {
        let holder = longest.filter(|it| hold.from < it.until && it.op.client != hold.op.client);
        if let Some(holder) = holder {
            let (late, early) = (hold.op.place(), holder.op.place());
            let what = format!("{late} and got lock {lock}, while {early} and still held it");
            let bar = |hold: &Hold<'_>| Bar {
                from: hold.from,
                to: (hold.until < Duration::MAX).then_some(hold.until),
                ..Bar::of(hold.op, format!("holds lock {lock}"))
            };
            found.shown("two-holders", what, Picture::of([bar(holder), bar(hold)]));
        }
        longest = longest.filter(|it| it.until > hold.until).or(Some(hold));
    }
}

fn judge_tokens(lock: u64, holds: &[Hold<'_>], found: &mut Findings) {
    // For each hold, the highest token that had been given by its answer.
    let mut highest: Vec<&Hold<'_>> = Vec::new();
    for hold in holds {
        highest.push(highest.last().copied().filter(|it| it.token > hold.token).unwrap_or(hold));
    }
    for hold in holds {
        let earlier = holds.partition_point(|it| it.from < hold.op.invoked);
        if let Some(before) = highest[..earlier].last()
            && let (Some(token), Some(high)) = (hold.token, before.token)
            && token <= high
        {
            let (late, early) = (hold.op.place(), before.op.place());
            let what = format!(
                "{late} and got token {token} for lock {lock}, after {early} and got {high}"
            );
            let bar = |op, token| Bar::of(op, format!("acquire lock {lock} → token {token}"));
            let picture = Picture::of([bar(before.op, high), bar(hold.op, token)]);
            found.shown("token-not-rising", what, picture);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::histories::{answered, refused, unknown};

    fn acquire(client: u16, token: u64, at_ms: u64) -> LockOp {
        let request = LockRequest::Acquire(1, Some(Duration::from_millis(100)));
        answered(client, request, Some(token), at_ms, at_ms + 1)
    }

    #[test]
    fn a_lock_is_free_once_its_release_may_have_happened_or_its_time_is_over() {
        let release = LockRequest::Release(1);
        let then = |middle, at_ms| judge(&[acquire(1, 1, 0), middle, acquire(2, 2, at_ms)]);
        assert_eq!(then(unknown(1, release, 5), 10), Findings::default());
        assert_eq!(then(refused(1, release, 5), 100), Findings::default());
        assert_eq!(then(refused(1, release, 5), 10).anomalies(), ["two-holders"]);
        assert_eq!(then(unknown(3, release, 5), 10).anomalies(), ["two-holders"]);
    }

    #[test]
    fn a_later_token_is_higher() {
        let ops = [acquire(1, 5, 0), acquire(2, 6, 200), acquire(3, 6, 400)];
        assert_eq!(judge(&ops[..2]), Findings::default());
        assert_eq!(judge(&ops).anomalies(), ["token-not-rising"]);
    }
}

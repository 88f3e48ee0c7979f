//! The record of which checks ran. A claim is reported as held only if its check says here that it ran on something.
//!
//! | a check calls | when |
//! |---|---|
//! | [`checked`], [`checked_if`] | it has something to compare: a decision, a read, two nodes that want the lock |
//! | [`applies`] | a setting may switch it off |
//! | [`lapsed`] | the run has left the model, and the check stops |
//!
//! A check that calls none of them leaves its claim not checked. So a forgotten call costs a tick, and never earns one.
//!
//! The record belongs to the thread, as coverage counters do. It must not be part of a harness's facts: those are part of each
//! explored state, and states that differ only in what was checked on the way would no longer be one.

use std::cell::RefCell;

use crate::about::Claim;

thread_local! {
    /// The record of the run on this thread. Outside [`Checks::during`] it has no claims, and takes no notes.
    static CURRENT: RefCell<Checks> = const { RefCell::new(Checks::of_run(&[])) };
}

/// Some of a row's claims: one bit for each, by its position.
pub(crate) type ClaimSet = u32;

/// Which checks of a row ran, and which were switched off.
#[derive(Clone, Debug)]
pub(crate) struct Checks {
    claims: &'static [Claim],
    /// The claims whose checks ran on something.
    checked: ClaimSet,
    /// The claims whose checks were off at some time.
    skipped: ClaimSet,
    /// Why they were off.
    reasons: Vec<(ClaimSet, &'static str)>,
    is_exploration: bool,
}

/// Gives a record back to its owner, also after a panic.
struct Lent<'a>(&'a mut Checks);

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

impl Checks {
    /// The record of a simulation in which nothing was checked yet.
    pub(crate) const fn of_run(claims: &'static [Claim]) -> Self {
        assert!(claims.len() <= ClaimSet::BITS as usize, "each claim of a row has a bit");
        Checks { claims, checked: 0, skipped: 0, reasons: Vec::new(), is_exploration: false }
    }

    /// The record of an exploration that knows this much already. See [`Checks::known`].
    pub(crate) fn of_exploration(claims: &'static [Claim], known: u64) -> Self {
        let (checked, skipped) = (known as ClaimSet, (known >> ClaimSet::BITS) as ClaimSet);
        Checks { claims, checked, skipped, reasons: Vec::new(), is_exploration: true }
    }

    /// What was checked and skipped, as one number that threads can share.
    pub(crate) fn known(&self) -> u64 {
        u64::from(self.skipped) << ClaimSet::BITS | u64::from(self.checked)
    }

    /// Records the checks that `judge` makes.
    pub(crate) fn during<T>(&mut self, judge: impl FnOnce() -> T) -> T {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self));
        let _lent = Lent(self);
        judge()
    }

    /// Adds what another record of the same row has.
    pub(crate) fn merge(&mut self, other: Checks) {
        self.checked |= other.checked;
        self.skipped |= other.skipped;
        self.reasons.extend(other.reasons);
    }

    /// The claims of the row.
    pub(crate) fn claims(&self) -> &'static [Claim] {
        self.claims
    }

    /// Whether the check of a claim ran on something.
    pub(crate) fn has_checked(&self, claim: &str) -> bool {
        self.checked & self.bit(claim) != 0
    }

    /// Why the check of a claim was off, if it ever was.
    pub(crate) fn why_skipped(&self, claim: &str) -> Option<&'static str> {
        let bit = self.bit(claim);
        self.reasons.iter().find(|(of, _)| *of == bit).map(|(_, reason)| *reason)
    }

    /// Records that the check of a claim was off.
    pub(crate) fn skip(&mut self, claim: &str, reason: &'static str) {
        let bit = self.bit(claim) & !self.skipped;
        if bit != 0 {
            self.skipped |= bit;
            self.reasons.push((bit, reason));
        }
    }

    /// No bit if the row has no such claim: rows share checks, and need not make all their claims.
    fn bit(&self, claim: &str) -> ClaimSet {
        self.claims.iter().position(|known| known.name == claim).map_or(0, |place| 1 << place)
    }
}

/// The check of a claim has run on something.
pub(crate) fn checked(claim: &str) {
    CURRENT.with_borrow_mut(|checks| checks.checked |= checks.bit(claim));
}

/// The check of a claim runs, and `has_subject` says whether it has anything to judge. That is asked only until it once has.
pub(crate) fn checked_if(claim: &str, has_subject: impl FnOnce() -> bool) {
    let bit = CURRENT.with_borrow(|checks| checks.bit(claim) & !checks.checked);
    if bit != 0 && has_subject() {
        CURRENT.with_borrow_mut(|checks| checks.checked |= bit);
    }
}

/// Returns `is_on`. If that is false, the claim is not checked in this run, whatever else its check says, and `reason` says why.
pub(crate) fn applies(claim: &str, is_on: bool, reason: &'static str) -> bool {
    if !is_on {
        CURRENT.with_borrow_mut(|checks| checks.skip(claim, reason));
    }
    is_on
}

/// The run has left the model, so these claims are not checked in it. An exploration still reports on its other runs.
pub(crate) fn lapsed(claims: &[&str], reason: &'static str) {
    CURRENT.with_borrow_mut(|checks| {
        if !checks.is_exploration {
            claims.iter().for_each(|claim| checks.skip(claim, reason));
        }
    });
}

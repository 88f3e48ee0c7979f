//! Counts the reservations of a pool, and decides which waiting one is served next.
//!
//! - Any claim that fits is served, so a large claim does not hold up smaller ones.
//! - The oldest and the newest waiter take turns. So a client that comes after a flood does not wait for all of the flood.
//! - If the oldest waiter starves, the others pause for a while, so that the pool drains.
//! - Waiters that hold bytes could deadlock. If almost all bytes are theirs, the largest holder may overdraw the pool.
//! - While the process is short of memory, claims that can wait get only half of the pool.
//! - While other work needs their memory, the largest claims pause. If that lasts long, one of them is served now and then.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::SMALL_BYTES;

/// In this part of its time at the front of the queue, only the oldest waiter is served. Then it moves to the back.
pub(super) const STARVING: Range<Duration> = Duration::from_secs(5)..Duration::from_secs(8);

/// A paused claim is served after this time, unless another one of the largest was served meanwhile.
pub(super) const PAUSED_MAX: Duration = Duration::from_secs(15);

/// A reservation that has `held` bytes, and asks for `more`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ByteClaim {
    pub(super) account: usize,
    pub(super) held: usize,
    pub(super) more: usize,
}

#[derive(Debug, Default)]
pub(super) struct PoolAccounts {
    bytes_max: usize,
    pub(super) reserved: usize,
    pub(super) shortages: u64,
    pub(super) is_halved: bool,
    pub(super) pauses_largest: bool,
    accounts: Vec<ApiAccount>,
    waiters: VecDeque<QueuedClaim>,
    last_ticket: u64,
    serves_newest: bool,
}

#[derive(Debug)]
struct ApiAccount {
    bytes_max: usize,
    reserved: usize,
}

#[derive(Debug)]
struct QueuedClaim {
    ticket: u64,
    claim: ByteClaim,
    at_front_since: Option<Instant>,
    /// From this time on, a pause of the largest claims spares this one.
    overdue_at: Instant,
    granted: oneshot::Sender<()>,
}

impl PoolAccounts {
    pub(super) fn new(bytes_max: usize) -> Self {
        PoolAccounts { bytes_max, ..PoolAccounts::default() }
    }

    /// Opens an account, and returns its number.
    pub(super) fn open(&mut self, bytes_max: usize) -> usize {
        self.accounts.push(ApiAccount { bytes_max, reserved: 0 });
        self.accounts.len() - 1
    }

    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    pub(super) fn is_short(&self, account: usize) -> bool {
        self.has_waiters() || !self.has_room(account, 0)
    }

    pub(super) fn would_overdraw(&self, more: usize) -> bool {
        (self.reserved + more).saturating_sub(self.bytes_max) > self.bytes_max / 4
    }

    pub(super) fn fits(&self, claim: ByteClaim) -> bool {
        self.has_room(claim.account, claim.more)
            || (claim.held + claim.more <= SMALL_BYTES && !self.is_full_for_small(claim))
    }

    pub(super) fn is_ample(&self, claim: ByteClaim) -> bool {
        !self.has_waiters() && self.reserved.saturating_add(claim.more) <= self.bytes_max / 2
    }

    /// Whether a new claim may pass the queue.
    pub(super) fn admits(&self, claim: ByteClaim, now: Instant) -> bool {
        self.fits_waiter(claim) && !self.is_paused(claim) && !self.is_oldest_starving(now)
    }

    pub(super) fn charge(&mut self, claim: ByteClaim) {
        self.reserved += claim.more;
        self.accounts[claim.account].reserved += claim.more;
    }

    pub(super) fn release(&mut self, account: usize, bytes: usize) {
        self.reserved -= bytes;
        self.accounts[account].reserved -= bytes;
    }

    /// Returns the claim's ticket, and a receiver that is ready once the claim is charged.
    pub(super) fn enqueue(
        &mut self,
        claim: ByteClaim,
        now: Instant,
    ) -> (u64, oneshot::Receiver<()>) {
        self.last_ticket += 1;
        let (ticket, (granted, receiver)) = (self.last_ticket, oneshot::channel());
        self.waiters.push_back(QueuedClaim {
            ticket,
            claim,
            at_front_since: None,
            overdue_at: now + PAUSED_MAX,
            granted,
        });
        self.grant(now);
        (ticket, receiver)
    }

    /// Withdraws a claim. False if it is already charged.
    pub(super) fn dequeue(&mut self, ticket: u64, now: Instant) -> bool {
        let Some(place) = self.waiters.iter().position(|it| it.ticket == ticket) else {
            return false;
        };
        self.waiters.remove(place);
        self.grant(now);
        true
    }

    /// Applies the rules that depend on time. The oldest claim moves to the back if the others have paused for it in vain.
    pub(super) fn review(&mut self, ticket: u64, now: Instant) {
        if self.waiters.front().is_none_or(|oldest| oldest.ticket != ticket) {
            return;
        }
        if self.time_at_front(now) >= STARVING.end {
            self.waiters[0].at_front_since = None;
            self.waiters.rotate_left(1);
        }
        self.grant(now);
    }

    /// Serves all waiters whose turn it is.
    pub(super) fn grant(&mut self, now: Instant) {
        while let Some(waiter) = self.next_place(now).and_then(|place| self.waiters.remove(place)) {
            self.charge(waiter.claim);
            if self.is_largest(waiter.claim) {
                self.waiters.iter_mut().for_each(|other| other.overdue_at = now + PAUSED_MAX);
            }
            self.serves_newest = !self.serves_newest;
            // A waiter that has given up learns of the charge from `dequeue`.
            let _ = waiter.granted.send(());
        }
        if let Some(oldest) = self.waiters.front_mut() {
            oldest.at_front_since.get_or_insert(now);
        }
    }

    fn next_place(&self, now: Instant) -> Option<usize> {
        let waiters = || self.waiters.iter();
        let fits = |it: &QueuedClaim| self.may_serve(it, now) && self.fits_waiter(it.claim);
        let fitting = match self.is_oldest_starving(now) {
            true => waiters().take(1).position(fits),
            false if self.serves_newest => waiters().rposition(fits),
            false => waiters().position(fits),
        };
        fitting.or_else(|| {
            let in_use = self.reserved - waiters().map(|it| it.claim.held).sum::<usize>();
            let unpaused = waiters().enumerate().filter(|(_, it)| self.may_serve(it, now));
            let (largest, _) = unpaused.rev().max_by_key(|(_, it)| it.claim.held)?;
            (in_use <= self.bytes_max / 8).then_some(largest)
        })
    }

    fn is_largest(&self, claim: ByteClaim) -> bool {
        claim.more > self.bytes_max / 4
    }

    fn is_paused(&self, claim: ByteClaim) -> bool {
        self.pauses_largest && self.is_largest(claim)
    }

    fn may_serve(&self, waiter: &QueuedClaim, now: Instant) -> bool {
        !self.is_paused(waiter.claim) || now >= waiter.overdue_at
    }

    /// A paused claim does not starve: it would gain nothing from an empty pool.
    fn is_oldest_starving(&self, now: Instant) -> bool {
        STARVING.contains(&self.time_at_front(now)) && self.may_serve(&self.waiters[0], now)
    }

    /// Whether a claim that can wait fits. The halving spares an API that asks for little.
    fn fits_waiter(&self, claim: ByteClaim) -> bool {
        let own = &self.accounts[claim.account];
        self.fits(claim)
            && (!self.is_halved
                || self.reserved + claim.more <= self.bytes_max / 2
                || own.reserved + claim.more <= self.bytes_max / 8)
    }

    fn has_room(&self, account: usize, more: usize) -> bool {
        let own = &self.accounts[account];
        self.reserved.saturating_add(more) <= self.bytes_max && own.reserved + more <= own.bytes_max
    }

    /// Only a flood on the same API can shut out small claims.
    fn is_full_for_small(&self, claim: ByteClaim) -> bool {
        self.would_overdraw(claim.more)
            && self.accounts[claim.account].reserved + claim.more > self.bytes_max
    }

    fn time_at_front(&self, now: Instant) -> Duration {
        let since = self.waiters.front().and_then(|oldest| oldest.at_front_since);
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

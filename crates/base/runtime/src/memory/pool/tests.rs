use futures_util::FutureExt;

use super::accounts::{PAUSED_MAX, STARVING};
use super::*;

const MIB: usize = 1 << 20;

fn pool() -> Arc<MemoryPool> {
    MemoryPool::new("requests", 8 * MIB, 64 * MIB)
}

fn reserved(pool: &Arc<MemoryPool>, bytes: usize) -> Reservation {
    let mut reservation = pool.reservation();
    reservation.grow_to(bytes).unwrap();
    reservation
}

fn claim(held_mib: usize, more_mib: usize) -> ByteClaim {
    ByteClaim { account: 0, held: held_mib * MIB, more: more_mib * MIB }
}

fn full_accounts() -> (PoolAccounts, Instant) {
    let mut accounts = PoolAccounts::new(8 * MIB);
    accounts.open(8 * MIB);
    accounts.charge(claim(0, 8));
    (accounts, Instant::now())
}

#[test]
fn a_flood_leaves_room_for_other_apis_and_for_small_requests() {
    let pool = pool();
    let flooded = pool.for_api();
    let flood = reserved(&flooded, 6 * MIB);
    let refusal = flooded.reservation().grow_to(MIB).unwrap_err();
    assert_eq!(refusal.to_string(), "the node's 8 MiB for requests are used up (--memory 64MiB)");
    drop((reserved(&pool.for_api(), 2 * MIB), reserved(&flooded, SMALL_BYTES), flood));
    assert_eq!(pool.reserved_bytes(), 0);
}

#[test]
fn a_reply_counts_until_its_last_slice_is_dropped() {
    let pool = pool();
    let slice = pool.count(vec![0; MIB].into()).slice(..1);
    assert_eq!(pool.reserved_bytes(), MIB);
    drop(slice);
    assert_eq!(pool.reserved_bytes(), 0);
}

#[test]
fn a_halved_pool_serves_a_large_claim_alone() {
    let (mut accounts, now) = full_accounts();
    accounts.is_halved = true;
    accounts.release(0, 6 * MIB);
    assert!(accounts.admits(claim(0, 2), now) && !accounts.admits(claim(0, 3), now));
    let (_, mut large) = accounts.enqueue(claim(0, 5), now);
    assert!(large.try_recv().is_err());
    accounts.release(0, 2 * MIB);
    accounts.grant(now);
    assert!(large.try_recv().is_ok());
}

#[test]
fn paused_claims_hold_up_no_smaller_ones_and_are_served_singly_when_overdue() {
    let (mut accounts, now) = full_accounts();
    accounts.release(0, 8 * MIB);
    accounts.pauses_largest = true;
    assert!(!accounts.admits(claim(0, 3), now));
    let [(oldest, _first), _second] = [(); 2].map(|()| accounts.enqueue(claim(0, 3), now));
    assert_eq!(accounts.reserved, 0);
    assert!(accounts.admits(claim(0, 2), now + STARVING.start));
    accounts.review(oldest, now + PAUSED_MAX);
    assert_eq!(accounts.reserved, 3 * MIB);
    accounts.pauses_largest = false;
    accounts.grant(now + PAUSED_MAX);
    assert_eq!(accounts.reserved, 6 * MIB);
}

#[test]
fn the_oldest_and_the_newest_waiter_take_turns() {
    let (mut accounts, now) = full_accounts();
    let mut waiters = [(); 4].map(|()| accounts.enqueue(claim(0, 8), now).1);
    for next in [0, 3, 1, 2] {
        assert!(waiters[next].try_recv().is_err());
        accounts.release(0, 8 * MIB);
        accounts.grant(now);
        assert!(waiters[next].try_recv().is_ok());
    }
}

#[test]
fn smaller_claims_pause_for_a_starving_one_but_not_without_end() {
    let (mut accounts, now) = full_accounts();
    accounts.release(0, 2 * MIB);
    let (large, _granted) = accounts.enqueue(claim(0, 4), now);
    assert!(accounts.admits(claim(0, 1), now));
    let (_, mut small) = accounts.enqueue(claim(0, 1), now + STARVING.start);
    assert!(small.try_recv().is_err());
    accounts.review(large, now + STARVING.end);
    assert!(small.try_recv().is_ok());
}

#[test]
fn of_holders_that_wait_for_each_other_only_the_largest_goes_on() {
    let (mut accounts, now) = full_accounts();
    let waiters = [2, 4, 2].map(|held| accounts.enqueue(claim(held, 1), now).1);
    assert_eq!(waiters.map(|mut it| it.try_recv().is_ok()), [false, true, false]);
}

#[tokio::test]
async fn a_cancelled_wait_leaks_nothing() {
    let pool = pool();
    for left in [0, 8 * MIB] {
        let (mut all, mut waiter) = (reserved(&pool, 8 * MIB), pool.reservation());
        let mut waiting = waiter.wait_for(MIB, MEMORY_WITHIN);
        assert!((&mut waiting).now_or_never().is_none());
        all.shrink_to(left);
        drop(waiting);
        drop((all, waiter));
        assert!(pool.reserved_bytes() == 0 && !pool.is_short());
    }
}

#[tokio::test]
async fn a_waiter_evicts_a_stalled_holder_and_may_exceed_the_idle_pool() {
    let pool = pool();
    let holder = reserved(&pool, 2 * MIB);
    let stalled = async move { holder.unless_stalled(std::future::pending::<()>()).await };
    let stalled = tokio::spawn(stalled);
    pool.reservation().wait_for(16 * MIB, MEMORY_WITHIN).await.unwrap();
    stalled.await.unwrap().unwrap_err();
    pool.reservation().wait_for(17 * MIB, MEMORY_WITHIN).await.unwrap_err();
}

//! A double barrier in etcd's layout: a key for each participant under `NAME/waiters/`, and `NAME/ready` once all are there.
//!
//! A participant arrives in two writes: it creates its key with the value `joining`, and then replaces that by the count. A key
//! that a put with an unknown outcome creates late stays `joining`, so no participant counts twice.
//!
//! The value of `ready` is the revision of the last arrival. It names the members of the round, so a name can be used again while
//! slow members are still leaving, and a `ready` that crashed members have left behind opens no round.

use bytes::Bytes;

use super::place::{Place, changes, deletion, wait_for_change};
use super::session::{Session, backoff};
use super::{RecipeError, check_count, count_value, number};
use crate::client::BoxFuture;
use crate::proto::etcdserverpb::range_request::SortOrder;
use crate::proto::mvccpb::KeyValue;
use crate::requests;

const JOINING: &[u8] = b"joining";

/// A participant that has passed the entrance of a barrier. Dropping it leaves without waiting for the others.
#[must_use = "dropping it lets the other participants leave"]
pub struct Entered {
    place: Place,
    keys: Keys,
    /// The key `ready`, as it opened this round.
    ready: KeyValue,
}

struct Keys {
    waiters: Bytes,
    ready: Bytes,
}

/// What a participant does next at the entrance.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Arrive,
    Wait,
    /// Write `ready` for the arrivals up to this revision.
    Open(i64),
    Pass,
}

impl Session {
    /// Waits until `count` participants are at the barrier together. All must give the same count.
    ///
    /// Dropping the future withdraws. A participant that has died counts until its lease ends.
    ///
    /// # Errors
    /// [`RecipeError::BarrierFull`] if `count` others came first, and have not all left.
    pub fn enter<'a>(
        &'a self,
        name: &'a [u8],
        count: u32,
    ) -> BoxFuture<'a, Result<Entered, RecipeError>> {
        Box::pin(self.lease().while_alive(async move {
            let (lease, value, mut backoff) = (self.lease(), count_value(count)?, backoff());
            let key = |suffix: &[u8]| Bytes::from([name, suffix].concat());
            let keys = Keys { waiters: key(b"/waiters/"), ready: key(b"/ready") };
            // A caller that has withdrawn and comes again would count twice while its old key is there.
            lease.await_deletions(&keys.waiters).await;
            let place = Place::create(self, &keys.waiters, &JOINING.into()).await?;
            loop {
                let (revision, ready, waiters) = keys.read(&place).await?;
                let write = match next_step(place.find(&waiters)?, ready.as_ref(), &waiters, count)?
                {
                    Step::Pass => {
                        return Ok(Entered { place, keys, ready: ready.unwrap_or_default() });
                    }
                    Step::Wait => {
                        // Each participant reads after its arrival, so the last one sees all and opens.
                        let watches =
                            vec![changes(keys.ready.clone()), deletion(place.key.clone())];
                        wait_for_change(lease, revision, watches, |_| true).await?;
                        continue;
                    }
                    Step::Arrive => {
                        let is_joining = requests::is_written_at(place.key.clone(), place.since);
                        requests::put_if(
                            vec![is_joining],
                            place.key.clone(),
                            value.clone(),
                            lease.id,
                        )
                    }
                    Step::Open(last) => {
                        let seen = ready.map_or(0, |ready| ready.mod_revision);
                        let is_unchanged = requests::is_written_at(keys.ready.clone(), seen);
                        let conditions = vec![place.exists(), is_unchanged];
                        requests::put_if(conditions, keys.ready.clone(), last.to_string().into(), 0)
                    }
                };
                lease.try_write(write, &mut backoff).await?;
            }
        }))
    }
}

impl Entered {
    /// Waits until all participants have called this, have been dropped, or have lost their sessions.
    pub fn leave(self) -> BoxFuture<'static, Result<(), RecipeError>> {
        let Entered { mut place, keys, ready } = self;
        Box::pin(async move {
            let lease = place.lease().clone();
            let leave = async {
                place.delete().await?;
                loop {
                    let (revision, _, waiters) = keys.read(&place).await?;
                    let Some(member) = waiters.iter().rfind(|it| is_member(it, &ready)) else {
                        break;
                    };
                    let watches = vec![deletion(member.key.clone())];
                    wait_for_change(&lease, revision, watches, |_| true).await?;
                }
                // Only tidiness: if it stays, it has no members.
                let is_ours = requests::is_written_at(keys.ready.clone(), ready.mod_revision);
                let _ = lease.client.txn(requests::delete_if(is_ours)).await;
                Ok(())
            };
            lease.while_alive(leave).await
        })
    }
}

impl Keys {
    /// The revision, `ready`, and the waiters by age.
    async fn read(
        &self,
        place: &Place,
    ) -> Result<(i64, Option<KeyValue>, Vec<KeyValue>), RecipeError> {
        let waiters = requests::by_creation(&self.waiters, SortOrder::Ascend, 0);
        let ranges = [requests::one(self.ready.clone()), waiters];
        let (revision, [ready, waiters]) = place.lease().read(ranges).await?;
        Ok((revision, ready.into_iter().next(), waiters))
    }
}

/// Whether a waiter belongs to the round that `ready` has opened. A stock client writes no value, and counts all keys.
fn is_member(waiter: &KeyValue, ready: &KeyValue) -> bool {
    match number::<i64>(&ready.value) {
        Some(last) => waiter.value != JOINING && waiter.mod_revision <= last,
        None => waiter.create_revision < ready.mod_revision,
    }
}

fn next_step(
    own: &KeyValue,
    ready: Option<&KeyValue>,
    waiters: &[KeyValue],
    count: u32,
) -> Result<Step, RecipeError> {
    let mut arrived = Vec::from_iter(waiters.iter().filter(|waiter| waiter.value != JOINING));
    arrived.sort_by_key(|waiter| waiter.mod_revision);
    arrived.first().map_or(Ok(()), |first| check_count(count, &first.value))?;
    if let Some(ready) = ready {
        if is_member(own, ready) {
            return Ok(Step::Pass);
        }
        if waiters.iter().any(|waiter| is_member(waiter, ready)) {
            return Err(RecipeError::BarrierFull);
        }
    }
    if own.value == JOINING {
        return Ok(Step::Arrive);
    }
    arrived.retain(|waiter| check_count(count, &waiter.value).is_ok());
    Ok(arrived.get(count as usize - 1).map_or(Step::Wait, |last| Step::Open(last.mod_revision)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(revision: i64, value: &'static str) -> KeyValue {
        let (create_revision, mod_revision) = (revision, revision);
        KeyValue { create_revision, mod_revision, value: value.into(), ..KeyValue::default() }
    }

    /// The step of the last waiter at a barrier for two.
    fn step(ready: Option<KeyValue>, waiters: &[KeyValue]) -> Result<Step, RecipeError> {
        next_step(waiters.last().unwrap(), ready.as_ref(), waiters, 2)
    }

    #[test]
    fn only_arrivals_count() {
        assert_eq!(step(None, &[key(5, "2"), key(6, "joining")]), Ok(Step::Arrive));
        assert_eq!(step(None, &[key(5, "joining"), key(6, "2")]), Ok(Step::Wait));
        assert_eq!(step(None, &[key(5, ""), key(6, "2")]), Ok(Step::Open(6)));
    }

    #[test]
    fn a_slow_member_passes_after_the_others_have_begun_to_leave() {
        assert_eq!(step(Some(key(7, "6")), &[key(5, "2")]), Ok(Step::Pass));
        assert_eq!(step(Some(key(7, "")), &[key(5, "joining")]), Ok(Step::Pass));
    }

    #[test]
    fn the_ready_of_an_earlier_round_lets_nobody_pass() {
        for value in ["6", ""] {
            assert_eq!(step(Some(key(7, value)), &[key(8, "2")]), Ok(Step::Wait));
        }
    }

    #[test]
    fn one_too_many_and_another_count_are_refused() {
        let three = [key(4, "2"), key(5, "2"), key(6, "2")];
        assert_eq!(step(None, &three), Ok(Step::Open(5)));
        assert_eq!(step(Some(key(7, "5")), &three[1..]), Err(RecipeError::BarrierFull));
        let other = RecipeError::OtherCount { ours: 2, theirs: 3 };
        assert_eq!(step(None, &[key(5, "3"), key(6, "joining")]), Err(other));
    }
}

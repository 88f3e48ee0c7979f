//! Shares the connections of a port among its APIs, so that the clients of one cannot lock out those of another.
//!
//! A connection shows its API only with its first request. So it is accepted first, and then takes a place in a share.
//!
//! | share | it gets a place while | so it leaves |
//! |---|---|---|
//! | gRPC and the routes | it has less than 7/8, and 1/16 is free | 1/8 to the plain APIs |
//! | the plain APIs | they have less than 3/4, and 1/16 is free | 3/16 to gRPC, and 1/16 to urgent requests |
//! | urgent requests of the plain APIs | those APIs have less than 7/8 | 1/16 to gRPC |

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::lock;
use tokio::sync::Notify;

/// How long a connection without a place stays open. Its client reads the refusal meanwhile, or asks for another share.
const CLOSE_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Share {
    Grpc,
    PlainApi,
    Urgent,
}

/// The number of connections in each [`Share`].
#[derive(Debug)]
pub(crate) struct Shares {
    connections_max: usize,
    held: Mutex<[usize; 3]>,
}

/// Counts in a share until it is dropped.
#[derive(Debug)]
pub(crate) struct Place {
    shares: Arc<Shares>,
    share: Share,
}

/// One connection's part in the shares.
#[derive(Debug)]
pub(crate) struct Admission {
    shares: Arc<Shares>,
    /// The place, and whether it serves all further requests.
    place: Mutex<Option<(Place, bool)>>,
    refusals: Notify,
}

impl Shares {
    pub(crate) fn new(connections_max: usize) -> Arc<Self> {
        Arc::new(Shares { connections_max, held: Mutex::default() })
    }

    /// Takes a place even in a full share, for a connection that was admitted already.
    pub(crate) fn force(self: &Arc<Self>, share: Share) -> Place {
        lock(&self.held)[share as usize] += 1;
        Place { shares: self.clone(), share }
    }

    fn take(self: &Arc<Self>, share: Share) -> Option<Place> {
        let [grpc, plain, urgent] = *lock(&self.held);
        let is_below = |count: usize, sixteenths: usize| {
            count.saturating_mul(16) < self.connections_max.saturating_mul(sixteenths)
        };
        let leaves_reserve = is_below(grpc + plain + urgent, 15);
        let has_room = match share {
            Share::Grpc => is_below(grpc, 14) && leaves_reserve,
            Share::PlainApi => is_below(plain + urgent, 12) && leaves_reserve,
            Share::Urgent => is_below(plain + urgent, 14),
        };
        has_room.then(|| self.force(share))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.shares.held)[self.share as usize] -= 1;
    }
}

impl Admission {
    pub(crate) fn new(shares: Arc<Shares>) -> Self {
        Admission { shares, place: Mutex::default(), refusals: Notify::new() }
    }

    /// Moves the connection into a share, and returns whether there is room. After a request that `is_final`, the connection
    /// stays there: HTTP/2 has other requests in flight.
    pub(crate) fn enter(&self, share: Share, is_final: bool) -> bool {
        let mut place = lock(&self.place);
        if let Some((held, stays)) = &mut *place
            && (*stays || held.share == share)
        {
            *stays |= is_final;
            return true;
        }
        *place = None;
        *place = self.shares.take(share).map(|it| (it, is_final));
        if place.is_none() {
            self.refusals.notify_one();
        }
        place.is_some()
    }

    /// Returns when the connection is to be closed for lack of a place.
    pub(crate) async fn refused(&self) {
        loop {
            self.refusals.notified().await;
            tokio::time::sleep(CLOSE_AFTER).await;
            if lock(&self.place).is_none() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Share::{Grpc, PlainApi, Urgent};
    use super::*;

    #[test]
    fn each_share_finds_room_after_the_others_have_taken_all_that_they_may() {
        for (order, expected) in [
            ([PlainApi, Grpc, Urgent], [120, 30, 10]),
            ([Grpc, PlainApi, Urgent], [140, 10, 10]),
            ([PlainApi, Urgent, Grpc], [120, 20, 10]),
        ] {
            let (shares, mut places) = (Shares::new(160), Vec::new());
            let taken = order.map(|share| {
                let before = places.len();
                places.extend(std::iter::from_fn(|| shares.take(share)).take(160 - before));
                places.len() - before
            });
            assert_eq!(taken, expected, "{order:?}");
        }
    }

    #[test]
    fn an_urgent_request_opens_no_place_for_others_unless_they_share_its_connection() {
        let shares = Shares::new(16);
        let _full = Vec::from_iter(std::iter::from_fn(|| shares.take(PlainApi)));
        for is_multiplexed in [false, true] {
            let connection = Admission::new(shares.clone());
            assert!(connection.enter(Urgent, is_multiplexed));
            assert_eq!(connection.enter(PlainApi, is_multiplexed), is_multiplexed);
        }
        assert_eq!(*lock(&shares.held), [0, 12, 0]);
    }
}

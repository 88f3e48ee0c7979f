//! What a node proposes to the ledger from feature level 12 on, and what root answers.

use prost::Message;

use super::{Commit, Cover};
use crate::auth::Principal;
use crate::request::{Level, Revision};

/// The feature level from which on there are batches, reservations and footprints.
pub const BATCHES: Level = Level(12);

/// How many reservations root keeps. A request that finds no room goes on without one, and asks again after its next conflict.
pub const RESERVATIONS_MAX: usize = 1024;

/// All that one node has for the ledger at one moment. It is applied in the order of its fields.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Batch {
    /// The reservations that end.
    #[prost(message, repeated, tag = "1")]
    pub released: Vec<Holder>,
    /// Writes. Each is judged after those before it, and gets a revision of its own.
    #[prost(message, repeated, tag = "2")]
    pub attempts: Vec<Attempt>,
    /// Reservations that join the end of the queue. A holder that has one keeps it, and its place.
    #[prost(message, repeated, tag = "3")]
    pub reservations: Vec<Reservation>,
    /// A node that still needs its reservations.
    #[prost(uint64, optional, tag = "4")]
    pub renewed: Option<u64>,
    /// Where the keys of some leases are.
    #[prost(message, repeated, tag = "5")]
    pub surveys: Vec<Survey>,
}

/// A commit in a batch. If it holds, the reservation of its request ends.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Attempt {
    /// The commit. Its operations may have been staged before it was evaluated.
    #[prost(message, required, tag = "1")]
    pub commit: Commit,
    /// Its request, if that has asked for a reservation.
    #[prost(message, optional, tag = "2")]
    pub holder: Option<Holder>,
    #[prost(string, optional, tag = "3")]
    user: Option<String>,
    #[prost(uint64, optional, tag = "4")]
    checked_at: Option<u64>,
    /// Since level 21, before which no group is attached to a role.
    #[prost(string, repeated, tag = "5")]
    groups: Vec<String>,
}

impl Attempt {
    /// Root judges the permissions of `user`, if the commit asks for that.
    pub fn new(commit: Commit, holder: Option<Holder>, user: Option<&Principal>) -> Self {
        let checked_at = user.and_then(|it| it.checked_at);
        let groups = user.map(|it| it.groups.clone()).unwrap_or_default();
        Attempt { commit, holder, user: user.map(|it| it.user.clone()), checked_at, groups }
    }

    pub(crate) fn principal(&self) -> Option<Principal> {
        let user = self.user.clone()?;
        Some(Principal { user, checked_at: self.checked_at, groups: self.groups.clone() })
    }
}

/// Names a request among those of all nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Holder {
    /// The node that coordinates it.
    #[prost(uint64, tag = "1")]
    pub node: u64,
    /// That node's run.
    #[prost(uint64, tag = "2")]
    pub run: u64,
    /// Its number in the run.
    #[prost(uint64, tag = "3")]
    pub task: u64,
}

/// Keeps later writes away from what a request assumes, until it has ended.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Reservation {
    /// The request.
    #[prost(message, required, tag = "1")]
    pub holder: Holder,
    /// The keys that it may assume something of.
    #[prost(message, required, tag = "2")]
    pub reads: Cover,
    /// The keys that it may change.
    #[prost(message, required, tag = "3")]
    pub writes: Cover,
    /// The lease that it ends. Then the lease's footprint stands for both, and no key is bound to the lease meanwhile.
    #[prost(int64, optional, tag = "4")]
    pub ending: Option<i64>,
    /// The revision that the floor is not to pass. If none is given, root takes its own.
    #[prost(int64, optional, tag = "5")]
    pub floor: Option<i64>,
}

/// What the shards have said of a lease whose footprint is not known.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Survey {
    /// The lease.
    #[prost(int64, tag = "1")]
    pub lease: i64,
    /// Root's revision before they were asked.
    #[prost(int64, tag = "2")]
    pub seen: i64,
    /// The keys that were bound to it then, and still were when their shards answered.
    #[prost(message, required, tag = "3")]
    pub keys: Cover,
}

/// What became of an [`Attempt`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It has happened. This is the revision afterwards.
    Committed(Revision),
    /// It has not happened, because what it assumes is not true any more.
    Conflict,
    /// It has not happened, because this request has reserved some of its keys.
    Blocked(Holder),
}

//! Raft needs the names of proposals to rise. Those of clients do, and so do those of the node's own tasks, but not both
//! together. So from a task's first proposal on, all get new names. Without shards none does.

use quorate_core::{RequestId, SortedMap};

/// The node's own requests have ids from this one on. Those of clients count from 1.
pub const OWN_REQUESTS: RequestId = RequestId(1 << 63);

/// Above the names of all requests.
const FIRST: u64 = 3 << 62;

/// The proposals that have another name in Raft.
#[derive(Default)]
pub(super) struct Names {
    given: u64,
    originals: SortedMap<RequestId, RequestId>,
}

impl Names {
    /// The name of a new proposal in Raft.
    pub(super) fn rename(&mut self, id: RequestId) -> RequestId {
        if self.given == 0 && id < OWN_REQUESTS {
            return id;
        }
        self.given += 1;
        let name = RequestId(FIRST + self.given);
        self.originals.insert(name, id);
        name
    }

    /// The request that Raft answers under a name.
    pub(super) fn original(&mut self, id: RequestId) -> RequestId {
        self.originals.remove(&id).unwrap_or(id)
    }
}

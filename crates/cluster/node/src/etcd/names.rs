//! Raft needs the names of proposals to rise. Those of clients do, and so do those of the node's own tasks, but not both
//! together. So from a task's first proposal on, all get new names. Without shards none does.

use std::collections::BTreeMap;

use quorate_core::{Input, RequestId};
use quorate_raft::{self as raft, Raft};

use crate::ranges::is_own_request;

/// Above the names of all requests.
const FIRST: u64 = 3 << 62;

/// The proposals that have another name in Raft.
#[derive(Default)]
pub(super) struct Names {
    given: u64,
    originals: BTreeMap<RequestId, RequestId>,
}

impl Names {
    /// An input as Raft is to have it.
    pub(super) fn rename(&mut self, input: &mut Input<Raft>) {
        if let Input::Ask { id, request: raft::Request::Propose(_) } = input
            && (self.given > 0 || is_own_request(*id))
        {
            self.given += 1;
            let name = RequestId(FIRST + self.given);
            self.originals.insert(name, std::mem::replace(id, name));
        }
    }

    /// The request that Raft answers under a name.
    pub(super) fn original(&mut self, id: RequestId) -> RequestId {
        self.originals.remove(&id).unwrap_or(id)
    }
}

//! Passes calls through the [gate](quorate_frontend::fair) of root's event loop, where a flood waits.

use quorate_frontend::fair::{Entering, FairClient, FairConnection, FairPermit};
use quorate_frontend::store_readers::ReaderTurns;

use crate::error::Error;
use crate::face::EtcdService;
use crate::metadata::Metadata;
use crate::method::Method;

const API: &str = "etcd";

impl EtcdService {
    /// Takes a place at the gate for a call with a request of so many bytes; none if the call does not pass the gate.
    pub(crate) fn enter(
        &self,
        method: Method,
        metadata: &Metadata,
        bytes: usize,
    ) -> Option<Entering> {
        let connection = &metadata.connection.as_ref().filter(|_| passes_gate(method))?.requests;
        Some(self.gate.enter(FairClient { api: API, user: self.user_name(), connection }, bytes))
    }

    /// The turns of a call's long answer at the threads that read the store.
    pub(crate) fn reader_turns(&self, metadata: &Metadata) -> ReaderTurns {
        let connection = metadata.connection.as_ref();
        let connection = connection.map_or_else(FairConnection::new, |it| it.long_answers.clone());
        ReaderTurns::new(&self.node, API, self.user_name(), connection)
    }

    fn user_name(&self) -> &str {
        self.node.user().map_or("", |it| &it.user)
    }
}

/// Ends a call's permit. The node has executed a call that its store has refused, too.
pub(crate) fn finish(permit: Option<FairPermit>, error: Option<&Error>) {
    if let (Some(permit), None | Some(Error::Store(_))) = (permit, error) {
        permit.finish();
    }
}

/// Notes the size of a call's answer, from which the gate estimates the cost of the connection's next calls.
pub(crate) fn note_answer(metadata: &Metadata, bytes: usize) {
    if let Some(connection) = &metadata.connection {
        connection.requests.note_reply(bytes);
    }
}

/// Only short calls on data pass the gate. Renewals, probes and administrators must get through an overload, and a watch, a lock
/// or a compaction would hold its permit while it waits.
fn passes_gate(method: Method) -> bool {
    use Method::{DeleteRange, Put, Range, RangeStream, Txn};
    use Method::{
        Leader, LeaseGrant, LeaseLeases, LeaseRevoke, LeaseTimeToLive, Proclaim, Resign, Unlock,
    };
    matches!(method, Range | RangeStream | Put | DeleteRange | Txn)
        || matches!(method, LeaseGrant | LeaseRevoke | LeaseTimeToLive | LeaseLeases)
        || matches!(method, Unlock | Proclaim | Leader | Resign)
}

//! Passes a connection's requests through the [gate](quorate_runtime::fair) of its thread's event loop.
//!
//! The requests that have arrived together enter as one. A connection reads nothing while they wait or run, so the rest of a
//! flood stays in its sockets. The permit ends when they are answered. It ends earlier if one of them blocks, or waits for
//! replicas or for a client that does not read: such a wait costs the loop nothing, and must not close the gate for others.

use std::sync::Arc;

use quorate_runtime::fair::{
    Entering, FairClient, FairConnection, FairGate, FairPermit, REQUEST_COST,
};

use crate::error_code::UNCERTAIN;
use crate::quota;
use crate::run::Arrived;
use crate::session::state::Session;

/// The codes of the errors that end a wait for a leader or a lock.
const WAITED_IN_VAIN: [&str; 4] = ["BUSY", "CLUSTERDOWN", "TRYAGAIN", UNCERTAIN];
/// The most commands of a run under overload. Long runs make even the shortest queue long, and so widen the gate's window.
const SHORT_RUN_COMMANDS: usize = 64;
/// For so many turns after a wait at the gate, a connection assumes overload.
const SHORT_TURNS: u8 = 8;

/// One connection at its gate.
pub(crate) struct FairShare {
    gate: Arc<FairGate>,
    connection: Arc<FairConnection>,
    short_turns: u8,
}

impl FairShare {
    pub(crate) fn new(gate: Arc<FairGate>) -> Self {
        FairShare { gate, connection: FairConnection::new(), short_turns: 0 }
    }

    /// The most commands of the next run.
    pub(crate) fn run_max(&self) -> usize {
        if self.short_turns > 0 { SHORT_RUN_COMMANDS } else { usize::MAX }
    }

    /// Notes that requests have passed the gate.
    pub(crate) fn note_turn(&mut self, has_waited: bool) {
        self.short_turns =
            if has_waited { SHORT_TURNS } else { self.short_turns.saturating_sub(1) };
    }

    /// Takes a place for requests. Logins and renewals of leases need none.
    pub(crate) fn enter(&self, session: &Session, arrived: &Arrived) -> Option<Entering> {
        if quota::is_free(arrived) {
            return None;
        }
        let login = session.access.login();
        let user = login.as_ref().map_or("", |login| &login.user);
        let client = FairClient { api: "redis", user, connection: &self.connection };
        // Each command counts as a request. If pipelines were cheaper, a client with single commands would seem heavy.
        Some(self.gate.enter(client, arrived.bytes() + REQUEST_COST * (arrived.count() - 1)))
    }

    /// Ends requests whose replies have so many bytes. `error` is the code of the last error among those.
    pub(crate) fn finish(&self, permit: FairPermit, reply_bytes: usize, error: Option<&str>) {
        self.connection.note_reply(reply_bytes);
        // The time of a request that has waited in vain says nothing about the node's speed.
        if !error.is_some_and(|code| WAITED_IN_VAIN.contains(&code)) {
            permit.finish();
        }
    }
}

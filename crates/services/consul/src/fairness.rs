//! Passes calls through the [gate](quorate_frontend::fair) of root's event loop, where a flood waits.
//!
//! Renewals and the probes of load balancers do not pass the gate. A blocking query passes it only after its wait.

use std::sync::Arc;

use quorate_frontend::fair::{Entering, FairClient, FairGate, FairPermit};

use crate::failure::ConsulError;

/// This API's name at the gates.
pub(crate) const API: &str = "consul";

/// One request on its way to the gate.
#[derive(Clone, Copy)]
pub(crate) struct GatedRequest<'a> {
    pub(crate) gate: &'a Arc<FairGate>,
    pub(crate) client: FairClient<'a>,
    pub(crate) bytes: usize,
}

impl GatedRequest<'_> {
    pub(crate) fn enter(self) -> Entering {
        self.gate.enter(self.client, self.bytes)
    }

    /// Waits for the turn of a read of the view.
    ///
    /// Such a read runs to its end without waiting, so its only queue is that of the thread's tasks. Its permit therefore lasts
    /// for one pass through that queue, and the gate limits the reads of each pass.
    pub(crate) async fn await_read(self) {
        let permit = self.enter().await;
        tokio::task::yield_now().await;
        permit.finish();
    }
}

/// Ends a write's permit. The node has executed a write that the registry has refused, too.
pub(crate) fn finish(permit: Option<FairPermit>, error: Option<&ConsulError>) {
    if let Some(permit) = permit.filter(|_| !error.is_some_and(|it| it.status.is_server_error())) {
        permit.finish();
    }
}

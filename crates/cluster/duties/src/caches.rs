//! Tells the other members to clear a cache of replicated data, after that data was deleted.
//!
//! Any process may call the peer port, and a member may miss the call. So neither a cleared nor a kept cache may do harm.

use std::future::ready;
use std::time::Duration;

use futures_util::future::join_all;

use crate::table::CallTable;
use crate::{BoxFuture, LocalNode, calls};

const CLEARED_WITHIN: Duration = Duration::from_secs(1);

calls! {
    /// Has a member clear its cache.
    ClearCache = 214 {} -> ();
}

/// Runs `clear` whenever a peer asks for that. A process has at most one such cache.
pub fn serve(services: &mut CallTable, clear: Box<dyn Fn() + Send + Sync>) {
    services.add(move |_: ClearCache| {
        clear();
        ready(Ok(()))
    });
}

/// Asks all other members to clear their caches, and waits briefly for their answers.
pub fn clear_at_peers(node: &LocalNode) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let Ok(known) = node.members(false).await else { return };
        let call = ClearCache {};
        let mut calls = Vec::new();
        for member in &known.members {
            if member.node != node.me() {
                calls.push(node.call_member(member, &call));
            }
        }
        node.timeout(CLEARED_WITHIN, join_all(calls)).await;
    })
}

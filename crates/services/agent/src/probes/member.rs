//! Holds the node's key among the probers, while there is something to probe.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, LeaseGrantRequest, LeaseId, Response};
use quorate_registry::probing::{self, MEMBER_TTL_SECONDS};
use quorate_root::error::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::Agent;

/// Also the time for one renewal: one that went to a dead leader must not hold up the next.
const RENEW_EVERY: Duration = Duration::from_secs(1);
const REJOIN_PAUSE: Duration = Duration::from_millis(250);

/// Publishes each new lease in `current`, before a key has it.
pub(super) async fn keep(
    agent: &Agent,
    has_networks: bool,
    mut is_wanted: watch::Receiver<bool>,
    current: &watch::Sender<LeaseId>,
) {
    while is_wanted.wait_for(|is_wanted| *is_wanted).await.is_ok() {
        let lease = LeaseId((RandomState::new().hash_one(agent.me()) >> 1).max(1).cast_signed());
        current.send_replace(lease);
        match hold(agent, has_networks, &is_wanted, lease).await {
            // If this fails, the lease ends by itself.
            Ok(()) => drop(agent.node().command(Command::LeaseRevoke(lease)).await),
            Err(error) => tracing::debug!(%error, "this node is no prober; it joins again"),
        }
        sleep(REJOIN_PAUSE).await;
    }
}

/// Joins, and renews the lease until the key is not wanted any more, or is lost. A node with a full disk can store no
/// result, so it leaves its role to another.
async fn hold(
    agent: &Agent,
    has_networks: bool,
    is_wanted: &watch::Receiver<bool>,
    lease: LeaseId,
) -> Result<(), Error> {
    let (node, me) = (agent.node(), agent.me());
    let grant = LeaseGrantRequest { id: lease, ttl_seconds: MEMBER_TTL_SECONDS };
    node.command_beyond_quota(Command::LeaseGrant(grant)).await?;
    let join = Command::Put(probing::join(me, lease, has_networks));
    if let Response::Put(put) = node.command_beyond_quota(join).await? {
        agent.reach(put.revision).await?;
    }
    while *is_wanted.borrow()
        && !node.is_disk_full_for_root()
        && agent.read(|view| probing::is_member(view, me, lease))
    {
        let next = Instant::now() + RENEW_EVERY;
        let renewal = timeout_at(next, node.command(Command::LeaseRenew(lease))).await;
        if let Ok(Err(ended @ Error::Store(StoreError::LeaseNotFound))) = renewal {
            return Err(ended);
        }
        sleep_until(next).await;
    }
    Ok(())
}

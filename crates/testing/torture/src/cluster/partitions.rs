//! Nodes behind [relays](crate::relay), so that a test can cut them off from their peers or from Redis clients.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::{Cluster, Node, NodeIndex, PLAIN};
use crate::error::TortureError;
use crate::ports::{self, Claim};
use crate::relay::Relay;

/// The relays that a node advertises in place of its own ports.
#[derive(Debug)]
pub(super) struct Relays {
    peer: Relay,
    client: Relay,
    /// Before the Redis port for cluster clients, which is two above the client port.
    redis: Relay,
    _claims: [Claim; 6],
}

impl Relays {
    pub(super) fn peer_address(&self) -> SocketAddr {
        self.peer.address()
    }

    pub(super) fn flags(&self) -> [String; 5] {
        [
            "--initial-advertise-peer-urls".into(),
            format!("http://{}", self.peer.address()),
            "--advertise-client-urls".into(),
            format!("http://{}", self.client.address()),
            "--redis-port-offset=1".into(),
        ]
    }
}

impl Node {
    /// A process that another thread spawns holds copies of our sockets until its `exec`. One may be the listener that has
    /// checked a claim, and then a relay cannot have that port.
    fn relayed() -> Result<Self, TortureError> {
        Self::try_relayed().or_else(|_| Self::try_relayed()).or_else(|_| Self::try_relayed())
    }

    fn try_relayed() -> Result<Self, TortureError> {
        let [client, redis, cluster, peer, to_client, unused, to_cluster, to_peer] =
            ports::claim_row()?;
        let relay = |from: &Claim, to: &Claim| {
            let relay = Relay::start(from.port, (Ipv4Addr::LOCALHOST, to.port).into(), None);
            relay.map_err(|_| TortureError::NoPorts { from: from.port, to: from.port })
        };
        let relays = Some(Relays {
            peer: relay(&to_peer, &peer)?,
            client: relay(&to_client, &client)?,
            redis: relay(&to_cluster, &cluster)?,
            _claims: [redis, cluster, to_client, unused, to_cluster, to_peer],
        });
        Ok(Node {
            client,
            peer,
            schemes: PLAIN,
            process: None,
            is_paused: false,
            joins: None,
            relays,
        })
    }
}

impl Cluster {
    /// As [`Cluster::start_with`], with relays before each node, and ports for `--redis`. The relays run on the caller's runtime.
    pub async fn start_relayed(
        binary: impl Into<PathBuf>,
        size: usize,
        flags: &[&str],
    ) -> Result<Self, TortureError> {
        Self::start_on(binary.into(), size, flags, None, Node::relayed).await
    }

    /// Cuts one node off from its peers, in both directions. Clients still reach it.
    pub fn isolate(&self, node: NodeIndex) {
        // A node's first frame has the address that it advertises.
        let caller = self.relays(node).peer_address().to_string();
        for other in self.all() {
            self.relays(other).peer.stall_callers(&[if other == node { "" } else { &caller }]);
        }
    }

    /// Ends the stalls of all relays.
    pub fn heal(&self) {
        for Relays { peer, client, redis, .. } in self.all().map(|node| self.relays(node)) {
            [peer, client, redis].into_iter().for_each(Relay::heal);
        }
    }

    /// The relay before a node's client port.
    pub fn client_relay(&self, node: NodeIndex) -> &Relay {
        &self.relays(node).client
    }

    /// The relay before a node's Redis port for cluster clients. `MOVED` and `CLUSTER SLOTS` name it.
    pub fn redis_relay(&self, node: NodeIndex) -> &Relay {
        &self.relays(node).redis
    }

    fn relays(&self, node: NodeIndex) -> &Relays {
        self.nodes[node.0].relays.as_ref().expect("the cluster was made by `start_relayed`")
    }
}

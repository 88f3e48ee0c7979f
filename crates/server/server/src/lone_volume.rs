//! Ends a member that has the volume of a cluster of one node.
//!
//! Such a node needs no peer, and the flags `--initial-*` do not count once it has data. So it would serve its own data in the
//! place of a member. It therefore asks the peers in `--initial-cluster`, and ends if a majority of them lists its peer URL in
//! another cluster. A restored or recovered node does not ask: its stale flags name the cluster that it has left on purpose.

use std::future::pending;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_members::calls::read_member_list;
use quorate_members::cluster_identity::tell_refusal;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_runtime::tasks;
use quorate_storage::data_dir::{Identity, Origin};
use tokio::sync::mpsc;

use crate::config::{Config, HttpUrl, Member};
use crate::node::ServerError;

const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_secs(5);

/// See the module.
pub(crate) struct LoneCheck<'a> {
    config: &'a Config,
    node: LocalNode,
    /// Empty if there is nothing to check, or not any more.
    peers: Vec<&'a Member>,
}

/// A peer's word that this node's peer URL is that of a member of the peer's cluster.
struct Claim {
    name: String,
    address: String,
    cluster: u64,
    member: NodeId,
}

impl<'a> LoneCheck<'a> {
    pub(crate) fn new(
        config: &'a Config,
        identity: &Identity,
        recovered: &Node,
        node: LocalNode,
    ) -> Self {
        let root = recovered.shard(DEFAULT_GROUP).expect("the first loop has root");
        let is_suspect = identity.origin == Origin::Founded
            && identity.cluster_id != config.cluster.0
            && root.raft().membership().nodes().into_iter().all(|it| it.0 == identity.node_id);
        let peers = config.members.iter().filter(|it| is_suspect && it.peer_url != config.peer_url);
        LoneCheck { config, node, peers: peers.collect() }
    }

    /// Asks each peer once.
    pub(crate) async fn ask(&mut self) -> Result<(), ServerError> {
        let mut claims = self.claims().await;
        if claims.iter().any(|it| it.cluster == self.node.cluster_id()) {
            // The cluster has grown.
            self.peers.clear();
            return Ok(());
        }
        let is_majority = |cluster| {
            2 * claims.iter().filter(|it| it.cluster == cluster).count() > self.peers.len()
        };
        let Some(cluster) = claims.iter().map(|it| it.cluster).find(|it| is_majority(*it)) else {
            return Ok(());
        };
        claims.retain(|it| it.cluster == cluster);
        for claim in &claims {
            tell_refusal(&self.node, &claim.address, cluster, claim.member).await;
        }
        Err(ServerError::LoneVolume {
            data_dir: self.config.data_dir.display().to_string(),
            members: Vec::from_iter(claims.into_iter().map(|it| it.name)).join(", "),
        })
    }

    /// Asks again and again, because the peers may start later. Ends only if the node must not go on.
    pub(crate) async fn watch(mut self) -> ServerError {
        while !self.peers.is_empty() {
            self.node.sleep(ASK_EVERY).await;
            if let Err(error) = self.ask().await {
                return error;
            }
        }
        pending().await
    }

    async fn claims(&self) -> Vec<Claim> {
        let (sender, mut answers) = mpsc::unbounded_channel();
        for peer in &self.peers {
            let (node, sender, url) =
                (self.node.clone(), sender.clone(), self.config.peer_url.to_string());
            let (name, addresses) =
                (peer.name.clone(), Vec::from_iter(peer.peer_urls().map(HttpUrl::address)));
            tasks::spawn("claim", async move {
                let claim =
                    node.timeout(ANSWERS_WITHIN, claim_of(&node, name, addresses, url)).await;
                claim.flatten().map(|it| sender.send(it))
            });
        }
        drop(sender);
        let mut claims = Vec::new();
        while let Some(claim) = answers.recv().await {
            claims.push(claim);
        }
        claims
    }
}

async fn claim_of(
    node: &LocalNode,
    name: String,
    addresses: Vec<String>,
    url: String,
) -> Option<Claim> {
    for address in addresses {
        let answer = node.ask_peer(&address, Vec::new()).await;
        if let Ok((cluster, list)) = answer.and_then(|(bytes, _)| read_member_list(bytes)) {
            let member = list.members.iter().find(|it| it.info.peer_urls.contains(&url))?.node;
            return Some(Claim { name, address, cluster, member });
        }
    }
    None
}

//! Checks that a peer's certificate belongs to that peer.
//!
//! If peers must show a certificate, the authority that signs for them may also sign for clients. So a certificate belongs
//! to a member only if it is valid for the host of that member's peer URL. The other members check the same when they
//! connect to it. This check is off with `--peer-cert-allowed-cn` or `--peer-cert-allowed-hostname`, which name the peers'
//! certificates, and with `--peer-skip-client-san-verification`.
//!
//! A node that is behind, or has just joined, may get a connection from a member that it does not know yet, or that has
//! moved since. It then asks the members that it knows. If none of them answers, it refuses the connection.

use std::sync::Arc;

use quorate_core::{NodeId, SortedSet};
use quorate_duties::LocalNode;
use quorate_members::calls::ListMembers;
use quorate_members::known_members;
use quorate_node::service::{Member, Members};
use quorate_runtime::Caller;
use quorate_runtime::handle::Question;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

use crate::config::HttpUrl;

/// Says whose certificates are good.
pub(crate) struct Callers {
    pub(crate) node: LocalNode,
    /// Where other nodes may be, beside where the members are known to be.
    pub(crate) addresses: Vec<String>,
    /// Whether the node was told which certificates peers have, or that any that is signed will do.
    pub(crate) is_told: bool,
}

impl Callers {
    /// Answers until the last sender is dropped.
    pub(crate) async fn serve(
        self,
        mut callers: UnboundedReceiver<Question<Caller, Result<(), String>>>,
    ) {
        let judge = Arc::new(self);
        while let Some(Question { request, answer, .. }) = callers.recv().await {
            let judge = judge.clone();
            tokio::spawn(async move {
                // Who called may have hung up.
                let _ = answer.send(judge.check(&request).await);
            });
        }
    }

    async fn check(&self, caller: &Caller) -> Result<(), String> {
        if self.is_told {
            return Ok(());
        }
        let members = known_members(&self.node).await;
        let known = hosts_of(caller.node, &members);
        if known.as_ref().is_some_and(|hosts| is_good_for_any(caller, hosts)) {
            return Ok(());
        }
        let agreed = self.ask_others(&members).await;
        let hosts = match &agreed {
            Some(members) => hosts_of(caller.node, members),
            None => known,
        };
        let Caller { node, .. } = caller;
        match (hosts, agreed) {
            (Some(hosts), Some(_)) if is_good_for_any(caller, &hosts) => Ok(()),
            (Some(hosts), _) => Err(format!(
                "it says that it is {node}, and its certificate is not good for that member's peer URL ({}); give it one that \
                 is, or say with --peer-cert-allowed-cn which certificates peers have",
                hosts.join(", ")
            )),
            (None, Some(_)) => {
                Err(format!("it says that it is {node}, which no member knows; add it first"))
            }
            (None, None) => Err(format!(
                "it says that it is {node}, which this node does not know, and no member that it knows can tell; start one of \
                 them, or say with --peer-cert-allowed-cn which certificates peers have"
            )),
        }
    }

    /// Who the members are, as all have agreed, by the account of whichever other node answers first.
    async fn ask_others(&self, members: &[Member]) -> Option<Vec<Member>> {
        let others = members.iter().filter(|member| member.node != self.node.me());
        let known = others.flat_map(|member| self.node.peer_addresses(member));
        let addresses: SortedSet<String> = known.chain(self.addresses.iter().cloned()).collect();
        let mut asked = JoinSet::new();
        for address in addresses {
            let node = self.node.clone();
            asked.spawn(async move { node.call_address(&address, &ListMembers {}).await });
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Ok((list, _))) = answer {
                return Some(Members::from(list).members);
            }
        }
        None
    }
}

fn is_good_for_any(caller: &Caller, hosts: &[String]) -> bool {
    hosts.iter().any(|host| caller.certificate.is_good_for(host))
}

/// The hosts at which a member is reached; none if it is not among these.
fn hosts_of(node: NodeId, members: &[Member]) -> Option<Vec<String>> {
    let member = members.iter().find(|member| member.node == node)?;
    let urls = member.info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
    Some(urls.map(|url| url.host).collect())
}

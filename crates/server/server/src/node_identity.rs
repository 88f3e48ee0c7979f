//! A node's identity: which node of which cluster it is, and what it knows of the others when it starts.
//!
//! A node that founds its cluster computes its identity from the configuration, as all founders do. A node that joins asks
//! the members. A node that was restored from a backup has it in its directory ([`crate::restore`]). Each stores its
//! identity in the data directory ([`quorate_storage::data_dir`], `founders.rs`). The flags `--initial-*` count only while
//! that directory is empty.
//!
//! A member whose directory was lost may join again under its id: Raft notices that it has forgotten what it had promised,
//! and adds it again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::{NodeId, SortedMap};
use quorate_duties::peers::{ANSWER_WITHIN, PeerError};
use quorate_members::calls::read_member_list;
use quorate_node::members::MemberInfo;
use quorate_node::service::Members;
use quorate_quoting::shell_word;
use quorate_raft as raft;
use quorate_runtime::{Routes, enquire};
use quorate_storage::data_dir::{self, DataDirError, Origin};
use quorate_storage::vfs::Vfs;
use thiserror::Error;
use tracing::{info, warn};

use crate::config::{ClusterState, Config, HttpUrl, Member};
use crate::enrolment::Answer;
use crate::founders;

/// How long a node that is to join looks for a member that answers.
const JOIN_WITHIN: Duration = Duration::from_secs(60);
const TRY_EVERY: Duration = Duration::from_millis(200);
/// How often it says what it is waiting for.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// Why a node could not join. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JoinError {
    /// The configuration names no other member to ask.
    #[error(
        "--initial-cluster-state existing: --initial-cluster names no other member; name at least one that runs, as in \
         --initial-cluster n1=http://10.0.0.1:2380,{}={url}",
        shell_word(name)
    )]
    NobodyToAsk {
        /// This node's name.
        name: String,
        /// Its peer URL.
        url: HttpUrl,
    },
    /// No member has answered.
    #[error(
        "no member of the cluster answered within {} s:{attempts}\nis the cluster running, and are these its peer URLs?",
        JOIN_WITHIN.as_secs()
    )]
    NobodyAnswers {
        /// One line each.
        attempts: String,
    },
    /// The members know of no such member.
    #[error(
        "the cluster has no member with the peer URL {url}; add it first: quorate member add {} --peer-urls {url}",
        shell_word(name)
    )]
    Unknown {
        /// This node's name.
        name: String,
        /// Its peer URL.
        url: HttpUrl,
    },
    /// They know of it, but under another URL.
    #[error(
        "the cluster knows {name} at {known}, not at {url}; start it with --initial-advertise-peer-urls {known}, or \
         change that: quorate member update {name} --peer-urls {url}",
        name = shell_word(name),
        known = shell_word(known)
    )]
    OtherUrl {
        /// This node's name.
        name: String,
        /// Its peer URL.
        url: HttpUrl,
        /// What the members know.
        known: String,
    },
    /// The URL belongs to another member.
    #[error(
        "the peer URL {url} is that of the member {owner}, not of {name}; give this node its own, or the name {owner}",
        owner = shell_word(owner)
    )]
    OtherName {
        /// This node's name.
        name: String,
        /// Its peer URL.
        url: HttpUrl,
        /// Whose it is.
        owner: String,
    },
    /// The node wants to add itself to a cluster that has another id for its clients.
    #[error(
        "the cluster at {0} has another CLUSTER_ID than this node; give all of its nodes the same"
    )]
    OtherLabel(HttpUrl),
    /// The list of members names one that is none.
    #[error(
        "--initial-cluster has {listed}, which is no member; the members are {}; give these",
        shell_word(members)
    )]
    NotAMember {
        /// As it was written.
        listed: String,
        /// As it should be.
        members: String,
    },
}

/// Which node of which cluster this is, and what it knows of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeIdentity {
    pub(crate) identity: data_dir::Identity,
    /// The membership before the first entry of the log. It is empty if the node is not a founder, or if only the log has
    /// the founders.
    pub(crate) bootstrap: Arc<raft::Membership>,
    /// Where others may be found until the log says so.
    pub(crate) addresses: SortedMap<NodeId, Vec<String>>,
}

impl NodeIdentity {
    pub(crate) fn node(&self) -> NodeId {
        NodeId(self.identity.node_id)
    }

    /// The identity of a founder.
    fn founded(cluster_id: u64, node: NodeId, members: &[Member]) -> Self {
        let address =
            |member: &Member| member.peer_urls().map(HttpUrl::address).collect::<Vec<_>>();
        NodeIdentity {
            identity: data_dir::Identity { cluster_id, node_id: node.0, origin: Origin::Founded },
            bootstrap: membership_of(members).into(),
            addresses: members.iter().map(|member| (member.id, address(member))).collect(),
        }
    }

    /// The identity that a data directory has.
    fn kept(identity: data_dir::Identity) -> Self {
        NodeIdentity { identity, bootstrap: Arc::default(), addresses: SortedMap::new() }
    }

    /// The address at which peers are to call this node back; empty if it has no usable one.
    ///
    /// `known` are the node's peer URLs in the membership. Both these and the flag may be out of date. So an address at which the
    /// node listens goes first. There may be none, if it listens at `0.0.0.0`. A node with data that listens at another port
    /// than all of them has moved: then it is where it listens.
    pub(crate) fn address(&self, config: &Config, known: &[String]) -> String {
        let said = config.peer_url.address();
        let known = known.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
        let known: Vec<String> = known.map(|url| url.address()).collect();
        let listens_at = |address: &&String| {
            let authority = address.strip_prefix("https://").unwrap_or(address);
            config.listen_peer.iter().any(|at| at.address.to_string() == authority)
        };
        let is_as_founded =
            self.addresses.get(&self.node()).is_some_and(|addresses| addresses.contains(&said));
        let candidates = || known.iter().chain([&said]);
        if !known.is_empty()
            && let Some(address) = moved_to(config, candidates())
        {
            return address;
        }
        let chosen = match candidates().find(listens_at) {
            Some(address) => address,
            None if is_as_founded => known.first().unwrap_or(&said),
            None => &said,
        };
        let is_said = *chosen == said;
        if is_said && config.peer_url.is_unspecified() { String::new() } else { chosen.clone() }
    }
}

/// Where a node listens for its peers, if all addresses that it is known by have other ports.
fn moved_to<'a>(config: &Config, mut known: impl Iterator<Item = &'a String>) -> Option<String> {
    let is_listened_at = |address: &String| {
        let port = address.rsplit_once(':').map(|(_, port)| port);
        config.listen_peer.iter().any(|at| Some(&*at.address.port().to_string()) == port)
    };
    if known.any(is_listened_at) {
        return None;
    }
    let at = config.listen_peer.iter().find(|at| !at.address.ip().is_unspecified())?;
    let scheme = if at.is_tls { "https://" } else { "" };
    Some(format!("{scheme}{}", at.address))
}

/// Who takes part in a cluster at its beginning.
pub(crate) fn founders(config: &Config) -> raft::Membership {
    membership_of(&config.members)
}

fn membership_of(members: &[Member]) -> raft::Membership {
    let members = members.iter().map(|member| {
        let info = MemberInfo {
            name: member.name.clone(),
            peer_urls: member.peer_urls().map(HttpUrl::to_string).collect(),
            ..Default::default()
        };
        let standing = raft::Standing::Voter;
        let context = info.encode_to_bytes();
        (member.id, raft::Member { standing, incarnation: 0, context })
    });
    raft::Membership { members: members.collect::<SortedMap<_, _>>(), outgoing: SortedMap::new() }
}

/// Finds a node's identity: in its directory, in the configuration, or by asking the members.
pub(crate) async fn find(
    config: &Config,
    routes: &Routes,
    vfs: &impl Vfs,
) -> Result<NodeIdentity, FindError> {
    let kept = data_dir::identity_at(vfs, &config.data_dir)?;
    match (kept, config.cluster_state) {
        (Some(identity), _) if identity.origin == Origin::Founded => {
            Ok(kept_founder(config, identity))
        }
        (Some(identity), _) => Ok(NodeIdentity::kept(identity)),
        (None, ClusterState::New) => {
            if config.peer_url.is_unspecified() || config.peer_url.port == 0 {
                let port = match (config.peer_url.port, config.listen_peer.first()) {
                    (0, Some(listener)) => listener.address.port(),
                    (port, _) => port,
                };
                warn!(
                    peer_url = %config.peer_url,
                    "no other machine can reach this node at its peer URL; before you add a member, change it: quorate member \
                     update {} --peer-urls http://ADDRESS:{port}",
                    shell_word(&config.name),
                );
            }
            Ok(NodeIdentity::founded(config.cluster.0, config.node, &config.members))
        }
        (None, ClusterState::Existing) => Ok(join(config, routes).await?),
    }
}

/// The identity of a founder that has data. If the flags are still those of the founding, they must name this node. A start
/// with the flags of another member is a mistake that would harm both nodes.
fn kept_founder(config: &Config, identity: data_dir::Identity) -> NodeIdentity {
    if config.cluster.0 == identity.cluster_id {
        return NodeIdentity::founded(identity.cluster_id, config.node, &config.members);
    }
    let Some(members) = founders::read(&config.data_dir, &identity) else {
        return NodeIdentity::kept(identity);
    };
    let named = members
        .iter()
        .find(|member| (&member.name, &member.peer_url) == (&config.name, &config.peer_url));
    let node = named.map_or(NodeId(identity.node_id), |member| member.id);
    NodeIdentity::founded(identity.cluster_id, node, &members)
}

/// Why no identity was found.
#[derive(Debug, Error)]
pub(crate) enum FindError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Join(#[from] JoinError),
}

async fn join(config: &Config, routes: &Routes) -> Result<NodeIdentity, JoinError> {
    let others: Vec<_> = config.members.iter().filter(|member| member.id != config.node).collect();
    if others.is_empty() {
        let (name, url) = (config.name.clone(), config.peer_url.clone());
        return Err(JoinError::NobodyToAsk { name, url });
    }
    let began = Instant::now();
    let mut said_at = began;
    loop {
        let mut attempts = String::new();
        for (other, url) in
            others.iter().flat_map(|other| other.peer_urls().map(move |url| (other, url)))
        {
            match join_through(url, config, routes).await {
                Ok(outcome) => return outcome,
                Err(failure) => {
                    attempts.push_str(&format!("\n  {} at {url}: {failure}", other.name));
                }
            }
        }
        if began.elapsed() >= JOIN_WITHIN {
            return Err(JoinError::NobodyAnswers { attempts });
        }
        if said_at.elapsed() >= SAY_EVERY {
            said_at = Instant::now();
            let attempts = attempts.trim_start().replace("\n  ", "; ");
            info!("no member of the cluster answers yet: {attempts}");
        }
        tokio::time::sleep(TRY_EVERY).await;
    }
}

/// Asks one member. A node that may add itself does so first.
async fn join_through(
    url: &HttpUrl,
    config: &Config,
    routes: &Routes,
) -> Result<Result<NodeIdentity, JoinError>, PeerError> {
    let (address, mut may_enrol) = (url.address(), config.enrolment.enrols);
    loop {
        let answer = enquire(&address, routes, &[], ANSWER_WITHIN).await;
        let (cluster, roll) =
            read_member_list(answer.map_err(|it| PeerError::Unanswered(it.to_string()))?)?;
        let outcome = place_in(config, cluster, &roll);
        if !std::mem::take(&mut may_enrol) || !matches!(outcome, Err(JoinError::Unknown { .. })) {
            return Ok(outcome);
        }
        match config.enrolment.ask((&address, routes), cluster, &config.peer_url).await? {
            Answer::Admitted => {}
            Answer::Closed => return Ok(outcome),
            Answer::OtherLabel => return Ok(Err(JoinError::OtherLabel(url.clone()))),
        }
    }
}

/// This node's identity among the members, by its peer URL.
fn place_in(config: &Config, cluster: u64, roll: &Members) -> Result<NodeIdentity, JoinError> {
    let (name, url) = (config.name.clone(), config.peer_url.clone());
    let at = |url: &HttpUrl| {
        let url = url.to_string();
        roll.members.iter().find(move |member| member.info.peer_urls.contains(&url))
    };
    let Some(own) = at(&url) else {
        let namesake = roll.members.iter().find(|member| member.info.name == name);
        return Err(match namesake {
            Some(member) => {
                let known = member.info.peer_urls.join(",");
                JoinError::OtherUrl { name, url, known }
            }
            None => JoinError::Unknown { name, url },
        });
    };
    if !own.info.name.is_empty() && own.info.name != name {
        let owner = own.info.name.clone();
        return Err(JoinError::OtherName { name, url, owner });
    }
    // The list of a node that adds itself has only addresses to ask at.
    let mut listed = config.members.iter().filter(|_| !config.enrolment.enrols);
    if let Some(stranger) = listed.find(|member| at(&member.peer_url).is_none()) {
        let members = roll.members.iter().flat_map(|member| {
            let own = member.node == own.node;
            let name = if own { &config.name } else { &member.info.name };
            member.info.peer_urls.iter().map(move |url| format!("{name}={url}"))
        });
        return Err(JoinError::NotAMember {
            listed: format!("{}={}", stranger.name, stranger.peer_url),
            members: members.collect::<Vec<_>>().join(","),
        });
    }
    let addresses = roll.members.iter().map(|member| (member.node, authorities(&member.info)));
    Ok(NodeIdentity {
        identity: data_dir::Identity {
            cluster_id: cluster,
            node_id: own.node.0,
            origin: Origin::Joined,
        },
        bootstrap: Arc::default(),
        addresses: addresses.collect(),
    })
}

/// Where a member's peers reach it, as `host:port`.
fn authorities(info: &MemberInfo) -> Vec<String> {
    let urls = info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
    urls.map(|url| url.address()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_to_be_pasted_into_a_shell_runs_nothing_that_a_name_says() {
        let url: HttpUrl = "http://10.0.0.1:2380".parse().expect("it is one");
        let (name, quoted) = ("n3$(id)".to_string(), "'n3$(id)'");
        let said = [
            JoinError::NobodyToAsk { name: name.clone(), url: url.clone() },
            JoinError::Unknown { name: name.clone(), url: url.clone() },
            JoinError::OtherUrl { name: name.clone(), url: url.clone(), known: "$(id)".into() },
            JoinError::OtherName { name: "n1".into(), url, owner: name },
        ]
        .map(|error| error.to_string());
        for said in &said {
            assert!(said.contains(quoted), "{said}");
        }
        assert!(said[2].contains("--initial-advertise-peer-urls '$(id)'"), "{}", said[2]);
        let members = "n1=http://10.0.0.1:2380,n3$(id)=http://10.0.0.3:2380";
        let stranger = JoinError::NotAMember { listed: "n4".into(), members: members.into() };
        assert!(stranger.to_string().contains(&format!("'{members}'")), "{stranger}");
    }
}

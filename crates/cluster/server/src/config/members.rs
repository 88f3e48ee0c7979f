//! The founding members of a cluster, from `--initial-cluster`, and which of them this node is.
//!
//! Only a node without data needs them. For a node with data, the flag has no effect, as in etcd
//! ([`Config::for_start`](super::Config::for_start)).

use quorate_core::NodeId;

use super::addresses::{self, parse_url};
use super::{ConfigError, HttpUrl, Member, Settings, UrlFault, join, member_id};

/// The founding members, and this node among them.
#[derive(Debug)]
pub(super) struct Founders {
    pub(super) members: Vec<Member>,
    pub(super) node: NodeId,
    pub(super) peer_url: HttpUrl,
}

pub(super) fn check_name(name: &str) -> Result<(), ConfigError> {
    let is_bad =
        name.is_empty() || name.contains(|c: char| c == '=' || c == ',' || c.is_whitespace());
    if is_bad { Err(ConfigError::BadName { name: name.into() }) } else { Ok(()) }
}

/// Parses the founding members. `listens_at` is where this node listens for its peers.
pub(super) fn founders(
    settings: &Settings,
    listens_at: &[HttpUrl],
) -> Result<Founders, ConfigError> {
    let advertised = addresses::peer_url(&settings.initial_advertise_peer_urls)?;
    let name = &settings.name;
    if settings.initial_cluster.is_empty() {
        let reachable = listens_at.iter().find(|url| !url.is_unspecified());
        let peer_url = advertised.or_else(|| reachable.or(listens_at.first()).cloned());
        let peer_url = peer_url.ok_or(ConfigError::NoUrl { flag: "listen-peer-urls" })?;
        let node = member_id(&settings.initial_cluster_token, &peer_url);
        let own = Member { id: node, name: name.clone(), peer_url: peer_url.clone() };
        return Ok(Founders { members: vec![own], node, peer_url });
    }
    let members = parse_members(settings)?;
    let own = own_member(&members, name, advertised.as_ref())?;
    let (node, peer_url) = (own.id, own.peer_url.clone());
    Ok(Founders { members, node, peer_url })
}

fn parse_members(settings: &Settings) -> Result<Vec<Member>, ConfigError> {
    const FLAG: &str = "initial-cluster";
    let token = &settings.initial_cluster_token;
    let mut members: Vec<Member> = Vec::new();
    for value in &settings.initial_cluster {
        let malformed = || ConfigError::MalformedMember { value: value.clone() };
        let (name, url) = value.split_once('=').ok_or_else(malformed)?;
        check_name(name).map_err(|_| malformed())?;
        let peer_url = parse_url(FLAG, url)?;
        if peer_url.is_unspecified() && settings.initial_cluster.len() > 1 {
            let (value, fault) = (value.clone(), UrlFault::Unspecified);
            return Err(ConfigError::Url { flag: FLAG, value, fault });
        }
        if members.iter().any(|member| member.name == name) {
            return Err(ConfigError::DuplicateName { name: name.into() });
        }
        let (first_of, second) = (|member: &Member| member.name.clone(), String::from(name));
        if let Some(first) = members.iter().find(|member| member.peer_url == peer_url) {
            return Err(ConfigError::DuplicatePeerUrl {
                url: peer_url,
                first: first_of(first),
                second,
            });
        }
        let id = member_id(token, &peer_url);
        if let Some(first) = members.iter().find(|member| member.id == id) {
            return Err(ConfigError::DuplicateId {
                token: token.clone(),
                first: first_of(first),
                second,
            });
        }
        members.push(Member { id, name: second, peer_url });
    }
    members.sort_by_key(|member| member.id);
    Ok(members)
}

fn own_member<'a>(
    members: &'a [Member],
    name: &str,
    advertised: Option<&HttpUrl>,
) -> Result<&'a Member, ConfigError> {
    let Some(own) = members.iter().find(|member| member.name == name) else {
        let mut known: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        known.sort_unstable();
        return Err(ConfigError::NotAMember { name: name.into(), known: join(&known) });
    };
    match advertised {
        Some(advertised) if !may_be_same(advertised, &own.peer_url) => {
            Err(ConfigError::OwnPeerUrlDiffers {
                name: name.into(),
                advertised: advertised.clone(),
                listed: own.peer_url.clone(),
            })
        }
        _ => Ok(own),
    }
}

/// Whether two URLs may lead to the same node. A host name may stand for any address, and `0.0.0.0` stands for all.
fn may_be_same(advertised: &HttpUrl, listed: &HttpUrl) -> bool {
    let is_open = advertised.is_name() != listed.is_name() || advertised.is_unspecified();
    advertised == listed
        || (is_open && (advertised.is_tls, advertised.port) == (listed.is_tls, listed.port))
}

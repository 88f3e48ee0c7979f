//! The founding members of a cluster, from `--initial-cluster`, and which of them this node is.
//!
//! Only a node without data needs them. For a node with data, the flag has no effect, as in etcd
//! ([`Config::for_start`](super::Config::for_start)).

use quorate_core::{NodeId, SortedMap, SortedSet, StableSort};

use super::addresses::{self, parse_url};
use super::{ConfigError, HttpUrl, Member, Settings, UrlFault, join, member_id};

/// The founding members, and this node among them.
#[derive(Debug)]
pub(super) struct Founders {
    pub(super) members: Vec<Member>,
    pub(super) node: NodeId,
    pub(super) peer_url: HttpUrl,
}

impl Member {
    /// The member with these peer URLs, in the cluster with this token; none without a URL.
    fn new(token: &str, name: &str, urls: SortedSet<HttpUrl>) -> Option<Member> {
        let mut urls = urls.into_iter();
        let peer_url = urls.next()?;
        Some(Member {
            id: member_id(token, &peer_url),
            name: name.into(),
            peer_url,
            other_peer_urls: urls.collect(),
        })
    }

    /// The members of a list with an entry for each peer URL, in the order of their ids.
    pub(crate) fn all(token: &str, entries: &[(&str, HttpUrl)]) -> Vec<Member> {
        let mut by_name: SortedMap<&str, SortedSet<HttpUrl>> = SortedMap::new();
        for (name, url) in entries {
            by_name.entry(name).or_default().insert(url.clone());
        }
        let members = by_name.into_iter().filter_map(|(name, urls)| Member::new(token, name, urls));
        let mut members: Vec<Member> = members.collect();
        members.stable_sort_by_key(|member| member.id);
        members
    }

    /// All its peer URLs.
    pub fn peer_urls(&self) -> impl Iterator<Item = &HttpUrl> {
        std::iter::once(&self.peer_url).chain(&self.other_peer_urls)
    }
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
    let mut advertised = addresses::peer_urls(&settings.initial_advertise_peer_urls)?;
    if settings.initial_cluster.is_empty() {
        if advertised.is_empty() {
            let reachable = listens_at.iter().find(|url| !url.is_unspecified());
            advertised.extend(reachable.or(listens_at.first()).cloned());
        }
        let own = Member::new(&settings.initial_cluster_token, &settings.name, advertised);
        let own = own.ok_or(ConfigError::NoUrl { flag: "listen-peer-urls" })?;
        let (node, peer_url) = (own.id, own.peer_url.clone());
        return Ok(Founders { members: vec![own], node, peer_url });
    }
    let members = parse_members(settings)?;
    let own = own_member(&members, settings, &advertised)?;
    // Two members that were given one name by mistake would both run as the same member.
    let has_all = match advertised.len() {
        0 => own.peer_urls().all(|url| listens_at.contains(url)),
        count => own.peer_urls().count() <= count,
    };
    if !own.other_peer_urls.is_empty() && !has_all {
        return Err(ConfigError::DuplicateName { name: own.name.clone() });
    }
    let (node, peer_url) = (own.id, own.peer_url.clone());
    Ok(Founders { members, node, peer_url })
}

fn parse_members(settings: &Settings) -> Result<Vec<Member>, ConfigError> {
    const FLAG: &str = "initial-cluster";
    let token = &settings.initial_cluster_token;
    let mut entries: Vec<(&str, HttpUrl)> = Vec::new();
    for value in &settings.initial_cluster {
        let malformed = || ConfigError::MalformedMember { value: value.clone() };
        let (name, url) = value.split_once('=').ok_or_else(malformed)?;
        check_name(name).map_err(|_| malformed())?;
        let url = parse_url(FLAG, url)?;
        let fault = url.is_unspecified().then_some(UrlFault::Unspecified);
        let fault = fault.or((url.port == 0).then_some(UrlFault::Port));
        if let Some(fault) = fault.filter(|_| settings.initial_cluster.len() > 1) {
            return Err(ConfigError::Url { flag: FLAG, value: value.clone(), fault });
        }
        if let Some((first, _)) = entries.iter().find(|entry| entry.1 == url && entry.0 != name) {
            let (first, second) = (first.to_string(), name.into());
            return Err(ConfigError::DuplicatePeerUrl { url, first, second });
        }
        entries.push((name, url));
    }
    let members = Member::all(token, &entries);
    if let Some([first, second]) =
        members.array_windows().find(|[first, second]| first.id == second.id)
    {
        let (first, second) = (first.name.clone(), second.name.clone());
        return Err(ConfigError::DuplicateId { token: token.clone(), first, second });
    }
    Ok(members)
}

fn own_member<'a>(
    members: &'a [Member],
    settings: &Settings,
    advertised: &SortedSet<HttpUrl>,
) -> Result<&'a Member, ConfigError> {
    let name = &settings.name;
    // DNS has no names of members.
    let is_own = |member: &&Member| match settings.discovery_srv.is_empty() {
        true => member.name == *name,
        false => advertised.contains(&member.peer_url),
    };
    let Some(own) = members.iter().find(is_own) else {
        let mut known: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        known.sort_unstable();
        return Err(ConfigError::NotAMember { name: name.clone(), known: join(&known) });
    };
    match advertised.iter().find(|url| !own.peer_urls().any(|listed| may_be_same(url, listed))) {
        Some(advertised) => Err(ConfigError::OwnPeerUrlDiffers {
            name: name.clone(),
            advertised: advertised.clone(),
            listed: own.peer_url.clone(),
        }),
        None => Ok(own),
    }
}

/// Whether two URLs may lead to the same node. A host name may stand for any address, and `0.0.0.0` stands for all.
fn may_be_same(advertised: &HttpUrl, listed: &HttpUrl) -> bool {
    let is_open = advertised.is_name() != listed.is_name() || advertised.is_unspecified();
    advertised == listed
        || (is_open && (advertised.is_tls, advertised.port) == (listed.is_tls, listed.port))
}

//! Finds a node's fellow members in Kafka's list of controllers.
//!
//! The brokers of one Kafka cluster must never become separate clusters. So settings that name no members are refused.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use quorate_frontend::url::HttpUrl;
use quorate_settings::Review;

use super::{NodeData, NodeFlags, Role};
use crate::properties::{Properties, Property, items};

const VOTERS: &str = "controller.quorum.voters";
/// The settings that list the controllers. The first that is set counts. The second is a variable of Bitnami's image.
const LISTS: [&str; 3] = [VOTERS, "initial.controllers", "controller.quorum.bootstrap.servers"];
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";
const BY_FLAGS: &str = "--initial-cluster names the members";
const PEER_TLS: &str =
    "give all members --peer-cert-file, --peer-key-file and --peer-trusted-ca-file";

/// A node among its fellow members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The names and peer URLs of the other controllers.
    pub others: Vec<(String, HttpUrl)>,
    /// This node's name, unless a flag gives it one.
    pub name: String,
    /// This node's peer URL.
    pub url: HttpUrl,
    /// Where it listens for peers.
    pub listen: Vec<HttpUrl>,
    /// How it becomes a member.
    pub seat: Seat,
    /// Whether it admits the nodes that add themselves.
    pub is_controller: bool,
    /// The id of the cluster for Kafka's clients, if it is given.
    pub cluster_id: Option<String>,
}

/// How a node without data becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seat {
    /// It bootstraps the cluster with the other controllers.
    Initial,
    /// It adds itself as a voter.
    Voter,
    /// It adds itself as a data node.
    DataNode,
}

/// One `ID@HOST:PORT` or `HOST:PORT`.
struct Controller {
    id: Option<u32>,
    url: HttpUrl,
}

/// What a node is started with.
struct Start<'a> {
    properties: &'a Properties,
    role: &'a Role,
    flags: NodeFlags<'a>,
    /// Whether the list of controllers is Kafka's static one.
    is_static: bool,
}

/// The members, unless the flags decide on them. `data` is what the node's data directory has.
pub(super) fn read(
    properties: &Properties,
    role: &Role,
    (flags, data): (NodeFlags<'_>, Option<NodeData>),
    review: &mut Review,
) -> Option<Quorum> {
    let Some((name, list)) = LISTS.into_iter().find_map(|it| Some((it, properties.get(it)?)))
    else {
        check_without_list(properties, role, flags, review);
        return None;
    };
    let start = Start { properties, role, flags, is_static: name == VOTERS };
    let outcome = match flags.members {
        Some(1) if items(&list.value).count() > 1 || role.is_controller == Some(false) => {
            Err("--initial-cluster names only this node, which would be a cluster of its own; remove one of the two".into())
        }
        Some(_) => Ok(None),
        None => start.quorum(list).and_then(|it| start.fitting(it, data.as_ref())),
    };
    match outcome {
        Err(why) => review.refuse(list.origin(), &why),
        Ok(None) if flags.members.is_some() => review.ignore(list.origin(), BY_FLAGS),
        Ok(None) => review.ignore(list.origin(), "this node is the only member already"),
        // Only the controllers in this list can have told a node without data that its cluster waits.
        Ok(Some(it)) if review.is_waiting() && data.is_none() && !it.others.is_empty() => {
            let why = "the cluster still ignores this setting; give --initial-cluster";
            review.refuse_always(list.origin(), why);
        }
        Ok(quorum) => {
            let effect = "the controllers are the voters, and talk on these ports";
            if let Some(setting) = properties.get(AUTO_JOIN) {
                _ = review
                    .takes_effect(setting.origin(), "it says whether a further controller votes");
            }
            return quorum.filter(|_| review.takes_effect(list.origin(), effect));
        }
    }
    None
}

/// Without a list, nothing tells a lone broker from one of several. But ids are distinct, so at most one of them has the id 1.
fn check_without_list(
    properties: &Properties,
    role: &Role,
    flags: NodeFlags<'_>,
    review: &mut Review,
) {
    const ADVICE: &str = "give controller.quorum.voters or --initial-cluster, or remove the setting if this is the only broker";
    if flags.members.is_some() {
        return;
    }
    let is_first = role.ids.broker == Some(1);
    if let Some(setting) = properties.get("zookeeper.connect") {
        let copies = properties.get("offsets.topic.replication.factor");
        if is_first && copies.is_some_and(|it| it.value == "1") {
            review
                .ignore(setting.origin(), "this broker is a cluster of its own, without ZooKeeper");
        } else {
            review.refuse(
                setting.origin(),
                &format!("ZooKeeper is not asked for the other brokers; {ADVICE}"),
            );
        }
    } else if let Some(setting) = properties.get("process.roles")
        && (role.is_controller == Some(false) || role.ids.broker.is_some_and(|id| id != 1))
    {
        review.refuse(setting.origin(), &format!("no setting names the controllers; {ADVICE}"));
    }
}

impl Start<'_> {
    fn quorum(&self, list: &Property) -> Result<Quorum, String> {
        let is_tls = self.flags.encrypts_peers;
        let mut others = controllers(&list.value, self.is_static, is_tls)?;
        let own = self.own_place(&others)?.map(|place| others.remove(place));
        let joins_by_itself = self.properties.get(AUTO_JOIN);
        let is_controller = own.is_some() || self.role.is_controller == Some(true);
        let (seat, url) = match &own {
            Some(own) => (Seat::Initial, own.url.clone()),
            None if is_controller
                && joins_by_itself.is_some_and(|it| it.value.eq_ignore_ascii_case("true")) =>
            {
                (Seat::Voter, self.own_url(true)?)
            }
            None => (Seat::DataNode, self.own_url(is_controller)?),
        };
        let url = HttpUrl { is_tls, ..url };
        let id = self.role.ids.broker.or(own.and_then(|it| it.id));
        Ok(Quorum {
            others: others.into_iter().map(|it| (name_of(it.id, &it.url), it.url)).collect(),
            name: name_of(id, &url),
            listen: self.listen(&url, is_controller)?,
            url,
            seat,
            is_controller,
            cluster_id: self.role.ids.cluster.clone(),
        })
    }

    /// Checks a quorum against the node's data and its security. None if the node is alone, and keeps the peer port of its flags.
    fn fitting(&self, quorum: Quorum, data: Option<&NodeData>) -> Result<Option<Quorum>, String> {
        let is_alone = quorum.others.is_empty() && !self.role.is_only_controller;
        if let Some(NodeData::Alone(url)) = data {
            let is_by_flags =
                self.flags.listen_peer.contains(url) || self.flags.advertised_peer == Some(url);
            let may_have_grown = *url == quorum.url
                && (quorum.others.is_empty() || !(self.is_static || is_by_flags));
            if is_alone && is_by_flags && *url != quorum.url {
                return Ok(None);
            } else if !is_alone && (!may_have_grown || quorum.seat != Seat::Initial) {
                return Err("this node's data is that of a cluster of its own, which cannot merge with others; remove the setting, \
                    or give --initial-cluster if members were added, or start on an empty volume and copy the topics"
                    .into());
            }
        }
        if self.protocol(self.controller_listener()) != "PLAINTEXT"
            && !self.flags.authenticates_peers
        {
            // A lone node needs no peers. A broker that wants to join it is refused here in its turn.
            let why = format!(
                "the controllers' listener has TLS or SASL, and members prove themselves only by certificates; {PEER_TLS}"
            );
            return if is_alone { Ok(None) } else { Err(why) };
        }
        let has_records = !self.role.is_only_controller;
        if !is_alone
            && has_records
            && self.protocol(self.broker_listener()).ends_with("SSL")
            && !self.flags.encrypts_peers
        {
            return Err(format!(
                "the listener between brokers has TLS, and records travel on the peer ports; {PEER_TLS}, or --peer-auto-tls"
            ));
        }
        Ok(Some(quorum))
    }

    /// This node's place among the controllers.
    fn own_place(&self, controllers: &[Controller]) -> Result<Option<usize>, String> {
        let Role { is_controller, ids, .. } = self.role;
        if controllers.iter().any(|it| it.id.is_none()) {
            return if *is_controller == Some(false) {
                Ok(None)
            } else {
                self.place_by_address(controllers)
            };
        }
        let Some(id) = ids.broker else {
            let is_only = controllers.len() == 1 && *is_controller == Some(true);
            return if is_only {
                Ok(Some(0))
            } else {
                Err("give this node its node.id too".into())
            };
        };
        match (controllers.iter().position(|it| it.id == Some(id)), is_controller) {
            (Some(_), Some(false)) => {
                Err("it has this node's node.id, but process.roles has no controller".into())
            }
            (None, Some(true)) if self.is_static => {
                Err("it lacks the node.id of this controller".into())
            }
            (place, _) => Ok(place),
        }
    }

    /// A list without ids has this node if it has the address of its controller listener.
    fn place_by_address(&self, controllers: &[Controller]) -> Result<Option<usize>, String> {
        let own = self.own_url(true)?;
        let places = |is_own: &dyn Fn(&str) -> bool| {
            let fits = |it: &usize| {
                controllers[*it].url.port == own.port && is_own(&controllers[*it].url.host)
            };
            Vec::from_iter((0..controllers.len()).filter(fits))
        };
        let named = places(&|host| host == own.host);
        match if named.is_empty() { places(&is_local) } else { named }[..] {
            [] => Ok(None),
            [place] => Ok(Some(place)),
            _ => Err("several of these may be this node; put its controller listener into advertised.listeners".into()),
        }
    }

    /// The peer URL of a node that is not in the list. A broker has no listener for that, so it takes the port of its flags.
    fn own_url(&self, is_controller: bool) -> Result<HttpUrl, String> {
        let name = if is_controller { self.controller_listener() } else { self.broker_listener() };
        let entries = ["advertised.listeners", "listeners"].map(|list| self.entry(list, name));
        let of_flags = self.flags.listen_peer.first();
        let chosen =
            of_flags.filter(|it| !self.flags.is_listen_peer_default && !it.is_unspecified());
        if let Some(url) = self.flags.advertised_peer.or(chosen.filter(|_| !is_controller)) {
            return Ok(url.clone());
        }
        let port = if is_controller { entries.iter().flatten().next() } else { of_flags };
        let port = port.ok_or("give this controller its listener in listeners")?.port;
        let host = entries.into_iter().flatten().find(|it| !it.is_unspecified()).map(|it| it.host);
        let host =
            host.or_else(host_name).ok_or("give this node's address in advertised.listeners")?;
        Ok(HttpUrl { is_tls: false, host, port })
    }

    /// Where a node with this peer URL listens. It is open to no more hosts than its listener would be in Kafka.
    fn listen(&self, url: &HttpUrl, is_controller: bool) -> Result<Vec<HttpUrl>, String> {
        let name = if is_controller { self.controller_listener() } else { self.broker_listener() };
        let entry = self.entry("listeners", name);
        let port = entry.as_ref().filter(|_| is_controller).unwrap_or(url).port;
        let given = if self.flags.is_listen_peer_default { &[] } else { self.flags.listen_peer };
        if given.iter().any(|it| it.port == port || !is_controller) {
            return Ok(given.to_vec());
        }
        let loopback = url.socket_addr().filter(|it| it.ip().is_loopback());
        let ip = match entry.filter(|it| !it.is_unspecified()) {
            Some(entry) => addresses(&entry.host).into_iter().min_by_key(IpAddr::is_ipv6),
            None => Some(loopback.map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.ip())),
        };
        let host = ip
            .ok_or_else(|| format!("the host of the listener {name} has no address"))?
            .to_string();
        Ok([given, &[HttpUrl { is_tls: url.is_tls, host, port }]].concat())
    }

    fn controller_listener(&self) -> &str {
        let names = self.properties.get("controller.listener.names");
        names.and_then(|it| items(&it.value).next()).unwrap_or("CONTROLLER")
    }

    fn broker_listener(&self) -> &str {
        let names = ["inter.broker.listener.name", "security.inter.broker.protocol"];
        names.into_iter().find_map(|it| self.properties.get(it)).map_or("PLAINTEXT", |it| &it.value)
    }

    /// The security protocol of a listener, in upper case.
    fn protocol(&self, listener: &str) -> String {
        let mapped = self.after("listener.security.protocol.map", listener, ":");
        let name = mapped.unwrap_or(listener).to_ascii_uppercase();
        let is_known =
            mapped.is_some() || ["SSL", "SASL_SSL", "SASL_PLAINTEXT"].contains(&name.as_str());
        if is_known { name } else { "PLAINTEXT".into() }
    }

    /// The address of a listener in a list. An empty host is `0.0.0.0`.
    fn entry(&self, list: &str, listener: &str) -> Option<HttpUrl> {
        let address = self.after(list, listener, "://")?;
        let host = if address.starts_with(':') { "0.0.0.0" } else { "" };
        format!("http://{host}{address}").parse().ok()
    }

    /// What follows a listener's name and a separator in a list.
    fn after(&self, list: &str, listener: &str, separator: &str) -> Option<&str> {
        let mut pairs =
            items(&self.properties.get(list)?.value).filter_map(|it| it.split_once(separator));
        pairs.find(|it| it.0.trim().eq_ignore_ascii_case(listener)).map(|it| it.1.trim())
    }
}

/// The name that Kafka advertises for a listener without a host: this machine's, with its domain if `/etc/hosts` has one.
pub(crate) fn host_name() -> Option<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let (name, hosts) = (name.trim(), fs::read_to_string("/etc/hosts").unwrap_or_default());
    let domain_of = |it: &&str| it.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    Some(lines.flat_map(str::split_whitespace).find(domain_of).unwrap_or(name).to_ascii_lowercase())
}

fn controllers(list: &str, needs_ids: bool, is_tls: bool) -> Result<Vec<Controller>, String> {
    let mut found = Vec::<Controller>::new();
    for text in items(list) {
        let controller = parse(text, is_tls).filter(|it| it.id.is_some() || !needs_ids);
        let form = if needs_ids { "ID@HOST:PORT" } else { "HOST:PORT or ID@HOST:PORT" };
        let controller = controller.ok_or_else(|| format!("write {form} for each controller"))?;
        if found
            .iter()
            .any(|it| it.url == controller.url || (it.id.is_some() && it.id == controller.id))
        {
            return Err("each controller needs an id and an address of its own".into());
        }
        found.push(controller);
    }
    match found.len() {
        0 => Err("name at least one controller".into()),
        2.. if found.iter().any(|it| it.url.is_unspecified()) => {
            Err("write addresses at which the controllers reach each other".into())
        }
        _ => Ok(found),
    }
}

/// A directory's id may follow the port, as in `kafka-storage format --initial-controllers`.
fn parse(text: &str, is_tls: bool) -> Option<Controller> {
    let (id, address) = match text.split_once('@') {
        Some((id, address)) => (Some(id.trim().parse().ok()?), address),
        None => (None, text),
    };
    let address = address.rsplit("://").next()?.trim();
    let read = |address: &str| format!("http://{address}").parse::<HttpUrl>().ok();
    let url = read(address).or_else(|| read(address.rsplit_once(':')?.0))?;
    Some(Controller { id, url: HttpUrl { is_tls, ..url } })
}

fn name_of(id: Option<u32>, url: &HttpUrl) -> String {
    id.map_or_else(|| url.authority(), |id| format!("node-{id}"))
}

fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect()
}

/// Whether a host is this machine.
fn is_local(host: &str) -> bool {
    addresses(host).into_iter().any(|ip| UdpSocket::bind(SocketAddr::new(ip, 0)).is_ok())
}

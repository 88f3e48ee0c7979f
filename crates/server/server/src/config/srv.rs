//! `--discovery-srv`: the members of a new node's cluster, from the SRV records that etcd reads.
//!
//! | record | peer URL |
//! |---|---|
//! | `_etcd-server-ssl._tcp.DOMAIN` | `https://TARGET:PORT` |
//! | `_etcd-server._tcp.DOMAIN` | `http://TARGET:PORT` |
//!
//! Each member is called `TARGET:PORT` until it has introduced itself, so all nodes begin with the same list.

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use quorate_core::SortedSet;

use super::{ConfigError, HttpUrl, Settings, addresses, join};

const SERVICES: [(&str, &str); 2] = [("_etcd-server-ssl", "https"), ("_etcd-server", "http")];
const RESOLV_CONF: &str = "/etc/resolv.conf";
const DNS_PORT: u16 = 53;
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
/// How often each server is asked, because a datagram may be lost.
const ATTEMPTS: usize = 2;

/// The name servers, and the domains in which a name is looked for too.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Resolver {
    servers: Vec<SocketAddr>,
    search: Vec<String>,
}

impl Resolver {
    /// That of this machine. The C library cannot look up SRV records without unsafe code.
    pub(super) fn of_system() -> Self {
        Resolver::parse(&std::fs::read_to_string(RESOLV_CONF).unwrap_or_default())
    }

    fn parse(text: &str) -> Self {
        let mut resolver = Resolver::default();
        for mut words in text.lines().map(str::split_whitespace) {
            match words.next() {
                Some("nameserver") => {
                    let ip = words.next().and_then(|word| word.parse::<IpAddr>().ok());
                    resolver.servers.extend(ip.map(|ip| SocketAddr::new(ip, DNS_PORT)));
                }
                Some("search" | "domain") => resolver.search = words.map(String::from).collect(),
                _ => {}
            }
        }
        resolver
    }

    /// The `HOST:PORT` of each record, for the first of the name's full forms that has any.
    fn lookup(&self, name: &str) -> Result<Vec<String>, String> {
        let search = self.search.iter().filter(|_| !name.ends_with('.'));
        for full in [name.to_owned()].into_iter().chain(search.map(|it| format!("{name}.{it}"))) {
            let answer =
                self.ask(&full).map_err(|error| format!("cannot look up {full}: {error}"))?;
            let targets = answer.answers.iter().filter_map(|record| match &record.data {
                RData::SRV(srv) if !srv.target.is_root() => {
                    Some(format!("{}:{}", srv.target.to_ascii().trim_end_matches('.'), srv.port))
                }
                _ => None,
            });
            let targets: Vec<String> = targets.collect();
            if !targets.is_empty() {
                return Ok(targets);
            }
        }
        Ok(Vec::new())
    }

    fn ask(&self, name: &str) -> io::Result<Message> {
        let mut name = Name::from_ascii(name).map_err(io::Error::other)?;
        name.set_fqdn(true);
        let mut query = Message::query();
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(name, RecordType::SRV));
        let mut outcome = Err(io::Error::other(format!("{RESOLV_CONF} has no name server")));
        for server in self.servers.iter().cycle().take(ATTEMPTS * self.servers.len()) {
            outcome = exchange(*server, &query)
                .map_err(|error| io::Error::other(format!("{server}: {error}")));
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

/// Asks one server: over UDP, and over TCP if the answer is too long for that.
fn exchange(server: SocketAddr, query: &Message) -> io::Result<Message> {
    let sent = query.to_vec().map_err(io::Error::other)?;
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(ANSWER_WITHIN))?;
    socket.send(&sent)?;
    let mut bytes = vec![0; u16::MAX.into()];
    let length = socket.recv(&mut bytes)?;
    // A truncated answer may end in the middle of a record.
    let whole = Message::from_vec(&bytes[..length]).ok().filter(|it| !it.metadata.truncation);
    let answer = match whole {
        Some(answer) => answer,
        None => exchange_over_tcp(server, &sent)?,
    };
    match answer.metadata.response_code {
        _ if answer.metadata.id != query.metadata.id => {
            Err(io::Error::other("it answers another query"))
        }
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(answer),
        code => Err(io::Error::other(code.to_string())),
    }
}

fn exchange_over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Message> {
    let mut stream = TcpStream::connect_timeout(&server, ANSWER_WITHIN)?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    // A query has one name, of at most 255 bytes.
    stream.write_all(&[&(query.len() as u16).to_be_bytes()[..], query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut bytes = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut bytes)?;
    Message::from_vec(&bytes).map_err(io::Error::other)
}

/// Sets the initial cluster to the members in DNS, and this node's peer URL to its own among them.
pub(super) fn discover(settings: &mut Settings, resolver: &Resolver) -> Result<(), ConfigError> {
    let domain = &settings.discovery_srv;
    let wrong = |fault: String| ConfigError::Discovery { domain: domain.clone(), fault };
    if !settings.initial_cluster.is_empty() {
        return Err(wrong("--initial-cluster names the members too; give one of the two".into()));
    }
    let suffix = match settings.discovery_srv_name.as_str() {
        "" => String::new(),
        name => format!("-{name}"),
    };
    let names = SERVICES.map(|(service, _)| format!("{service}{suffix}._tcp.{domain}"));
    let mut urls = SortedSet::new();
    for (name, (_, scheme)) in names.iter().zip(SERVICES) {
        // A failed lookup is an error even if the other one succeeds: a part of the members would begin another cluster.
        for target in resolver.lookup(name).map_err(wrong)? {
            let url = format!("{scheme}://{target}").parse::<HttpUrl>();
            urls.insert(url.map_err(|fault| wrong(format!("{name} has {target}: {fault}")))?);
        }
    }
    if urls.is_empty() {
        return Err(wrong(format!(
            "there is no SRV record {}; add one for each member",
            names.join(" or ")
        )));
    }
    let advertised = match settings.initial_advertise_peer_urls.as_slice() {
        [] => addresses::ports_of("listen-peer-urls", &settings.listen_peer_urls)?,
        urls => Vec::from_iter(addresses::peer_urls(urls)?),
    };
    let named = urls.iter().find(|url| advertised.contains(url));
    let own = named
        .or_else(|| urls.iter().find(|url| advertised.iter().any(|own| is_same_place(own, url))));
    let own = own.ok_or_else(|| {
        let (found, own) = (join(&Vec::from_iter(&urls)), join(&advertised));
        wrong(format!("the members are {found}, and this node is {own}; give one of them in --initial-advertise-peer-urls"))
    })?;
    settings.initial_advertise_peer_urls = vec![own.to_string()];
    settings.initial_cluster =
        urls.iter().map(|url| format!("{}={url}", url.authority())).collect();
    Ok(())
}

/// Whether two URLs lead to the same address.
fn is_same_place(one: &HttpUrl, other: &HttpUrl) -> bool {
    let addresses = |url: &HttpUrl| url.authority().to_socket_addrs().into_iter().flatten();
    (one.is_tls, one.port) == (other.is_tls, other.port)
        && addresses(one).any(|address| addresses(other).any(|it| it == address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_search_domains_are_read_as_the_system_has_them() {
        let text = "# nameserver 10.0.0.9\nnameserver 10.0.0.1\nnameserver x\ndomain old\nsearch a.example b\nnameserver ::1";
        let servers = ["10.0.0.1:53", "[::1]:53"].map(|it| it.parse().expect("it is an address"));
        let search = ["a.example", "b"].map(String::from);
        assert_eq!(
            Resolver::parse(text),
            Resolver { servers: servers.into(), search: search.into() }
        );
    }

    #[test]
    fn a_node_does_not_start_without_an_answer_or_with_two_lists_of_members() {
        let mut settings = Settings { discovery_srv: "db.example".into(), ..Settings::default() };
        let said = |settings: &mut Settings| {
            discover(settings, &Resolver::default()).expect_err("it starts").to_string()
        };
        assert!(said(&mut settings).contains("cannot look up _etcd-server-ssl._tcp.db.example"));
        settings.initial_cluster = vec!["default=http://127.0.0.1:1".into()];
        assert!(said(&mut settings).contains("give one of the two"));
    }
}

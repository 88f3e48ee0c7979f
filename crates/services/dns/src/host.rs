//! The answers of a host's agent: those of its cache, with the host's own settings, and those of its recursors.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::cache::Cache;
use crate::domain::Domain;
use crate::message::{DATAGRAM_BYTES_MAX, Request, Response, Transport};
use crate::name::Lookup;
use crate::records::{Answer, TTL_SECONDS_MAX};

/// The byte of the header that says that a server has recursion, and that bit.
const RECURSION: (usize, u8) = (3, 0x80);
/// The most targets of one SRV answer that are resolved. Each takes a socket.
const TARGETS_MAX: usize = 16;
/// The sockets for the targets of all SRV answers together. Like the limit on open files, this belongs to the process.
static TARGET_SOCKETS: Semaphore = Semaphore::const_new(16 * TARGETS_MAX);

/// One host's settings for DNS. The default changes no answer.
#[derive(Debug, Default)]
pub struct HostDns {
    /// The domain of the registry's names, also in the answers to reverse lookups.
    pub domain: Domain,
    /// A second domain with the same names.
    pub alt_domain: Option<Domain>,
    /// The time to live of each service's records, by its name in lower case. A name that ends with `*` is a prefix.
    pub service_ttls: Vec<(String, Duration)>,
    /// The time to live of a node's records.
    pub node_ttl: Duration,
    /// The most A and AAAA records of an answer; 0 for no limit.
    pub addresses_max: usize,
    /// The servers that are asked for other domains, in this order.
    pub recursors: Vec<SocketAddr>,
    /// The time for each of them.
    pub recursor_timeout: Duration,
}

impl HostDns {
    pub(crate) async fn respond(
        &self,
        cache: &Cache,
        packet: &[u8],
        transport: Transport,
    ) -> Option<Response> {
        let request = Request::read(packet, transport)?;
        let query = match request.query() {
            Ok(query) => query,
            Err(code) => return request.respond(&Answer::error(code)),
        };
        let mut answer = self.ask_members(cache, query.clone()).await;
        if let Some(target) = self.own_alias(query, &answer) {
            answer.records.extend(self.ask_members(cache, target).await.records);
        }
        if self.recursors.is_empty() {
            return request.respond(&answer);
        }
        // An outage of the members must not stop the reverse lookups of other machines.
        let is_unknown = matches!(answer.code, ResponseCode::Refused | ResponseCode::ServFail);
        if is_unknown && !self.is_own(&query.name) {
            if let Some((bytes, message)) = self.forward(packet, transport).await {
                let code = message.metadata.response_code;
                if answer.code == ResponseCode::Refused || code == ResponseCode::NoError {
                    return Some(Response { bytes, code });
                }
            }
            answer.code = ResponseCode::ServFail;
        }
        self.follow_alias(query, &mut answer).await;
        self.resolve_targets(query, &mut answer).await;
        let mut response = request.respond(&answer)?;
        response.bytes[RECURSION.0] |= RECURSION.1;
        Some(response)
    }

    /// The host's domain that has a name. One of the two may be below the other.
    fn domain_of(&self, name: &Name) -> Option<&Domain> {
        let depth = self.domain.depth_in(name);
        let second = self.alt_domain.as_ref().filter(|it| it.depth_in(name) > depth);
        second.or(depth.map(|_| &self.domain))
    }

    fn is_own(&self, name: &Name) -> bool {
        self.domain_of(name).is_some()
    }

    /// The members' answer, with the host's settings and in the domain of the question.
    async fn ask_members(&self, cache: &Cache, mut query: Query) -> Answer {
        let (domain, of_members) = (self.domain_of(&query.name), Domain::default());
        match domain {
            Some(domain) => domain.move_name(&mut query.name, &of_members),
            None if matches!(Lookup::of(&query.name, ""), Lookup::Reverse(_)) => {}
            None => return Answer::error(ResponseCode::Refused),
        }
        let mut answer = cache.answer(&query).await;
        self.adjust(&query.name, &mut answer);
        of_members.move_answer(&mut answer, domain.unwrap_or(&self.domain));
        answer
    }

    /// The question for the target of an alias in the host's domain. The members follow only aliases in their own.
    fn own_alias(&self, query: &Query, answer: &Answer) -> Option<Query> {
        let RData::CNAME(CNAME(target)) = &answer.records.last()?.data else { return None };
        let is_seen = answer.records.iter().any(|record| record.name == *target);
        let is_asked = matches!(query.query_type, RecordType::A | RecordType::AAAA);
        let mut query = query.clone();
        query.name.clone_from(target);
        (is_asked && !is_seen && self.is_own(target)).then_some(query)
    }

    fn adjust(&self, name: &Name, answer: &mut Answer) {
        // A name with records has the right datacenter, if it has one.
        let label = name.iter().rev().nth(1).map(String::from_utf8_lossy).unwrap_or_default();
        let lookup = match Lookup::of(name, "") {
            Lookup::Missing => Lookup::of(name, &label.to_ascii_lowercase()),
            lookup => lookup,
        };
        if self.addresses_max > 0 && answer.records.iter().all(|it| it.record_type().is_ip_addr()) {
            answer.records.truncate(self.addresses_max);
        }
        let ttl = match lookup {
            Lookup::Service { name, .. } => self.ttl_of(&name),
            Lookup::Node(_) | Lookup::Address(_) => self.node_ttl,
            _ => return,
        };
        for record in answer.records.iter_mut().chain(&mut answer.additional) {
            record.ttl = ttl.as_secs().min(TTL_SECONDS_MAX) as u32;
        }
    }

    /// The exact name counts first, and then the longest prefix.
    fn ttl_of(&self, service: &str) -> Duration {
        let fitting = self.service_ttls.iter().filter(|(name, _)| {
            name == service || name.strip_suffix('*').is_some_and(|it| service.starts_with(it))
        });
        let best = fitting.max_by_key(|(name, _)| (name == service, name.len()));
        best.map_or(Duration::ZERO, |(_, ttl)| *ttl)
    }

    /// Adds the addresses of an instance that has a host name in another domain. A stub resolver does not ask for them itself.
    async fn follow_alias(&self, query: &Query, answer: &mut Answer) -> Option<()> {
        let RData::CNAME(CNAME(target)) = &answer.records.last()?.data else { return None };
        if self.is_own(target) || !matches!(query.query_type, RecordType::A | RecordType::AAAA) {
            return None;
        }
        let found = self.resolve(query, target, query.query_type).await?;
        answer.records.extend(found);
        Some(())
    }

    /// Adds the A records of the SRV targets in other domains as additional records, as Consul does.
    async fn resolve_targets(&self, query: &Query, answer: &mut Answer) {
        let mut targets = Vec::new();
        for record in &answer.records {
            if let RData::SRV(location) = &record.data
                && targets.len() < TARGETS_MAX
                && !self.is_own(&location.target)
                && !targets.contains(&&location.target)
            {
                targets.push(&location.target);
            }
        }
        // A client that gets no addresses asks for them itself.
        let Ok(_sockets) = TARGET_SOCKETS.try_acquire_many(targets.len() as u32) else { return };
        let asked = Vec::from_iter(targets.iter().map(|it| self.resolve(query, it, RecordType::A)));
        answer.additional.extend(join_all(asked).await.into_iter().flatten().flatten());
    }

    /// Asks the recursors a client's question for another name and type.
    async fn resolve(&self, query: &Query, name: &Name, kind: RecordType) -> Option<Vec<Record>> {
        let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
        let mut query = query.clone();
        (query.name, query.query_type) = (name.clone(), kind);
        message.metadata.recursion_desired = true;
        message.queries.push(query);
        let (_, found) = self.forward(&message.to_vec().ok()?, Transport::Udp).await?;
        Some(found.answers)
    }

    /// The response of the first recursor that knows whether the name exists.
    async fn forward(&self, packet: &[u8], transport: Transport) -> Option<(Vec<u8>, Message)> {
        for recursor in &self.recursors {
            let asked = timeout(self.recursor_timeout, exchange(*recursor, packet, transport));
            if let Ok(Ok(bytes)) = asked.await
                && let Ok(message) = Message::from_vec(&bytes)
                && let ResponseCode::NoError | ResponseCode::NXDomain =
                    message.metadata.response_code
            {
                return Some((bytes, message));
            }
        }
        None
    }
}

/// Each query has its own socket, and so a random port (RFC 5452).
async fn exchange(server: SocketAddr, packet: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&[&(packet.len() as u16).to_be_bytes(), packet].concat()).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
        return Ok(response);
    }
    let any =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    socket.send(packet).await?;
    let mut response = vec![0; DATAGRAM_BYTES_MAX.into()];
    loop {
        let length = socket.recv(&mut response).await?;
        // The first two bytes are the query's id.
        if response[..length].get(..2) == packet.get(..2) {
            response.truncate(length);
            return Ok(response);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_exact_name_gives_the_time_to_live() {
        let ttls = [("*", 1), ("web*", 2), ("web-a*", 3), ("web-a", 4)];
        let service_ttls = ttls.map(|(name, it)| (name.into(), Duration::from_secs(it))).into();
        let settings = HostDns { service_ttls, ..HostDns::default() };
        let found = ["db", "web", "web-ab", "web-a"].map(|it| settings.ttl_of(it).as_secs());
        assert_eq!(found, [1, 2, 3, 4]);
    }
}

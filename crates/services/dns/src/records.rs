//! The records that answer a question.
//!
//! Every record has a time to live of 0, as in Consul: a resolver that kept one would keep a failed instance.

use std::collections::HashSet;
use std::net::IpAddr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use quorate_registry::records::Status;
use quorate_registry::view::View;

use crate::name::{self, Lookup};

/// How many aliases within the domain are followed. Services can name each other in a circle.
const ALIASES_MAX: usize = 3;

/// What a node knows of the registry.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// Its view.
    pub view: &'a View,
    /// Whether the view has been up to date since the node started. Until then it may be that of an empty or an old disk, so a
    /// service that it lacks may exist.
    pub has_synced: bool,
}

/// The sections of a response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) code: ResponseCode,
    pub(crate) records: Vec<Record>,
    pub(crate) authority: Option<Record>,
    pub(crate) additional: Vec<Record>,
}

/// A healthy instance.
struct Endpoint<'a> {
    /// An IP address or a host name.
    address: &'a str,
    port: u16,
    weight: u16,
}

impl Answer {
    pub(crate) fn error(code: ResponseCode) -> Self {
        Answer { code, records: Vec::new(), authority: None, additional: Vec::new() }
    }

    fn of(records: impl IntoIterator<Item = Record>) -> Self {
        Answer { records: Vec::from_iter(records), ..Answer::error(ResponseCode::NoError) }
    }
}

impl Endpoint<'_> {
    fn ip(&self) -> Option<IpAddr> {
        let bare = self.address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        bare.unwrap_or(self.address).parse().ok().map(|ip: IpAddr| ip.to_canonical())
    }

    /// The address as a name; none if it is no host name, as with a port or a scheme.
    fn host(&self) -> Option<Name> {
        if !self.address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        {
            return None;
        }
        let labels = self.address.strip_suffix('.').unwrap_or(self.address).split('.');
        Name::from_labels(labels.map(str::as_bytes)).ok()
    }
}

/// Answers a question with at most `records_max` records of instances, which must be more than fit into the response.
pub(crate) fn answer(query: &Query, source: Source, records_max: usize) -> Answer {
    let kind = query.query_type;
    let mut answer = look_up(&query.name, kind, source, records_max);
    for _ in 0..ALIASES_MAX {
        let Some(RData::CNAME(CNAME(target))) = answer.records.last().map(|it| &it.data) else {
            break;
        };
        let is_seen = answer.records.iter().any(|record| record.name == *target);
        if is_seen || !matches!(kind, RecordType::A | RecordType::AAAA) {
            break;
        }
        let next = look_up(target, kind, source, records_max).records;
        if next.is_empty() {
            break;
        }
        answer.records.extend(next);
    }
    let is_known = matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
    answer.authority = (is_known && answer.records.is_empty()).then(start_of_authority);
    answer
}

fn look_up(owner: &Name, kind: RecordType, source: Source, records_max: usize) -> Answer {
    match Lookup::of(owner) {
        Lookup::Foreign => Answer::error(ResponseCode::Refused),
        Lookup::Unsupported => Answer::error(ResponseCode::NotImp),
        Lookup::Missing => Answer::error(ResponseCode::NXDomain),
        Lookup::Apex => Answer::of((kind == RecordType::SOA).then(start_of_authority)),
        Lookup::Interior => Answer::of(None),
        Lookup::Address(ip) => Answer::of(is_asked(kind, ip).then(|| address_record(owner, ip))),
        Lookup::Service { name, tag } => {
            let endpoints = healthy(source.view, &name, tag.as_deref());
            match kind {
                // A resolver tries its next server after SERVFAIL, but believes NXDOMAIN.
                _ if endpoints.is_empty() && !source.has_synced => {
                    Answer::error(ResponseCode::ServFail)
                }
                _ if endpoints.is_empty() => Answer::error(ResponseCode::NXDomain),
                RecordType::SRV => locations(owner, endpoints, records_max),
                _ => addresses(owner, kind, endpoints, records_max),
            }
        }
    }
}

fn healthy<'a>(view: &'a View, service: &'a str, tag: Option<&str>) -> Vec<Endpoint<'a>> {
    let is_tagged =
        |tags: &[String]| tag.is_none_or(|tag| tags.iter().any(|it| it.eq_ignore_ascii_case(tag)));
    let tagged = view.instances_of(service).filter(|instance| is_tagged(&instance.tags));
    let endpoints = tagged.filter_map(|instance| {
        let weight = match view.status_of(&instance.id) {
            Status::Passing => instance.passing_weight,
            Status::Warning => instance.warning_weight,
            Status::Critical => return None,
        };
        let (port, weight) =
            (instance.port.try_into().ok()?, weight.try_into().unwrap_or(u16::MAX));
        Some(Endpoint { address: &instance.address, port, weight })
    });
    endpoints.collect()
}

/// An SRV record for each host and port, with the addresses of their targets.
fn locations(owner: &Name, endpoints: Vec<Endpoint>, records_max: usize) -> Answer {
    let (mut answer, mut seen, mut addresses) = (Answer::of(None), HashSet::new(), HashSet::new());
    for endpoint in shuffled(endpoints) {
        let ip = endpoint.ip();
        let Some(target) = ip.map(name::of_address).or_else(|| endpoint.host()) else { continue };
        if !seen.insert((target.clone(), endpoint.port)) {
            continue;
        }
        let new_ip = ip.filter(|ip| addresses.insert(*ip));
        answer.additional.extend(new_ip.map(|ip| address_record(&target, ip)));
        let data = RData::SRV(SRV::new(1, endpoint.weight, endpoint.port, target));
        answer.records.push(Record::from_rdata(owner.clone(), 0, data));
        if answer.records.len() == records_max {
            break;
        }
    }
    answer
}

/// A record for each address. If all instances have host names instead, one of those is the alias: a name with a CNAME record
/// may have no other.
fn addresses(
    owner: &Name,
    kind: RecordType,
    endpoints: Vec<Endpoint>,
    records_max: usize,
) -> Answer {
    if endpoints.iter().all(|endpoint| endpoint.ip().is_none()) {
        let host = shuffled(endpoints).find_map(|endpoint| endpoint.host());
        let alias = |host| Record::from_rdata(owner.clone(), 0, RData::CNAME(CNAME(host)));
        return Answer::of(host.map(alias));
    }
    let mut seen = HashSet::new();
    let ips = shuffled(endpoints).filter_map(|endpoint| endpoint.ip());
    let ips = ips.filter(|ip| is_asked(kind, *ip) && seen.insert(*ip));
    Answer::of(ips.take(records_max).map(|ip| address_record(owner, ip)))
}

/// The items in a random order. Only those that are taken cost a random number.
fn shuffled<T>(mut items: Vec<T>) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || {
        let count = items.len();
        (count > 0).then(|| items.swap_remove(rand::random_range(0..count)))
    })
}

fn is_asked(kind: RecordType, ip: IpAddr) -> bool {
    kind == RecordType::ANY || kind == if ip.is_ipv4() { RecordType::A } else { RecordType::AAAA }
}

fn address_record(owner: &Name, ip: IpAddr) -> Record {
    let data = match ip {
        IpAddr::V4(ip) => RData::A(ip.into()),
        IpAddr::V6(ip) => RData::AAAA(ip.into()),
    };
    Record::from_rdata(owner.clone(), 0, data)
}

/// Its last field keeps resolvers from caching a negative answer. The other numbers are for zone transfers, which are refused.
fn start_of_authority() -> Record {
    let (server, mailbox) = (name::in_domain(&["ns"]), name::in_domain(&["hostmaster"]));
    let data = RData::SOA(SOA::new(server, mailbox, 1, 3600, 600, 86_400, 0));
    Record::from_rdata(name::in_domain(&[]), 0, data)
}

//! The records that answer a question.
//!
//! A record has a time to live of 0, unless its prepared query sets one: a resolver that kept it would keep a failed instance.

use std::collections::HashSet;
use std::net::IpAddr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use quorate_frontend::duration;
use quorate_kv::auth::Access::Read;
use quorate_registry::layout::Section;
use quorate_registry::records::{Instance, Pair, Status};
use quorate_registry::rights::Rights;
use quorate_registry::view::{Stored, View, ip_of};
use quorate_registry::{NODE, nodes};

use crate::name::{self, Lookup};

/// How many aliases within the domain are followed. Services can name each other in a circle.
const ALIASES_MAX: usize = 3;

/// RFC 2181, section 8.
pub(crate) const TTL_SECONDS_MAX: u64 = (1 << 31) - 1;

/// What a node knows of the registry.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// Its view.
    pub view: &'a View,
    /// Whether the view has been up to date since the node started. Until then it may be that of an empty or an old disk, so a
    /// service that it lacks may exist.
    pub has_synced: bool,
    /// The records that the client is shown.
    pub sight: Sight<'a>,
}

/// Limits the records of answers. The default shows all nodes, and all instances that are not critical.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sight<'a> {
    /// Only the nodes and instances that these rights may read.
    pub rights: Option<&'a Rights>,
    /// Whether the name of a service leaves out the instances with a warning.
    pub only_passing: bool,
}

/// The sections of a response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) code: ResponseCode,
    pub(crate) records: Vec<Record>,
    pub(crate) authority: Option<Record>,
    pub(crate) additional: Vec<Record>,
}

/// A healthy instance, or a node.
#[derive(Default)]
struct Endpoint<'a> {
    /// An IP address or a host name.
    address: &'a str,
    /// The name of the instance's node, if the instance has no address of its own.
    node: Option<&'a str>,
    port: u16,
    weight: u16,
    /// The instance, if the address is its own.
    instance: Option<&'a Instance>,
    /// The node's tagged addresses, if the address is the node's.
    node_addresses: &'a [Pair],
}

impl Answer {
    pub(crate) fn error(code: ResponseCode) -> Self {
        Answer { code, records: Vec::new(), authority: None, additional: Vec::new() }
    }

    fn of(records: impl IntoIterator<Item = Record>) -> Self {
        Answer { records: Vec::from_iter(records), ..Answer::error(ResponseCode::NoError) }
    }
}

impl Sight<'_> {
    fn has_node(self, node: &str) -> bool {
        self.rights.is_none_or(|it| it.may_node(Read, node))
    }

    fn has_instance(self, instance: &Stored<Instance>) -> bool {
        self.has_node(nodes::node_of(&instance.id))
            && self
                .rights
                .is_none_or(|it| it.may_instance(Read, &instance.id, Some(&instance.service)))
    }
}

impl Endpoint<'_> {
    fn ip(&self) -> Option<IpAddr> {
        ip_of(self.address)
    }

    /// The address of the family that a question asks for. A dual-stack endpoint has the second one as a tagged address.
    fn ip_for(&self, kind: RecordType) -> Option<IpAddr> {
        let own = self.ip()?;
        if is_asked(kind, own) {
            return Some(own);
        }
        let tag = if own.is_ipv4() { "lan_ipv6" } else { "lan_ipv4" };
        let tagged = match self.instance {
            Some(instance) => &instance.tagged_addresses.get(tag)?.address,
            None => &self.node_addresses.iter().find(|it| it.name == tag)?.value,
        };
        ip_of(tagged).filter(|ip| is_asked(kind, *ip))
    }

    fn host(&self) -> Option<Name> {
        name::of_host(self.address)
    }

    /// The target of an SRV record.
    fn target(&self, datacenter: &str) -> Option<Name> {
        let Some(ip) = self.ip() else { return self.host() };
        Some(
            self.node
                .and_then(|node| name::of_record(node, "node", datacenter))
                .unwrap_or_else(|| name::of_address(ip, datacenter)),
        )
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
    if is_known
        && answer.records.is_empty()
        && !matches!(Lookup::of(&query.name, source.view.datacenter()), Lookup::Reverse(_))
    {
        answer.authority = Some(start_of_authority());
    }
    answer
}

fn look_up(owner: &Name, kind: RecordType, source: Source, records_max: usize) -> Answer {
    let view = source.view;
    let of_instances = |endpoints: Vec<Endpoint<'_>>| match kind {
        _ if endpoints.is_empty() => absent(source),
        RecordType::SRV => locations(owner, endpoints, view.datacenter(), records_max),
        _ => addresses(owner, kind, endpoints, records_max),
    };
    match Lookup::of(owner, view.datacenter()) {
        Lookup::Foreign => Answer::error(ResponseCode::Refused),
        Lookup::Unsupported => Answer::error(ResponseCode::NotImp),
        Lookup::Missing => Answer::error(ResponseCode::NXDomain),
        Lookup::Apex => Answer::of((kind == RecordType::SOA).then(start_of_authority)),
        Lookup::Interior => Answer::of(None),
        Lookup::Address(ip) => Answer::of(is_asked(kind, ip).then(|| address_record(owner, ip))),
        Lookup::Node(name) => {
            node(owner, kind, source, view.node_key(&nodes::key(&name)), records_max)
        }
        Lookup::Reverse(ip) => match name_at(source, ip) {
            // Another server may know the address.
            None => Answer::error(ResponseCode::Refused),
            Some(name) => {
                let record = Record::from_rdata(owner.clone(), 0, RData::PTR(PTR(name)));
                Answer::of(matches!(kind, RecordType::PTR | RecordType::ANY).then_some(record))
            }
        },
        Lookup::Service { name, tag } => of_instances(healthy(source, &name, tag.as_deref())),
        Lookup::Prepared(name) => {
            let Some(query) = view.resolve_query(&name) else { return absent(source) };
            let found = view.instances_of(&query.service).filter(|it| query.finds(view, it));
            let mut answer = of_instances(
                found
                    .filter_map(|it| endpoint(source, it, query.status_of(view, &it.id)))
                    .collect(),
            );
            let ttl_seconds =
                duration::parse(&query.dns_ttl).unwrap_or_default().as_secs().min(TTL_SECONDS_MAX);
            for record in answer.records.iter_mut().chain(&mut answer.additional) {
                record.ttl = ttl_seconds as u32;
            }
            answer
        }
    }
}

/// A resolver tries its next server after SERVFAIL, but believes NXDOMAIN.
fn absent(source: Source) -> Answer {
    Answer::error(if source.has_synced { ResponseCode::NXDomain } else { ResponseCode::ServFail })
}

/// A node's address and metadata, whatever its health. The shared node has the addresses of the members.
fn node(owner: &Name, kind: RecordType, source: Source, key: &str, records_max: usize) -> Answer {
    if !source.sight.has_node(key) {
        return absent(source);
    }
    if key.is_empty() {
        let members = source
            .view
            .members()
            .iter()
            .map(|it| Endpoint { address: &it.address, ..Endpoint::default() });
        return addresses(owner, kind, members.collect(), records_max);
    }
    let Some(node) = source.view.node(key) else { return absent(source) };
    if kind == RecordType::TXT {
        return Answer::of(node.meta.iter().filter_map(|pair| text_record(owner, pair)));
    }
    addresses(
        owner,
        kind,
        vec![Endpoint {
            address: &node.address,
            node_addresses: &node.tagged_addresses,
            ..Endpoint::default()
        }],
        records_max,
    )
}

/// The name of a node with an address, or else of a service.
fn name_at(Source { view, sight, .. }: Source, ip: IpAddr) -> Option<Name> {
    if let Some(node) = view.first_at(Section::Node, ip).filter(|it| sight.has_node(it)) {
        return name::of_record(&view.node(node)?.name, "node", view.datacenter());
    }
    if sight.has_node("") && view.members().iter().any(|it| ip_of(&it.address) == Some(ip)) {
        return name::of_record(NODE, "node", view.datacenter());
    }
    let instance = view.instance(view.first_at(Section::Instance, ip)?)?;
    name::of_record(&instance.service, "service", view.datacenter())
        .filter(|_| sight.has_instance(instance))
}

/// As in Consul, a name with the prefix `rfc1035-` is left out. One string of a record has at most 255 bytes.
fn text_record(owner: &Name, Pair { name, value }: &Pair) -> Option<Record> {
    let text = if name.starts_with("rfc1035-") && !value.is_empty() {
        value.clone()
    } else {
        format!("{name}={value}")
    };
    let strings = TXT::try_new(text.as_bytes().chunks(255)).ok()?;
    Some(Record::from_rdata(owner.clone(), 0, RData::TXT(strings)))
}

fn healthy<'a>(source: Source<'a>, service: &'a str, tag: Option<&str>) -> Vec<Endpoint<'a>> {
    let Source { view, sight, .. } = source;
    let is_tagged =
        |tags: &[String]| tag.is_none_or(|tag| tags.iter().any(|it| it.eq_ignore_ascii_case(tag)));
    let tagged = view.instances_of(service).filter(|instance| is_tagged(&instance.tags));
    let checked = tagged.map(|it| (it, view.status_of(&it.id)));
    let wanted = checked.filter(|(_, status)| !sight.only_passing || *status == Status::Passing);
    wanted.filter_map(|(it, status)| endpoint(source, it, status)).collect()
}

/// None for an instance that is critical or hidden.
fn endpoint<'a>(
    Source { view, sight, .. }: Source<'a>,
    instance: &'a Stored<Instance>,
    status: Status,
) -> Option<Endpoint<'a>> {
    let weight = match status {
        Status::Passing => instance.passing_weight,
        Status::Warning => instance.warning_weight,
        Status::Critical => return None,
    };
    let (port, weight) = (instance.port.try_into().ok()?, weight.try_into().unwrap_or(u16::MAX));
    let key = nodes::node_of(&instance.id);
    let node = view.node(key).filter(|_| instance.address.is_empty());
    (view.has_node(key) && sight.has_instance(instance)).then_some(Endpoint {
        address: view.address_of(instance),
        node: node.map(|it| it.name.as_str()),
        port,
        weight,
        instance: node.is_none().then_some(&instance.record),
        node_addresses: node.map(|it| it.tagged_addresses.as_slice()).unwrap_or_default(),
    })
}

/// An SRV record for each host and port, with the addresses of their targets.
fn locations(
    owner: &Name,
    endpoints: Vec<Endpoint>,
    datacenter: &str,
    records_max: usize,
) -> Answer {
    let (mut answer, mut seen, mut addresses) = (Answer::of(None), HashSet::new(), HashSet::new());
    for endpoint in shuffled(endpoints) {
        let ip = endpoint.ip();
        let Some(target) = endpoint.target(datacenter) else { continue };
        if !seen.insert((target.clone(), endpoint.port)) {
            continue;
        }
        let new_ip = ip.filter(|_| addresses.insert(target.clone()));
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
    let ips = shuffled(endpoints).filter_map(|endpoint| endpoint.ip_for(kind));
    let ips = ips.filter(|ip| seen.insert(*ip));
    Answer::of(ips.take(records_max).map(|ip| address_record(owner, ip)))
}

/// The items in a random order. Only those that are taken cost a random number.
pub(crate) fn shuffled<T>(mut items: Vec<T>) -> impl Iterator<Item = T> {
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

//! The fields that a filter may select. A misspelled field is refused, because it would look like a service without instances.
//!
//! Connect's fields are always empty. Clients select them to leave proxies out.

use self::Kind::{Flag, List, Map, Number, Object, Text, Texts};
use crate::call::Query;

/// The type of a value.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Text,
    Number,
    Flag,
    Texts,
    List(&'static Kind),
    Map(&'static Kind),
    Object(&'static [(&'static str, Kind)]),
}

const PAIRS: Kind = Map(&Text);
const ADDRESS: Kind = Object(&[("Address", Text), ("Port", Number)]);
const WEIGHTS: Kind = Object(&[("Passing", Number), ("Warning", Number)]);
const CONNECT: Kind = Object(&[("Native", Flag)]);
const PROXY: Kind = Object(&[("DestinationServiceName", Text), ("DestinationServiceID", Text)]);
const NODE: Kind = Object(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", PAIRS),
    ("Meta", PAIRS),
]);
const INSTANCE: Kind = Object(&[
    ("ID", Text),
    ("Service", Text),
    ("Kind", Text),
    ("Tags", Texts),
    ("Meta", PAIRS),
    ("Address", Text),
    ("Port", Number),
    ("TaggedAddresses", Map(&ADDRESS)),
    ("Weights", WEIGHTS),
    ("EnableTagOverride", Flag),
    ("Connect", CONNECT),
    ("Proxy", PROXY),
]);
const CATALOG_ENTRY: Kind = Object(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("TaggedAddresses", PAIRS),
    ("NodeMeta", PAIRS),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceKind", Text),
    ("ServiceTags", Texts),
    ("ServiceMeta", PAIRS),
    ("ServiceAddress", Text),
    ("ServicePort", Number),
    ("ServiceTaggedAddresses", Map(&ADDRESS)),
    ("ServiceWeights", WEIGHTS),
    ("ServiceEnableTagOverride", Flag),
    ("ServiceConnect", CONNECT),
    ("ServiceProxy", PROXY),
]);
const CHECK: Kind = Object(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", Texts),
    ("Type", Text),
]);
const HEALTH: Kind = Object(&[("Node", NODE), ("Service", INSTANCE), ("Checks", List(&CHECK))]);

/// The type of a query's records; none if the query ignores `filter`, as it does in Consul.
pub(crate) fn of(query: &Query) -> Option<Kind> {
    match query {
        Query::WithNodeMeta(query, _) | Query::Near(query, _) => of(query),
        Query::Nodes => Some(NODE),
        Query::AgentServices(_) | Query::Node(_) | Query::NodeServices(_) => Some(INSTANCE),
        Query::Services | Query::Catalog { .. } => Some(CATALOG_ENTRY),
        Query::AgentChecks(_)
        | Query::NodeChecks(_)
        | Query::ServiceChecks(_)
        | Query::Checks(_) => Some(CHECK),
        Query::Health { .. } => Some(HEALTH),
        _ => None,
    }
}

//! The rights that a call needs. [`Rights::authorize`] has those of the registry's writes.
//!
//! A read of one key or instance needs the right to read it. A list needs any right of its kind, and `select` filters it.

use quorate_kv::auth::Access::{self, Read};
use quorate_kv::auth::policy::Resource;
use quorate_registry::nodes;
use quorate_registry::queries::PreparedQuery;
use quorate_registry::rights::{Decision, MissingRight, Rights};
use quorate_registry::view::View;

use crate::call::{ClusterQuery, Query};
use crate::decode::rules;

pub(crate) fn authorize_cluster(rights: &Rights, query: &ClusterQuery) -> Result<(), MissingRight> {
    let ClusterQuery::Agent(node) = query else { return Ok(()) };
    let name = nodes::name(node);
    MissingRight::unless(rights.may(Read, Resource::Agent, name), Read, "agent", name)
}

pub(crate) fn authorize_acl(rights: &Rights, access: Access) -> Result<(), MissingRight> {
    MissingRight::unless(rights.may(access, Resource::Acl, ""), access, "policies and tokens", "")
}

pub(crate) fn with_query_rules(rights: &Rights) -> Rights {
    rights.clone().with_query_rules(rules::about_queries)
}

/// Checks the right to read a definition. As in Consul, the id of a query without a name is enough.
pub(crate) fn authorize_query(
    rights: &Rights,
    query: &PreparedQuery,
    asked: &str,
) -> Result<(), MissingRight> {
    let is_allowed = !query.is_named() || with_query_rules(rights).may_query(Read, &query.name);
    MissingRight::unless(is_allowed, Read, "query", asked)
}

pub(crate) fn authorize_read(
    rights: &Rights,
    view: &View,
    query: &Query,
) -> Result<(), MissingRight> {
    let sees_catalog = || rights.has_any(Resource::Service) || rights.has_any(Resource::Node);
    let (is_allowed, kind, name) = match query {
        Query::WithNodeMeta(query, _) | Query::WithFilter(query, _) | Query::Near(query, _) => {
            return authorize_read(rights, view, query);
        }
        Query::Nodes | Query::AllPrepared => return Ok(()),
        Query::Prepared(id) => {
            return view.query(id).map_or(Ok(()), |it| authorize_query(rights, it, id));
        }
        Query::AgentService(id) => {
            let service = view.instance(id).map(|it| it.service.as_str());
            (rights.may_instance(Read, id, service), "instance", nodes::printable(id))
        }
        Query::Key(key) | Query::RawKey(key) => {
            (rights.may(Read, Resource::Key, key), "key", key.as_str())
        }
        Query::Tree(prefix) | Query::Keys { prefix, .. } => {
            (rights.has_any(Resource::Key), "keys", prefix.as_str())
        }
        Query::Session(_) | Query::Sessions | Query::NodeSessions(_) => {
            (rights.has_any(Resource::Session), "sessions", "")
        }
        Query::Catalog { service, .. }
        | Query::Health { service, .. }
        | Query::ServiceChecks(service) => {
            (rights.has_any(Resource::Service), "service", service.as_str())
        }
        Query::AgentServices(_) | Query::Services => {
            (rights.has_any(Resource::Service), "services", "")
        }
        Query::Node(node)
        | Query::NodeServices(node)
        | Query::NodeChecks(node)
        | Query::AgentChecks(node) => (sees_catalog(), "node", nodes::name(node)),
        Query::Checks(_) => (sees_catalog(), "checks", ""),
    };
    MissingRight::unless(is_allowed, Read, kind, name)
}

/// Whether no filter could change the answer. All callers for which this holds share one answer.
pub(crate) fn sees_all(rights: &Rights, query: &Query) -> bool {
    let all = |resource, prefix: &str| rights.may_all(Read, resource, prefix);
    match query {
        Query::WithNodeMeta(query, _) | Query::WithFilter(query, _) | Query::Near(query, _) => {
            sees_all(rights, query)
        }
        Query::AllPrepared | Query::Prepared(_) => !rights.table().is_enabled(),
        Query::Key(_) | Query::RawKey(_) => true,
        Query::Tree(prefix) | Query::Keys { prefix, .. } => all(Resource::Key, prefix),
        Query::Session(_) | Query::Sessions | Query::NodeSessions(_) => all(Resource::Session, ""),
        _ if !rights.sees_all_nodes() => false,
        Query::Catalog { service, .. }
        | Query::Health { service, .. }
        | Query::ServiceChecks(service) => {
            matches!(rights.decide(Read, Resource::Service, service), Decision::Rule(_))
                || all(Resource::Service, "")
        }
        _ => all(Resource::Service, ""),
    }
}

//! Takes the records of a query from the view. They are encoded afterwards, while the view goes on changing.

mod catalog;

use std::sync::Arc;

use prost::Message;
use quorate_kv::auth::Access::{Read, Write};
use quorate_kv::auth::policy::Resource;
use quorate_registry::queries::PreparedQuery;
use quorate_registry::records::{Node, Session};
use quorate_registry::rights::Rights;
use quorate_registry::view::{Entry, Stored, View};

use crate::call::Query;
use crate::filter::{Filter, schema};
use crate::{json, permissions};
pub(crate) use catalog::{Catalog, Health};

/// About the JSON of one record, without its own texts, in bytes.
pub(crate) const RECORD_BYTES: usize = 512;

type Shared<T> = Arc<Stored<T>>;

/// Encodes a selection.
pub(crate) type Encode = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// The records of an answer.
pub(crate) struct Selection {
    /// About the size of the answer.
    pub(crate) bytes: usize,
    /// Whether encoding may take long even for a short answer.
    pub(crate) is_slow: bool,
    pub(crate) encode: Encode,
}

impl Selection {
    pub(crate) fn new(bytes: usize, encode: impl FnOnce() -> Vec<u8> + Send + 'static) -> Self {
        Selection { bytes, is_slow: false, encode: Box::new(encode) }
    }
}

/// None if the answer is 404. With `rights`, it has only the records that these may read.
pub(crate) fn select(
    view: &View,
    shared_node: &Shared<Node>,
    query: &Query,
    rights: Option<&Rights>,
) -> Option<Selection> {
    select_in(Catalog::new(view, shared_node, rights), query)
}

fn select_in<'a>(catalog: Catalog<'a>, query: &'a Query) -> Option<Selection> {
    let Catalog { view, rights, .. } = catalog;
    let sees_key =
        |it: &Entry| rights.is_none_or(|rights| rights.may(Read, Resource::Key, &it.value.id));
    Some(match query {
        Query::WithNodeMeta(query, node_meta) => {
            select_in(Catalog { node_meta, ..catalog }, query)?
        }
        Query::Near(query, node) => select_in(Catalog { near: Some(node), ..catalog }, query)?,
        Query::WithFilter(query, text) => {
            let filter = Filter::parse(text, schema::of(query)?).ok()?;
            Selection {
                is_slow: true,
                ..select_in(Catalog { filter: Some(&filter), ..catalog }, query)?
            }
        }
        Query::AllPrepared => prepared_queries(listed_queries(view, rights)),
        Query::Prepared(id) => {
            let is_shown = |query: &PreparedQuery| {
                rights.is_none_or(|it| permissions::authorize_query(it, query, id).is_ok())
            };
            prepared_queries(vec![view.query(id).filter(|it| is_shown(&it.record))?.clone()])
        }
        Query::AgentServices(node) => catalog.agent_services(node),
        Query::AgentService(id) => catalog.agent_service(id)?,
        Query::AgentChecks(node) => catalog.agent_checks(node),
        Query::Nodes => catalog.nodes(),
        Query::Node(node) => catalog.node_with_instances(view.node_key(node), false),
        Query::NodeServices(node) => catalog.node_with_instances(view.node_key(node), true),
        Query::NodeChecks(node) => catalog.checks(&mut view.checks_on(node), node.is_empty()),
        Query::Services => catalog.services(),
        Query::Catalog { service, tags } => catalog.instances(service, tags),
        Query::Health { service, tags, is_passing } => catalog.health(service, tags, *is_passing),
        Query::ServiceChecks(service) => catalog
            .checks(&mut view.instances_of(service).flat_map(|it| view.checks_of(&it.id)), false),
        Query::Checks(status) => catalog.checks_with(*status),
        Query::Key(key) => {
            let entry = view.entry(key)?;
            Selection::new(size(&entry.value), move || json::encode(&[json::Key::of(&entry)]))
        }
        Query::RawKey(key) => {
            let value = view.entry(key)?.value;
            Selection::new(size(&value), move || value.data.to_vec())
        }
        Query::Tree(prefix) => {
            let entries = Some(view.entries(prefix).filter(sees_key).collect::<Vec<_>>())
                .filter(|all| !all.is_empty())?;
            let bytes = entries.iter().map(|it| size(&it.value)).sum::<usize>() / 3 * 4;
            Selection::new(bytes, move || json::list(entries.iter().map(json::Key::of)))
        }
        Query::Keys { prefix, separator } => {
            keys(view.entries(prefix).filter(sees_key), prefix, separator.clone())?
        }
        Query::Session(id) => sessions(&mut view.session(id).into_iter(), rights),
        Query::Sessions => sessions(&mut view.sessions(), rights),
        Query::NodeSessions(node) => {
            sessions(&mut view.sessions().filter(|it| it.node.eq_ignore_ascii_case(node)), rights)
        }
    })
}

fn size<T: Message>(stored: &Shared<T>) -> usize {
    RECORD_BYTES + stored.id.len() + stored.record.encoded_len()
}

fn sessions(all: &mut dyn Iterator<Item = &Shared<Session>>, rights: Option<&Rights>) -> Selection {
    let seen =
        all.filter(|it| rights.is_none_or(|rights| rights.may_session(Read, &it.id, &it.node)));
    let seen = Vec::from_iter(seen.cloned());
    Selection::new(seen.iter().map(size).sum(), move || {
        json::list(seen.iter().map(|it| json::Session::of(it)))
    })
}

/// The id of a query without a name allows to execute it, so only the managers of tokens see such queries.
fn listed_queries(view: &View, rights: Option<&Rights>) -> Vec<Shared<PreparedQuery>> {
    let rights = rights.map(permissions::with_query_rules);
    let seen = view.queries().filter(|query| match &rights {
        None => true,
        Some(rights) if query.is_named() => rights.may_query(Read, &query.name),
        Some(rights) => rights.may(Write, Resource::Acl, ""),
    });
    seen.cloned().collect()
}

fn prepared_queries(all: Vec<Shared<PreparedQuery>>) -> Selection {
    Selection::new(all.iter().map(size).sum(), move || {
        json::list(all.iter().map(|it| json::prepared_query(it)))
    })
}

fn keys(
    entries: impl Iterator<Item = Entry>,
    prefix: &str,
    separator: String,
) -> Option<Selection> {
    let keys: Vec<_> = entries.map(|entry| entry.value.id.clone()).collect();
    if keys.is_empty() && !prefix.is_empty() {
        return None;
    }
    let from = prefix.len();
    Some(Selection::new(keys.iter().map(|key| key.len() + 3).sum(), move || {
        let end = |key: &str| match key[from..].find(&separator) {
            Some(at) if !separator.is_empty() => from + at + separator.len(),
            _ => key.len(),
        };
        let mut shown: Vec<&str> = keys.iter().map(|key| &key[..end(key)]).collect();
        shown.dedup();
        json::encode(&shown)
    }))
}

//! Takes the records of a query from the view. They are encoded afterwards, while the view goes on changing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message;
use quorate_kv::auth::Access::Read;
use quorate_kv::auth::policy::Resource;
use quorate_registry::records::{Check, Instance, Session, Status};
use quorate_registry::rights::Rights;
use quorate_registry::view::{Entry, Stored, View};

use crate::call::Query;
use crate::json::{self, AgentService, CatalogService, Node, NodeService};
use crate::permissions;

/// About the JSON of one record, without its own texts, in bytes.
pub(crate) const RECORD_BYTES: usize = 512;

type Shared<T> = Arc<Stored<T>>;

/// Encodes a selection.
pub(crate) type Encode = Box<dyn FnOnce(&Node) -> Vec<u8> + Send>;

/// The records of an answer.
pub(crate) struct Selection {
    /// About the size of the answer.
    pub(crate) bytes: usize,
    pub(crate) encode: Encode,
}

impl Selection {
    pub(crate) fn new(
        bytes: usize,
        encode: impl FnOnce(&Node) -> Vec<u8> + Send + 'static,
    ) -> Self {
        Selection { bytes, encode: Box::new(encode) }
    }

    fn of<'a, T: Message + 'static>(
        records: impl Iterator<Item = &'a Shared<T>>,
        encode: impl FnOnce(&Node, &[Shared<T>]) -> Vec<u8> + Send + 'static,
    ) -> Self {
        let records: Vec<_> = records.cloned().collect();
        Selection::new(records.iter().map(size).sum(), move |node| encode(node, &records))
    }
}

/// None if the answer is 404. With `rights`, it has only the records that these may read.
pub(crate) fn select(view: &View, query: &Query, rights: Option<&Rights>) -> Option<Selection> {
    let sees = |it: &&Shared<Instance>| {
        rights.is_none_or(|rights| rights.may_instance(Read, &it.id, Some(&it.service)))
    };
    let sees_check =
        |it: &&Shared<Check>| rights.is_none_or(|rights| rights.sees_check(&it.id, &it.record));
    let sees_key =
        |it: &Entry| rights.is_none_or(|rights| rights.may(Read, Resource::Key, &it.value.id));
    let sees_session =
        |it: &&Shared<Session>| rights.is_none_or(|rights| rights.may_session(Read, &it.id));
    let query = if rights.is_none_or(permissions::sees_node) { query } else { without_node(query) };
    Some(match query {
        Query::AgentServices => Selection::of(view.instances().filter(sees), |_, all| {
            json::map(all.iter().map(|it| (&*it.id, AgentService::of(it))))
        }),
        Query::AgentService(id) => {
            let instance = view.instance(id).filter(sees)?.clone();
            Selection::new(size(&instance), move |_| {
                let mut service = AgentService::of(&instance);
                service.content_hash = Some(format!("{:x}", instance.modified.0));
                json::encode(&service)
            })
        }
        Query::Nodes => Selection::new(0, |node| json::encode(&[node])),
        Query::Node => Selection::of(view.instances().filter(sees), |node, all| {
            let services = all.iter().map(|it| (&*it.id, NodeService::of(it))).collect();
            json::encode(&json::NodeServices { node, services })
        }),
        Query::Services => services(view.instances().filter(sees).cloned().collect()),
        Query::Catalog { service, tags } => {
            Selection::of(tagged(view, service, tags).filter(sees), |node, all| {
                json::list(all.iter().map(|it| CatalogService::of(node, it)))
            })
        }
        Query::Health { service, tags, is_passing } => {
            let is_wanted = |id: &str| !is_passing || view.status_of(id) == Status::Passing;
            health(view, tagged(view, service, tags).filter(|it| sees(it) && is_wanted(&it.id)))
        }
        Query::AgentChecks => checks(view, view.checks().filter(sees_check), Form::Map),
        Query::ServiceChecks(service) => checks(
            view,
            view.instances_of(service).flat_map(|it| view.checks_of(&it.id)).filter(sees_check),
            Form::List,
        ),
        Query::Checks(status) => {
            let has = |actual| status.is_none_or(|wanted| wanted == actual);
            let form = if has(Status::Passing) { Form::ListWithNode } else { Form::List };
            checks(view, view.checks().filter(|it| sees_check(it) && has(it.status())), form)
        }
        Query::Key(key) => {
            let entry = view.entry(key)?;
            Selection::new(size(&entry.value), move |_| json::encode(&[json::Key::of(&entry)]))
        }
        Query::RawKey(key) => {
            let value = view.entry(key)?.value;
            Selection::new(size(&value), move |_| value.data.to_vec())
        }
        Query::Tree(prefix) => {
            let entries = Some(view.entries(prefix).filter(sees_key).collect::<Vec<_>>())
                .filter(|all| !all.is_empty())?;
            let bytes = entries.iter().map(|it| size(&it.value)).sum::<usize>() / 3 * 4;
            Selection::new(bytes, move |_| json::list(entries.iter().map(json::Key::of)))
        }
        Query::Keys { prefix, separator } => {
            keys(view.entries(prefix).filter(sees_key), prefix, separator.clone())?
        }
        Query::Session(id) => {
            Selection::of(view.session(id).into_iter().filter(sees_session), |_, all| {
                json::list(all.iter().map(|it| json::Session::of(it)))
            })
        }
        Query::Sessions => Selection::of(view.sessions().filter(sees_session), |_, all| {
            json::list(all.iter().map(|it| json::Session::of(it)))
        }),
        &Query::NoNode(text) => Selection::new(0, move |_| text.into()),
    })
}

/// How checks are shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Map,
    List,
    /// The node's own check comes first.
    ListWithNode,
}

/// The query that is answered for a caller that may not read the node.
fn without_node(query: &Query) -> &Query {
    static NULL: Query = Query::NoNode("null");
    static EMPTY: Query = Query::NoNode("[]");
    match query {
        Query::Node => &NULL,
        Query::Nodes
        | Query::Catalog { .. }
        | Query::Health { .. }
        | Query::ServiceChecks(_)
        | Query::Checks(_) => &EMPTY,
        other => other,
    }
}

fn size<T: Message>(stored: &Shared<T>) -> usize {
    RECORD_BYTES + stored.id.len() + stored.record.encoded_len()
}

fn tags_size(instance: &Instance) -> usize {
    instance.tags.iter().map(|tag| tag.len() + 3).sum()
}

fn tagged<'a>(
    view: &'a View,
    service: &'a str,
    tags: &'a [String],
) -> impl Iterator<Item = &'a Shared<Instance>> {
    view.instances_of(service).filter(move |instance| {
        tags.iter().all(|wanted| instance.tags.iter().any(|tag| tag.eq_ignore_ascii_case(wanted)))
    })
}

fn services(instances: Vec<Shared<Instance>>) -> Selection {
    let bytes = instances.iter().map(|it| it.service.len() + tags_size(it)).sum();
    Selection::new(bytes, move |_| {
        let mut services = BTreeMap::<&str, BTreeSet<&String>>::new();
        for instance in &instances {
            services.entry(&instance.service).or_default().extend(&instance.tags);
        }
        json::encode(&services)
    })
}

fn health<'a>(view: &'a View, instances: impl Iterator<Item = &'a Shared<Instance>>) -> Selection {
    let checks_of = |id: &str| view.checks_of(id).cloned().collect::<Vec<_>>();
    let of_node = checks_of("");
    let instances: Vec<_> = instances.map(|it| (it.clone(), checks_of(&it.id))).collect();
    let node_bytes = RECORD_BYTES + of_node.iter().map(size).sum::<usize>();
    let sizes = instances.iter().map(|(instance, checks)| {
        let of_checks = checks.iter().map(|check| size(check) + tags_size(instance));
        node_bytes + size(instance) + of_checks.sum::<usize>()
    });
    Selection::new(sizes.sum(), move |node| {
        json::list(instances.iter().map(|(instance, own)| {
            let mut checks = vec![json::Check::of_node()];
            checks.extend(of_node.iter().map(|check| json::Check::of(check, &[])));
            checks.extend(own.iter().map(|check| json::Check::of(check, &instance.tags)));
            json::Health { node, service: NodeService::of(instance), checks }
        }))
    })
}

fn checks<'a>(
    view: &'a View,
    checks: impl Iterator<Item = &'a Shared<Check>>,
    form: Form,
) -> Selection {
    let pairs: Vec<_> =
        checks.map(|it| (it.clone(), view.instance(&it.instance).cloned())).collect();
    let sizes =
        pairs.iter().map(|(check, of)| size(check) + of.as_ref().map_or(0, |it| tags_size(it)));
    Selection::new(sizes.sum(), move |_| {
        let shown = pairs.iter().map(|(check, instance)| {
            (&*check.id, json::Check::of(check, instance.as_ref().map_or(&[][..], |it| &it.tags)))
        });
        if form == Form::Map {
            return json::map(shown);
        }
        let first = (form == Form::ListWithNode).then(json::Check::of_node);
        json::list(first.into_iter().chain(shown.map(|(_, check)| check)))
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
    Some(Selection::new(keys.iter().map(|key| key.len() + 3).sum(), move |_| {
        let end = |key: &str| match key[from..].find(&separator) {
            Some(at) if !separator.is_empty() => from + at + separator.len(),
            _ => key.len(),
        };
        let mut shown: Vec<&str> = keys.iter().map(|key| &key[..end(key)]).collect();
        shown.dedup();
        json::encode(&shown)
    }))
}

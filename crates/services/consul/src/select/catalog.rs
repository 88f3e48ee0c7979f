//! Selects nodes, instances and checks. An argument `node` is a node's [key](quorate_registry::nodes).

use std::collections::{BTreeMap, BTreeSet};

use quorate_kv::auth::Access::Read;
use quorate_registry::nodes::{self, MEMBERS_SERVICE, local_id, node_of};
use quorate_registry::records::{Check, Instance, Node, Status};
use quorate_registry::rights::Rights;
use quorate_registry::view::{Stored, View};

use super::{RECORD_BYTES, Selection, Shared, size};
use crate::filter::Filter;
use crate::json::{self, AgentService, CatalogService, NodeService, NodeServiceList};

/// The catalog as one query sees it.
#[derive(Clone, Copy)]
pub(crate) struct Catalog<'a> {
    pub(super) view: &'a View,
    pub(super) shared_node: &'a Shared<Node>,
    /// None if the caller may read all that the query can find.
    pub(super) rights: Option<&'a Rights>,
    /// The pairs that a node must have.
    pub(super) node_meta: &'a [(String, String)],
    /// It is applied while the answer is encoded, so that it does not hold up the view.
    pub(super) filter: Option<&'a Filter>,
    /// The node whose records come first.
    pub(super) near: Option<&'a str>,
}

/// An instance's health as its agent reports it. A worse one is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Checked(Status),
    Maintenance,
}

/// A check with the other records that its JSON shows.
struct CheckRow {
    node: Shared<Node>,
    check: Shared<Check>,
    instance: Option<Shared<Instance>>,
}

impl Health {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Health::Checked(status) => status.word(),
            Health::Maintenance => "maintenance",
        }
    }
}

impl<'a> Catalog<'a> {
    pub(crate) fn new(
        view: &'a View,
        shared_node: &'a Shared<Node>,
        rights: Option<&'a Rights>,
    ) -> Self {
        Catalog { view, shared_node, rights, node_meta: &[], filter: None, near: None }
    }

    /// The worst health among some instances, and their records; none without instances. Only a list has more than the first.
    pub(crate) fn agent_health(
        self,
        instances: &[&Shared<Instance>],
        is_list: bool,
    ) -> Option<(Health, Selection)> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for &instance in instances.iter().filter(|it| self.sees(it)) {
            let mut rows = self.rows_of(self.node(node_of(&instance.id))?, instance);
            let health = match rows.iter().any(|it| nodes::is_maintenance(&it.check.id)) {
                true => Health::Maintenance,
                false => Health::Checked(self.view.status_of(&instance.id)),
            };
            rows.retain(|it| !nodes::is_agent_check(&it.check.id) && self.sees_check(&it.check));
            bytes += size(instance) + rows.iter().map(CheckRow::size).sum::<usize>();
            entries.push((health, instance.clone(), rows));
        }
        let worst = entries.iter().map(|(health, ..)| *health).max()?;
        let selection = Selection::new(bytes, move || {
            let mut shown = entries.iter().map(|(health, instance, rows)| json::AgentHealth {
                aggregated_status: health.word(),
                service: AgentService::of(instance),
                checks: rows.iter().map(CheckRow::json).collect(),
            });
            if is_list { json::list(shown) } else { json::encode(&shown.next()) }
        });
        Some((worst, selection))
    }

    pub(super) fn agent_services(self, node: &str) -> Selection {
        let filter = self.filter();
        let all = self.instances_on(node);
        Selection::new(all.iter().map(size).sum(), move || {
            json::map(
                all.iter()
                    .map(|it| (local_id(&it.id), AgentService::of(it)))
                    .filter(|(_, it)| filter.keeps(it)),
            )
        })
    }

    pub(super) fn agent_service(self, id: &str) -> Option<Selection> {
        let instance = self.view.instance(id).filter(|it| self.sees(it))?.clone();
        Some(Selection::new(size(&instance), move || {
            let mut service = AgentService::of(&instance);
            service.content_hash = Some(format!("{:x}", instance.modified.0));
            json::encode(&service)
        }))
    }

    pub(super) fn agent_checks(self, node: &str) -> Selection {
        let filter = self.filter();
        let own = self
            .view
            .checks_on(node)
            .filter(|it| !nodes::is_agent_check(&it.id) && self.sees_check(it));
        let rows = Vec::from_iter(own.filter_map(|it| Some(self.row(self.node(node)?, it))));
        Selection::new(rows.iter().map(CheckRow::size).sum(), move || {
            json::map(
                rows.iter()
                    .map(|it| (local_id(&it.check.id), it.json()))
                    .filter(|(_, it)| filter.keeps(it)),
            )
        })
    }

    pub(super) fn nodes(self) -> Selection {
        let (filter, datacenter) = (self.filter(), self.view.datacenter());
        let all = std::iter::once(self.shared_node).chain(self.view.nodes());
        let mut all = Vec::from_iter(all.filter_map(|it| self.visible_node(&it.id)).cloned());
        self.bring_near(&mut all, |it| &it.id);
        Selection::new(all.iter().map(size).sum(), move || {
            json::list(
                all.iter().map(|it| json::Node::of(it, datacenter)).filter(|it| filter.keeps(it)),
            )
        })
    }

    /// The instances are a list, or else an object by their ids.
    pub(super) fn node_with_instances(self, node: &str, is_list: bool) -> Selection {
        let Some(stored) = self.visible_node(node).cloned() else {
            return Selection::new(0, move || {
                json::encode(&is_list.then(NodeServiceList::default))
            });
        };
        let all = self.instances_on(node);
        let (filter, datacenter) = (self.filter(), self.view.datacenter());
        Selection::new(size(&stored) + all.iter().map(size).sum::<usize>(), move || {
            let node = json::Node::of(&stored, datacenter);
            let shown = all
                .iter()
                .map(|it| (local_id(&it.id), NodeService::of(it)))
                .filter(|(_, it)| filter.keeps(it));
            if is_list {
                let services = (!all.is_empty()).then(|| shown.map(|(_, it)| it).collect());
                return json::encode(&NodeServiceList { node: Some(node), services });
            }
            let services = shown.collect();
            json::encode(&json::NodeServices { node, services })
        })
    }

    pub(super) fn services(self) -> Selection {
        let (filter, datacenter) = (self.filter(), self.view.datacenter());
        let seen = self
            .view
            .instances()
            .chain(self.view.members().iter().filter(|_| self.filter.is_some()))
            .filter(|it| self.sees(it));
        let instances = Vec::from_iter(seen.filter_map(|it| {
            // A filter would reveal the fields of a node that the caller may not read.
            let node = if self.filter.is_some() {
                self.visible_node(node_of(&it.id))
            } else {
                self.node(node_of(&it.id))
            };
            Some((node?.clone(), it.clone()))
        }));
        let has_members = self.filter.is_none()
            && self.node("").is_some()
            && self
                .rights
                .is_none_or(|it| it.may_instance(Read, MEMBERS_SERVICE, Some(MEMBERS_SERVICE)));
        let bytes = instances.iter().map(|(_, it)| it.service.len() + tags_size(it)).sum();
        Selection::new(bytes, move || {
            let mut services = BTreeMap::<&str, BTreeSet<&String>>::new();
            if has_members {
                services.insert(MEMBERS_SERVICE, BTreeSet::new());
            }
            for (node, instance) in &instances {
                if filter.keeps_all()
                    || filter.keeps(&CatalogService::of(node, instance, datacenter))
                {
                    services.entry(&instance.service).or_default().extend(&instance.tags);
                }
            }
            json::encode(&services)
        })
    }

    pub(super) fn instances(self, service: &str, tags: &[String]) -> Selection {
        let all = self.tagged(service, tags);
        let (filter, datacenter) = (self.filter(), self.view.datacenter());
        let bytes = all.iter().map(|(node, instance)| size(node) + size(instance)).sum();
        Selection::new(bytes, move || {
            json::list(
                all.iter()
                    .map(|(node, instance)| CatalogService::of(node, instance, datacenter))
                    .filter(|it| filter.keeps(it)),
            )
        })
    }

    pub(super) fn health(self, service: &str, tags: &[String], is_passing: bool) -> Selection {
        let mut found = self.tagged(service, tags);
        found.retain(|(_, it)| !is_passing || self.view.status_of(&it.id) == Status::Passing);
        self.with_checks(found)
    }

    /// The list that `health/service` gives for some instances.
    pub(crate) fn with_checks(self, found: Vec<(Shared<Node>, Shared<Instance>)>) -> Selection {
        let (filter, datacenter) = (self.filter(), self.view.datacenter());
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (node, instance) in found {
            let rows = self.rows_of(&node, &instance);
            bytes += size(&node) + size(&instance) + rows.iter().map(CheckRow::size).sum::<usize>();
            entries.push((node, instance, rows));
        }
        Selection::new(bytes, move || {
            let shown = entries.iter().map(|(node, instance, rows)| {
                let mut checks =
                    Vec::from_iter(node.id.is_empty().then(json::Check::of_shared_node));
                checks.extend(rows.iter().map(CheckRow::json));
                json::Health {
                    node: json::Node::of(node, datacenter),
                    service: NodeService::of(instance),
                    checks,
                }
            });
            json::list(shown.filter(|it| filter.keeps(it)))
        })
    }

    pub(super) fn checks_with(self, status: Option<Status>) -> Selection {
        let has = |actual| status.is_none_or(|wanted| wanted == actual);
        self.checks(&mut self.view.checks().filter(|it| has(it.status())), has(Status::Passing))
    }

    /// With `adds_shared`, the shared node's own check comes before those of all but the nearest node.
    pub(super) fn checks(
        self,
        all: &mut dyn Iterator<Item = &Shared<Check>>,
        adds_shared: bool,
    ) -> Selection {
        let seen = all.filter(|it| self.sees_check(it));
        let mut rows = Vec::from_iter(
            seen.filter_map(|it| Some(self.row(self.visible_node(node_of(&it.id))?, it))),
        );
        let near_count = self.bring_near(&mut rows, |it| &it.node.id);
        let shared_at = if self.near == Some("") { 0 } else { near_count };
        let filter = self.filter();
        let adds_shared = adds_shared && self.visible_node("").is_some();
        Selection::new(RECORD_BYTES + rows.iter().map(CheckRow::size).sum::<usize>(), move || {
            let (before, after) = rows.split_at(shared_at);
            let shared = adds_shared.then(json::Check::of_shared_node);
            let all = before
                .iter()
                .map(CheckRow::json)
                .chain(shared)
                .chain(after.iter().map(CheckRow::json));
            json::list(all.filter(|it| filter.keeps(it)))
        })
    }

    /// A node, if it has the wanted metadata.
    fn node(self, node: &str) -> Option<&'a Shared<Node>> {
        let stored = if node.is_empty() { self.shared_node } else { self.view.node(node)? };
        let has = |(name, value): &(String, String)| {
            stored.meta.iter().any(|it| it.name == *name && it.value == *value)
        };
        self.node_meta.iter().all(has).then_some(stored)
    }

    /// As in Consul, the catalog shows instances and checks only to a caller that may read their node.
    fn visible_node(self, node: &str) -> Option<&'a Shared<Node>> {
        self.node(node).filter(|_| self.rights.is_none_or(|it| it.may_node(Read, node)))
    }

    fn sees(self, instance: &Stored<Instance>) -> bool {
        self.rights.is_none_or(|it| it.may_instance(Read, &instance.id, Some(&instance.service)))
    }

    fn sees_check(self, check: &Stored<Check>) -> bool {
        self.rights.is_none_or(|it| it.sees_check(&check.id, &check.record))
    }

    fn instances_on(self, node: &str) -> Vec<Shared<Instance>> {
        self.view.instances_on(node).filter(|it| self.sees(it)).cloned().collect()
    }

    pub(crate) fn tagged(
        self,
        service: &str,
        tags: &[String],
    ) -> Vec<(Shared<Node>, Shared<Instance>)> {
        let found = self.view.instances_of(service).filter(|it| {
            self.sees(it)
                && tags
                    .iter()
                    .all(|wanted| it.tags.iter().any(|tag| tag.eq_ignore_ascii_case(wanted)))
        });
        let mut found = Vec::from_iter(
            found.filter_map(|it| Some((self.visible_node(node_of(&it.id))?.clone(), it.clone()))),
        );
        self.bring_near(&mut found, |(node, _)| &node.id);
        found
    }

    /// Moves the records of the nearest node to the front, and returns their number. No distance between other nodes is known.
    fn bring_near<T>(self, records: &mut [T], node_of: fn(&T) -> &str) -> usize {
        let mut count = 0;
        for place in 0..self.near.map_or(0, |_| records.len()) {
            if self.near == Some(node_of(&records[place])) {
                records[count..=place].rotate_right(1);
                count += 1;
            }
        }
        count
    }

    fn filter(self) -> Filter {
        self.filter.cloned().unwrap_or_default()
    }

    /// The checks of a node and of one instance on it.
    fn rows_of(self, node: &Shared<Node>, instance: &Stored<Instance>) -> Vec<CheckRow> {
        let checks = self
            .view
            .checks_of(nodes::owner_id(&instance.id))
            .chain(self.view.checks_of(&instance.id));
        checks.map(|it| self.row(node, it)).collect()
    }

    fn row(self, node: &Shared<Node>, check: &Shared<Check>) -> CheckRow {
        CheckRow {
            node: node.clone(),
            check: check.clone(),
            instance: self.view.instance(&check.instance).cloned(),
        }
    }
}

impl CheckRow {
    fn size(&self) -> usize {
        size(&self.check) + self.instance.as_ref().map_or(0, |it| tags_size(it))
    }

    fn json(&self) -> json::Check<'_> {
        let tags = self.instance.as_ref().map(|it| it.tags.as_slice());
        json::Check::of(&self.node, &self.check, tags.unwrap_or_default())
    }
}

fn tags_size(instance: &Instance) -> usize {
    instance.tags.iter().map(|tag| tag.len() + 3).sum()
}

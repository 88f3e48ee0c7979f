//! A node's copy of the registry at one revision.
//!
//! An index is the newest revision among the records and tombstones of a [`Topic`]. So it is a function of the stored keys: all
//! nodes give the same one, also after a restart or a compaction. A *floor* stands for the tombstones that were pruned,
//! or never written.

mod apply;
mod gaps;
mod hosts;

use std::net::IpAddr;
use std::ops::{Bound, Deref};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Mutants, SortedMap, SortedSet};
use quorate_kv::request::{LeaseId, Revision};

use crate::layout::Section;
use crate::nodes::{self, MEMBERS_SERVICE};
use crate::queries::PreparedQuery;
use crate::records::{Check, Instance, Lock, Node, Session, Status, Value};
use crate::topic::{Topic, fold};
pub use hosts::{HostLease, ip_of};

/// An id or a configuration key. Clones share the text.
pub type Name = Arc<str>;

/// A record with its name and revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored<T> {
    /// Its id, or its configuration key.
    pub id: Name,
    /// The record.
    pub record: T,
    /// The revision at which it was created.
    pub created: Revision,
    /// The revision of its last write.
    pub modified: Revision,
}

impl<T> Deref for Stored<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.record
    }
}

/// A configuration key with its value and lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The value.
    pub value: Arc<Stored<Value>>,
    /// None if it was never acquired.
    pub lock: Option<Arc<Lock>>,
}

impl Entry {
    /// The session that holds the key.
    pub fn holder(&self) -> Option<&str> {
        self.lock.as_ref().map(|lock| &*lock.session).filter(|session| !session.is_empty())
    }
}

/// What etcd knows of a key, whether its value can be decoded or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The revision of its last write.
    pub modified: Revision,
    /// Its lease.
    pub lease: LeaseId,
    /// The size of its name and value.
    bytes: usize,
}

/// Exists while the service has an instance or a tombstone. That of the empty name is for the shared node's checks.
#[derive(Clone, Debug, Default)]
struct Service {
    instances: SortedSet<Name>,
    catalog_index: Revision,
    health_index: Revision,
}

type Records<T> = SortedMap<Name, Arc<Stored<T>>>;

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub(crate) mutants: Mutants,
    datacenter: Option<&'static str>,
    revision: Revision,
    /// The revision of the registry's last change. Other etcd writes do not move it.
    pub(crate) changed_at: Revision,
    bytes: usize,
    replaced_bytes: u64,
    stamps: [SortedMap<Name, Stamp>; Section::COUNT],
    nodes: Records<Node>,
    /// The UUID and the key of each node that has a UUID. A renamed host stays in the catalog under its old name too.
    uuids: SortedSet<(String, Name)>,
    /// The instances of [`MEMBERS_SERVICE`], which are not stored.
    members: Vec<Arc<Stored<Instance>>>,
    /// The nodes and instances by their IP addresses.
    addresses: SortedSet<(IpAddr, Section, Name)>,
    instances: Records<Instance>,
    checks: Records<Check>,
    values: Records<Value>,
    sessions: Records<Session>,
    pub(crate) queries: Records<PreparedQuery>,
    /// The folded name and the id of each query that has a name.
    pub(crate) query_names: SortedSet<(String, Name)>,
    probe_keys: Records<Bytes>,
    pub(crate) locks: SortedMap<Name, Arc<Lock>>,
    /// The length of each lock delay in milliseconds.
    pub(crate) delays: SortedMap<Name, u64>,
    services: SortedMap<String, Service>,
    /// The ids of each instance's checks, in order.
    checks_by_instance: SortedMap<Name, Vec<Name>>,
    pub(crate) keys_by_holder: SortedMap<Name, SortedSet<Name>>,
    /// The TTL checks that have lost their lease, and are not critical yet.
    pub(crate) expired_checks: SortedSet<Name>,
    /// The stored records of expired checks that `checks` shows as critical, because a full store cannot record that.
    pub(crate) masked_checks: Records<Check>,
    /// The critical checks that will deregister their instance.
    pub(crate) fatal_checks: SortedSet<Name>,
    /// The services that have only tombstones.
    pub(crate) vacant_services: SortedSet<String>,
    nodes_index: Revision,
    instances_index: Revision,
    checks_index: Revision,
    sessions_index: Revision,
    queries_index: Revision,
    services_floor: Revision,
    keys_floor: Revision,
    floor: Revision,
    /// The revision of the last deletion that has left no tombstone.
    unrecorded_at: Revision,
}

impl View {
    /// A view that has not been [loaded](View::load).
    pub fn new(mutants: Mutants) -> Self {
        View { mutants, ..View::default() }
    }

    /// Names the datacenter. The name is a node's setting, and no record holds it.
    pub fn in_datacenter(self, name: &'static str) -> Self {
        View { datacenter: Some(name), ..self }
    }

    /// The datacenter's name, in lower case.
    pub fn datacenter(&self) -> &'static str {
        self.datacenter.unwrap_or(crate::DEFAULT_DATACENTER)
    }

    /// The store's revision up to which it has all changes; 0 before the first load.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Whether it has been loaded. Until then it knows nothing, which differs from an empty registry.
    pub fn is_loaded(&self) -> bool {
        self.revision > Revision(0)
    }

    /// Whether the registry has no keys.
    pub fn is_empty(&self) -> bool {
        self.stamps.iter().all(SortedMap::is_empty)
    }

    /// About the size of all versions that writes and deletions have replaced, in bytes. It only rises.
    pub fn replaced_bytes(&self) -> u64 {
        self.replaced_bytes
    }

    /// About the memory that it takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of keys in a section.
    pub fn count(&self, section: Section) -> usize {
        self.stamps(section).len()
    }

    /// The revision and lease of a key, if it exists.
    pub fn stamp(&self, section: Section, name: &str) -> Option<Stamp> {
        self.stamps(section).get(name).copied()
    }

    /// An instance by its id.
    pub fn instance(&self, id: &str) -> Option<&Arc<Stored<Instance>>> {
        self.instances.get(id)
    }

    /// All instances, in the order of their ids.
    pub fn instances(&self) -> impl Iterator<Item = &Arc<Stored<Instance>>> {
        self.instances.values()
    }

    /// The instances of a service, whatever the case of its name, in the order of their ids.
    pub fn instances_of(&self, service: &str) -> impl Iterator<Item = &Arc<Stored<Instance>>> {
        let ids = self.services.get(&fold(service)).into_iter().flat_map(|it| &it.instances);
        let members = service.eq_ignore_ascii_case(MEMBERS_SERVICE).then_some(&self.members);
        ids.filter_map(|id| self.instances.get(id)).chain(members.into_iter().flatten())
    }

    /// The stored instances of a service, from an id on.
    pub fn instances_from<'a>(
        &'a self,
        service: &str,
        from: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Stored<Instance>>> + use<'a> {
        let rest = (Bound::Included(from), Bound::Unbounded);
        let service = self.services.get(&fold(service)).into_iter();
        let ids = service.flat_map(move |it| it.instances.range::<str, _>(rest));
        ids.filter_map(|id| self.instances.get(id))
    }

    /// The [folded](fold) names of the services from one on, in order, each with the number of its instances.
    pub fn services_from(&self, from: &str) -> impl Iterator<Item = (&str, usize)> {
        let services = self.services.range(fold(from)..);
        services
            .map(|(name, it)| (name.as_str(), it.instances.len()))
            .filter(|(_, count)| *count > 0)
    }

    /// A check by its id.
    pub fn check(&self, id: &str) -> Option<&Arc<Stored<Check>>> {
        self.checks.get(id)
    }

    /// All checks, in the order of their ids.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<Stored<Check>>> {
        self.checks.values()
    }

    /// The checks of an instance; for the id of a node, that node's own checks.
    pub fn checks_of(&self, instance: &str) -> impl Iterator<Item = &Arc<Stored<Check>>> {
        let ids = self.checks_by_instance.get(instance).into_iter().flatten();
        ids.filter_map(|id| self.checks.get(id))
    }

    /// The worst status among the checks of an instance and of its node.
    pub fn status_of(&self, instance: &str) -> Status {
        let checks = self.checks_of(instance).chain(self.checks_of(nodes::owner_id(instance)));
        checks.map(|check| check.status()).max().unwrap_or(Status::Passing)
    }

    /// A configuration key.
    pub fn entry(&self, key: &str) -> Option<Entry> {
        self.values.get(key).map(|value| self.with_lock(value))
    }

    /// The configuration keys with a prefix, in order.
    pub fn entries<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = Entry> {
        under(&self.values, prefix).map(|(_, value)| self.with_lock(value))
    }

    /// A session by its id.
    pub fn session(&self, id: &str) -> Option<&Arc<Stored<Session>>> {
        self.sessions.get(id)
    }

    /// All sessions, in the order of their ids.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Stored<Session>>> {
        self.sessions.values()
    }

    /// The keys of [`Section::Probes`] whose names have a prefix, with their raw values.
    pub fn probe_keys<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Stored<Bytes>>> {
        under(&self.probe_keys, prefix).map(|(_, stored)| stored)
    }

    /// The index of a topic. It is at least 1, never falls, and rises with each change of the topic. It also rises when
    /// a floor is written, unless the topic is one thing that exists.
    pub fn index(&self, topic: &Topic) -> Revision {
        let own = match topic {
            Topic::Instance(id) => self.instance(id).map(|it| it.modified),
            Topic::Key(key) => self.stamp(Section::Value, key).map(|it| it.modified),
            Topic::Session(id) => self.session(id).map(|it| it.modified),
            _ => None,
        };
        own.unwrap_or_else(|| self.newest_change(topic).max(self.floor)).max(Revision(1))
    }

    /// The newest revision among the records and tombstones of a list, or of one thing that is absent.
    fn newest_change(&self, topic: &Topic) -> Revision {
        match topic {
            Topic::Nodes => self.nodes_index,
            Topic::Instances | Topic::Instance(_) => self.instances_index.max(self.services_floor),
            Topic::Checks => self.checks_index.max(self.services_floor),
            Topic::Catalog(name) => self.service_index(name, |it| it.catalog_index),
            Topic::Health(_) if self.mutants.has("one_index_for_all_services") => {
                self.index(&Topic::Checks)
            }
            Topic::Health(name) => {
                let of_node = self.services.get("").map(|it| it.health_index).unwrap_or_default();
                self.service_index(name, |it| it.health_index).max(of_node)
            }
            Topic::Key(key) => self.deleted_at(key),
            Topic::Prefix(prefix) => [Section::Value, Section::GoneKey, Section::GoneTree]
                .into_iter()
                .flat_map(|section| under(self.stamps(section), prefix))
                .map(|(_, stamp)| stamp.modified)
                .fold(self.deleted_at(prefix), Revision::max),
            Topic::Sessions if self.mutants.has("indexes_only_live_sessions") => {
                self.sessions().map(|it| it.modified).max().unwrap_or_default()
            }
            Topic::Session(_) | Topic::Sessions => self.sessions_index,
            Topic::Queries => self.queries_index,
            Topic::Probes => self.revision,
        }
    }

    /// Whether a session has its lease and its node, and none of its checks has been critical or absent since it was created.
    pub(crate) fn is_alive(&self, session: &Stored<Session>) -> bool {
        let has_passed = |id: &String| {
            self.check(id).is_some_and(|it| !it.is_critical() && it.since <= session.created.0)
        };
        let has_node = session.node.is_empty()
            || self
                .node(&nodes::key(&session.node))
                .is_some_and(|it| it.created <= session.created)
            || self.mutants.has("session_outlives_its_node");
        has_node
            && (session.ttl_ms == 0 || self.stamp(Section::SessionLease, &session.id).is_some())
            && (session.checks.iter().all(has_passed)
                || self.mutants.has("session_ignores_its_checks"))
    }

    /// The revision of a key's last write; 0 if it is absent.
    pub(crate) fn written_at(&self, section: Section, name: &str) -> Revision {
        self.stamp(section, name).map(|it| it.modified).unwrap_or_default()
    }

    pub(crate) fn stamps(&self, section: Section) -> &SortedMap<Name, Stamp> {
        &self.stamps[section as usize]
    }

    fn with_lock(&self, value: &Arc<Stored<Value>>) -> Entry {
        Entry { value: value.clone(), lock: self.locks.get(&value.id).cloned() }
    }

    fn service_index(&self, name: &str, index: fn(&Service) -> Revision) -> Revision {
        match self.services.get(name) {
            Some(service) if !service.instances.is_empty() => index(service),
            vacant => vacant.map(index).unwrap_or_default().max(self.services_floor),
        }
    }

    /// The newest revision at which a configuration key may have been deleted.
    fn deleted_at(&self, key: &str) -> Revision {
        let trees =
            (0..=key.len()).filter_map(|end| self.stamp(Section::GoneTree, key.get(..end)?));
        let tombstones = trees.chain(self.stamp(Section::GoneKey, key));
        tombstones.map(|stamp| stamp.modified).fold(self.keys_floor, Revision::max)
    }
}

/// The pairs whose names have a prefix.
pub(crate) fn under<'a, T>(
    map: &'a SortedMap<Name, T>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a Name, &'a T)> {
    let from = map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    from.take_while(move |(name, _)| name.starts_with(prefix))
}

//! Brings a view up to date. Any etcd client may write under the prefix, so no key or value is trusted.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_kv::request::{Event, KeyValue, Revision};

use super::{Name, Records, Stamp, Stored, View, ip_of};
use crate::layout::Section;
use crate::nodes;
use crate::queries::PreparedQuery;
use crate::records::{self, Check, Delay, Instance, Lock, Node, Session, Status, Value};
use crate::topic::{Changed, Topic, fold};

/// Keeps the guess of replaced bytes from overflowing. So many versions are worth a compaction in any case.
const MISSED_VERSIONS_MAX: i64 = 1 << 16;
/// The guess for a missed value of a key: the largest that a client may write. A guess that is too high costs one compaction,
/// and a guess that is too low would leave the garbage in place.
const MISSED_VALUE_BYTES: usize = 512 << 10;
/// The guess for a revision before the first load.
const MISSED_REVISION_BYTES: u64 = 1 << 10;
/// About what the maps take for each key, in bytes.
const KEY_OVERHEAD_BYTES: usize = 256;
/// The same for each text in a list of a record. A short tag takes many times its stored size.
const TEXT_OVERHEAD_BYTES: usize = 48;

/// A put or a deletion of one key.
#[derive(Clone, Copy)]
struct Change<'a> {
    name: &'a Name,
    /// None for a deletion.
    kv: Option<&'a KeyValue>,
    at: Revision,
    /// When the previous record was replaced. A load knows only the earliest possible revision; a tombstone tells the rest.
    replaced_at: Revision,
}

/// What is collected while some changes are applied.
#[derive(Default)]
pub(super) struct Batch {
    topics: SortedSet<Topic>,
    is_everything: bool,
    has_changes: bool,
    /// For each deletion, the key that should stand for it, and its revision.
    pub(super) deletions: Vec<(Section, Name, Revision)>,
}

impl Change<'_> {
    fn decode<T: prost::Message + Default>(self) -> Option<T> {
        records::decode(&self.kv?.value)
    }

    /// Stores or removes the record. Returns the one that was there.
    fn replace<T>(self, map: &mut Records<T>, record: Option<T>) -> Option<Arc<Stored<T>>> {
        let Some((kv, record)) = self.kv.zip(record) else { return map.remove(self.name) };
        let (created, modified) = (kv.create_revision, kv.mod_revision);
        let stored = Stored { id: self.name.clone(), record, created, modified };
        map.insert(self.name.clone(), Arc::new(stored))
    }
}

impl View {
    /// Applies all changes after [`View::revision`] up to a revision. Keys of others are skipped.
    pub fn apply(&mut self, events: &[Event], upto: Revision) -> Changed {
        let mut batch = Batch::default();
        for Event { is_deletion, kv, .. } in events {
            if let Some((section, name)) = Section::of(&kv.key) {
                let put = (!is_deletion).then_some(kv);
                self.change(section, name, put, kv.mod_revision, &mut batch);
            }
        }
        self.finish(batch, upto)
    }

    /// Takes all keys of the registry at a revision: at the start, and when the changes up to it are compacted.
    pub fn load(&mut self, kvs: &[KeyValue], revision: Revision) -> Changed {
        let mut batch = Batch::default();
        if revision <= self.revision {
            return self.finish(batch, revision);
        }
        let found = kvs
            .iter()
            .filter_map(|kv| Some((Section::of(&kv.key)?, kv)))
            .collect::<SortedMap<_, _>>();
        for section in Section::all() {
            let names = self.stamps(section).keys();
            let gone = names.filter(|name| !found.contains_key(&(section, &***name)));
            for name in gone.cloned().collect::<Vec<_>>() {
                self.change(section, &name, None, self.revision.next(), &mut batch);
            }
        }
        for ((section, name), kv) in &found {
            if self.stamp(*section, name).is_none_or(|it| it.modified != kv.mod_revision) {
                self.change(*section, name, Some(kv), self.revision.next(), &mut batch);
                // The view has missed the earlier versions, and must guess their size.
                let missed = (kv.version.clamp(1, MISSED_VERSIONS_MAX) - 1).unsigned_abs();
                let each =
                    if *section == Section::Value { MISSED_VALUE_BYTES } else { kv.value.len() };
                self.replaced_bytes += missed * (KEY_OVERHEAD_BYTES + each) as u64;
            }
        }
        if !self.is_loaded() {
            // Keys that were deleted or shortened show nothing of their history, and any earlier revision may hold some.
            self.replaced_bytes += self.changed_at.0.clamp(0, MISSED_VERSIONS_MAX).unsigned_abs()
                * MISSED_REVISION_BYTES;
        }
        if self.is_incomplete() {
            // Nothing tells when records were deleted, or when checks expired.
            (self.floor, self.changed_at, batch.is_everything) = (revision, revision, true);
        }
        self.finish(batch, revision)
    }

    fn change(
        &mut self,
        section: Section,
        name: &str,
        kv: Option<&KeyValue>,
        replaced_at: Revision,
        batch: &mut Batch,
    ) {
        let name = &self.set_stamp(section, name, kv);
        let at = kv.map_or(replaced_at, |kv| kv.mod_revision);
        let change = Change { name, kv, at, replaced_at };
        (self.changed_at, batch.has_changes) = (self.changed_at.max(at), true);
        match section {
            Section::Node => self.change_node(change, batch),
            Section::Instance => self.change_instance(change, batch),
            Section::Check => self.change_check(change, batch),
            Section::CheckLease => self.classify_check(name),
            Section::Value => {
                let value = change.decode::<Value>();
                if kv.is_none() {
                    batch.deletions.push((Section::GoneKey, name.clone(), at));
                }
                change.replace(&mut self.values, value);
                batch.topics.insert(Topic::Key(name.to_string()));
            }
            Section::Query => self.change_query(change, batch),
            Section::Lock => self.change_lock(change, batch),
            Section::Delay => match change.decode::<Delay>() {
                Some(delay) => drop(self.delays.insert(name.clone(), delay.delay_ms)),
                None => drop(self.delays.remove(name)),
            },
            Section::Session => {
                let session = change.decode::<Session>();
                self.count_texts(section, name, session.as_ref().map_or(0, |it| it.checks.len()));
                let is_gone = session.is_none();
                if change.replace(&mut self.sessions, session).is_some() && is_gone {
                    batch.deletions.push((Section::GoneSession, "".into(), at));
                }
                self.sessions_index = self.sessions_index.max(at);
                batch.topics.extend([Topic::Sessions, Topic::Session(name.to_string())]);
            }
            Section::Probes => {
                let value = kv.map(|kv| Bytes::copy_from_slice(&kv.value));
                change.replace(&mut self.probe_keys, value);
                batch.topics.insert(Topic::Probes);
            }
            _ => self.change_tombstone(section, change, batch),
        }
    }

    /// Returns the name, which shares its text with the map.
    fn set_stamp(&mut self, section: Section, name: &str, kv: Option<&KeyValue>) -> Name {
        let stamps = &mut self.stamps[section as usize];
        let old = stamps.remove_entry(name);
        let old_bytes = old.as_ref().map_or(0, |(_, stamp)| stamp.bytes);
        self.bytes -= old_bytes;
        self.replaced_bytes += old_bytes as u64;
        let name = old.map_or_else(|| name.into(), |(name, _)| name);
        if let Some(kv) = kv {
            let kept = if section.keeps(&kv.value) { kv.value.len() } else { 0 };
            let bytes = KEY_OVERHEAD_BYTES + name.len() + kept;
            self.bytes += bytes;
            stamps
                .insert(name.clone(), Stamp { modified: kv.mod_revision, lease: kv.lease, bytes });
        }
        name
    }

    fn count_texts(&mut self, section: Section, name: &str, texts: usize) {
        if let Some(stamp) = self.stamps[section as usize].get_mut(name) {
            stamp.bytes += texts * TEXT_OVERHEAD_BYTES;
            self.bytes += texts * TEXT_OVERHEAD_BYTES;
        }
    }

    fn change_node(&mut self, change: Change<'_>, batch: &mut Batch) {
        let key: &str = change.name;
        let node = change
            .decode::<Node>()
            .filter(|it| nodes::is_valid_name(key) && nodes::key(&it.name) == key);
        let pairs = node.as_ref().map_or(0, |it| it.meta.len() + it.tagged_addresses.len());
        self.count_texts(Section::Node, key, 2 * pairs);
        let (address, is_gone) = (node.as_ref().and_then(|it| ip_of(&it.address)), node.is_none());
        let uuid = node.as_ref().map(|it| it.uuid.clone()).filter(|it| !it.is_empty());
        let old = change.replace(&mut self.nodes, node);
        if let Some(old) = &old {
            self.uuids.remove(&(old.uuid.clone(), old.id.clone()));
        }
        self.uuids.extend(uuid.map(|uuid| (uuid, change.name.clone())));
        if old.is_some() && is_gone {
            batch.deletions.push((Section::GoneNode, "".into(), change.at));
        }
        self.index_address(
            Section::Node,
            change.name,
            old.and_then(|it| ip_of(&it.address)),
            address,
        );
        self.touch_nodes(change.at, batch);
        for service in self.services_on(key) {
            self.touch_catalog(&service, change.at, batch);
        }
    }

    fn change_instance(&mut self, change: Change<'_>, batch: &mut Batch) {
        let is_valid = |it: &Instance| !it.service.is_empty() && u16::try_from(it.port).is_ok();
        let instance = change.decode().filter(|it| is_valid(it) && !change.name.is_empty());
        let service = instance.as_ref().map(|it| fold(&it.service));
        let texts = |it: &Instance| it.tags.len() + 2 * (it.meta.len() + it.tagged_addresses.len());
        self.count_texts(Section::Instance, change.name, instance.as_ref().map_or(0, texts));
        let old_address = self.instance(change.name).and_then(|it| ip_of(&it.address));
        let address = instance.as_ref().and_then(|it| ip_of(&it.address));
        self.index_address(Section::Instance, change.name, old_address, address);
        if let Some(old) = change.replace(&mut self.instances, instance) {
            let left = fold(&old.service);
            if service.as_ref() != Some(&left) {
                batch.deletions.push((
                    Section::GoneInstance,
                    left.as_str().into(),
                    change.replaced_at,
                ));
            }
            self.touch_catalog(&left, change.replaced_at, batch);
            self.services.entry(left).or_default().instances.remove(change.name);
        }
        if let Some(service) = service {
            self.touch_catalog(&service, change.at, batch);
            self.services.entry(service).or_default().instances.insert(change.name.clone());
        }
        batch.topics.insert(Topic::Instance(change.name.to_string()));
    }

    fn change_check(&mut self, change: Change<'_>, batch: &mut Batch) {
        let mut check = change.decode::<Check>().filter(|it| Status::try_from(it.status).is_ok());
        if let Some(check) = check.as_mut().filter(|check| check.since == 0) {
            check.since = change.at.0;
        }
        let headers = check.as_ref().and_then(|it| Some(it.probe.as_ref()?.headers.len()));
        self.count_texts(Section::Check, change.name, 2 * headers.unwrap_or(0));
        self.masked_checks.remove(change.name);
        let old = change.replace(&mut self.checks, check);
        let new = self.checks.get(change.name).cloned();
        if let Some(old) = &old
            && new.as_ref().is_none_or(|new| !new.service.eq_ignore_ascii_case(&old.service))
        {
            batch.deletions.push((
                Section::GoneCheck,
                fold(&old.service).into(),
                change.replaced_at,
            ));
        }
        if let Some(old) = &old
            && let Some(ids) = self.checks_by_instance.get_mut(&*old.instance)
        {
            ids.retain(|id| id != change.name);
            if ids.is_empty() {
                self.checks_by_instance.remove(&*old.instance);
            }
        }
        if let Some(new) = &new {
            let ids = self.checks_by_instance.entry(new.instance.as_str().into()).or_default();
            ids.insert(ids.partition_point(|id| id < change.name), change.name.clone());
        }
        for (check, at) in [(old, change.replaced_at), (new, change.at)] {
            let Some(check) = check else { continue };
            self.touch_check(&check, at, batch);
            batch.topics.extend(check.is_probed_by_members().then_some(Topic::Probes));
        }
        self.classify_check(change.name);
    }

    fn classify_check(&mut self, id: &Name) {
        let check = self.masked_checks.get(id).or_else(|| self.checks.get(id));
        let has_lease = self.stamp(Section::CheckLease, id).is_some();
        let is_expired = check.is_some_and(|it| it.ttl_ms > 0 && !it.is_critical() && !has_lease);
        let is_fatal = check.is_some_and(|it| {
            it.deregister_after_ms > 0
                && it.is_critical()
                && (!it.is_of_node() || nodes::is_agent_check(id))
        });
        for (set, is_member) in
            [(&mut self.expired_checks, is_expired), (&mut self.fatal_checks, is_fatal)]
        {
            if is_member {
                set.insert(id.clone());
            } else {
                set.remove(id);
            }
        }
    }

    fn change_query(&mut self, change: Change<'_>, batch: &mut Batch) {
        let query = change.decode::<PreparedQuery>().filter(PreparedQuery::is_bounded);
        let texts = |it: &PreparedQuery| {
            it.tags.len()
                + it.ignored_checks.len()
                + 2 * (it.node_meta.len() + it.service_meta.len())
        };
        self.count_texts(Section::Query, change.name, query.as_ref().map_or(0, texts));
        let name = query.as_ref().filter(|it| it.is_named()).map(|it| fold(&it.name));
        if let Some(old) = change.replace(&mut self.queries, query) {
            self.query_names.remove(&(fold(&old.name), change.name.clone()));
            batch.deletions.push((Section::QueryChange, "".into(), change.at));
        }
        self.query_names.extend(name.map(|name| (name, change.name.clone())));
        self.queries_index = self.queries_index.max(change.at);
        batch.topics.insert(Topic::Queries);
    }

    fn change_lock(&mut self, change: Change<'_>, batch: &mut Batch) {
        if let Some(old) = self.locks.remove(change.name)
            && let Some(keys) = self.keys_by_holder.get_mut(&*old.session)
        {
            keys.remove(change.name);
            if keys.is_empty() {
                self.keys_by_holder.remove(&*old.session);
            }
        }
        if let Some(lock) = change.decode::<Lock>() {
            if !lock.session.is_empty() {
                let keys = self.keys_by_holder.entry(lock.session.as_str().into()).or_default();
                keys.insert(change.name.clone());
            }
            self.locks.insert(change.name.clone(), Arc::new(lock));
        }
        batch.topics.insert(Topic::Key(change.name.to_string()));
    }

    fn change_tombstone(&mut self, section: Section, change: Change<'_>, batch: &mut Batch) {
        let Change { name, at, .. } = change;
        let stands_in = match section {
            Section::GoneInstance | Section::GoneCheck => Some(Section::ServicesFloor),
            Section::GoneKey | Section::GoneTree => Some(Section::KeysFloor),
            Section::Attached | Section::SessionLease => None,
            _ => Some(Section::Floor),
        };
        if let Some(floor) = stands_in.filter(|_| change.kv.is_none()) {
            batch.deletions.push((floor, "".into(), at));
        }
        match (section, change.kv.is_some()) {
            (Section::GoneInstance, true) => self.touch_catalog(name, at, batch),
            (Section::GoneCheck, true) => self.touch_health(name, at, batch),
            (Section::GoneInstance | Section::GoneCheck, false) => self.sweep_service(name),
            (Section::GoneNode, true) => self.touch_nodes(at, batch),
            (Section::QueryChange, true) => self.queries_index = self.queries_index.max(at),
            (Section::GoneSession, true) => self.sessions_index = self.sessions_index.max(at),
            (Section::ServicesFloor, true) => self.services_floor = self.services_floor.max(at),
            (Section::KeysFloor, true) => self.keys_floor = self.keys_floor.max(at),
            // A node that has restarted since a deletion learns of it only now.
            (Section::Floor, true) => {
                (self.floor, batch.is_everything) = (self.floor.max(at), true)
            }
            _ => {}
        }
    }

    fn touch_nodes(&mut self, at: Revision, batch: &mut Batch) {
        for index in [&mut self.nodes_index, &mut self.instances_index, &mut self.checks_index] {
            *index = at.max(*index);
        }
        batch.topics.extend([Topic::Nodes, Topic::Instances, Topic::Checks]);
    }

    /// A host's check concerns only the services on that host. A load finds the same indexes: a service that has come or gone
    /// since the check was written has a newer record or tombstone.
    pub(super) fn touch_check(&mut self, check: &Stored<Check>, at: Revision, batch: &mut Batch) {
        if !check.is_of_node() || !nodes::is_on_host(&check.instance) {
            return self.touch_health(&fold(&check.service), at, batch);
        }
        self.checks_index = self.checks_index.max(at);
        batch.topics.insert(Topic::Checks);
        if !self.mutants.has("node_check_moves_no_service") {
            for service in self.services_on(nodes::node_of(&check.instance)) {
                self.touch_health(&service, at, batch);
            }
        }
    }

    fn services_on(&self, node: &str) -> Vec<String> {
        self.instances_on(node).map(|it| fold(&it.service)).collect()
    }

    fn touch_catalog(&mut self, service: &str, at: Revision, batch: &mut Batch) {
        self.touch_health(service, at, batch);
        let known = self.services.entry(service.into()).or_default();
        known.catalog_index = known.catalog_index.max(at);
        self.instances_index = self.instances_index.max(at);
        batch.topics.extend([Topic::Instances, Topic::Catalog(service.into())]);
    }

    fn touch_health(&mut self, service: &str, at: Revision, batch: &mut Batch) {
        let known = self.services.entry(service.into()).or_default();
        known.health_index = known.health_index.max(at);
        self.checks_index = self.checks_index.max(at);
        batch.topics.extend([Topic::Checks, Topic::Health(service.into())]);
    }

    /// Notes whether a service is vacant, and forgets it once its tombstones are gone too.
    fn sweep_service(&mut self, name: &str) {
        self.vacant_services.remove(name);
        let Some(service) = self.services.get(name) else { return };
        if name.is_empty() || !service.instances.is_empty() {
            return;
        }
        let tombstones = [Section::GoneInstance, Section::GoneCheck];
        if tombstones.into_iter().any(|section| self.stamp(section, name).is_some()) {
            self.vacant_services.insert(name.into());
        } else {
            // The stored floor is at least as high, unless an etcd client has deleted the keys.
            self.services_floor = self.services_floor.max(service.health_index);
            self.services.remove(name);
        }
    }

    fn finish(&mut self, mut batch: Batch, upto: Revision) -> Changed {
        if batch.has_changes {
            self.note_unrecorded(&mut batch);
            self.mask_expired_checks(&mut batch);
        }
        let Batch { topics, is_everything, .. } = batch;
        for topic in &topics {
            if let Topic::Health(service) = topic {
                self.sweep_service(service);
            }
        }
        self.revision = self.revision.max(upto);
        Changed { topics, is_everything, mutants: self.mutants }
    }
}

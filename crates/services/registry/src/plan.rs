//! Turns a write into etcd commands, by what a view holds.

mod catalog;
mod hosts;
mod keys;
mod queries;
mod sessions;

use bytes::Bytes;
use quorate_core::{SortedMap, StableSort};
use quorate_kv::request::{
    Command, Compare, CompareTarget, DeleteRangeRequest, KeyRange, LeaseGrantRequest, LeaseId,
    Operation, PutRequest, RangeEnd, Relation, Revision, TxnRequest, after,
};

use crate::layout::Section;
use crate::nodes::{MEMBERS_SERVICE, node_of};
use crate::records;
use crate::view::{Name, View};
use crate::write::{Duty, Outcome, REGISTRY_BYTES_MAX, Refusal, Write};

/// Stands for the revision that the planned transaction will make.
pub(crate) const PENDING: Revision = Revision::LAST;

/// Renewals and grants, then at most one transaction, then revocations.
pub(crate) struct Plan {
    pub(crate) commands: Vec<Command>,
    /// None if the write is planned again after the commands.
    pub(crate) outcome: Option<Outcome>,
}

/// What one write has learned about leases.
#[derive(Debug)]
pub(crate) struct Leases {
    random: u64,
    pub(crate) renewed: Vec<LeaseId>,
    pub(crate) ended: Vec<LeaseId>,
}

/// A plan that is being put together. A later change of a key replaces an earlier one.
struct Draft<'a> {
    view: &'a View,
    leases: &'a mut Leases,
    conditions: Vec<Compare>,
    /// None deletes the key.
    changes: SortedMap<Bytes, Option<PutRequest>>,
    deleted_trees: Vec<KeyRange>,
    before: Vec<Command>,
    revoked: Vec<LeaseId>,
    has_space: bool,
    grows: bool,
    /// Whether another plan follows this one.
    is_partial: bool,
}

impl Leases {
    pub(crate) fn new(random: u64) -> Self {
        Leases { random, renewed: Vec::new(), ended: Vec::new() }
    }

    fn draw(&mut self) -> LeaseId {
        self.random = self.random.wrapping_add(2);
        LeaseId((self.random >> 1).max(1).cast_signed())
    }
}

pub(crate) fn plan(
    view: &View,
    write: &Write,
    leases: &mut Leases,
    has_space: bool,
) -> Result<Plan, Refusal> {
    let mut draft = Draft::new(view, leases, has_space);
    let mut outcome = Outcome::Done;
    match write {
        Write::Register { id, instance, checks, replaces_checks } => {
            draft.read_node(node_of(id))?;
            draft.register(id, instance, checks, *replaces_checks)?;
        }
        Write::Deregister(id) => draft.deregister(id)?,
        Write::RegisterCheck(id, check) => draft.register_check(id, check)?,
        Write::DeregisterCheck(id) => draft.remove_check(id),
        Write::UpdateCheck { id, status, output } => draft.update_check(id, *status, output)?,
        Write::Maintenance(id, reason) => draft.maintenance(id, reason.as_deref())?,
        Write::Join(heartbeat) => draft.join(heartbeat)?,
        Write::RegisterExternal(registration) => draft.register_external(registration)?,
        Write::Remove(removal) => draft.remove(removal)?,
        Write::Key(operation) => outcome = keys::single(&mut draft, operation)?,
        Write::Transaction(operations) => outcome = keys::transaction(&mut draft, operations)?,
        Write::CreateSession(id, session) => draft.create_session(id, session)?,
        Write::RenewSession(id) => outcome = draft.renew_session(id)?,
        Write::DestroySession(id) => draft.end_session(id),
        Write::SetQuery { id, query, is_new } => draft.set_query(id, query, *is_new)?,
        Write::DeleteQuery(id) if view.query(id).is_none() => {
            return Err(Refusal::UnknownQuery(id.clone()));
        }
        Write::DeleteQuery(id) => draft.delete_query(id),
        Write::Duty(Duty::ExpireCheck(_) | Duty::Reap(..)) if !has_space => draft.note_gap(),
        Write::Duty(Duty::ExpireCheck(id)) => draft.expire_check(id),
        Write::Duty(Duty::ExpireNode(node, began)) => draft.expire_node(node, *began),
        Write::Duty(Duty::NoteMembers) => _ = draft.touch(Section::GoneInstance, MEMBERS_SERVICE),
        Write::Duty(Duty::Reap(id, since)) => draft.reap(id, *since),
        Write::Duty(Duty::EndSession(id)) => draft.end_dead_session(id),
        Write::Duty(Duty::EndDelay(key, began)) => draft.end_delay(key, *began),
        Write::Duty(Duty::Prune(tombstones)) => draft.prune(tombstones),
        Write::Duty(Duty::RaiseFloor) => draft.raise_floor(),
    }
    if matches!(outcome, Outcome::Failed(_)) {
        return Ok(Plan { commands: Vec::new(), outcome: Some(outcome) });
    }
    if draft.grows && view.bytes() > REGISTRY_BYTES_MAX {
        return Err(Refusal::Full);
    }
    Ok(draft.finish(outcome))
}

impl<'a> Draft<'a> {
    fn new(view: &'a View, leases: &'a mut Leases, has_space: bool) -> Self {
        Draft {
            view,
            leases,
            conditions: Vec::new(),
            changes: SortedMap::new(),
            deleted_trees: Vec::new(),
            before: Vec::new(),
            revoked: Vec::new(),
            has_space,
            grows: false,
            is_partial: false,
        }
    }

    /// Demands that a key is as the view has it.
    fn read(&mut self, section: Section, name: &str) {
        let modified = self.view.written_at(section, name);
        self.demand(KeyRange::only(&section.key(name)), Relation::Equal, modified);
    }

    fn demand(&mut self, range: KeyRange, relation: Relation, modified: Revision) {
        let target = CompareTarget::ModRevision(modified);
        self.conditions.push(Compare { range, relation, target });
    }

    fn put(&mut self, section: Section, name: &str, record: &impl prost::Message) {
        self.put_raw(section, name, records::encode(record));
    }

    /// Writes a key of which only the revision or the lease matters.
    fn touch(&mut self, section: Section, name: &str) -> &mut PutRequest {
        self.put_raw(section, name, Bytes::new())
    }

    fn put_raw(&mut self, section: Section, name: &str, value: Bytes) -> &mut PutRequest {
        let key = section.key(name);
        let slot = self.changes.entry(key.clone()).or_default();
        let lease = LeaseId(0);
        let (prev_kv, ignore_value, ignore_lease) = (false, false, false);
        slot.insert(PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease })
    }

    fn tombstone(&mut self, section: Section, name: &str) {
        if !self.has_space {
            self.delete(Section::Complete, "");
        } else if !self.view.mutants.has("deletion_leaves_no_tombstone") {
            self.touch(section, name);
        }
    }

    /// Records that a full store has refused a duty.
    fn note_gap(&mut self) {
        if !self.view.is_incomplete() {
            self.delete(Section::Complete, "");
        }
    }

    fn delete(&mut self, section: Section, name: &str) {
        self.changes.insert(section.key(name), None);
    }

    fn delete_tree(&mut self, section: Section, prefix: &str) {
        let tree = section.tree(prefix);
        self.changes.retain(|key, _| !tree.holds(key));
        self.deleted_trees.push(tree);
    }

    /// Renews the lease of a key. Returns false if it has none.
    fn renew(&mut self, section: Section, name: &str) -> bool {
        let lease = self.view.stamp(section, name).map(|it| it.lease).unwrap_or_default();
        if lease == LeaseId(0) || self.leases.ended.contains(&lease) {
            return false;
        }
        if !self.leases.renewed.contains(&lease) && !self.view.mutants.has("renews_no_lease") {
            self.before.push(Command::LeaseRenew(lease));
        }
        true
    }

    /// Binds a key to a new lease.
    fn grant(&mut self, section: Section, name: &str, ttl_ms: u64) {
        let (id, ttl_seconds) = (self.leases.draw(), ttl_ms.div_ceil(1000).cast_signed());
        self.before.push(Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds }));
        self.revoke(section, name);
        self.touch(section, name).lease = id;
    }

    /// Deletes a key, and ends its lease.
    fn revoke(&mut self, section: Section, name: &str) {
        let lease = self.view.stamp(section, name).map(|it| it.lease);
        self.revoked.extend(lease.filter(|lease| *lease != LeaseId(0)));
        self.delete(section, name);
    }

    fn prune(&mut self, tombstones: &[(Section, Name, Revision)]) {
        for (section, name, modified) in tombstones {
            if self.view.stamp(*section, name).is_none_or(|it| it.modified != *modified) {
                continue;
            }
            self.read(*section, name);
            self.delete(*section, name);
            let is_of_key = matches!(section, Section::GoneKey | Section::GoneTree);
            if !self.view.mutants.has("pruning_leaves_the_floor") {
                self.touch(if is_of_key { Section::KeysFloor } else { Section::ServicesFloor }, "");
            }
        }
    }

    fn raise_floor(&mut self) {
        if self.view.has_unwritten_floor() {
            self.read(Section::Floor, "");
            for section in [Section::Floor, Section::Used, Section::Complete] {
                self.touch(section, "");
            }
        }
    }

    fn finish(mut self, outcome: Outcome) -> Plan {
        if self.view.count(Section::Used) == 0 && self.changes.values().any(Option::is_some) {
            self.touch(Section::Used, "");
            self.touch(Section::Complete, "");
        }
        let success = self.operations();
        let mut commands = self.before;
        if success.is_empty() {
            let outcome = commands.is_empty().then_some(outcome);
            return Plan { commands, outcome };
        }
        self.conditions.stable_sort();
        self.conditions.dedup();
        let compare = self.conditions;
        commands.push(Command::Txn(TxnRequest { compare, success, failure: Vec::new() }));
        commands.extend(self.revoked.into_iter().map(Command::LeaseRevoke));
        Plan { commands, outcome: (!self.is_partial).then_some(outcome) }
    }

    /// A transaction may not put a key that it deletes, so a deleted tree is cut at the keys that are put afterwards.
    fn operations(&mut self) -> Vec<Operation> {
        let delete = |range| Operation::DeleteRange(DeleteRangeRequest { range, prev_kv: false });
        let mut operations = Vec::new();
        for tree in &self.deleted_trees {
            let mut start = tree.start.clone();
            let later = self.changes.range(start.clone()..).map(|(key, _)| key);
            for key in later.take_while(|key| tree.holds(key)) {
                let part = KeyRange { start, end: RangeEnd::Before(key.clone()) };
                operations.extend((!part.is_empty()).then(|| delete(part)));
                start = after(key);
            }
            operations.push(delete(KeyRange { start, end: tree.end.clone() }));
        }
        for (key, change) in std::mem::take(&mut self.changes) {
            operations.push(change.map_or_else(|| delete(KeyRange::only(&key)), Operation::Put));
        }
        operations
    }
}

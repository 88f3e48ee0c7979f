//! The keys of [`Section::Probes`], the roles that follow from them, and the transactions of probers.
//!
//! | name | value | lease |
//! |---|---|---|
//! | `members/NODE` | empty if the node may reach no network | the node's |
//! | `suspicions/CHECK` | the check's [`fingerprint`] | the first prober's |

use bytes::Bytes;
use quorate_core::{NodeId, StableSort};
use quorate_kv::request::{
    Compare, CompareTarget, DeleteRangeRequest, KeyRange, LeaseId, Operation, PutRequest, Relation,
    Revision, TxnRequest,
};

use super::fingerprint;
use crate::layout::Section;
use crate::records::{self, Check, Status};
use crate::view::{Stored, View};

const MEMBERS: &str = "members/";
const SUSPICIONS: &str = "suspicions/";
/// How many suspicions one transaction deletes.
const SWEPT_TOGETHER: usize = 64;

/// What one of the two oldest members does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Role {
    /// Whether it probes all checks. Otherwise it confirms.
    pub(super) is_first: bool,
    pub(super) is_alone: bool,
    /// The revision of its own key.
    joined: Revision,
    /// The revision of the newest member's key.
    newest: Revision,
    /// The lease of the first prober.
    lease: LeaseId,
}

/// The transaction for the result of one probe.
pub(super) struct Draft<'a> {
    view: &'a View,
    role: Role,
    check: &'a Stored<Check>,
    operations: Vec<Operation>,
}

impl Role {
    pub(super) fn of(view: &View, me: NodeId, lease: LeaseId) -> Option<Role> {
        let own = view.stamp(Section::Probes, &member_name(me)).filter(|it| it.lease == lease)?;
        // A key without a lease was copied from another cluster, and stands for no node.
        let lease_of = |name| view.stamp(Section::Probes, name).map(|it| it.lease);
        let leased = view.probe_keys(MEMBERS).filter(|it| lease_of(&it.id) != Some(LeaseId(0)));
        let mut members: Vec<_> = leased.collect();
        if members.iter().any(|member| !member.is_empty()) {
            members.retain(|member| !member.is_empty());
        }
        members.stable_sort_by_key(|member| member.modified);
        let place = members.iter().take(2).position(|member| member.modified == own.modified)?;
        Some(Role {
            is_first: place == 0,
            is_alone: members.len() == 1,
            joined: own.modified,
            newest: view.probe_keys(MEMBERS).map(|member| member.modified).max()?,
            lease: lease_of(&members[0].id)?,
        })
    }

    /// While this stays the same, the results of earlier probes count.
    pub(super) fn term(self) -> (Revision, bool) {
        (self.joined, self.is_first)
    }

    /// The revision at which the current first prober has suspected this registration, if it has.
    pub(super) fn suspicion(self, view: &View, check: &Stored<Check>) -> Option<Revision> {
        let name = suspicion_name(check);
        let stamp = view.stamp(Section::Probes, &name).filter(|it| it.lease == self.lease)?;
        let is_current = view.probe_keys(&name).next()?.record == fingerprint(check);
        (is_current || view.mutants.has("suspicion_outlives_its_definition"))
            .then_some(stamp.modified)
    }
}

impl<'a> Draft<'a> {
    pub(super) fn new(view: &'a View, role: Role, check: &'a Stored<Check>) -> Self {
        Draft { view, role, check, operations: Vec::new() }
    }

    pub(super) fn suspect(&mut self) {
        if self.role.suspicion(self.view, self.check).is_none() {
            let key = Section::Probes.key(&suspicion_name(self.check));
            self.operations.push(Operation::Put(put(
                key,
                fingerprint(self.check),
                self.role.lease,
            )));
        }
    }

    pub(super) fn withdraw_suspicion(&mut self) {
        let name = suspicion_name(self.check);
        self.operations.extend(self.view.stamp(Section::Probes, &name).map(|_| delete(&name)));
    }

    /// The first result is written also if it has the initial status, so that the check says why it is critical.
    pub(super) fn set_status(&mut self, status: Status, output: String) {
        let old = self.check;
        let is_known = old.status() == status && !old.output.is_empty();
        if is_known && !self.view.mutants.has("writes_each_result") {
            return;
        }
        let since = if old.is_critical() == (status == Status::Critical) { old.since } else { 0 };
        let check = Check { status: status.into(), output, since, ..old.record.clone() };
        let put = put(Section::Check.key(&old.id), records::encode(&check), LeaseId(0));
        self.operations.push(Operation::Put(put));
    }

    /// Adds the conditions. A member that has left needs none: that can only move this node ahead, and a first prober's
    /// suspicions end with it.
    pub(super) fn finish(self, me: NodeId) -> Option<TxnRequest> {
        let Draft { view, role, check, operations } = self;
        if operations.is_empty() {
            return None;
        }
        let suspicion = suspicion_name(check);
        let suspected = view.stamp(Section::Probes, &suspicion).map(|it| it.modified);
        let no_new_member = Compare {
            range: Section::Probes.tree(MEMBERS),
            relation: Relation::Less,
            target: CompareTarget::ModRevision(role.newest.next()),
        };
        let conditions = [
            (
                "result_ignores_the_registration",
                written_at(Section::Check, &check.id, check.modified),
            ),
            (
                "result_ignores_the_member_key",
                written_at(Section::Probes, &member_name(me), role.joined),
            ),
            ("result_ignores_new_members", no_new_member),
            (
                "result_ignores_the_suspicion",
                written_at(Section::Probes, &suspicion, suspected.unwrap_or_default()),
            ),
        ];
        let kept = conditions.into_iter().filter(|(mutant, _)| !view.mutants.has(mutant));
        let compare = kept.map(|(_, condition)| condition).collect();
        Some(TxnRequest { compare, success: operations, failure: Vec::new() })
    }
}

/// The write that makes a node the newest member, until the lease ends.
///
/// A node that may reach no network gets a role only if all are like that. Its probes then fail with the reason, which is better
/// than a status that stays as it was.
pub fn join(me: NodeId, lease: LeaseId, has_networks: bool) -> PutRequest {
    let value = if has_networks { "networks" } else { "" };
    put(Section::Probes.key(&member_name(me)), value.into(), lease)
}

/// Whether the view has the key of that [`join`].
pub fn is_member(view: &View, me: NodeId, lease: LeaseId) -> bool {
    view.stamp(Section::Probes, &member_name(me)).is_some_and(|it| it.lease == lease)
}

/// Deletes some suspicions of checks that are gone, or have no probe any more.
pub(super) fn sweep(view: &View) -> Option<TxnRequest> {
    let is_probed = |id: &str| view.check(id).is_some_and(|check| check.probe.is_some());
    let stale = view.probe_keys(SUSPICIONS).filter(|it| !is_probed(&it.id[SUSPICIONS.len()..]));
    let (compare, success): (Vec<_>, Vec<_>) = stale
        .take(SWEPT_TOGETHER)
        .map(|it| (written_at(Section::Probes, &it.id, it.modified), delete(&it.id)))
        .unzip();
    (!success.is_empty()).then_some(TxnRequest { compare, success, failure: Vec::new() })
}

fn member_name(node: NodeId) -> String {
    format!("{MEMBERS}{:x}", node.0)
}

fn suspicion_name(check: &Stored<Check>) -> String {
    format!("{SUSPICIONS}{}", check.id)
}

fn written_at(section: Section, name: &str, revision: Revision) -> Compare {
    let range = KeyRange::only(&section.key(name));
    Compare { range, relation: Relation::Equal, target: CompareTarget::ModRevision(revision) }
}

fn put(key: Bytes, value: Bytes, lease: LeaseId) -> PutRequest {
    PutRequest { key, value, lease, prev_kv: false, ignore_value: false, ignore_lease: false }
}

fn delete(name: &str) -> Operation {
    let range = KeyRange::only(&Section::Probes.key(name));
    Operation::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

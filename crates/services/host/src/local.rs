//! The host's own records, and the agent's decisions about them. This file does no I/O.
//!
//! While the members serve, they check each change first. While they are away, the agent decides alone:
//!
//! | the rights that the agent last knew | a change |
//! |---|---|
//! | allow it | takes effect |
//! | forbid it | is denied |
//! | are unknown, and its token has registered the record | takes effect |
//! | are unknown | waits in the *queue* if it is a registration, or concerns one that waits. It has no effect until a member allows it. |

use quorate_api_consul::call::{Call, ClusterQuery, Instances, Lookup, Query};
use quorate_api_consul::own_host::{OwnCheck, OwnHost};
use quorate_kv::auth::Access;
use quorate_kv::request::Revision;
use quorate_registry::nodes::{is_maintenance, local_id};
use quorate_registry::records::{Check, Node, Status};
use quorate_registry::rights::HostRights;
use quorate_registry::view::Stored;
use quorate_registry::write::{Refusal, Write};
use serde_json::Value;

use crate::definitions::{Change, Definition, Definitions, Source, checks_max};
use crate::local_check::LocalCheck;
use crate::removals::{Records, Removals, records_of};
use crate::reports::{Absence, Report, Reports};

/// Any process on the host can fill the queue.
const QUEUED_MAX: usize = 256;
const QUEUED_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct LocalState {
    pub(crate) definitions: Definitions,
    pub(crate) reports: Reports,
    /// The changes that wait for a member's verdict, each with the time of its arrival. The oldest is the first.
    pub(crate) queue: Vec<(Change, u64)>,
    pub(crate) removals: Removals,
    /// Whether the members take the types of scripts and aliases.
    pub(crate) sends_types: bool,
}

/// The result of a change that no member has seen.
#[derive(Debug, PartialEq)]
pub(crate) enum Decision {
    Done,
    Queued,
    Denied,
    Refused(Refusal),
    QueueIsFull,
    /// Only a member can decide.
    Undecided,
}

/// What has happened with the time.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Tick {
    pub(crate) has_new_status: bool,
    /// The instances that were critical for their `DeregisterCriticalServiceAfter`.
    pub(crate) reaped: Vec<String>,
    pub(crate) next_ms: Option<u64>,
}

/// A service that a change writes, or the node if the name is empty. The source has registered the record that is changed.
type Subject<'a> = (&'a str, Option<&'a Source>);

impl LocalState {
    /// Whether rights allow a change; none if they do not tell. With `trusts_owner`, a record's own token needs no rights.
    pub(crate) fn allows(
        &self,
        change: &Change,
        rights: Option<&HostRights>,
        trusts_owner: bool,
    ) -> Option<bool> {
        let Some(subjects) = self.subjects(&change.write) else {
            // The change fails in any case. A client registers again when it learns that its record is unknown.
            return rights
                .map(|it| it.writes_node || it.is_partial || it.may_any_service(Access::Write));
        };
        let verdicts = Vec::from_iter(subjects.into_iter().map(|(service, owner)| {
            let is_own = trusts_owner && owner == Some(&change.source);
            rights.and_then(|it| it.may(Access::Write, service)).or(is_own.then_some(true))
        }));
        if verdicts.contains(&Some(false)) {
            return Some(false);
        }
        // Such a check needs a right on all services, which only the members evaluate.
        let takes_reserved_id = change.check_ids().iter().any(|it| is_maintenance(it));
        (!verdicts.contains(&None) && !takes_reserved_id).then_some(true)
    }

    /// Refuses what a member would refuse for the records' sake.
    pub(crate) fn validate(&self, change: &Change) -> Result<(), Refusal> {
        let Definitions { instances, checks } = &self.definitions;
        let new_ids = change.check_ids();
        let has_room = |owner: &str, drops_old: bool| {
            let is_kept = |id: &str, it: &Definition| {
                it.check.instance == owner && !new_ids.contains(&id) && !drops_old
            };
            let kept = checks.iter().filter(|(id, it)| is_kept(id, it) && !it.is_maintenance());
            if kept.count() + new_ids.len() > checks_max(owner) {
                Err(Refusal::TooManyChecks)
            } else {
                Ok(())
            }
        };
        let exists = |id: &String| match local_id(id) {
            local if local.is_empty() || instances.contains_key(local) => Ok(()),
            _ => Err(Refusal::UnknownInstance(id.clone())),
        };
        match &change.write {
            Write::Register { id, replaces_checks, .. } => has_room(local_id(id), *replaces_checks),
            Write::RegisterCheck(_, check) => {
                exists(&check.instance).and_then(|()| has_room(local_id(&check.instance), false))
            }
            Write::Deregister(id) | Write::Maintenance(id, _) => exists(id),
            Write::DeregisterCheck(id) | Write::UpdateCheck { id, .. } => {
                let definition =
                    checks.get(local_id(id)).ok_or_else(|| Refusal::UnknownCheck(id.clone()))?;
                let lacks_ttl = definition.check.ttl_ms == 0
                    && matches!(change.write, Write::UpdateCheck { .. });
                if lacks_ttl { Err(Refusal::NoTtl(id.clone())) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    /// Whether a change only renews a TTL, which is no news for the catalog. With `needs_same_output`, a new output is news.
    pub(crate) fn is_renewal(&self, change: &Change, needs_same_output: bool) -> bool {
        let Write::UpdateCheck { id, status, output } = &change.write else { return false };
        let report = self.reports.get(local_id(id)).filter(|it| !it.is_guess);
        self.validate(change).is_ok()
            && report.is_some_and(|it| {
                it.status == *status && (!needs_same_output || it.output == *output)
            })
    }

    /// Whether a member has taken the check that a change updates. If not, the catalog may have it with a TTL that ends.
    pub(crate) fn has_sent_check(&self, change: &Change) -> bool {
        let Write::UpdateCheck { id, .. } = &change.write else { return false };
        self.definitions.checks.get(local_id(id)).is_some_and(|it| it.is_sent)
    }

    /// Executes a valid change that has arrived at `at_ms`. `is_sent` says whether the catalog has it.
    pub(crate) fn apply(&mut self, change: Change, is_sent: bool, at_ms: u64) {
        if let Write::UpdateCheck { id, status, output } = &change.write {
            self.note(local_id(id), *status, output, at_ms);
            self.reports.note_token(local_id(id), &change.source.token);
            if is_sent {
                self.reports.mark_told(local_id(id));
            }
            return;
        }
        let registered = Vec::from_iter(change.check_ids().into_iter().map(String::from));
        let before = if is_sent { Records::new() } else { records_of(&self.definitions) };
        self.definitions.apply(change, is_sent);
        self.removals.note(&before, &self.definitions);
        self.reports.align(&self.definitions, Absence::New, at_ms);
        for (id, definition) in
            self.definitions.checks.iter().filter(|(id, _)| registered.contains(id))
        {
            self.reports.restart_timers(id, &definition.check, at_ms);
        }
    }

    /// Executes a change that has just arrived. No queued change, which is older, may undo it later.
    pub(crate) fn apply_new(&mut self, change: Change, is_sent: bool, now_ms: u64) {
        self.queue.retain(|(it, _)| !it.is_undone_by(&change));
        self.apply(change, is_sent, now_ms);
    }

    /// Takes the result of a check. Returns whether its status has changed.
    pub(crate) fn note(&mut self, id: &str, status: Status, output: &str, now_ms: u64) -> bool {
        let definition = self.definitions.checks.get(id);
        definition.is_some_and(|it| self.reports.note(id, &it.check, status, output, now_ms))
    }

    /// The host has been dead or out of the catalog, and may have booted. The results that an earlier run of the agent has stored
    /// say nothing then. A TTL ends by itself.
    pub(crate) fn forget_stored_results(&mut self, now_ms: u64) {
        for (id, Definition { check, .. }) in &self.definitions.checks {
            let is_better = |it: &Report| it.is_stored && it.status < check.status();
            if check.ttl_ms == 0 && self.reports.get(id).is_some_and(is_better) {
                self.reports.note(id, check, check.status(), "", now_ms);
            }
        }
    }

    /// Decides about a change while the members are away.
    pub(crate) fn decide_alone(
        &mut self,
        change: Change,
        rights: Option<&HostRights>,
        now_ms: u64,
    ) -> Decision {
        let is_registration =
            matches!(change.write, Write::Register { .. } | Write::RegisterCheck(..));
        let follows_queued = self
            .queue
            .iter()
            .any(|(it, _)| it.source == change.source && it.defines_target_of(&change));
        match (self.allows(&change, rights, true), self.validate(&change)) {
            (Some(false), _) => Decision::Denied,
            (Some(true), Ok(())) => {
                self.apply_new(change, false, now_ms);
                Decision::Done
            }
            _ if follows_queued => self.enqueue(change, now_ms),
            (None, Ok(())) if is_registration => self.enqueue(change, now_ms),
            (Some(true), Err(refusal)) => Decision::Refused(refusal),
            (None, _) => Decision::Undecided,
        }
    }

    /// Drops the oldest queued changes while they are renewals whose TTL has ended. Returns the next change for a member.
    pub(crate) fn next_queued(&mut self, now_ms: u64) -> Option<Change> {
        loop {
            let (change, at_ms) = self.queue.first()?;
            let Write::UpdateCheck { id, .. } = &change.write else { return Some(change.clone()) };
            let ttl_ms = self.definitions.checks.get(local_id(id)).map_or(0, |it| it.check.ttl_ms);
            if at_ms.saturating_add(ttl_ms) > now_ms {
                return Some(change.clone());
            }
            self.queue.remove(0);
        }
    }

    /// Ends TTLs, lets the aliases of this host's instances follow them, and removes the instances that are due.
    pub(crate) fn tick(&mut self, now_ms: u64) -> Tick {
        let mut tick = Tick { has_new_status: self.reports.expire(now_ms), ..Tick::default() };
        for (id, Definition { check, .. }) in &self.definitions.checks {
            let since_ms = self.reports.get(id).and_then(|it| it.critical_since_ms);
            match since_ms.filter(|_| check.deregister_after_ms > 0 && !check.instance.is_empty()) {
                Some(at_ms) if now_ms.saturating_sub(at_ms) >= check.deregister_after_ms => {
                    tick.reaped.push(check.instance.clone())
                }
                Some(at_ms) => {
                    tick.next_ms = earlier(tick.next_ms, Some(at_ms + check.deregister_after_ms))
                }
                None => {}
            }
        }
        for id in &tick.reaped {
            let before = records_of(&self.definitions);
            self.definitions.remove_instance(id);
            self.removals.note(&before, &self.definitions);
            self.reports.align(&self.definitions, Absence::New, now_ms);
        }
        let has_followed = self.follow_aliases(now_ms);
        tick.has_new_status |= has_followed;
        // An alias may have another alias, or have begun its time until a removal.
        tick.next_ms = earlier(
            earlier(tick.next_ms, self.reports.next_deadline_ms()),
            has_followed.then_some(now_ms),
        );
        tick
    }

    /// Whether rights allow a read of the host's own records; none if they do not tell.
    pub(crate) fn allows_read(&self, call: &Call, rights: &HostRights) -> Option<bool> {
        let any_service = rights.may_any_service(Access::Read);
        let or_partial =
            |is_allowed: bool| (is_allowed || !rights.is_partial).then_some(is_allowed);
        match (asked_instances(call), call) {
            (Some(Instances::OfService { service, .. }), _) => rights.may(Access::Read, &service),
            (Some(Instances::WithId(id)), _) => match self.service_of(local_id(&id)) {
                Some((service, _)) => rights.may(Access::Read, service),
                None => or_partial(any_service),
            },
            (None, Call::Cluster(ClusterQuery::Agent(_))) => Some(rights.reads_agent),
            (None, Call::Read(query, _)) if is_of_checks(query) => {
                or_partial(any_service || rights.reads_node)
            }
            (None, _) => or_partial(any_service),
        }
    }

    /// The records that an allowed read needs; none if the rights do not tell which of them the caller may see.
    pub(crate) fn records_for(
        &self,
        call: &Call,
        rights: &HostRights,
        node: &Node,
    ) -> Option<OwnHost> {
        let asked = asked_instances(call);
        let mut host = OwnHost {
            node: stored("host", node.clone()),
            instances: Vec::new(),
            checks: Vec::new(),
        };
        for (id, instance) in self
            .definitions
            .instances
            .iter()
            .filter_map(|(id, it)| Some((id, it.instance.as_deref()?)))
        {
            let is_asked = match &asked {
                None => true,
                Some(Instances::WithId(wanted)) => local_id(wanted) == id,
                Some(Instances::OfService { service, .. }) => {
                    instance.service.eq_ignore_ascii_case(service)
                }
            };
            if is_asked && rights.may(Access::Read, &instance.service)? {
                host.instances.push(stored(id, instance.clone()));
            }
        }
        for (id, Definition { check, .. }) in &self.definitions.checks {
            let service = match host.instances.binary_search_by(|it| (*it.id).cmp(&check.instance))
            {
                Ok(place) => host.instances[place].service.clone(),
                Err(_) if check.instance.is_empty() => String::new(),
                Err(_) => continue,
            };
            let is_shown = !service.is_empty() || rights.may(Access::Read, "")?;
            let (status, output) =
                (self.reports.status(id).into(), self.reports.get(id)?.output.clone());
            let stored = stored(id, Check { service, status, output, ..check.clone() });
            host.checks.push(OwnCheck { stored, is_shown });
        }
        Some(host)
    }

    /// The time of day is `ahead_ms` ahead of the agent's clock.
    pub(crate) fn encode_queue(&self, ahead_ms: i64) -> Value {
        Value::from_iter(self.queue.iter().map(|(change, at_ms)| {
            let mut call = change.encode();
            call["Arrived"] = at_ms.saturating_add_signed(ahead_ms).into();
            call
        }))
    }

    pub(crate) fn decode_queue(stored: &Value) -> Result<Vec<(Change, u64)>, String> {
        let calls = stored.as_array().ok_or("the file has no list")?;
        calls
            .iter()
            .map(|it| Ok((Change::decode(it)?, it["Arrived"].as_u64().unwrap_or(0))))
            .collect()
    }

    fn enqueue(&mut self, change: Change, now_ms: u64) -> Decision {
        let is_replaced = |it: &Change| it.source == change.source && it.is_undone_by(&change);
        let kept = Vec::from_iter(
            self.queue.iter().filter(|(it, _)| !is_replaced(it)).map(|(it, _)| it.bytes),
        );
        if kept.len() >= QUEUED_MAX || kept.iter().sum::<usize>() + change.bytes > QUEUED_BYTES_MAX
        {
            return Decision::QueueIsFull;
        }
        // A repeated registration keeps its place before the changes that depend on it.
        let is_registration =
            |it: &Change| matches!(it.write, Write::Register { .. } | Write::RegisterCheck(..));
        let place =
            self.queue.iter().position(|(it, _)| is_replaced(it) && is_registration(&change));
        self.queue.retain(|(it, _)| !is_replaced(it));
        self.queue.insert(place.unwrap_or(self.queue.len()), (change, now_ms));
        Decision::Queued
    }

    /// None if the change concerns a record that does not exist.
    fn subjects<'a>(&'a self, write: &'a Write) -> Option<Vec<Subject<'a>>> {
        let of_check = |id: &str| {
            let definition = self.definitions.checks.get(local_id(id))?;
            Some((self.service_of(&definition.check.instance)?.0, Some(&definition.source)))
        };
        Some(match write {
            Write::Register { id, instance, checks, .. } => {
                let old = self.service_of(local_id(id));
                let owner = old
                    .filter(|(service, _)| *service == instance.service)
                    .and_then(|(_, owner)| owner);
                let replaced = checks.iter().filter_map(|(id, _)| of_check(id));
                replaced.chain(old).chain([(instance.service.as_str(), owner)]).collect()
            }
            Write::RegisterCheck(id, check) => of_check(id)
                .into_iter()
                .chain([self.service_of(local_id(&check.instance))?])
                .collect(),
            Write::Deregister(id) | Write::Maintenance(id, _) => {
                vec![self.service_of(local_id(id))?]
            }
            Write::DeregisterCheck(id) | Write::UpdateCheck { id, .. } => vec![of_check(id)?],
            _ => return None,
        })
    }

    /// An empty id stands for the node.
    fn service_of(&self, instance: &str) -> Option<Subject<'_>> {
        if instance.is_empty() {
            return Some(("", None));
        }
        let definition = self.definitions.instances.get(instance)?;
        Some((&definition.instance.as_ref()?.service, Some(&definition.source)))
    }

    /// Returns whether an alias has a new status.
    fn follow_aliases(&mut self, now_ms: u64) -> bool {
        let (all, mut has_changed) = (&self.definitions, false);
        for (id, definition) in &all.checks {
            let Some(LocalCheck::Alias { node, instance }) = &definition.local else { continue };
            if !node.is_empty() {
                continue;
            }
            // An alias among the node's checks would count for itself, and never recover.
            let counts = |other: &String, it: &Definition| match it.check.instance.as_str() {
                "" => !matches!(it.local, Some(LocalCheck::Alias { .. })),
                owner => owner == instance && other != id,
            };
            let found = all.checks.iter().filter(|(other, it)| counts(other, it));
            let found =
                found.map(|(other, it)| (self.reports.status(other), it.check.name.as_str()));
            let (status, output) = aliased(all.instances.contains_key(instance), found.max());
            has_changed |= self.reports.note(id, &definition.check, status, &output, now_ms);
        }
        has_changed
    }
}

/// The result of an alias check, from the status and the name of the worst check that it follows.
pub(crate) fn aliased(exists: bool, worst: Option<(Status, &str)>) -> (Status, String) {
    match worst {
        _ if !exists => (Status::Critical, "the target of the alias is not registered".into()),
        None | Some((Status::Passing, _)) => {
            (Status::Passing, "no check of the alias's target fails".into())
        }
        Some((status, name)) => {
            (status, format!("the check {name:?} of the alias's target is {}", status.word()))
        }
    }
}

/// The instances of a read that is not about all of them.
fn asked_instances(call: &Call) -> Option<Instances> {
    match call {
        Call::Read(Query::AgentService(id), _) => Some(Instances::WithId(id.clone())),
        Call::Lookup(Lookup::AgentHealth { instances, .. }, _) => Some(instances.clone()),
        _ => None,
    }
}

fn is_of_checks(query: &Query) -> bool {
    match query {
        Query::WithFilter(query, _) => is_of_checks(query),
        query => matches!(query, Query::AgentChecks(_)),
    }
}

/// As in Consul, an agent's own records have no indexes.
pub(crate) fn stored<T>(id: &str, record: T) -> Stored<T> {
    Stored { id: id.into(), record, created: Revision(0), modified: Revision(0) }
}

fn earlier(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
pub(crate) mod tests;

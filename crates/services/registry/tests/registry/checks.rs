//! The guarantees, checked at each revision of the store.

use quorate_core::SortedMap;
use quorate_kv::request::Revision;
use quorate_registry::layout::Section;
use quorate_registry::nodes::{self, node_of};
use quorate_registry::records::{Check, Status};
use quorate_registry::topic::{Changed, Topic};
use quorate_registry::view::{Entry, Name, Stored, View};
use quorate_registry::write::{Duty, KeyOperation, Outcome, Refusal, Removal, Verb, Write};

use crate::cluster::{Etcd, TOMBSTONES_MAX, catch_up};
use crate::workload::{DEREGISTER_AFTER_MS, KEYS, PREFIXES, SERVICES, TTL_MS};

/// A guarantee that was broken.
pub(crate) struct Violation {
    pub(crate) guarantee: &'static str,
    what: String,
}

/// A write with the revision and the time of its beginning.
pub(crate) struct Begun {
    pub(crate) write: Write,
    revision: Revision,
    at_ms: u64,
}

/// The registry at one revision.
struct State {
    view: View,
    /// For each topic its index, and the names and revisions of its records.
    topics: Vec<(Revision, Vec<(Name, Revision)>)>,
}

pub(crate) struct Checker {
    pub(crate) now_ms: u64,
    /// One for each revision, from 1 on.
    states: Vec<State>,
    waiting: SortedMap<Topic, ()>,
    /// The revision and the time at which each check last turned critical, or was created.
    critical_at: SortedMap<Name, (Revision, u64)>,
    /// The beginning of the last acknowledged renewal of each check and session.
    renewed_ms: SortedMap<String, u64>,
    /// The lock delay of each session, also of those that have ended.
    lock_delays_ms: SortedMap<String, u64>,
    delayed_until_ms: SortedMap<&'static str, u64>,
}

impl std::fmt::Debug for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.guarantee, self.what)
    }
}

macro_rules! ensure {
    ($holds:expr, $guarantee:literal, $($what:tt)*) => {
        let holds: bool = $holds;
        if !holds {
            return Err(Violation { guarantee: $guarantee, what: format!($($what)*) });
        }
    };
}

impl Checker {
    pub(crate) fn new(view: View) -> Self {
        let services = SERVICES
            .iter()
            .flat_map(|it| [Topic::Catalog(it.to_string()), Topic::Health(it.to_string())]);
        let keys = KEYS
            .map(|it| Topic::Key(it.into()))
            .into_iter()
            .chain(PREFIXES.map(|it| Topic::Prefix(it.into())));
        let topics = services.chain(keys).chain([
            Topic::Nodes,
            Topic::Instances,
            Topic::Checks,
            Topic::Sessions,
        ]);
        let waiting = topics.map(|topic| (topic, ())).collect();
        Checker {
            now_ms: 0,
            states: vec![State::of(view, &waiting)],
            waiting,
            critical_at: SortedMap::new(),
            renewed_ms: SortedMap::new(),
            lock_delays_ms: SortedMap::new(),
            delayed_until_ms: SortedMap::new(),
        }
    }

    pub(crate) fn now(&self) -> &View {
        &self.states[self.states.len() - 1].view
    }

    pub(crate) fn begin(&self, write: Write) -> Begun {
        Begun { write, revision: self.now().revision(), at_ms: self.now_ms }
    }

    /// Checks the store's newest revision, if it is new. A transaction of `cause` has made it, or the end of a lease.
    pub(crate) fn observe(
        &mut self,
        store: &mut Etcd,
        cause: Option<&Begun>,
    ) -> Result<(), Violation> {
        if store.revision() == self.now().revision() {
            return Ok(());
        }
        let mut view = self.now().clone();
        let changed = catch_up(&mut view, store);
        let (before, after) = (self.states.pop().unwrap(), State::of(view, &self.waiting));
        let write = cause.map(|begun| &begun.write);
        let checked = self
            .check_indexes(&before, &after, &changed, write)
            .and_then(|()| self.check_locks(&before.view, &after.view, write))
            .and_then(|()| self.check_health(&before.view, &after.view, write));
        self.states.extend([before, after]);
        checked?;
        self.check_sessions(cause)
    }

    /// A node's view gives the same indexes, however it has come to its revision, and wakes all that have changed.
    pub(crate) fn compare(
        &self,
        view: &View,
        before: Revision,
        changed: &Changed,
    ) -> Result<(), Violation> {
        let (old, new) = (self.state(before.max(Revision(1))), self.state(view.revision()));
        let (seen, woken) = (State::of(view.clone(), &self.waiting), changed.among(&self.waiting));
        for (place, topic) in self.waiting.keys().enumerate() {
            let (seen, new) = (&seen.topics[place], &new.topics[place]);
            ensure!(seen == new, "index", "a node has {seen:?} for {topic:?}, another {new:?}");
            ensure!(
                old.topics[place].1 == new.1 || woken.contains_key(topic),
                "wakeup",
                "{topic:?} sleeps"
            );
        }
        Ok(())
    }

    /// The outcome of a write was true at some revision while it ran.
    pub(crate) fn end(
        &mut self,
        begun: &Begun,
        result: &Result<Outcome, Refusal>,
    ) -> Result<(), Violation> {
        let is_done = matches!(result, Ok(Outcome::Done));
        let explains = |view: &View| match (&begun.write, result) {
            (Write::Key(operation), Ok(_)) => explains(view, operation, is_done),
            (Write::UpdateCheck { id, status, .. }, Ok(_)) => {
                view.check(id).is_some_and(|it| it.status() == *status)
            }
            (Write::Register { id, instance, .. }, Ok(_)) => {
                view.instance(id).is_some_and(|it| it.record == **instance)
            }
            (Write::DestroySession(id), Ok(_)) => {
                view.session(id).is_none() && view.entries("").all(|it| it.holder() != Some(id))
            }
            (Write::Transaction(operations), Ok(Outcome::Entries(entries))) => {
                let is_there = |it: &Entry| {
                    view.entry(&it.value.id)
                        .is_some_and(|now| now.value.modified == it.value.modified)
                };
                operations.iter().any(|it| {
                    matches!(it.verb, Verb::Delete | Verb::DeleteCas(_) | Verb::DeleteTree)
                }) || entries.last().is_none_or(is_there)
            }
            (Write::Join(heartbeat), Ok(_)) => view.lease_for(heartbeat).is_some(),
            (Write::Remove(Removal::Node(node)), Ok(_)) | (_, Err(Refusal::UnknownNode(node))) => {
                !view.has_node(node)
            }
            (_, Err(Refusal::UnknownInstance(id))) => view.instance(id).is_none(),
            (_, Err(Refusal::UnknownCheck(id))) => view.check(id).is_none(),
            (_, Err(Refusal::Store(_) | Refusal::Contended)) => false,
            _ => true,
        };
        let mut meanwhile = self.states[begun.revision.0 as usize - 1..].iter();
        ensure!(
            meanwhile.any(|it| explains(&it.view)),
            "outcome",
            "{:?} gave {result:?}",
            begun.write
        );
        let renewed = match (&begun.write, result) {
            (Write::RenewSession(id), Ok(_)) => id,
            (Write::UpdateCheck { id, status: Status::Passing, .. }, Ok(_))
                if self.critical_at.get(&**id).is_some_and(|(at, _)| *at <= begun.revision) =>
            {
                id
            }
            _ => return Ok(()),
        };
        let known = self.renewed_ms.entry(renewed.clone()).or_default();
        *known = begun.at_ms.max(*known);
        Ok(())
    }

    /// Long after the last client has left, all that can expire has expired.
    pub(crate) fn at_rest(&self) -> Result<(), Violation> {
        let view = self.now();
        for check in view.checks() {
            let stays = check.deregister_after_ms == 0 || check.is_of_node();
            ensure!(check.is_critical() && stays, "expiry", "{check:?} is left");
        }
        for session in view.sessions() {
            ensure!(
                session.ttl_ms == 0 && session.checks.is_empty() && session.node.is_empty(),
                "expiry",
                "{session:?} is left"
            );
        }
        for entry in view.entries("") {
            ensure!(
                entry.holder().is_none_or(|id| view.session(id).is_some()),
                "expiry",
                "{entry:?} is held"
            );
        }
        ensure!(view.count(Section::Node) == 0, "expiry", "a dead host is left");
        ensure!(view.count(Section::Delay) == 0, "expiry", "a lock delay goes on");
        let tombstones = view.count(Section::GoneKey) + view.count(Section::GoneTree);
        ensure!(tombstones <= TOMBSTONES_MAX, "expiry", "{tombstones} tombstones are left");
        Ok(())
    }

    fn state(&self, revision: Revision) -> &State {
        &self.states[revision.0 as usize - 1]
    }

    fn check_indexes(
        &self,
        before: &State,
        after: &State,
        changed: &Changed,
        cause: Option<&Write>,
    ) -> Result<(), Violation> {
        let woken = changed.among(&self.waiting);
        let is_pruning = matches!(cause, Some(Write::Duty(Duty::Prune(_))));
        // One tombstone stands for a whole tree, and a transaction may delete what it has set.
        let is_coarse = matches!(
            cause,
            Some(Write::Transaction(_) | Write::Key(KeyOperation { verb: Verb::DeleteTree, .. }))
        );
        for (topic, (old, new)) in self.waiting.keys().zip(before.topics.iter().zip(&after.topics))
        {
            if old.1 != new.1 {
                ensure!(
                    new.0 > old.0,
                    "index",
                    "{topic:?} went from {old:?} to {new:?} by {cause:?}"
                );
                ensure!(woken.contains_key(topic), "wakeup", "{topic:?} sleeps through {cause:?}");
                continue;
            }
            // The removal of a node may write a tombstone for a record that has just gone.
            if after.view.count(Section::Node) < before.view.count(Section::Node) && new.0 >= old.0
            {
                continue;
            }
            let may_rise =
                is_pruning || is_coarse && matches!(topic, Topic::Key(_) | Topic::Prefix(_));
            ensure!(
                new.0 == old.0 || may_rise && new.0 > old.0,
                "index",
                "{cause:?} moved {topic:?}: {old:?}, {new:?}"
            );
            ensure!(!woken.contains_key(topic), "wakeup", "{cause:?} woke {topic:?}");
        }
        Ok(())
    }

    fn check_locks(
        &mut self,
        before: &View,
        after: &View,
        cause: Option<&Write>,
    ) -> Result<(), Violation> {
        self.lock_delays_ms
            .extend(after.sessions().map(|it| (it.id.to_string(), it.lock_delay_ms)));
        for key in KEYS {
            let holder = |view: &View| view.entry(key)?.holder().map(String::from);
            let (old, new) = (holder(before), holder(after));
            if old == new {
                continue;
            }
            ensure!(old.is_none() || new.is_none(), "lock", "{new:?} took {key} from {old:?}");
            if let Some(new) = new {
                ensure!(after.session(&new).is_some(), "lock", "{new} has ended, and took {key}");
                let until_ms = self.delayed_until_ms.get(key).copied().unwrap_or_default();
                ensure!(
                    self.now_ms >= until_ms,
                    "lock delay",
                    "{key} was taken {} ms early",
                    until_ms - self.now_ms
                );
            }
            if let (Some(old), Some(Write::Duty(_) | Write::DestroySession(_))) = (old, cause) {
                ensure!(after.session(&old).is_none(), "lock", "{old} lost {key} by {cause:?}");
                self.delayed_until_ms.insert(key, self.now_ms + self.lock_delays_ms[&old]);
            }
        }
        Ok(())
    }

    fn check_health(
        &mut self,
        before: &View,
        after: &View,
        cause: Option<&Write>,
    ) -> Result<(), Violation> {
        let is_duty = matches!(cause, Some(Write::Duty(_)));
        for instance in before.instances().filter(|it| is_duty && after.instance(&it.id).is_none())
        {
            let is_fatal = |it: &Stored<Check>| {
                it.is_critical() && self.critical_at[&it.id].1 + DEREGISTER_AFTER_MS <= self.now_ms
            };
            ensure!(
                before
                    .checks_of(&instance.id)
                    .chain(before.agent_check(node_of(&instance.id)))
                    .any(|it| is_fatal(it)),
                "health",
                "{} has left",
                instance.id
            );
        }
        for id in after.instances().map(|it| &it.id).chain(after.checks().map(|it| &it.id)) {
            ensure!(after.has_node(node_of(id)), "orphan", "{id:?} has no node after {cause:?}");
        }
        for check in after.checks() {
            let service = after.instance(&check.instance).map_or("", |it| &it.service);
            ensure!(check.service == service, "orphan", "{check:?} after {cause:?}");
            let old = before.check(&check.id);
            let is_rewritten =
                old.is_some_and(|old| old.record == check.record && old.modified != check.modified);
            ensure!(!is_rewritten, "renewal", "{cause:?} wrote an equal check");
            if check.is_critical() && old.is_none_or(|old| !old.is_critical()) {
                let ends_ms = self.renewed_ms.remove(&*check.id).map_or(0, |at_ms| at_ms + TTL_MS);
                ensure!(
                    !is_duty || ends_ms <= self.now_ms,
                    "health",
                    "{} has expired early",
                    check.id
                );
                self.critical_at.insert(check.id.clone(), (after.revision(), self.now_ms));
            }
        }
        Ok(())
    }

    /// A duty ends a session only after twice its TTL, or after one of its checks has failed.
    fn check_sessions(&mut self, cause: Option<&Begun>) -> Result<(), Violation> {
        match cause {
            Some(Begun { write: Write::CreateSession(id, _), at_ms, .. }) => {
                self.renewed_ms.insert(id.clone(), *at_ms);
            }
            Some(Begun { write: Write::Duty(Duty::EndSession(id)), .. }) => {
                let Some(session) = self.states[self.states.len() - 2].view.session(id) else {
                    return Ok(());
                };
                let is_over = session.ttl_ms > 0
                    && self.renewed_ms[&**id] + 2 * session.ttl_ms <= self.now_ms;
                let has_failed = |check: &String| {
                    let instance =
                        self.state(session.created).view.check(check).map(|it| &it.instance);
                    let is_healthy =
                        |it: &Stored<Check>| !it.is_critical() && Some(&it.instance) == instance;
                    let since = &self.states[session.created.0 as usize..];
                    since
                        .iter()
                        .any(|state| state.view.check(check).is_none_or(|it| !is_healthy(it)))
                };
                let has_lost_node = self.states[session.created.0 as usize..]
                    .iter()
                    .any(|it| !it.view.has_node(&session.node));
                ensure!(
                    is_over || has_lost_node || session.checks.iter().any(has_failed),
                    "health",
                    "{session:?} was ended"
                );
            }
            _ => {}
        }
        Ok(())
    }
}

impl State {
    fn of(view: View, topics: &SortedMap<Topic, ()>) -> Self {
        let topics =
            topics.keys().map(|topic| (view.index(topic), records(&view, topic))).collect();
        State { view, topics }
    }
}

fn records(view: &View, topic: &Topic) -> Vec<(Name, Revision)> {
    fn stamp<T>(stored: &std::sync::Arc<Stored<T>>) -> (Name, Revision) {
        (stored.id.clone(), stored.modified)
    }
    match topic {
        Topic::Catalog(service) => {
            let instances = || view.instances().filter(|it| it.service == *service);
            let hosts = instances().filter_map(|it| view.node(node_of(&it.id)));
            instances().map(stamp).chain(hosts.map(stamp)).collect()
        }
        Topic::Health(service) => {
            let runs_it = |id: &str| {
                !nodes::is_on_host(id)
                    || view.instances_on(node_of(id)).any(|it| it.service == *service)
            };
            let checks = view
                .checks()
                .filter(|it| it.service == *service || it.is_of_node() && runs_it(&it.id));
            // One tombstone stands for the removed checks of all nodes.
            let removed =
                view.stamp(Section::GoneCheck, "").map(|it| (Name::from(""), it.modified));
            checks
                .map(stamp)
                .chain(removed)
                .chain(records(view, &Topic::Catalog(service.clone())))
                .collect()
        }
        Topic::Nodes => view.nodes().map(stamp).collect(),
        Topic::Instances => {
            view.instances().map(stamp).chain(records(view, &Topic::Nodes)).collect()
        }
        Topic::Checks => view.checks().map(stamp).chain(records(view, &Topic::Instances)).collect(),
        Topic::Key(key) => view.entry(key).iter().map(|it| stamp(&it.value)).collect(),
        Topic::Prefix(prefix) => view.entries(prefix).map(|it| stamp(&it.value)).collect(),
        _ => view.sessions().map(stamp).collect(),
    }
}

/// Whether a state fits the outcome of an operation: that after it if it is done, and otherwise that before it.
fn explains(view: &View, KeyOperation { verb, key, value }: &KeyOperation, is_done: bool) -> bool {
    let entry = view.entry(key);
    let index = entry.as_ref().map_or(0, |it| it.value.modified.0.cast_unsigned());
    let holder = entry.as_ref().and_then(Entry::holder);
    match (verb, is_done) {
        (Verb::Set | Verb::Cas(_), true) => {
            entry.as_ref().is_some_and(|it| it.value.record == *value)
        }
        (Verb::Cas(wanted) | Verb::DeleteCas(wanted), false) => *wanted != index,
        (Verb::Delete | Verb::DeleteCas(_), true) => entry.is_none(),
        (Verb::DeleteTree, true) => view.entries(key).next().is_none(),
        (Verb::Lock(session), true) => holder == Some(session),
        (Verb::Lock(session), false) => {
            holder.is_some_and(|it| it != session) || view.stamp(Section::Delay, key).is_some()
        }
        (Verb::Unlock(session), _) => holder != Some(session),
        _ => is_done,
    }
}

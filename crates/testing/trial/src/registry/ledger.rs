//! What the registry has acknowledged, and the rules for its later answers.
//!
//! A request takes a copy of [`Known`] when it begins, and its answer must agree with that copy. A write of unknown outcome may
//! happen at any later time, so no rule depends on one: a tenant is created once, and a request that ends something lifts the
//! rules about that thing as soon as it is sent.

use std::time::Duration;

use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_kv::request::Revision;
use quorate_registry::layout::Section;
use quorate_registry::topic::Topic;
use quorate_registry::view::View;

/// The lease of each tenant.
pub(super) const LEASE: Duration = Duration::from_secs(1);
pub(super) const SERVICE: &str = "web";
/// The configuration keys.
pub(super) const LOCK: &str = "lock";
pub(super) const COUNTER: &str = "counter";
/// How many topics [`topic`] has.
pub(super) const TOPICS: usize = 3;

/// The kind of a [`Tenant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// An instance with a TTL check.
    Instance,
    /// The same, which the leader deregisters once the check has failed.
    ReapedInstance,
    Session,
    Host,
}

/// How far the client of a [`Tenant`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Creating,
    Created,
    Ending,
    Ended,
}

/// What an answer says of a [`Tenant`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Absent,
    Critical,
    Alive,
}

/// A record that lives by its renewals.
#[derive(Clone, Copy)]
pub(super) struct Tenant {
    pub(super) kind: Kind,
    pub(super) stage: Stage,
    /// Until when its acknowledged renewals keep it alive.
    alive_until: Duration,
    /// The fencing number with which a session has acquired the lock.
    fence: Option<u64>,
    /// Whether a session has ever asked to release the lock.
    pub(super) has_released: bool,
    has_expired: bool,
}

/// What any client has been told.
#[derive(Clone, Default)]
pub(super) struct Known {
    pub(super) tenants: Vec<Tenant>,
    fence: u64,
    count: u64,
    indexes: [Revision; TOPICS],
}

/// A topic's index with its records.
pub(super) type Answer = (Revision, String);

/// The names of the tallies.
#[derive(Clone, Copy)]
pub(super) enum Count {
    Registered,
    Renewed,
    Removed,
    CheckExpired,
    SessionExpired,
    HostExpired,
    Acquired,
    Released,
    Swapped,
    NotSwapped,
    Woken,
}

const COUNTS: [&str; 11] = [
    "registry: records created",
    "registry: TTLs renewed",
    "registry: records removed by their clients",
    "registry: TTL checks missed",
    "registry: sessions expired",
    "registry: hosts expired",
    "registry: locks acquired",
    "registry: locks released",
    "registry: check-and-sets won",
    "registry: check-and-sets lost",
    "registry: blocking reads woken",
];

/// See the module.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) now: Duration,
    pub(super) known: Known,
    /// The machines that have shown after healing that all tenants are dead, and that the lock is free.
    pub(super) settled: SortedSet<NodeId>,
    /// What the last read after healing has missed.
    pub(super) unsettled: &'static str,
    pub(super) violation: Option<String>,
    /// For how long a renewal certainly keeps a tenant alive, from the start of the request.
    life: Duration,
    /// The session of each fencing number.
    holders: SortedMap<u64, String>,
    /// The counts that a check-and-set has written.
    swaps: SortedSet<u64>,
    answers: SortedMap<(usize, Revision), String>,
    counts: [u64; COUNTS.len()],
}

impl Kind {
    /// Each kind as often as it is drawn.
    pub(super) const DRAWN: [Kind; 9] = {
        use Kind::{Host, Instance, ReapedInstance, Session};
        [Instance, Instance, ReapedInstance, Session, Session, Session, Session, Host, Host]
    };
}

impl Ledger {
    pub(super) fn new(life: Duration) -> Self {
        Ledger { life, unsettled: "a machine answers no read", ..Ledger::default() }
    }

    pub(super) fn tally(&self) -> Vec<(&'static str, u64)> {
        COUNTS.into_iter().zip(self.counts).collect()
    }

    pub(super) fn count(&mut self, count: Count) {
        self.counts[count as usize] += 1;
    }

    /// Returns the number of a new tenant.
    pub(super) fn add(&mut self, kind: Kind) -> usize {
        let (alive_until, fence, has_released, has_expired) = Default::default();
        let stage = Stage::Creating;
        self.known.tenants.push(Tenant {
            kind,
            stage,
            alive_until,
            fence,
            has_released,
            has_expired,
        });
        self.known.tenants.len() - 1
    }

    /// The sessions among some tenants that are known to have been created.
    pub(super) fn sessions_among(&self, numbers: &mut dyn Iterator<Item = &usize>) -> Vec<usize> {
        let is_session = |it: &Tenant| (it.kind, it.stage) == (Kind::Session, Stage::Created);
        numbers.copied().filter(|number| is_session(&self.known.tenants[*number])).collect()
    }

    /// A creation or a renewal that was sent at `began` is acknowledged.
    pub(super) fn renewed(&mut self, number: usize, began: Duration) {
        let tenant = &mut self.known.tenants[number];
        // A member notes a host's heartbeat only in memory, and may crash before the leader has asked for it.
        if tenant.kind != Kind::Host {
            tenant.alive_until = tenant.alive_until.max(began + self.life);
        }
        if tenant.stage == Stage::Creating {
            tenant.stage = Stage::Created;
            return self.count(Count::Registered);
        }
        self.count(Count::Renewed);
    }

    /// Checks what a linearizable answer says of a tenant.
    pub(super) fn check_tenant(&mut self, number: usize, before: &Known, health: Health) {
        let Tenant { kind, stage, alive_until, .. } = before.tenants[number];
        let tenant = &mut self.known.tenants[number];
        let why = match (stage, tenant.stage, health) {
            (Stage::Ended, _, Health::Critical | Health::Alive) => "is there after its removal",
            (Stage::Created, Stage::Created, Health::Absent) if kind == Kind::Instance => {
                "is lost after its registration"
            }
            (Stage::Created, Stage::Created, Health::Absent | Health::Critical) => {
                if self.now >= alive_until {
                    let is_first = !std::mem::replace(&mut tenant.has_expired, true);
                    let count = match kind {
                        Kind::Instance | Kind::ReapedInstance => Count::CheckExpired,
                        Kind::Session => Count::SessionExpired,
                        Kind::Host => Count::HostExpired,
                    };
                    self.counts[count as usize] += u64::from(is_first);
                    return;
                }
                "has expired, although it was renewed in time"
            }
            _ => return,
        };
        self.violation = Some(format!("{kind:?} {} {why}", id_of(number)));
    }

    /// A session is told that it holds the lock with a fencing number.
    pub(super) fn acquired(&mut self, number: usize, before: &Known, fence: u64) {
        self.counts[Count::Acquired as usize] += u64::from(fence > self.known.fence);
        self.check_lock(before, fence, Some(&id_of(number)));
        self.known.tenants[number].fence = Some(fence);
    }

    /// Checks what a linearizable answer says of the lock.
    fn check_lock(&mut self, before: &Known, fence: u64, holder: Option<&str>) {
        self.known.fence = self.known.fence.max(fence);
        if fence < before.fence {
            self.violation =
                Some(format!("the fencing number falls from {} to {fence}", before.fence));
        }
        if let Some(holder) = holder
            && let first = self.holders.entry(fence).or_insert_with(|| holder.into())
            && first != holder
        {
            self.violation = Some(format!("{first} and {holder} have the fencing number {fence}"));
        }
        for (number, (then, now)) in before.tenants.iter().zip(&self.known.tenants).enumerate() {
            let holds = then.fence.is_some()
                && (now.stage, now.has_released) == (Stage::Created, false)
                && self.now < now.alive_until;
            if holds && holder != Some(&id_of(number)) {
                self.violation =
                    Some(format!("{} holds the lock, and {holder:?} is said to", id_of(number)));
            }
        }
    }

    /// A check-and-set has replaced the count before this one.
    pub(super) fn swapped(&mut self, count: u64) {
        self.count(Count::Swapped);
        self.known.count = self.known.count.max(count);
        if !self.swaps.insert(count) {
            self.violation =
                Some(format!("two check-and-sets have replaced the count {}", count - 1));
        }
    }

    /// Checks a view after a linearizable read.
    pub(super) fn check_view(&mut self, before: &Known, view: &View) {
        for (number, tenant) in before.tenants.iter().enumerate() {
            self.check_tenant(number, before, health(view, tenant.kind, &id_of(number)));
        }
        let entry = view.entry(LOCK);
        let fence = entry.as_ref().and_then(|it| it.lock.as_ref()).map_or(0, |it| it.index);
        self.check_lock(before, fence, entry.as_ref().and_then(|it| it.holder()));
        if view.entry(COUNTER).map_or(0, |it| it.value.flags) < before.count {
            self.violation = Some(format!("the count {} is lost", before.count));
        }
        for (place, known) in before.indexes.iter().enumerate() {
            if self.answer(view, place).0 < *known {
                self.violation =
                    Some(format!("the index of {:?} falls below {}", topic(place), known.0));
            }
        }
    }

    /// Reads a topic. All views must give the same records with the same index.
    pub(super) fn answer(&mut self, view: &View, place: usize) -> Answer {
        let (index, records) = (view.index(&topic(place)), records(view, place));
        // While a full store takes no tombstones, each node raises its indexes by itself.
        if !view.is_incomplete() {
            self.known.indexes[place] = index.max(self.known.indexes[place]);
            if *self.answers.entry((place, index)).or_insert_with(|| records.clone()) != records {
                self.violation =
                    Some(format!("{:?} has two answers with index {}", topic(place), index.0));
            }
        }
        (index, records)
    }

    /// Checks the answers before and after the wait of a blocking read.
    pub(super) fn check_wait(&mut self, first: &Answer, second: &Answer, is_woken: bool) {
        let has_changed = first.1 != second.1;
        self.counts[Count::Woken as usize] += u64::from(has_changed);
        if second.0 < first.0 || (has_changed && !(is_woken && second.0 > first.0)) {
            self.violation =
                Some(format!("a blocking read misses the change from {first:?} to {second:?}"));
        }
    }

    /// Notes whether the duties have cleared up after all tenants, by a linearizable read after healing.
    pub(super) fn settle(&mut self, machine: NodeId, view: &View) {
        let is_held = view.entry(LOCK).is_some_and(|it| it.holder().is_some());
        self.unsettled = if view.checks().any(|it| !it.is_critical()) {
            "a dead instance or host stays healthy"
        } else if view.checks().any(|it| it.deregister_after_ms > 0 && !it.is_of_node()) {
            "a dead instance is not deregistered"
        } else if view.sessions().next().is_some() {
            "a session without renewals does not end"
        } else if is_held || view.count(Section::Delay) > 0 {
            "the lock of an ended session is not free"
        } else {
            self.settled.insert(machine);
            "a machine answers no read"
        };
    }
}

/// The id of a tenant, and of its check.
pub(super) fn id_of(number: usize) -> String {
    format!("t{number}")
}

pub(super) fn topic(place: usize) -> Topic {
    match place {
        0 => Topic::Health(SERVICE.into()),
        1 => Topic::Sessions,
        _ => Topic::Prefix(String::new()),
    }
}

/// The records of a [`topic`], as text.
fn records(view: &View, place: usize) -> String {
    let mut text = String::new();
    let mut add = |id: &str, state: i64| text.extend([id, "=", &state.to_string(), " "]);
    match place {
        0 => view.instances_of(SERVICE).for_each(|it| add(&it.id, view.status_of(&it.id) as i64)),
        1 => view.sessions().for_each(|it| add(&it.id, it.modified.0)),
        _ => view
            .entries("")
            .for_each(|it| add(it.holder().unwrap_or(&it.value.id), it.value.modified.0)),
    }
    text
}

fn health(view: &View, kind: Kind, id: &str) -> Health {
    let check = match kind {
        Kind::Session => return view.session(id).map_or(Health::Absent, |_| Health::Alive),
        Kind::Instance | Kind::ReapedInstance => view.instance(id).and(view.check(id)),
        Kind::Host => view.agent_check(id),
    };
    check.map_or(
        Health::Absent,
        |it| if it.is_critical() { Health::Critical } else { Health::Alive },
    )
}

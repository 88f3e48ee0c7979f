//! Finds the writes that root's leader makes by itself.
//!
//! Nothing here is durable: each duty follows from the view. A new leader starts all timers again, so a change of leader can make
//! a wait longer, but never shorter.

use quorate_core::{SortedMap, StableSort};
use quorate_kv::request::Revision;

use crate::layout::Section;
use crate::view::{Name, View};
use crate::write::Duty;

/// How many tombstones of configuration keys are kept, and for how many services without instances.
pub const TOMBSTONES_MAX: usize = 4096;
/// How many tombstones one transaction deletes.
const PRUNED_TOGETHER: usize = 100;

/// The timers of one leader in one term.
#[derive(Debug)]
pub struct Duties {
    tombstones_max: usize,
    /// A revision at which no session needed a duty.
    sessions_clean_at: Option<Revision>,
    delays: Timers,
    fatal_checks: Timers,
}

/// For each name, the revision at which its wait began, and the time at which this leader first saw that.
#[derive(Debug, Default)]
struct Timers(SortedMap<Name, (Revision, u64)>);

impl Duties {
    /// Keeps so many tombstones: see [`TOMBSTONES_MAX`].
    pub fn new(tombstones_max: usize) -> Self {
        let (delays, fatal_checks) = (Timers::default(), Timers::default());
        Duties { tombstones_max, sessions_clean_at: None, delays, fatal_checks }
    }

    /// The duties that are due. `now_ms` is from a monotonic clock, and was read after the view's last change.
    pub fn due(&mut self, view: &View, now_ms: u64) -> Vec<Duty> {
        let mut due = Vec::new();
        if self.sessions_clean_at != Some(view.changed_at) && !view.mutants.has("ends_no_session") {
            let dead = view.sessions().filter(|it| !view.is_alive(it)).map(|it| &it.id);
            let ended = view.keys_by_holder.keys().filter(|id| view.session(id).is_none());
            due.extend(dead.chain(ended).cloned().map(Duty::EndSession));
            let orphans = view
                .queries()
                .filter(|it| !it.session.is_empty() && view.session(&it.session).is_none());
            due.extend(orphans.map(|it| Duty::EndSession(it.session.as_str().into())));
            self.sessions_clean_at = due.is_empty().then_some(view.changed_at);
        }
        if !view.mutants.has("expired_check_stays_passing") {
            due.extend(view.expired_checks.iter().cloned().map(Duty::ExpireCheck));
        }

        let delays = view.delays.iter().filter_map(|(key, delay_ms)| {
            Some((key, view.stamp(Section::Delay, key)?.modified, *delay_ms))
        });
        due.extend(self.delays.run(delays, now_ms, Duty::EndDelay));
        // In a full store, an instance cannot report that it is healthy again. Its time starts again afterwards.
        let fatal = (!view.is_incomplete()).then_some(&view.fatal_checks);
        let checks = fatal.into_iter().flatten().filter_map(|id| view.check(id));
        let checks = checks.map(|it| (&it.id, Revision(it.since), it.deregister_after_ms));
        due.extend(self.fatal_checks.run(checks, now_ms, Duty::Reap));

        self.prune(view, &mut due);
        due.extend(view.has_unwritten_floor().then_some(Duty::RaiseFloor));
        due
    }

    /// Whether time alone can make a duty due.
    pub fn has_timers(&self) -> bool {
        !self.delays.0.is_empty() || !self.fatal_checks.0.is_empty()
    }

    /// Prunes down to half of the limit, because each pruning moves some indexes.
    fn prune(&self, view: &View, due: &mut Vec<Duty>) {
        let tombstones = |section| {
            view.stamps(section).iter().map(move |(name, it)| (section, name.clone(), it.modified))
        };
        let mut add = |mut all: Vec<(Section, Name, Revision)>| {
            all.stable_sort_by_key(|(_, _, modified)| *modified);
            all.truncate(all.len().saturating_sub(self.tombstones_max / 2));
            due.extend(all.chunks(PRUNED_TOGETHER).map(|some| Duty::Prune(some.to_vec())));
        };
        if view.count(Section::GoneKey) + view.count(Section::GoneTree) > self.tombstones_max {
            add(tombstones(Section::GoneKey).chain(tombstones(Section::GoneTree)).collect());
        }
        if view.vacant_services.len() > self.tombstones_max {
            // The index of a service with instances does not include the floor, so it needs its tombstones.
            let all = tombstones(Section::GoneInstance).chain(tombstones(Section::GoneCheck));
            add(all.filter(|(_, name, _)| view.vacant_services.contains(&**name)).collect());
        }
    }
}

impl Timers {
    /// Takes all waits that go on, each with its beginning and its length. Returns the duties of those that are over.
    fn run<'a>(
        &mut self,
        waits: impl Iterator<Item = (&'a Name, Revision, u64)>,
        now_ms: u64,
        duty: fn(Name, Revision) -> Duty,
    ) -> Vec<Duty> {
        let mut over = Vec::new();
        let running = waits.map(|(name, began, length_ms)| {
            let known = self.0.get(name).filter(|(known, _)| *known == began);
            let seen_ms = known.map_or(now_ms, |(_, seen_ms)| *seen_ms);
            if now_ms.saturating_sub(seen_ms) > length_ms {
                over.push(duty(name.clone(), began));
            }
            (name.clone(), (began, seen_ms))
        });
        self.0 = running.collect();
        over
    }
}

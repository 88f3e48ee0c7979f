//! Finds out what is [`Changing`] in an event loop, so that duties can [rest](quorate_duties::rest).
//!
//! Each step compares only the number of the last record and root's state, because quotas and catalogs are read more often than
//! the loop ticks. All else is compared at ticks.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_duties::rest::{AwaitChanging, Changing, SETTLES_AFTER};
use quorate_hosting::{CallTable, Hosts, KeyspaceHost, Step};
use quorate_multiraft::care::ReplicaInfo;
use quorate_multiraft::{RootState, SURVEY_TICKS};
use quorate_raft::{Membership, Term};
use quorate_root::Root;

use crate::loops::due_directory;

/// A change of each of these subjects is also one of those after it.
const NESTED: [Changing; 3] = [Changing::CLUSTER, Changing::SHARDS, Changing::STORAGE];

/// What the loop has last seen of each subject, and the calls that wait for a change.
pub(crate) struct ChangeWatch {
    /// A server has one such call. Each part of a simulated run has its own.
    polls: Vec<(RequestId, Changing)>,
    tick_interval: Duration,
    ticks: u64,
    /// For how much longer each subject of [`NESTED`] counts as changing.
    left: [Duration; NESTED.len()],
    leads_root: bool,
    last_record: u64,
    root_state: RootState,
    has_layout: bool,
    standing: Option<RootStanding>,
    /// Root's replica and the data that is in no shard. Their engines flush and merge without a new record.
    unsharded: [Option<ReplicaInfo>; 2],
}

/// The place of root's replica in its group.
#[derive(PartialEq)]
struct RootStanding {
    leader: Option<NodeId>,
    term: Term,
    /// The newest members, which may not be committed.
    members: Arc<Membership>,
}

pub(crate) fn register(table: &mut CallTable) {
    table.of::<ChangeWatch>().on(|watch, AwaitChanging(known), step| {
        watch.polls.push((step.id, known));
        None
    });
}

impl ChangeWatch {
    pub(crate) fn new(tick_interval: Duration) -> Self {
        ChangeWatch {
            polls: Vec::new(),
            tick_interval,
            ticks: 0,
            left: [SETTLES_AFTER; NESTED.len()],
            leads_root: false,
            last_record: 0,
            root_state: RootState::default(),
            has_layout: false,
            standing: None,
            unsharded: [None, None],
        }
    }

    /// The keyspaces have had a tick.
    pub(crate) fn on_tick(&mut self, keyspaces: &mut Hosts, step: &mut Step<'_>) {
        self.ticks += 1;
        self.left = self.left.map(|it| it.saturating_sub(self.tick_interval));
        let root = step.root();
        self.leads_root = root.is_some_and(|it| it.raft().is_leader());
        let is_in_trouble = root.is_some_and(|it| it.leader().is_none() || it.failure().is_some());
        if is_in_trouble
            | replace(&mut self.standing, root.map(RootStanding::of))
            | replace(&mut self.has_layout, step.cx.host.layout().is_some())
        {
            self.note(Changing::CLUSTER);
        }
        let unsharded =
            [root.map(Root::info), keyspaces.iter().find_map(KeyspaceHost::unsharded_info)];
        let is_unsettled = |it: &Root| {
            it.applied() < it.raft().commit()
                || it.is_receiving_snapshot()
                || it.storage_trouble().is_some()
                || it.awaits_announcement()
        };
        if replace(&mut self.unsharded, unsharded) || root.is_some_and(is_unsettled) {
            self.note(Changing::STORAGE);
        }
        let mut has_news = step.cx.host.take_news_of_leaders();
        keyspaces.shards_mut().for_each(|it| has_news |= it.take_news());
        // A survey may find that an idle shard has been too large for long enough.
        let is_survey = self.ticks.is_multiple_of(SURVEY_TICKS);
        if has_news || (is_survey && due_directory(keyspaces, step).is_some()) {
            self.note(Changing::SHARDS);
        }
    }

    /// Ends a step. Answers the waiting calls whose sets are out of date.
    pub(crate) fn end_step(&mut self, step: &mut Step<'_>) {
        if replace(&mut self.last_record, step.cx.last_record()) {
            self.note(Changing::STORAGE);
        }
        if !self.root_state.is_same(step.cx.host.root()) {
            self.root_state = step.cx.host.root().clone();
            self.note(Changing::CLUSTER);
        }
        let changing = self.changing();
        for (id, _) in self.polls.extract_if(.., |(_, known)| *known != changing) {
            step.answers.give::<AwaitChanging>(id, changing);
        }
    }

    fn note(&mut self, subject: Changing) {
        let nested = NESTED.iter().zip(&mut self.left).skip_while(|it| *it.0 != subject);
        nested.for_each(|(_, left)| *left = SETTLES_AFTER);
    }

    fn changing(&self) -> Changing {
        let time = if self.leads_root { Changing::LEADER_TIME } else { Changing::NOTHING };
        let unsettled = NESTED.iter().zip(self.left).filter(|(_, left)| !left.is_zero());
        unsettled.fold(time, |all, (subject, _)| all | *subject)
    }
}

impl RootStanding {
    fn of(root: &Root) -> Self {
        let raft = root.raft();
        RootStanding {
            leader: root.leader(),
            term: raft.term(),
            members: raft.membership().clone(),
        }
    }
}

/// Stores a value, and returns whether it differs from the last one.
fn replace<T: PartialEq>(last: &mut T, value: T) -> bool {
    std::mem::replace(last, value) != *last
}

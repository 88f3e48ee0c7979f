//! A short schedule for each mutant, on three nodes and three shards. Its times leave room for changes of the message flow.
//!
//! The faults strike the second shard.

use std::time::Duration;

use quorate_core::{Mutants, NodeId};
use quorate_duties::root_calls::Tick;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeRequest;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::Slot;
use quorate_redis_duties::CreateSlots;
use quorate_redis_duties::SplitSlots;
use quorate_redis_duties::hosting::SlotSettings;
use quorate_sim::{Bounds, Clients, Failure, Fault, Plan, Report};

use super::client::{Mishap, Phase};
use super::model::Action::{self, Add, Expiring, Persist, Push, Read};
use super::model::{ACCOUNTS, Key, SESSIONS};
use super::requests::{Form, Request, name};
use super::workload::leader_of;
use super::{Profile, Transactions};
use crate::members;
use crate::slots::scripts::Interpreter;
use crate::testbed::Testbed;

/// A list in each shard, and another list and a session in the second.
const FIRST: Key = 0;
const SECOND: Key = 1;
const THIRD: Key = 2;
const NEIGHBOUR: Key = 4;
const SESSION: Key = SESSIONS.start + 1;

const CREATE_AT: Duration = Duration::from_secs(3);
const BEGIN_AT: Duration = Duration::from_secs(10);
const ISOLATED_FOR: Duration = Duration::from_secs(3);

/// Events, each with its time in milliseconds.
pub struct Scenario(Vec<(u64, Event)>);

#[derive(Clone)]
pub(super) enum Event {
    Create,
    /// A request through a follower's node.
    Send(Request, Option<(Phase, Mishap)>),
    SendToLeader(Request),
    CrashLeader,
    /// The leader is cut off. Its timers are late, so it does not step down.
    IsolateLeader,
    Split,
    /// Root learns of a split.
    Tick,
}

impl Scenario {
    /// Runs it, and checks its history.
    pub fn run(&self, mutants: Mutants) -> Result<Report, Failure> {
        let mut plan = Plan::calm(
            0,
            &Bounds { nodes: 3, safety: BEGIN_AT + 2 * ISOLATED_FOR, ..super::bounds(1, "") },
        );
        plan.mix.network.delay = Duration::from_millis(4)..Duration::from_millis(5);
        plan.mix.network.in_order = true;
        // The first transaction of a shard raises its store's level.
        let mut schedule =
            vec![(CREATE_AT, Event::Create), (2 * CREATE_AT, send(&[Read(FIRST), Read(SECOND)]))];
        schedule.extend(
            self.0.iter().map(|(ms, event)| (BEGIN_AT + Duration::from_millis(*ms), event.clone())),
        );
        let profile = Profile { requests: 0, has_mishaps: false, ..Profile::of(&plan) };
        let workload = Transactions::new(profile, mutants).with_schedule(schedule);
        let outcome = Testbed::new(&plan, 1, LEVEL).simulate(workload, &|config| {
            config.raft.mutants = mutants;
            config.settings.change(|it: &mut SlotSettings| it.evaluator = Some(&Interpreter));
        });
        outcome.result
    }
}

/// The scenarios, each with the mutant that it catches.
pub fn all() -> Vec<(&'static str, Scenario)> {
    use Event::{CrashLeader, IsolateLeader, Send, SendToLeader, Split};
    let both = || plain(&[Push(FIRST, 1), Push(SECOND, 1)]);
    let one = || plain(&[Push(SECOND, 2)]);
    let push = |ms| (ms, Send(one(), None));
    let late_commit = || (0, delayed(both(), Phase::Commit, 3_000));
    let late_decision = delayed(both(), Phase::Decide, 2_500);
    let lost_reply = Send(both(), Some((Phase::Decide, Mishap::LostReply)));
    let read = SendToLeader(Request { form: Form::Coordinated, ..plain(&[Read(SECOND)]) });
    let round = Send(script(&[Read(NEIGHBOUR), Push(SECOND, 2)]), None);
    let extension =
        delayed(script(&[Read(FIRST), Read(NEIGHBOUR), Push(SECOND, 1)]), Phase::Run, 500);
    let transfer = [Add(ACCOUNTS.start, -1), Add(ACCOUNTS.start + 1, 1)];
    let watched = delayed(Request { form: Form::Watched, ..plain(&transfer) }, Phase::Lock, 800);
    let expiry = vec![
        (0, send(&[Expiring { key: SESSION, value: 1, ttl_ms: 400 }])),
        (100, delayed(plain(&[Persist(SESSION), Push(THIRD, 1)]), Phase::Decide, 900)),
        push(700),
    ];
    let reads = script(&[Read(FIRST), Read(SECOND), Read(NEIGHBOUR)]);
    let stale = Send(reads, Some((Phase::Lock, Mishap::StaleReplicas)));
    // The client leaves after its request has last come back, and just before the lock ends.
    let abandoned =
        |request| vec![(0, delayed(both(), Phase::Run, 1_550)), (300, leaving(request, 1_250))];
    let all = [
        ("reads_past_locks", vec![late_commit(), (300, send(&[Read(SECOND)]))]),
        ("writes_past_locks", vec![late_commit(), push(300)]),
        ("runs_scripts_past_locks", vec![late_commit(), (300, round)]),
        ("forgets_logged_locks", vec![late_commit(), push(300), (400, CrashLeader)]),
        ("grants_before_earlier_writes", vec![(0, SendToLeader(one())), (1, SendToLeader(both()))]),
        ("reads_without_confirming", vec![(0, IsolateLeader), push(2_000), (2_700, read)]),
        ("extends_a_lock_to_used_keys", vec![(0, extension), push(200)]),
        (
            "ignores_watches_across_shards",
            vec![(0, watched), (300, send(&[Add(ACCOUNTS.start, -1), Add(ACCOUNTS.start + 2, 1)]))],
        ),
        ("splits_under_locks", vec![late_commit(), (200, Split), (5_000, Event::Tick)]),
        ("removes_locked_keys", expiry),
        (
            "binds_no_entry_to_its_term",
            vec![(0, IsolateLeader), (2_000, late_decision), (2_700, SendToLeader(one()))],
        ),
        ("presumes_a_lost_decision_aborted", vec![(0, lost_reply)]),
        ("forgets_before_all_have_committed", vec![late_commit()]),
        ("trusts_predictions", vec![push(0), (700, stale)]),
        ("recovers_without_asking", vec![late_commit()]),
        ("runs_a_request_after_a_long_lock", abandoned(one())),
        ("runs_an_abandoned_transaction", abandoned(plain(&[Push(SECOND, 2), Push(THIRD, 2)]))),
        ("routes_an_abandoned_request", vec![(0, IsolateLeader), (10, leaving(one(), 100))]),
    ];
    all.map(|(mutant, events)| (mutant, Scenario(events))).into()
}

pub(super) fn play(event: Event, workload: &mut Transactions, clients: &mut Clients<'_, Node>) {
    let slot = Slot::of(&name(SECOND));
    let node = leader_of(slot, &clients.cluster()).unwrap_or(NodeId(1));
    let body = match event {
        Event::Send(request, mishap) => {
            return workload.send(NodeId(node.0 % 3 + 1), request, mishap, clients);
        }
        Event::SendToLeader(request) => return workload.send(node, request, None, clients),
        Event::CrashLeader => {
            return clients.inflict(Fault::Crash { node, down: ISOLATED_FOR, mid_write: false });
        }
        Event::IsolateLeader => {
            clients.inflict(Fault::ClockJump { node, is_ahead: false, by: ISOLATED_FOR });
            return clients.inflict(Fault::Partition { side: vec![node], lasts: ISOLATED_FOR });
        }
        Event::Tick => Tick.into(),
        Event::Create => CreateSlots { shards: 3, replicas: 3 }.into(),
        Event::Split => SplitSlots {
            group: members::directory(&clients.cluster()).shards()[1].group(),
            at: Some(slot),
        }
        .into(),
    };
    clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
}

fn plain(actions: &[Action]) -> Request {
    Request { actions: actions.to_vec(), form: Form::Plain }
}

/// A script that does not declare its last key.
fn script(actions: &[Action]) -> Request {
    Request { form: Form::Script { declared: actions.len() - 1, is_slow: false }, ..plain(actions) }
}

fn send(actions: &[Action]) -> Event {
    Event::Send(plain(actions), None)
}

fn leaving(request: Request, ms: u64) -> Event {
    Event::Send(request, Some((Phase::Lock, Mishap::Departure(Duration::from_millis(ms)))))
}

fn delayed(request: Request, phase: Phase, ms: u64) -> Event {
    Event::Send(request, Some((phase, Mishap::Delay(Duration::from_millis(ms)))))
}

//! Tasks and sagas, at times that the tests choose.

mod managed;
mod random;
mod transfer;
mod workflows;

use bytes::Bytes;
use quorate_engine::{AnyEngine, View};
use quorate_redis::command::{Expiry, UnixMillis};
use quorate_redis::cross_shard::{Record, TransactionId, WriteSet};
use quorate_redis::database::Database;
use quorate_redis::dump::{Dump, Existing};
use quorate_redis::eviction::{Eviction, Policy};
use quorate_redis::store::eviction::Evictor;
use quorate_redis::task::{
    Action, BACKOFF_MS_MAX, Claimed, Cron, Info, OVERDUE_MAX, PAYLOAD_BYTES_MAX, Plan, Rank,
    Schedule, Start, State, Task, TaskRefusal,
};
use quorate_redis::{Command, Refusal, Reply, SlotRange, Store, wire};

const KEY: Bytes = Bytes::from_static(b"queue");
const ID: Bytes = Bytes::from_static(b"task");
const LEASE_MS: u32 = 100;
const DAY_MS: u64 = 86_400_000;

/// A store, and the time of its next command.
struct Shard {
    store: Store,
    now: UnixMillis,
}

impl Shard {
    fn new() -> Self {
        Shard { store: Store::in_memory(), now: UnixMillis(DAY_MS) }
    }

    /// One that has the task [`ID`].
    fn with(plan: Plan) -> Self {
        let mut shard = Shard::new();
        shard.add(ID, Start::In(0), plan);
        shard
    }

    /// The command and its reply pass the wire.
    fn ask(&mut self, command: impl Into<Command>) -> Reply {
        let command = wire::decode_command(wire::encode_command(&command.into())).unwrap();
        let reply = self.store.apply(self.now, command).unwrap();
        wire::decode_reply(wire::encode_reply(&reply)).unwrap()
    }

    fn pass(&mut self, ms: u64) -> &mut Self {
        self.now = self.now.after(ms);
        self
    }

    fn add(&mut self, id: Bytes, start: Start, plan: Plan) -> Reply {
        self.ask(Task::Add { key: KEY, id, payload: "payload".into(), start, plan })
    }

    fn claim(&mut self) -> Option<Claimed> {
        Claimed::from_reply(&self.ask(Task::Claim { key: KEY, lease_ms: LEASE_MS }))
    }

    fn done(&mut self, claim: &Claimed) -> Result<State, TaskRefusal> {
        let (id, token, result) = (claim.id.clone(), claim.token, claim.step.clone());
        state(&self.ask(Task::Done { key: KEY, id, token, result }))
    }

    fn fail(&mut self, claim: &Claimed, is_final: bool) -> Result<State, TaskRefusal> {
        let (id, token, reason) = (claim.id.clone(), claim.token, "why".into());
        state(&self.ask(Task::Fail { key: KEY, id, token, is_final, reason }))
    }

    fn cancel(&mut self) -> Result<State, TaskRefusal> {
        state(&self.ask(Task::Cancel { key: KEY, id: ID }))
    }

    fn info(&mut self, id: Bytes) -> Option<Info> {
        Info::from_reply(&self.ask(Task::Info { key: KEY, id }))
    }

    /// All tasks in a state, from pages of two.
    fn list(&mut self, state: State) -> Vec<Info> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let reply = self.ask(Task::List { key: KEY, state, after, count: 2 });
            let Reply::List(page) = &reply else { panic!("{reply:?}") };
            let [Reply::Value(cursor), Reply::List(tasks)] = &page[..] else { panic!("{page:?}") };
            all.extend(tasks.iter().map(|task| Info::from_reply(task).unwrap()));
            after = Rank::parse(cursor);
            if cursor.is_empty() {
                return all;
            }
        }
    }

    /// The tasks among some ids, which must be all. Their descriptions, the lists and the counts agree.
    fn tasks(&mut self, ids: impl Iterator<Item = Bytes>) -> Vec<Info> {
        let tasks: Vec<_> = ids.filter_map(|id| self.info(id)).collect();
        let counts = State::ALL.map(|state| {
            let mut listed = self.list(state);
            listed.sort_by_key(|info| info.id.clone());
            let described = tasks.iter().filter(|info| info.state == state);
            assert!(described.map(|it| Info { contents: None, ..it.clone() }).eq(listed.clone()));
            Reply::Integer(listed.len() as i64)
        });
        assert_eq!(self.ask(Task::Count { key: KEY }), Reply::List(counts.into()));
        tasks
    }

    /// Does each step that is due, and returns their actions and names.
    fn work(&mut self) -> String {
        let mut steps = Vec::new();
        while let Some(claim) = self.claim() {
            steps.push(format!("{} {}", claim.action.name(), claim.step.escape_ascii()));
            self.done(&claim).unwrap();
        }
        steps.join(", ")
    }

    /// Does what a leader does.
    fn sweep(&mut self) {
        while self.store.may_need_sweeps(self.now) {
            for sweep in self.store.due_sweeps(self.now) {
                assert_eq!(self.ask(sweep), Reply::Done);
            }
            self.ask(Command::Tick);
        }
    }

    /// Goes on with a copy, as after a split, a snapshot or a restore.
    fn move_to_a_copy(&mut self) {
        let mut copy = Store::open(AnyEngine::in_memory()).unwrap();
        let mut writer = copy.import().unwrap();
        let mut reader = self.store.copy(&[SlotRange::ALL], (0, b""), 1 << 16).unwrap();
        while let Some(chunk) = reader.read().unwrap() {
            writer.add(&chunk).unwrap();
        }
        copy.adopt(writer).unwrap();
        self.store = copy;
    }

    /// Exports the queue, and imports it into a new store.
    fn move_by_a_dump(&mut self) {
        let dump = self.ask(Dump::Whole { key: KEY });
        self.store = Store::in_memory();
        if let Reply::Value(payload) = dump {
            let (expiry, existing) = (Expiry::Never, Existing::Refuse);
            assert_eq!(
                self.ask(Dump::Restore { key: KEY, payload, expiry, existing }),
                Reply::Done
            );
        }
    }

    fn digest(&mut self) -> u64 {
        self.store.commit();
        self.store.prepare_digest()().unwrap()
    }

    /// Whether the engine has only the store's own record, and the counts of slots.
    fn holds_nothing(mut self) -> bool {
        self.store.commit();
        self.store.into_engine().scan(..).all(|record| record.unwrap().0.len() <= 4)
    }
}

fn state(reply: &Reply) -> Result<State, TaskRefusal> {
    match reply {
        Reply::Refused(Refusal::Task(refusal)) => Err(*refusal),
        reply => Ok(State::from_reply(reply).unwrap()),
    }
}

fn tries(tries: u32) -> Plan {
    Plan { tries, backoff_ms: 0, ..Plan::default() }
}

fn saga() -> Plan {
    Plan { steps: ["a", "b", "c"].map(Bytes::from).into(), ..tries(1) }
}

fn every(ms: u64) -> Plan {
    Plan { schedule: Some(Schedule::Every(ms)), ..tries(1) }
}

#[test]
fn a_stale_token_is_refused_with_its_cause_and_changes_nothing() {
    let mut shard = Shard::with(tries(2));
    let first = shard.claim().unwrap();
    shard.pass(50).ask(Task::Extend { key: KEY, id: ID, token: first.token, lease_ms: 1 });
    assert_eq!(shard.pass(49).claim(), None, "an extension never shortens a lease");
    let before = shard.digest();
    assert_eq!(shard.pass(1).done(&first), Err(TaskRefusal::LeaseEnded));
    assert_eq!(shard.digest(), before);
    let second = shard.claim().unwrap();
    assert!(second.token > first.token && (second.tries, second.due) == (2, first.due));
    assert_eq!(shard.fail(&first, true), Err(TaskRefusal::OtherToken));
    assert_eq!(shard.done(&second), Ok(State::Done));
    assert_eq!(shard.done(&second), Err(TaskRefusal::Repeated(State::Done)));
    shard.ask(Command::Delete { keys: vec![KEY] });
    assert_eq!(shard.done(&second), Err(TaskRefusal::TaskGone));
    shard.add(ID, Start::In(0), tries(1));
    assert!(shard.claim().unwrap().token > second.token);
}

#[test]
fn the_backoff_doubles_up_to_its_cap_and_a_dead_task_waits_for_an_operator() {
    let mut shard = Shard::with(Plan { backoff_ms: 1_000_000, ..tries(5) });
    for pause in [1_000_000, 2_000_000, BACKOFF_MS_MAX, BACKOFF_MS_MAX] {
        let claim = shard.claim().unwrap();
        assert_eq!(shard.fail(&claim, false), Ok(State::Waiting));
        assert_eq!(shard.pass(pause - 1).claim(), None);
        shard.pass(1);
    }
    shard.claim().unwrap();
    assert_eq!(
        shard.pass(9 * DAY_MS).list(State::Dead)[0].reason,
        Some("the lease has ended".into())
    );
    assert_eq!(shard.add(ID, Start::In(0), tries(1)), Reply::Integer(0));
    assert_eq!(state(&shard.ask(Task::Retry { key: KEY, id: ID })), Ok(State::Waiting));
    assert_eq!(shard.claim().unwrap().tries, 1);
}

#[test]
fn a_saga_undoes_the_step_with_an_unknown_outcome_and_then_the_earlier_ones() {
    let mut shard = Shard::with(saga());
    let first = shard.claim().unwrap();
    shard.done(&first).unwrap();
    assert_eq!(shard.claim().unwrap().results, [("a".into(), "a".into())]);
    let undo = shard.pass(LEASE_MS.into()).claim().unwrap();
    assert_eq!((undo.action, &undo.step[..], undo.results.len()), (Action::Undo, &b"b"[..], 1));
    assert_eq!(shard.fail(&undo, false), Ok(State::Stuck));
    assert_eq!(shard.pass(9 * DAY_MS).work(), "");
    shard.ask(Task::Retry { key: KEY, id: ID });
    assert_eq!(shard.work(), "undo b, undo a");
    assert_eq!(shard.cancel(), Err(TaskRefusal::NotCancellable(State::Undone)));
}

#[test]
fn a_cancelled_saga_undoes_exactly_the_steps_that_have_begun() {
    assert_eq!(Shard::with(saga()).cancel(), Ok(State::Cancelled));
    for (is_second_claimed, undone) in [(false, "undo a"), (true, "undo b, undo a")] {
        let mut shard = Shard::with(Plan { schedule: Some(Schedule::Every(1)), ..saga() });
        let first = shard.claim().unwrap();
        shard.done(&first).unwrap();
        let second = is_second_claimed.then(|| shard.claim().unwrap());
        assert_eq!(
            shard.cancel(),
            Ok(if is_second_claimed { State::Running } else { State::Waiting })
        );
        assert!(second.is_none_or(|claim| shard.claim().is_none() && shard.done(&claim).is_ok()));
        assert_eq!(shard.pass(10).work(), undone);
        assert_eq!(shard.info(ID).unwrap().state, State::Undone);
    }
}

#[test]
fn missed_periods_become_one_run_and_a_failed_one_does_not_end_the_schedule() {
    let hourly =
        Plan { schedule: Some(Schedule::Cron(Cron::parse(b"@hourly").unwrap())), ..tries(1) };
    let (hour, at) = (DAY_MS / 24, |hours| UnixMillis(DAY_MS + hours * DAY_MS / 24));
    for plan in [every(hour), hourly] {
        let mut shard = Shard::with(plan);
        assert_eq!(shard.work(), "do ");
        assert_eq!(shard.pass(hour - 1).claim(), None);
        let late = shard.pass(5 * hour).claim().unwrap();
        assert_eq!((late.due, shard.pass(1).fail(&late, true)), (at(5), Ok(State::Waiting)));
        assert_eq!(shard.claim().unwrap().due, at(6), "it has begun during the run before");
        let info = shard.pass(LEASE_MS.into()).info(ID).unwrap();
        assert_eq!((info.runs, info.failed_runs, info.until), (3, 2, Some(at(7))));
    }
}

#[test]
fn a_queue_that_nobody_touches_gives_its_space_back_in_any_database() {
    let mut shard = Shard::with(Plan { keep_ms: 500, ..saga() });
    assert_eq!(shard.work(), "do a, do b, do c");
    assert_eq!(shard.pass(499).add(ID, Start::In(0), saga()), Reply::Integer(0));
    shard.ask(Command::Copy { from: KEY, to: "copy".into(), replace: false });
    shard.ask(Command::Rename { from: "copy".into(), to: "other".into(), only_if_missing: false });
    shard.ask(Command::Move { key: KEY, database: Database::new(3).unwrap() });
    shard.move_to_a_copy();
    shard.sweep();
    assert_eq!(shard.store.keys(), 2);
    shard.pass(1).sweep();
    assert!(shard.holds_nothing());
}

#[test]
fn many_ended_leases_are_stored_in_bounded_steps() {
    let mut shard = Shard::new();
    for number in 0..=OVERDUE_MAX {
        let (id, start) = (number.to_string().into(), Start::In(0));
        let add = Task::Add { key: KEY, id, payload: Bytes::new(), start, plan: tries(1) };
        for command in [add, Task::Claim { key: KEY, lease_ms: 1 }] {
            shard.store.apply(shard.now, command.into()).unwrap();
        }
    }
    let count = Task::Count { key: KEY };
    assert_eq!(shard.pass(1).ask(count.clone()), Reply::Refused(TaskRefusal::Overdue.into()));
    assert_eq!(shard.claim(), None);
    assert!(matches!(shard.ask(Task::Await { key: KEY }), Reply::List(_)), "some are left");
    let counts = State::ALL.map(|it| if it == State::Dead { OVERDUE_MAX as i64 + 1 } else { 0 });
    assert_eq!(shard.ask(count), Reply::List(counts.map(Reply::Integer).into()));
}

#[test]
fn forgotten_tasks_are_never_counted() {
    let mut shard = Shard::new();
    for number in 0..2 * (OVERDUE_MAX + 1) {
        let (id, start) = (Bytes::from(number.to_string()), Start::In(0));
        let plan = Plan {
            keep_ms: 1 + number.min(OVERDUE_MAX + 2).saturating_sub(OVERDUE_MAX) as u64,
            ..tries(1)
        };
        let add = Task::Add { key: KEY, id: id.clone(), payload: Bytes::new(), start, plan };
        for command in [add, Task::Cancel { key: KEY, id }] {
            shard.store.apply(shard.now, command.into()).unwrap();
        }
    }
    let count = Task::Count { key: KEY };
    assert_eq!(shard.pass(1).ask(count.clone()), Reply::Refused(TaskRefusal::Overdue.into()));
    let counts = State::ALL.map(|it| if it == State::Cancelled { OVERDUE_MAX as i64 } else { 0 });
    assert_eq!(shard.pass(1).ask(count), Reply::List(counts.map(Reply::Integer).into()));
}

#[test]
fn tasks_come_back_from_the_future_with_their_shard() {
    let mut shard = Shard::with(every(1000));
    let (now, future) = (shard.now, shard.pass(365 * DAY_MS).now);
    shard.work();
    shard.add("leased".into(), Start::In(0), tries(2));
    shard.claim().unwrap();
    shard.add("delayed".into(), Start::In(500), tries(1));
    shard.add("fixed".into(), Start::At(now.after(700)), tries(1));
    shard.store.rewind(future, now).unwrap();
    shard.now = now;
    assert!(matches!(shard.ask(Task::Await { key: KEY }), Reply::List(_)));
    assert_eq!(shard.claim(), None);
    shard.sweep();
    for (pause, id) in [(100, "leased"), (400, "delayed"), (200, "fixed"), (300, "task")] {
        assert_eq!(shard.pass(pause - 1).claim(), None, "before {id}");
        let claim = shard.pass(1).claim().unwrap();
        assert_eq!(claim.id, id);
        shard.done(&claim).unwrap();
    }
}

#[test]
fn a_read_of_an_ended_lease_waits_for_the_log() {
    let mut shard = Shard::with(tries(1));
    shard.claim().unwrap();
    let info = Task::Info { key: KEY, id: ID }.into();
    let waits = |ms| shard.store.may_see_expiry(shard.now.after(ms), &info);
    assert!(!waits(99) && waits(100));
}

#[test]
fn tokens_go_on_rising_in_a_store_with_a_lower_counter() {
    let mut shard = Shard::with(tries(2));
    shard.store.skip_tokens(1_000_000);
    let first = shard.claim().unwrap();
    shard.move_by_a_dump();
    assert_eq!(shard.fail(&first, false), Ok(State::Waiting));
    assert!(shard.claim().unwrap().token > first.token);
}

#[test]
fn a_prepared_claim_keeps_its_token() {
    let mut shard = Shard::with(tries(1));
    let mut fork = shard.store.fork(shard.now, false);
    let reply = fork.run(&[Task::Claim { key: KEY, lease_ms: LEASE_MS }.into()], None).unwrap();
    let last = WriteSet { id: TransactionId(1), ..fork.write_set(0) };
    shard.pass(5).ask(Command::Copy { from: KEY, to: "copy".into(), replace: false });
    let decision = Record::Decide { last, peers: Vec::new() };
    shard.store.apply_record(shard.now, shard.now, decision).unwrap();
    let Reply::List(replies) = reply else { panic!("{reply:?}") };
    assert_eq!(shard.done(&Claimed::from_reply(&replies[0]).unwrap()), Ok(State::Done));
}

#[test]
fn a_full_store_evicts_no_queue_and_lets_workers_drain_it() {
    let mut shard = Shard::new();
    let mut evictor = Evictor::new(shard.now);
    let (bytes_max, policy) = (Some(2000), Some(Policy::AllKeysLru));
    let mut ask = |command| evictor.carry_out(&mut shard.store, shard.now, command).unwrap();
    ask(Eviction::Configure { bytes_max, policy }.into());
    let add = |number: usize| {
        let (id, plan) = (number.to_string().into(), Plan { keep_ms: 0, ..tries(1) });
        Command::from(Task::Add { key: KEY, id, payload: KEY, start: Start::In(0), plan })
    };
    let added = (0..100).take_while(|number| ask(add(*number)) == Reply::Integer(1)).count();
    assert_eq!(ask(add(100)), Reply::Refused(Refusal::OutOfMemory));
    for _ in 0..added {
        let claim = ask(Task::Claim { key: KEY, lease_ms: LEASE_MS }.into());
        let Claimed { id, token, .. } = Claimed::from_reply(&claim).unwrap();
        assert_eq!(
            state(&ask(Task::Done { key: KEY, id, token, result: KEY }.into())),
            Ok(State::Done)
        );
    }
    assert_eq!(shard.store.usage().used_bytes, 0);
}

#[test]
fn the_results_of_a_saga_have_a_limit_together() {
    let steps = (0..9).map(|step: u8| step.to_string().into()).collect();
    let mut shard = Shard::with(Plan { steps, ..tries(1) });
    for step in 0..9 {
        let (claim, result) = (shard.claim().unwrap(), vec![0; PAYLOAD_BYTES_MAX].into());
        let done = Task::Done { key: KEY, id: ID, token: claim.token, result };
        let reply = shard.store.apply(shard.now, done.into()).unwrap();
        assert_eq!(state(&reply).err(), (step == 8).then_some(TaskRefusal::ResultsTooLong));
    }
    assert_eq!(shard.info(ID).unwrap().state, State::Running);
}

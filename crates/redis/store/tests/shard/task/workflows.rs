//! Steps that wait, steps with rules of their own, and undos that never give up.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_redis::StoreLevel;
use quorate_redis::task::{
    Awaited, STEP_QUEUES_MAX, StepRules, UNDO_BACKOFF_MS_MAX, Wait, Workflow,
};

use super::*;

const WORK: StepRules = StepRules { tries: None, queue: Bytes::new(), wait: None };

fn wait(awaited: Awaited, ms: u64) -> StepRules {
    StepRules { wait: Some(Wait { awaited, end: Start::In(ms) }), ..WORK }
}

fn in_queue(name: impl Into<Bytes>) -> StepRules {
    StepRules { queue: name.into(), ..WORK }
}

/// A saga with the steps `a`, `b` and `c`, whose undos never give up.
fn define(id: Bytes, plan: Plan, steps: [StepRules; 3]) -> Task {
    let workflow = Workflow { steps: steps.into(), jitter_percent: 0, has_endless_undos: true };
    let (payload, start, options) = (Bytes::new(), Start::In(0), Box::default());
    Task::Define {
        key: KEY,
        id,
        payload,
        start,
        plan: Plan { steps: saga().steps, ..plan },
        options,
        workflow,
    }
}

impl Shard {
    fn with_steps(plan: Plan, steps: [StepRules; 3]) -> Self {
        let mut shard = Shard::new();
        assert_eq!(shard.ask(define(ID, plan, steps)), Reply::Integer(1));
        shard
    }

    fn signal(&mut self, name: &'static str, data: &'static str) -> Reply {
        self.ask(Task::Signal { key: KEY, id: ID, name: name.into(), data: data.into() })
    }

    fn claim_in(&mut self, queue: &'static str) -> Option<Claimed> {
        let is_woken =
            self.ask(Task::AwaitStep { key: KEY, queue: queue.into() }) != Reply::Missing;
        let claim = Task::ClaimStep {
            key: KEY,
            lease_ms: LEASE_MS,
            is_tentative: false,
            queue: queue.into(),
        };
        let claim = Claimed::from_reply(&self.ask(claim));
        let is_woken_again =
            self.ask(Task::AwaitStep { key: KEY, queue: queue.into() }) != Reply::Missing;
        assert!(if claim.is_some() { is_woken } else { !is_woken_again }, "workers sleep or spin");
        claim
    }

    fn release(&mut self, claim: &Claimed, ms: u64) -> Result<State, TaskRefusal> {
        state(&self.ask(Task::Release {
            key: KEY,
            id: claim.id.clone(),
            token: claim.token,
            next: Start::In(ms),
        }))
    }

    fn state(&mut self) -> State {
        self.info(ID).unwrap().state
    }

    /// Fails the next try, and lets its pause pass. Returns the pause.
    fn fail_next(&mut self) -> u64 {
        let claim = self.claim().unwrap();
        self.fail(&claim, false).unwrap();
        let pause = self.info(ID).unwrap().until.unwrap().0 - self.now.0;
        self.pass(pause);
        pause
    }

    fn failing_undos(&mut self) -> usize {
        let Reply::List(page) = self.ask(Task::ListFailing { key: KEY, after: None, count: 9 })
        else {
            panic!("no page")
        };
        let Reply::List(tasks) = &page[1] else { panic!("{page:?}") };
        let figures = self.store.queue_figures(self.now, 1);
        assert_eq!(figures.first().map_or(0, |it| it.2.failing_undos), tasks.len() as u64);
        tasks.len()
    }
}

#[test]
fn a_timer_ends_at_its_time_and_is_not_undone() {
    let mut shard = Shard::with_steps(tries(1), [WORK, wait(Awaited::Time, 500), WORK]);
    assert_eq!(shard.work(), "do a");
    assert_eq!(shard.pass(499).claim_in(""), None);
    let last = shard.pass(1).claim_in("").unwrap();
    assert_eq!(last.results, [("a".into(), "a".into()), ("b".into(), "".into())]);
    shard.fail(&last, true).unwrap();
    assert_eq!((shard.work(), shard.state()), ("undo c, undo a".into(), State::Undone));
}

#[test]
fn a_signal_is_kept_until_its_step_and_counts_once() {
    let mut shard =
        Shard::with_steps(tries(1), [WORK, wait(Awaited::Signal, 500), wait(Awaited::Signal, 500)]);
    assert_eq!(shard.signal("a", ""), Reply::Refused(TaskRefusal::NoSuchSignal.into()));
    assert_eq!(
        [shard.signal("c", "early"), shard.signal("c", "other")],
        [1, 0].map(Reply::Integer)
    );
    shard.move_by_a_dump();
    assert_eq!((shard.work(), shard.pass(499).state()), ("do a".into(), State::Waiting));
    assert_eq!(shard.signal("b", "in time"), Reply::Integer(1));
    let contents = shard.info(ID).unwrap().contents.unwrap();
    assert_eq!(
        (&contents.results[1].1, contents.result),
        (&"in time".into(), Some("early".into()))
    );
    assert_eq!((shard.state(), shard.signal("b", "")), (State::Done, Reply::Integer(0)));
    shard.pass(DAY_MS).sweep();
    assert!(shard.holds_nothing());
}

#[test]
fn a_time_out_undoes_the_saga_unless_the_signal_is_optional() {
    for (awaited, rest) in [(Awaited::Signal, "undo a"), (Awaited::OptionalSignal, "do c")] {
        let mut shard = Shard::with_steps(tries(1), [WORK, wait(awaited, 500), WORK]);
        shard.work();
        assert_eq!(
            shard.pass(500).signal("b", ""),
            Reply::Refused(TaskRefusal::SignalTooLate.into())
        );
        assert_eq!(shard.work(), rest);
    }
}

#[test]
fn an_undo_outlasts_a_day_of_failures_and_is_reported_meanwhile() {
    let mut shard =
        Shard::with_steps(Plan::default(), [StepRules { tries: Some(2), ..WORK }, WORK, WORK]);
    let end = shard.now.after(DAY_MS);
    assert_eq!([(); 3].map(|()| shard.fail_next()), [1000, 0, 1000], "the step has its own tries");
    for failures in 1..10 {
        assert_eq!(shard.failing_undos(), 0, "after {failures}");
        shard.fail_next();
    }
    while shard.now < end {
        assert_eq!((shard.failing_undos(), shard.fail_next()), (1, UNDO_BACKOFF_MS_MAX));
    }
    shard.move_by_a_dump();
    assert_eq!(
        (shard.cancel(), shard.failing_undos()),
        (Ok(State::Waiting), 1),
        "a cancellation gives no undo up"
    );
    assert_eq!(
        (shard.work(), shard.state(), shard.failing_undos()),
        ("undo a".into(), State::Undone, 0)
    );
}

#[test]
fn an_operator_resumes_or_gives_up_an_undo() {
    let mut shard = Shard::with_steps(tries(1), [WORK; 3]);
    let retry_all = Task::RetryFailed { key: KEY, count: 9 };
    let one_retried = Reply::List(vec![Reply::Integer(1), Reply::Integer(0)]);
    let pauses = [(); 11].map(|()| shard.fail_next());
    assert_eq!(pauses[..4], [0, 1, 2, 4], "even without a backoff, an endless undo slows down");
    let running = shard.claim().unwrap();
    assert_eq!((shard.ask(retry_all.clone()), shard.failing_undos()), (one_retried.clone(), 0));
    assert_eq!(
        shard.fail(&running, true),
        Ok(State::Stuck),
        "the lease goes on, and FINAL is final"
    );
    assert_eq!((shard.ask(retry_all), shard.state()), (one_retried, State::Waiting));
    assert_eq!([(); 10].map(|()| shard.fail_next()), pauses[1..]);
    assert_eq!(state(&shard.ask(Task::GiveUp { key: KEY, id: ID })), Ok(State::Cancelled));
    assert_eq!((shard.failing_undos(), shard.work()), (0, String::new()));
}

#[test]
fn a_worker_sets_the_next_try_or_gives_its_task_back() {
    let mut shard = Shard::with(Plan { tries: 2, ..saga() });
    let first = shard.claim().unwrap();
    assert_eq!(shard.release(&first, 50), Ok(State::Waiting));
    assert_eq!(shard.release(&first, 50), Err(TaskRefusal::Repeated(State::Waiting)));
    assert_eq!(shard.pass(49).claim(), None);
    let Claimed { id, token, tries, .. } = shard.pass(1).claim().unwrap();
    assert_eq!(tries, 1);
    shard.ask(Task::Postpone {
        key: KEY,
        id,
        token,
        next: Start::At(shard.now.after(70)),
        reason: Bytes::new(),
    });
    assert_eq!((shard.pass(69).claim(), shard.pass(1).claim().unwrap().tries), (None, 2));

    let mut shard = Shard::with(saga());
    let only = shard.claim().unwrap();
    shard.release(&only, 50).unwrap();
    shard.cancel().unwrap();
    assert_eq!(shard.work(), "undo a", "the step may have happened");

    let mut shard = Shard::with(Plan { tries: 2, ..saga() });
    assert_eq!([(); 2].map(|()| shard.fail_next()), [0; 2]);
    let undo = shard.claim().unwrap();
    shard.release(&undo, 0).unwrap();
    assert_eq!((shard.fail_next(), shard.failing_undos()), (0, 0), "one failure is no long one");
}

#[test]
fn jitter_spreads_the_pauses_within_its_share() {
    let mut task = define(ID, Plan { tries: 99, backoff_ms: BACKOFF_MS_MAX, ..saga() }, [WORK; 3]);
    let Task::Define { workflow, .. } = &mut task else { unreachable!() };
    workflow.jitter_percent = 40;
    let mut shard = Shard::new();
    shard.ask(task);
    let percents = Vec::from_iter((0..98).map(|_| shard.fail_next() * 100 / BACKOFF_MS_MAX));
    assert!(
        (60..65).contains(percents.iter().min().unwrap())
            && (95..=100).contains(percents.iter().max().unwrap())
    );
}

#[test]
fn a_step_and_its_undo_go_only_to_their_step_queue() {
    let mut shard = Shard::with_steps(tries(1), [WORK, in_queue("pay"), WORK]);
    assert_eq!((shard.claim_in("pay"), shard.work()), (None, "do a".into()));
    assert_eq!(shard.claim_in("other"), None);
    assert_eq!(shard.claim_in("pay").unwrap().step, "b");
    assert_eq!(shard.pass(LEASE_MS.into()).work(), "");
    assert_eq!(shard.claim_in("pay").unwrap().action, Action::Undo);
    for number in 1..=STEP_QUEUES_MAX {
        let added = shard.ask(define(
            number.to_string().into(),
            tries(1),
            [in_queue(number.to_string()), WORK, WORK],
        ));
        assert_eq!(
            added == Reply::Refused(TaskRefusal::TooManyStepQueues.into()),
            number == STEP_QUEUES_MAX
        );
    }
}

#[test]
fn a_periodic_saga_waits_in_each_period_and_its_results_do_not_add_up() {
    let mut shard = Shard::with_steps(every(1000), [WORK, wait(Awaited::Time, 300), WORK]);
    for _ in 0..3 {
        assert_eq!(
            [shard.work(), shard.pass(300).work(), shard.pass(699).work()],
            ["do a", "do c", ""]
        );
        shard.pass(1);
    }
    for steps in [[wait(Awaited::Time, 1), WORK, WORK], [WORK, wait(Awaited::Signal, 1), WORK]] {
        assert_eq!(
            shard.ask(define("other".into(), every(9), steps)),
            Reply::Refused(TaskRefusal::BeyondLimit.into())
        );
    }
}

#[test]
fn below_its_level_only_a_saga_without_rules_is_added_and_no_workflow_is_restored() {
    for (steps, level) in
        [([WORK; 3], StoreLevel::Packed), ([in_queue("pay"), WORK, WORK], StoreLevel::Unbounded)]
    {
        let mut command = Command::Batch(vec![define(ID, tries(1), steps).into()]);
        command.adapt_to(StoreLevel::Managed);
        assert_eq!(command.level(), level);
    }
    let mut shard = Shard::with_steps(tries(1), [WORK; 3]);
    shard.add("a plain task comes first".into(), Start::In(0), tries(1));
    shard.ask(Task::Configure {
        key: KEY,
        settings: vec![quorate_redis::task::Setting::Paused(true)],
    });
    let Reply::Value(payload) = shard.ask(Dump::Whole { key: KEY }) else { panic!("no queue") };
    let restore = Command::from(Dump::Restore {
        key: KEY,
        payload,
        expiry: Expiry::Keep,
        existing: Existing::Refuse,
    });
    assert!(
        restore.restores_too_early(StoreLevel::Managed)
            && !restore.restores_too_early(StoreLevel::Unbounded)
    );
}

/// One random command, as a kind and two small numbers.
fn act(shard: &mut Shard, claims: &mut Vec<Claimed>, (kind, one, other): (u8, u8, u8)) -> String {
    let (id, ms) = (Bytes::from(vec![one % 3]), u64::from(other));
    let rules = |number: u8| match number % 6 {
        0 => wait(Awaited::Time, ms),
        1 => wait(Awaited::Signal, ms),
        2 => wait(Awaited::OptionalSignal, ms),
        3 => in_queue("pay"),
        _ => WORK,
    };
    let plan = Plan { keep_ms: ms, ..tries(2) };
    let reply = match (kind, claims.last()) {
        (0 | 1, _) => shard.ask(define(id, plan, [one / 3, other, other / 6].map(rules))),
        (2 | 3, _) => shard.ask(Task::Signal {
            key: KEY,
            id,
            name: vec![b'a' + other % 3].into(),
            data: "data".into(),
        }),
        (4, _) => shard.ask(Task::Cancel { key: KEY, id }),
        (5 | 6, _) => Reply::Integer(shard.pass(ms).now.0.cast_signed()),
        (7..10, Some(claim)) => return format!("{:?}", shard.done(claim).ok()),
        (10, Some(claim)) => return format!("{:?}", shard.fail(claim, false).ok()),
        (11, Some(claim)) => return format!("{:?}", shard.release(claim, ms).ok()),
        _ => {
            let claim = shard.claim_in(if one % 3 == 0 { "pay" } else { "" });
            claims.extend(claim.clone());
            return format!("{:?}", claim.map(|it| Claimed { token: 0, ..it }));
        }
    };
    format!("{reply:?}")
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn waits_end_alike_whenever_sweeps_and_exports_happen(events in prop::collection::vec((0..16_u8, any::<u8>(), any::<u8>()), 120)) {
        let [(mut plain, mut plain_claims), (mut swept, mut swept_claims)] = [(); 2].map(|()| (Shard::new(), Vec::new()));
        let ids = || (0..3).map(|number| Bytes::from(vec![number]));
        for event in events {
            prop_assert_eq!(act(&mut plain, &mut plain_claims, event), act(&mut swept, &mut swept_claims, event));
            swept.sweep();
            if event.2 % 16 == 0 {
                let last_token = swept.store.last_token();
                swept.move_by_a_dump();
                swept.store.skip_tokens(last_token);
            }
            prop_assert_eq!(plain.tasks(ids()), swept.tasks(ids()));
        }
        ids().for_each(|id| drop(swept.ask(Task::GiveUp { key: KEY, id })));
        swept.pass(DAY_MS).sweep();
        prop_assert!(swept.holds_nothing());
    }
}

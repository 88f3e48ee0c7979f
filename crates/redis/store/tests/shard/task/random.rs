//! Random histories. One shard is swept, copied and exported, and the other never is. Clients can't tell them apart.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const IDS: u8 = 5;

#[derive(Clone, Debug)]
enum Event {
    Add(u8, u64, Plan),
    Claim,
    /// Ends the claim that was made so many claims ago.
    Done(usize),
    Fail(usize, bool),
    Cancel(u8),
    Retry(u8),
    Pass(u64),
    Sweep,
    Copy,
    Dump,
}

/// What workers have seen of a task.
#[derive(Default)]
struct Seen {
    /// The steps of this run that have begun, and are not undone.
    begun: Vec<Bytes>,
    due: Option<UnixMillis>,
    is_undoing: bool,
}

/// A shard and its workers.
struct World {
    shard: Shard,
    claims: Vec<Claimed>,
    seen: BTreeMap<Bytes, Seen>,
}

fn id(number: u8) -> Bytes {
    vec![number].into()
}

fn event() -> impl Strategy<Value = Event> {
    let period = prop::option::weighted(0.3, (50..400_u64).prop_map(Schedule::Every));
    let plan = (0..4_u8, 1..3_u32, 0..50_u64, 0..300_u64, period).prop_map(
        |(steps, tries, backoff_ms, keep_ms, schedule)| Plan {
            steps: (0..steps).map(id).collect(),
            tries,
            backoff_ms,
            keep_ms,
            schedule,
        },
    );
    prop_oneof![
        3 => (0..IDS, 0..60_u64, plan).prop_map(|(id, ms, plan)| Event::Add(id, ms, plan)),
        8 => Just(Event::Claim),
        6 => (0..2_usize).prop_map(Event::Done),
        2 => (0..2_usize, any::<bool>()).prop_map(|(age, is_final)| Event::Fail(age, is_final)),
        1 => (0..IDS).prop_map(Event::Cancel),
        2 => (0..IDS).prop_map(Event::Retry),
        4 => prop_oneof![9 => 0..90_u64, 1 => Just(1500)].prop_map(Event::Pass),
        3 => prop_oneof![4 => Just(Event::Sweep), 1 => Just(Event::Copy), 1 => Just(Event::Dump)],
    ]
}

impl World {
    /// Returns what the client is told, without tokens.
    fn step(&mut self, event: &Event) -> String {
        let shard = &mut self.shard;
        let aged = |age: &usize| self.claims.iter().nth_back(*age).cloned();
        match event {
            Event::Add(number, ms, plan) => {
                let reply = shard.add(id(*number), Start::In(*ms), plan.clone());
                if reply == Reply::Integer(1) {
                    self.seen.insert(id(*number), Seen::default());
                }
                format!("{reply:?}")
            }
            Event::Claim => format!("{:?}", self.claim().map(|it| Claimed { token: 0, ..it })),
            Event::Done(age) => format!("{:?}", aged(age).map(|claim| self.done(&claim).ok())),
            Event::Fail(age, is_final) => {
                format!("{:?}", aged(age).map(|claim| shard.fail(&claim, *is_final).ok()))
            }
            Event::Cancel(it) => format!("{:?}", shard.ask(Task::Cancel { key: KEY, id: id(*it) })),
            Event::Retry(it) => format!("{:?}", shard.ask(Task::Retry { key: KEY, id: id(*it) })),
            Event::Pass(ms) => format!("{:?}", shard.pass(*ms).now),
            Event::Sweep | Event::Copy | Event::Dump => String::new(),
        }
    }

    fn claim(&mut self) -> Option<Claimed> {
        let is_woken = self.shard.ask(Task::Await { key: KEY }) != Reply::Missing;
        let Some(claim) = self.shard.claim() else {
            assert_eq!(self.shard.ask(Task::Await { key: KEY }), Reply::Missing, "workers spin");
            return None;
        };
        assert!(is_woken && claim.due <= self.shard.now);
        let seen = self.seen.get_mut(&claim.id).unwrap();
        if seen.due != Some(claim.due) {
            assert!(seen.due < Some(claim.due) && (!seen.is_undoing || seen.begun.is_empty()));
            *seen = Seen { due: Some(claim.due), ..Seen::default() };
        }
        if claim.action == Action::Undo {
            assert_eq!(seen.begun.last(), Some(&claim.step));
            seen.is_undoing = true;
        } else if seen.begun.last() != Some(&claim.step) {
            let results: Vec<_> = seen.begun.iter().map(|it| (it.clone(), it.clone())).collect();
            assert!(!seen.is_undoing && claim.results == results);
            seen.begun.push(claim.step.clone());
        }
        self.claims.push(claim.clone());
        Some(claim)
    }

    fn done(&mut self, claim: &Claimed) -> Result<State, TaskRefusal> {
        let state = self.shard.done(claim)?;
        assert!(self.shard.done(claim).is_err(), "a result is recorded once");
        let seen = self.seen.get_mut(&claim.id).unwrap();
        seen.begun.pop_if(|_| claim.action == Action::Undo);
        assert!(state != State::Undone || seen.begun.is_empty());
        Ok(state)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn sagas_keep_their_order_whenever_sweeps_happen(events in prop::collection::vec(event(), 150)) {
        let [mut plain, mut swept] = [(); 2].map(|()| World { shard: Shard::new(), claims: Vec::new(), seen: BTreeMap::new() });
        for (place, event) in events.iter().enumerate() {
            match event {
                Event::Sweep => swept.shard.sweep(),
                Event::Copy => swept.shard.move_to_a_copy(),
                Event::Dump => {
                    // An empty queue has no payload to take its tokens along.
                    let last_token = swept.shard.store.last_token();
                    swept.shard.move_by_a_dump();
                    swept.shard.store.skip_tokens(last_token);
                }
                _ => prop_assert_eq!(plain.step(event), swept.step(event)),
            }
            if place % 5 == 4 {
                prop_assert_eq!(plain.shard.tasks((0..IDS).map(id)), swept.shard.tasks((0..IDS).map(id)));
            }
        }
        prop_assert!(swept.claims.is_sorted_by(|one, next| one.token < next.token));
        for number in 0..IDS {
            swept.shard.ask(Task::Cancel { key: KEY, id: id(number) });
        }
        swept.shard.pass(DAY_MS).work();
        for number in 0..IDS {
            swept.shard.ask(Task::Cancel { key: KEY, id: id(number) });
        }
        swept.shard.pass(DAY_MS).sweep();
        prop_assert!(swept.shard.holds_nothing());
    }
}

//! The lease lock on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::coordination::lease_lock::{self, Config, Stored, Timer, Token, Value};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked;
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

const SERVICE: NodeId = NodeId(1);
const STORE: NodeId = NodeId(2);
/// The first of the nodes that may hold the lock.
const HOLDER: NodeId = NodeId(3);

pub(crate) struct LeaseLock {
    lease: Duration,
    mutants: LabMutants,
}

/// Facts that nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The lease of each write that the store has accepted. A crash removes writes that were not durable, and the store has told
    /// no node of them.
    writes: Vec<Token>,
    holders: SortedMap<Token, NodeId>,
}

const GOALS: &[Goal<LeaseLock>] = &[
    ("two believe that they hold the lock", |cluster| {
        cluster.states().filter(|state| state.holds().is_some()).count() == 2
    }),
    ("a write under a later lease is accepted", |cluster| {
        cluster.state(1).stored().token > Token(1)
    }),
];

impl Harness for LeaseLock {
    type Protocol = lease_lock::LeaseLock;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "fenced",
                "Once the store has seen a lease, it accepts no write under an earlier one.",
            ),
            Claim::new(
                "no_lost_update",
                "The writer of each value has read the previous one, so no update is lost.",
            ),
            Claim::new("one_holder_a_token", "No two nodes have a lease of the same number."),
            Claim::new("progress", "Every write that a client asks for is accepted in the end."),
        ],
        mutants: mutants! {
            "ignores_the_token" breaks "fenced" in "pauses=6": "The store accepts any write.";
            "reads_without_its_token" breaks "no_lost_update" in "pauses=6": "A holder shows its lease only when it writes.";
            "takes_old_writes_again" breaks "no_lost_update" in "nodes=3&duplicates=50&delay=1-60":
                "The store takes a repeated write for a new one, if its lease is the latest.";
            "forgets_its_tokens" breaks "one_holder_a_token": "The service issues tokens before they are durable, and may issue them again after a crash.";
            "never_expires" breaks "progress" in "crashes=4": "A lease lasts until it is given back.";
        },
        parameters: &[Parameter::new("lease", 20..=60_000, 100, "how long a lease lasts, in ms")],
        scenarios: scenarios! {
            "paused_beyond_its_lease" in "nodes=4&asks=n3@0,n4@20&delay=10-10&lasts=600&faults=pause:n3@43+300":
                "n3 is paused just before it writes, and its lease expires. n4 writes under the next one. When n3 resumes, it sends its write, and the store refuses it.";
            "a_store_without_fencing" breaks "fenced" in "nodes=4&asks=n3@0,n4@20&delay=10-10&lasts=600&faults=pause:n3@43+300&mutant=ignores_the_token":
                "The same with a store that accepts any write: n3 overwrites what n4 has written since.";
            "an_update_is_lost_before_the_lease_is_shown" breaks "no_lost_update" in "nodes=4&asks=n3@0,n4@20&delay=10-10&lasts=600&faults=pause:n3@43+92&mutant=reads_without_its_token":
                "n4 shows its lease only when it writes. n3, whose lease has expired, writes after n4 has read and before n4 writes. The store does not know n4's lease yet and accepts this, and n4 overwrites n3's value without having seen it.";
            "the_holder_dies" in "nodes=4&asks=n3@0,n4@20&delay=10-10&lasts=300&faults=crash:n3@43+200":
                "n3 dies with the lock; n4 has it when the lease is over.";
            "the_service_forgets_who" in "nodes=4&asks=n3@0,n4@90&delay=10-10&lasts=400&faults=crash:n1@43+40":
                "The lock service crashes while n3 holds the lock. Afterwards it knows only the last token, so it waits for the length of a lease before it gives n4 the next.";
        },
        ..about!(Coordination, "lease_lock", "coordination/lease_lock.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    /// The service and the store are up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spares_up_to(STORE));

    fn setup() -> Setup {
        Setup {
            nodes: 5,
            requests: 8,
            lasts_ms: 1_000,
            loss: 10,
            duplicates: 10,
            crashes: 2,
            pauses: 2,
            ..Setup::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < HOLDER.0 {
            return Err(format!(
                "nodes={}: a lock service, a store and a holder are three",
                setup.nodes
            ));
        }
        let lease = setup.parameter(&Self::ABOUT, "lease").unsigned_abs();
        Ok(LeaseLock { lease: Duration::from_millis(lease), mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            service: SERVICE,
            store: STORE,
            lease: self.lease,
            counts_on: self.lease.saturating_sub(ms(10)),
            works: ms(4)..ms(4),
            retry: ms(40)..ms(60),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Value> {
        if node < HOLDER { Vec::new() } else { vec![Value(u64::from(asked) + 1)] }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Value)> {
        let node = HOLDER.0 + asking.rng.below(asking.nodes - HOLDER.0 + 1);
        Some((NodeId(node), Value(u64::from(asking.asked) + 1)))
    }

    fn observe(
        &self,
        members: &Members<'_, lease_lock::LeaseLock>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        if let Some(token) = state.holds() {
            checked("one_holder_a_token");
            let holder = *facts.holders.entry(token).or_insert(moved);
            if holder != moved {
                let what = format!("{holder} and {moved} both have {token:?}");
                return Err(Broken::new("one_holder_a_token", what));
            }
        }
        if moved != STORE {
            return Ok(());
        }
        let Stored { version, token, knew, .. } = state.stored();
        // A crash may have taken writes that were not durable.
        facts.writes.truncate(version as usize);
        let is_known = facts.writes.len() as u64 == version && facts.writes.last() == Some(&token);
        if version == 0 || is_known {
            return Ok(());
        }
        facts.writes.truncate(version as usize - 1);
        let before = facts.writes.last().copied();
        facts.writes.push(token);
        checked("fenced");
        checked("no_lost_update");
        match before {
            Some(before) if before > token => {
                let what =
                    format!("a write under {token:?} is accepted after one under {before:?}");
                Err(Broken::new("fenced", what))
            }
            _ if token < state.shown() => {
                let what = format!(
                    "a write under {token:?} is accepted though {:?} was shown",
                    state.shown()
                );
                Err(Broken::new("fenced", what))
            }
            _ if knew + 1 != version => {
                let what =
                    format!("write {version} is made in knowledge of the first {knew} alone");
                Err(Broken::new("no_lost_update", what))
            }
            _ => Ok(()),
        }
    }

    /// The store has accepted a write under the lease that a client is told of.
    fn vouch(
        &self,
        answer: &Answer<'_, lease_lock::LeaseLock>,
        facts: &Self::Facts,
    ) -> Result<(), Broken> {
        answer.demand("no_lost_update", facts.writes.contains(answer.response))
    }

    fn settled(
        &self,
        members: &Members<'_, lease_lock::LeaseLock>,
        _: &Facts,
    ) -> Result<(), Broken> {
        match members.live().find(|(_, state)| state.wants()) {
            Some((node, _)) => Err(Broken::new("progress", format!("{node} has not written"))),
            None => members.are_answered("progress"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, crashes, repeats| Scope {
            timers: vec![(Timer::Work, 3), (Timer::Expire, 2)],
            goals: GOALS,
            ..Scope::new(what, "nodes=4", Bounds { crashes, repeats, requests: 2, hints: 0 })
        };
        vec![
            scope("two writes, leases that run out at any time, one repeated message", 0, 1),
            scope("the same with a crash, and no message repeated", 1, 0),
            Scope {
                setup: "nodes=4&faults=crash:n3@0+0",
                ..scope("two writes, a holder that crashes, leases that run out", 1, 0)
            },
        ]
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((6.0, 7))
    }
}

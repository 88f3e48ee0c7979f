//! Redlock on show: its assumptions, and the results if one of them fails.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::coordination::redlock::{self, Config, Timer};

use super::exclusion::{self, STAYS};
use crate::about::{About, Parameter, about, mutants};
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Redlock {
    /// All nodes except the last two, which are clients.
    servers: Vec<NodeId>,
    expires: Duration,
    stays: Duration,
    mutants: LabMutants,
}

const GOALS: &[Goal<Redlock>] = &[
    ("one client is inside, and a server is locked for the other", |cluster| {
        let mut locked = cluster.states().filter_map(redlock::Redlock::locked);
        cluster.state(3).is_inside() && locked.any(|attempt| attempt.of == NodeId(5))
    }),
    ("the other client is inside", |cluster| cluster.state(4).is_inside()),
];

impl Harness for Redlock {
    type Protocol = redlock::Redlock;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[exclusion::EXCLUSION, exclusion::NO_STARVATION],
        mutants: mutants! {
            "takes_one_for_all" breaks "exclusion" in "lasts=100": "A client enters when one server has locked for it.";
            "unlocks_for_anyone" breaks "exclusion" in "lasts=100&stays=30": "A server unlocks even if another client holds the lock.";
            "reuses_numbers" breaks "exclusion" in "loss=0&duplicates=100&late=50&lasts=600&requests=64&stays=60&faults=crash:n4@40+2,crash:n5@80+2,crash:n4@120+2,crash:n5@160+2,crash:n4@200+2,crash:n5@240+2,crash:n4@280+2,crash:n5@320+2,crash:n4@360+2,crash:n5@400+2,crash:n4@440+2,crash:n5@480+2":
                "A client that has restarted numbers its attempts from 1 again, so that late answers count for new ones.";
            "locks_for_ever" breaks "no_starvation": "A server's locks never expire.";
        },
        parameters: &[
            STAYS,
            Parameter::new(
                "expires",
                50..=60_000,
                100,
                "after how long a server's lock expires, in ms",
            ),
        ],
        scenarios: scenarios! {
            "a_client_stands_still" breaks "exclusion" in "asks=n4@0,n5@60&delay=10-10&stays=30&lasts=600&faults=pause:n4@25+400":
                "n4 is paused inside until its locks have expired. n5 enters, and when n4 resumes, two clients are inside.";
            "a_clock_jumps" breaks "exclusion" in "asks=n4@0,n5@35&delay=10-10&stays=60&lasts=600&faults=cut:n3@0+30,ahead:n2@30+200":
                "n4 has the locks of n1 and n2. The clock of n2 jumps ahead, which ends the lock there, and n5 has those of n2 and n3.";
            "a_server_forgets" breaks "exclusion" in "asks=n4@0,n5@35&delay=10-10&stays=60&lasts=600&faults=cut:n3@0+30,crash:n2@30+4":
                "n4 has the locks of n1 and n2. n2 crashes and comes back unlocked, and n5 has those of n2 and n3.";
            "one_of_two" in "asks=n4@0,n5@0&delay=5-15&stays=15&lasts=200":
                "Both clients ask; one has a majority, the other gives back what it has, and tries again later.";
        },
        ..about!(Coordination, "redlock", "coordination/redlock.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> =
        Some(Portrayal { describe: exclusion::describe, ..portrayal::PORTRAYAL });

    /// A majority of the servers is up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|redlock, down| {
        2 * redlock.servers.iter().filter(|node| down.spares(**node)).count()
            > redlock.servers.len()
    });

    fn setup() -> Setup {
        Setup { nodes: 5, requests: 8, lasts_ms: 500, loss: 10, duplicates: 10, ..Setup::default() }
    }

    /// The last two are the clients. Servers do not forget, nodes do not stand still, and clocks run evenly.
    fn allowed() -> Allowed {
        Allowed {
            crashes: Crashes::Last(2),
            pauses: false,
            clocks: false,
            settings: &["", "stays=60&requests=64"],
            ..Allowed::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let servers = setup.nodes.saturating_sub(2);
        if servers == 0 {
            return Err(format!("nodes={}: the last two are clients", setup.nodes));
        }
        let expires = setup.parameter(&Self::ABOUT, "expires").unsigned_abs();
        Ok(Redlock {
            servers: (1..=servers).map(NodeId).collect(),
            expires: Duration::from_millis(expires),
            stays: exclusion::stays(setup, &Self::ABOUT),
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            servers: self.servers.clone(),
            expires: self.expires,
            is_valid: self.expires - ms(5),
            reply_timeout: ms(30)..ms(40),
            backoff: ms(10)..ms(100),
            stays: self.stays..self.stays,
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<()> {
        if self.servers.contains(&node) { Vec::new() } else { vec![()] }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, ())> {
        Some((NodeId(asking.nodes - asking.rng.below(2)), ()))
    }

    fn observe(
        &self,
        members: &Members<'_, redlock::Redlock>,
        _: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        exclusion::judge(members.live().filter(|(_, state)| state.is_inside()))
    }

    fn settled(&self, members: &Members<'_, redlock::Redlock>, (): &()) -> Result<(), Broken> {
        exclusion::nobody_waits(members, |state| state.wants())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, expires, breaks| Scope {
            timers: vec![
                (Timer::Leave, 1),
                (Timer::GiveUp, 1),
                (Timer::Again, 1),
                (Timer::Expire, expires),
            ],
            breaks,
            goals: GOALS,
            ..Scope::new(what, "nodes=5", Bounds { requests: 2, ..Bounds::default() })
        };
        vec![
            scope("two requests, one put again, and no lock runs out", 0, None),
            scope("two requests, one put again, and a lock runs out early", 1, Some("exclusion")),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, 3 * (nodes - 2)))
    }
}

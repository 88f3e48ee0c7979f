//! The Byzantine generals on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::bft::byzantine_generals::{
    COMMANDER, Config, General, Order, Tactic, Timer,
};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::curve::{Curve, Points, Series};
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Broken, Eventually, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Generals {
    /// The commander's configuration, with all traitors as its accomplices.
    army: Config,
}

/// The generals that have crashed. They count as traitors from then on.
type Crashed = SortedSet<NodeId>;

/// Oral messages grow as n to the power of m + 1.
const GENERALS_MAX: u64 = 10;

const AWAITED: &[Eventually<Generals>] = &[Eventually {
    name: "termination: every loyal general decides",
    after: None,
    comes: |cluster| cluster.states().all(|it| it.is_traitor() || it.decided().is_some()),
}];

const CURVES: &[Curve] = &[
    Curve {
        name: "reports",
        what: "What seven loyal generals report to each other. Oral reports multiply with each round; a signed order is relayed once.",
        vary: "m",
        x: "m, the rounds after the first",
        values: &[0, 1, 2, 3],
        measure: "reports",
        y: "reports",
        lines: &[
            Series { label: "oral messages", setup: "nodes=7&traitors=0" },
            Series { label: "signed messages", setup: "nodes=7&traitors=0&signed=1" },
        ],
        seeds: 2,
        holds: as_in_the_header,
    },
    Curve {
        name: "messages",
        what: "The messages of OM(2) among loyal generals: (n − 1) + 2(n − 1)(n − 2).",
        vary: "nodes",
        x: "generals",
        values: &[4, 7, 10],
        measure: "messages",
        y: "messages",
        lines: &[Series { label: "m = 2", setup: "m=2&traitors=0&delay=10-10" }],
        seeds: 2,
        holds: |lines| match lines.iter().flatten().all(|(n, y)| *y == (n - 1.0) * (2.0 * n - 3.0))
        {
            true => Ok(()),
            false => Err("(n − 1) + 2(n − 1)(n − 2) messages were expected".to_owned()),
        },
    },
];

fn as_in_the_header(lines: &[Points]) -> Result<(), String> {
    let counts = lines.iter().flatten().map(|(_, reports)| *reports as u64);
    let (oral, signed) = ([6, 6 + 30, 6 + 30 + 120, 6 + 30 + 120 + 360], [6, 36, 36, 36]);
    if counts.eq(oral.into_iter().chain(signed)) {
        Ok(())
    } else {
        Err(format!("{oral:?} and {signed:?} were expected"))
    }
}

impl Generals {
    fn is_loyal(&self, node: NodeId, crashed: &Crashed) -> bool {
        !self.army.accomplices.contains(&node) && !crashed.contains(&node)
    }
}

impl Harness for Generals {
    type Protocol = General;
    type Facts = Crashed;

    const ABOUT: About = About {
        claims: &[
            Claim::new("agreement", "All loyal lieutenants obey the same order."),
            Claim::new(
                "validity",
                "If the commander is loyal, every loyal lieutenant obeys its order.",
            ),
            Claim::new(
                "termination",
                "Every loyal lieutenant has decided when m + 1 rounds are over.",
            ),
        ],
        mutants: mutants! {
            "one_round_fewer" breaks "agreement": "The lieutenants decide after m rounds.";
            "waits_for_all" breaks "termination": "A lieutenant waits for every message, although a traitor may send none.";
            "checks_no_signature" breaks "validity" in "nodes=3&signed=1&commander_lies=0":
                "A lieutenant accepts an order whose signatures are forged.";
            "accepts_late_orders" breaks "agreement" in "signed=1&m=2&traitors=2":
                "A lieutenant accepts an order with too few signatures for its round, when it is too late to relay it.";
        },
        parameters: &[
            Parameter::new("m", 0..=3, 1, "how many traitors the algorithm allows for"),
            Parameter::new("traitors", 0..=5, 1, "how many generals are traitors"),
            Parameter::new("commander_lies", 0..=1, 1, "1 if the commander is one of the traitors"),
            Parameter::new("signed", 0..=1, 0, "1 for signed messages, 0 for oral ones"),
            Parameter::new(
                "attack",
                0..=1,
                1,
                "1 if a loyal commander orders an attack, 0 for a retreat",
            ),
            Parameter::new(
                "tactic",
                0..=2,
                0,
                "0 if traitors send anything, 1 if anything that fits the round, 2 if they deceive one lieutenant",
            ),
        ],
        scenarios: scenarios! {
            "traitor_commander" in "delay=10-10&tactic=2":
                "The commander orders two lieutenants to attack and one to retreat. They tell each other, and all three attack.";
            "a_crash_counts_as_treason" in "traitors=0&delay=10-10&faults=crash:n4@5+20":
                "n4 is down while the order and the reports arrive, and retreats. It is the one traitor, and the others attack.";
            "three_generals" breaks "validity" in "nodes=3&commander_lies=0&delay=10-10&tactic=2":
                "The commander orders an attack, and n3 reports a retreat. n2 cannot tell which of them lies, and retreats.";
            "three_generals_sign" in "nodes=3&commander_lies=0&signed=1&delay=10-10&tactic=2":
                "The same lie with signed messages: n3 cannot forge the commander's signature, and n2 attacks.";
            "one_traitor_too_many" breaks "agreement" in "signed=1&traitors=2&delay=10-10&tactic=2":
                "SM(1) with two traitors: one lieutenant is shown an order in the last round, and cannot relay it.";
            "late_messengers" breaks "validity" in "traitors=0&delay=10-10&faults=clog:30@0+5":
                "All are loyal, but the order takes longer than a round. The lieutenants take that for silence, and retreat.";
            // With this seed, each crash loses the messages that its general still has in flight.
            "f_rounds_are_too_few" breaks "agreement" in "mutant=one_round_fewer&seed=2&signed=1&m=2&traitors=0&delay=4-4&faults=slow:n1.n3-6@0+15,slow:n1.n4-6@0+15,slow:n2.n4-6@0+15,crash:n1@6+900,crash:n2@10+900":
                "Two crashes, two rounds, and no lie. n1 reaches only n2 before it crashes, and n2 only n3. n3 attacks, and n4 retreats.";
            "f_plus_one_rounds_suffice" in "seed=2&signed=1&m=2&traitors=0&delay=4-4&faults=slow:n1.n3-6@0+15,slow:n1.n4-6@0+15,slow:n2.n4-6@0+15,crash:n1@6+900,crash:n2@10+900":
                "The same two crashes with three rounds. No general crashes in the third, so n3 passes the order to n4, and both attack.";
        },
        curves: CURVES,
        ..about!(Bft, "byzantine_generals", "bft/byzantine_generals.rs")
    };

    const PORTRAYAL: Option<Portrayal<General>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup {
            nodes: 4,
            requests: 0,
            lasts_ms: 100,
            patience_ms: 0,
            duplicates: 10,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        // A round takes 20 ms, and each run ends just after round m + 1: that is when decisions are due.
        let settings = &[
            "lasts=41",
            "lasts=41&commander_lies=0",
            "lasts=41&commander_lies=0&attack=0",
            "lasts=41&nodes=5",
            "lasts=21&nodes=2&m=0&traitors=0",
            "lasts=61&nodes=7&m=2&traitors=2",
            "lasts=61&nodes=7&m=2&traitors=2&commander_lies=0",
            "lasts=41&signed=1&nodes=3",
            "lasts=41&signed=1&nodes=3&commander_lies=0",
            "lasts=61&signed=1&m=2&traitors=2",
            "lasts=61&signed=1&m=2&traitors=2&commander_lies=0",
            "lasts=81&signed=1&nodes=5&m=3&traitors=3",
        ];
        Allowed { settings, crashes: Crashes::None, ..Allowed::synchronous() }
    }

    /// A general that crashes counts as a traitor, so one may if there is room for another traitor.
    fn model(setup: &Setup) -> Allowed {
        let count = setup.counts(&Self::ABOUT);
        let crashes = if count("traitors") < count("m") { Crashes::All } else { Crashes::None };
        Allowed { crashes, ..Allowed::synchronous() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        let count = setup.counts(&Self::ABOUT);
        let (traitors, m) = (count("traitors"), count("m"));
        if traitors > m {
            return Some(format!("there are {traitors} traitors, and m is {m}"));
        }
        super::coalition::too_many(traitors, setup.nodes).filter(|_| count("signed") == 0)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let number = |name| setup.parameter(&Self::ABOUT, name) as u64;
        let (nodes, m, traitors) = (setup.nodes, number("m"), number("traitors"));
        if !(m + 2..=GENERALS_MAX).contains(&nodes) {
            return Err(format!("nodes={nodes}: m={m} takes {} to {GENERALS_MAX} generals", m + 2));
        }
        if traitors >= nodes {
            return Err(format!("traitors={traitors}: of {nodes} generals one has to be loyal"));
        }
        let first = if number("commander_lies") == 1 { 1 } else { nodes - traitors + 1 };
        let army = Config {
            me: COMMANDER,
            nodes: setup.ids().collect(),
            m: m as usize,
            is_signed: number("signed") == 1,
            order: if number("attack") == 1 { Order::Attack } else { Order::Retreat },
            accomplices: (first..first + traitors).map(NodeId).collect(),
            tactic: [Tactic::Arbitrary, Tactic::WellFormed, Tactic::TwoFaced]
                [number("tactic") as usize],
            round: Duration::from_millis(20),
            mutants,
        };
        Ok(Generals { army })
    }

    fn config(&self, me: NodeId) -> Config {
        let mut config = Config { me, ..self.army.clone() };
        if !config.accomplices.contains(&me) {
            config.accomplices.clear();
        }
        config
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, crashed: &mut Crashed) {
        crashed.insert(node);
    }

    fn observe(
        &self,
        members: &Members<'_, General>,
        _: NodeId,
        crashed: &mut Crashed,
    ) -> Result<(), Broken> {
        let is_loyal = |node| self.is_loyal(node, crashed);
        let lieutenants = members.live().filter(|(node, _)| *node != COMMANDER && is_loyal(*node));
        let mut first = None;
        for (node, order) in lieutenants.filter_map(|(node, it)| Some((node, it.decided()?))) {
            checked_if("validity", || is_loyal(COMMANDER));
            if is_loyal(COMMANDER) && order != self.army.order {
                let given = self.army.order;
                let what = format!("{node} decides to {order:?}, and the order was to {given:?}");
                return Err(Broken::new("validity", what));
            }
            let (other, theirs) = *first.get_or_insert((node, order));
            checked_if("agreement", || other != node);
            if theirs != order {
                let what = format!("{other} decides to {theirs:?}, and {node} to {order:?}");
                return Err(Broken::new("agreement", what));
            }
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, General>, crashed: &Crashed) -> Result<(), Broken> {
        checked_if("termination", || {
            members.live().any(|(node, _)| node != COMMANDER && self.is_loyal(node, crashed))
        });
        match members
            .live()
            .find(|(node, it)| self.is_loyal(*node, crashed) && it.decided().is_none())
        {
            Some((node, _)) => Err(Broken::new("termination", format!("{node} has not decided"))),
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup| Scope {
            timers: vec![(Timer::Begin, 1)],
            awaited: AWAITED,
            ..Scope::new(what, setup, Bounds::default())
        };
        vec![
            scope("OM(1), every lie of the commander", "tactic=1"),
            scope("OM(1), every lie of a lieutenant", "tactic=1&commander_lies=0"),
            scope("SM(1), every lie of the commander", "tactic=1&nodes=3&signed=1"),
            scope("SM(1), every lie of a lieutenant", "tactic=1&nodes=3&signed=1&commander_lies=0"),
            Scope {
                breaks: Some("validity"),
                awaited: &[],
                ..scope("OM(1), one traitor among three", "tactic=1&nodes=3&commander_lies=0")
            },
        ]
    }

    fn measures(&self, members: &Members<'_, General>, _: &Crashed) -> Vec<(&'static str, f64)> {
        let reports: usize = members.live().map(|(_, general)| general.heard().count()).sum();
        vec![("reports", reports as f64)]
    }
}

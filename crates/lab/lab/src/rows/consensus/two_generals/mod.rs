//! The two generals on show: a row that is all boundary.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::consensus::two_generals::{Config, Dawn, Deed, General};

use crate::about::{About, Claim, Parameter, about};
use crate::check::checked_if;
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct TwoGenerals {
    messengers: u32,
}

/// When dawn comes: long after every messenger has arrived who will.
const DAWN: Duration = Duration::from_secs(1);

const GOALS: &[Goal<TwoGenerals>] = &[];

impl Harness for TwoGenerals {
    type Protocol = General;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[
            Claim::new("coordination", "Both attack, or neither does."),
            Claim::new("attack", "With all messengers through, both attack."),
        ],
        parameters: &[Parameter::new("messengers", 1..=100, 3, "how many messengers the plan has")],
        scenarios: scenarios! {
            "the_last_messenger" breaks "coordination" in "messengers=3&delay=10-10&faults=loss:100@15+1000":
                "The last of three messengers is caught, and the general who sent him attacks alone.";
            "one_more_messenger" breaks "coordination" in "messengers=4&delay=10-10&faults=loss:100@25+1000":
                "A fourth messenger is to confirm the third, and is caught instead.";
            "no_messenger_comes_through" breaks "attack" in "messengers=3&faults=loss:100@0+1000":
                "All messengers are caught, and neither general attacks: they agree, but achieve nothing.";
            "all_messengers_come_through" in "messengers=3&delay=10-10": "No messenger is caught, but the generals cannot rely on that.";
        },
        ..about!(Consensus, "two_generals", "consensus/two_generals.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        let asks = vec![(Duration::ZERO, NodeId(1), 0)];
        Setup { nodes: 2, requests: 1, asks, patience_ms: 0, ..Setup::default() }
    }

    /// Where a messenger is caught or comes late, no plan keeps the claims: that is the row's theorem.
    fn allowed() -> Allowed {
        Allowed {
            delay_max_ms: 100,
            losses: false,
            cuts: false,
            crashes: Crashes::None,
            pauses: false,
            clocks: false,
            ..Allowed::default()
        }
    }

    /// Messengers may be caught. That no plan survives this is the theorem.
    fn model(_: &Setup) -> Allowed {
        Allowed { losses: true, cuts: true, ..Self::allowed() }
    }

    fn new(setup: &Setup, _: LabMutants) -> Result<Self, String> {
        if setup.nodes != 2 {
            return Err(format!(
                "nodes={}: there are two generals, no more and no fewer",
                setup.nodes
            ));
        }
        let messengers = setup.parameter(&Self::ABOUT, "messengers") as u32;
        Ok(TwoGenerals { messengers })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, messengers: self.messengers, dawn: DAWN..DAWN }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<()> {
        if node == NodeId(1) { vec![()] } else { Vec::new() }
    }

    fn observe(
        &self,
        members: &Members<'_, General>,
        _: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        let deeds: Vec<Deed> = members.live().filter_map(|(_, general)| general.deed()).collect();
        checked_if("coordination", || deeds.len() == 2);
        match deeds[..] {
            [one, other] if one != other => Err(Broken::new(
                "coordination",
                format!("n1 {:?} and n2 {:?}", deeds[0], deeds[1]).to_lowercase(),
            )),
            _ => Ok(()),
        }
    }

    fn settled(&self, members: &Members<'_, General>, (): &()) -> Result<(), Broken> {
        members.has_one_up("attack", |_| true)?;
        match members.live().find(|(_, general)| general.deed() != Some(Deed::Attacks)) {
            Some((node, _)) => Err(Broken::new("attack", format!("{node} does not attack"))),
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let plan = |what, setup| Scope {
            timers: vec![(Dawn, 2)],
            breaks: Some("coordination"),
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { requests: 1, ..Bounds::default() })
        };
        vec![
            plan("one messenger", "messengers=1"),
            plan("two messengers", "messengers=2"),
            plan("three messengers", "messengers=3"),
            plan("four messengers", "messengers=4"),
            plan("fifty messengers", "messengers=50"),
        ]
    }
}

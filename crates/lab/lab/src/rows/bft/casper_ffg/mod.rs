//! Casper FFG on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::bft::casper_ffg::{
    Casper, Checkpoint, Config, Message, Tactic, Tally, Timer, Validator,
};

use super::coalition::{Coalition, FIRST_LIAR, FORKS};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Gadget {
    coalition: Coalition,
    stakes: SortedMap<NodeId, u64>,
    tactic: Tactic,
    /// Whether a third of the stake is Byzantine, and only the slashing is judged.
    may_fork: bool,
    /// Whether less than a third of the stake is Byzantine.
    is_within_bound: bool,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The highest checkpoint that was final at a correct node, up to a fork.
    finalised: Checkpoint,
    is_forked: bool,
    /// Whether the votes were examined after the fork.
    is_audited: bool,
}

const FORKS_ALLOWED: &str =
    "With forks=1 conflicting checkpoints may be final, and only the slashing is checked.";

const FINAL: &[Goal<Gadget>] =
    &[("a checkpoint is final", |cluster| cluster.facts().finalised.height() > 0)];

const FORKED: &[Goal<Gadget>] =
    &[("conflicting checkpoints are final", |cluster| cluster.facts().is_audited)];

fn validators<'a>(members: &Members<'a, Casper>) -> impl Iterator<Item = &'a Validator> {
    members.live().filter_map(|(_, node)| node.validator())
}

impl Gadget {
    fn slashes_a_third(&self, tally: &Tally) -> Result<(), Broken> {
        checked("accountable_safety");
        let slashed: u64 = tally.slashable().iter().filter_map(|node| self.stakes.get(node)).sum();
        let total: u64 = self.stakes.values().sum();
        if 3 * slashed >= total {
            return Ok(());
        }
        let percent = 100 * slashed / total;
        let what =
            format!("conflicting checkpoints are final, and {percent} % of the stake is slashable");
        Err(Broken::new("accountable_safety", what))
    }

    /// The evidence must exist when the fork does, in the votes that correct nodes hold.
    fn audit(&self, members: &Members<'_, Casper>) -> Result<(), Broken> {
        let (config, mut all) = (self.config(NodeId(1)), Tally::default());
        for vote in validators(members).flat_map(|node| node.tally().votes()) {
            all.add(&config, vote);
        }
        self.slashes_a_third(&all)
    }
}

impl Harness for Gadget {
    type Protocol = Casper;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "finality",
                "With less than a third of the stake Byzantine, final checkpoints never conflict.",
            ),
            Claim::new(
                "accountable_safety",
                "If conflicting checkpoints are final, the votes that correct nodes hold make a third of the stake slashable.",
            ),
            Claim::new("innocence", "No correct validator is ever slashable."),
            Claim::new(
                "progress",
                "Once there are no more faults, a new checkpoint becomes final for every client that waits at a correct node.",
            ),
        ],
        mutants: mutants! {
            "surround_vote_allowed" breaks "accountable_safety" in "nodes=3&stake=50&forks=1&tactic=2&faults=link:n2.n3@0+400":
                "Only two votes for the same height are slashable.";
            "finalises_across_a_gap" breaks "accountable_safety" in "nodes=3&stake=50&forks=1&tactic=2&faults=link:n2.n3@0+400":
                "Every supermajority link finalises its source, also if the target is not its direct child.";
            "half_is_enough" breaks "finality" in "nodes=3&tactic=1&faults=link:n2.n3@0+400":
                "Half of the stake justifies a checkpoint.";
            "votes_for_each_head" breaks "innocence":
                "A validator votes again when its head changes to another checkpoint of the same height.";
        },
        parameters: &[
            Parameter::new("liars", 0..=33, 1, "how many validators are Byzantine"),
            FIRST_LIAR,
            Parameter::new(
                "stake",
                1..=99,
                25,
                "the stake of the Byzantine validators together, in percent",
            ),
            Parameter::new(
                "tactic",
                0..=3,
                0,
                "0 if Byzantine validators say anything, 1 for double votes, 2 for surround votes, 3 for a long-range fork",
            ),
            FORKS,
        ],
        scenarios: scenarios! {
            "surround_vote" in "nodes=3&stake=50&forks=1&tactic=2&requests=0&delay=5-5&lasts=1300&faults=link:n2.n3@0+1300,pause:n3@0+380,pause:n2@380+919":
                "n1 has half of the stake, and helps n2 and n3 to finalise conflicting checkpoints while they are apart. It never votes twice for one height, but one of its votes surrounds another.";
            "justified_then_final" in "nodes=3&liars=0&requests=1&delay=5-5&lasts=0":
                "Two thirds of the stake justify a checkpoint. It is final when its child is justified from it.";
            "long_range_fork" breaks "finality" in "nodes=3&stake=70&tactic=3&requests=0&delay=5-5&lasts=1500&faults=crash:n3@0+700":
                "n1 holds old keys with 70 % of the stake, and signs another history from the genesis block. n2 keeps what it has finalised. n3 was offline, and accepts the forged history.";
            "half_of_the_stake_is_offline" breaks "progress" in "liars=0&asks=n1@0&delay=5-5&patience=0&faults=crash:n3@0+900,crash:n4@0+900":
                "The chain grows, but no checkpoint is justified. The paper's inactivity leak would drain the missing deposits.";
        },
        ..about!(Bft, "casper_ffg", "bft/casper_ffg/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Casper>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// Over two thirds of the stake are correct and up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|gadget, down| {
        let up = gadget.coalition.correct().filter(|node| down.spares(*node));
        3 * up.map(|node| gadget.stakes[&node]).sum::<u64>()
            > 2 * gadget.stakes.values().sum::<u64>()
    });

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 2, lasts_ms: 400, patience_ms: 20_000, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "nodes=5&liars=2&stake=33",
            "nodes=3&tactic=1&faults=link:n2.n3@0+400",
            "nodes=3&stake=70&forks=1",
            "nodes=1&liars=0",
            "stake=33&tactic=3",
            "nodes=3&stake=50&forks=1&tactic=2&faults=link:n2.n3@0+400",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        let count = setup.counts(&Self::ABOUT);
        let stake = if count("liars") > 0 { count("stake") } else { 0 };
        (3 * stake >= 100).then(|| {
            format!("liars hold {stake} % of the stake, and finality needs less than a third")
        })
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as u64;
        let coalition = Coalition::new(setup, &Self::ABOUT)?;
        let (liars, percent) = (parameter("liars"), parameter("stake"));
        // In units that divide evenly within each of the two groups.
        let stake = |node| match coalition.lies(node) {
            true => percent * (setup.nodes - liars),
            false => (100 - percent) * liars.max(1),
        };
        let tactics =
            [Tactic::Anything, Tactic::DoubleVote, Tactic::SurroundVote, Tactic::LongRange];
        let is_within_bound = liars == 0 || 3 * percent < 100;
        Ok(Gadget {
            stakes: setup.ids().map(|node| (node, stake(node))).collect(),
            coalition,
            tactic: tactics[parameter("tactic") as usize],
            may_fork: parameter("forks") == 1 && !is_within_bound,
            is_within_bound,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            stakes: self.stakes.clone(),
            propose_interval: ms(20)..ms(60 * self.stakes.len() as u64),
            gossip_interval: ms(250)..ms(350),
            coalition: self.coalition.known_to(me),
            tactic: self.tactic,
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<()> {
        Vec::from_iter((!self.coalition.lies(node)).then_some(()))
    }

    fn observe(
        &self,
        members: &Members<'_, Casper>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved).and_then(Casper::validator) else { return Ok(()) };
        checked_if("innocence", || node.tally().votes().next().is_some());
        applies("finality", !self.may_fork, FORKS_ALLOWED);
        checked_if("finality", || node.finalised().height() > 0);
        if let Some((innocent, _)) =
            node.tally().offences().iter().find(|(it, _)| !self.coalition.lies(*it))
        {
            return Err(Broken::new(
                "innocence",
                format!("{moved} can slash {innocent}, which is correct"),
            ));
        }
        // Final checkpoints that the node refuses to follow count too. Only a boundary run waits until a node follows one.
        let counts = self.is_within_bound || (self.may_fork && !facts.is_forked);
        let refused = node.tally().finalised().filter(|_| counts);
        let checkpoints: Vec<&Checkpoint> = refused.chain([node.finalised()]).collect();
        for checkpoint in checkpoints {
            if !checkpoint.conflicts_with(&facts.finalised) {
                facts.finalised = checkpoint.max(&facts.finalised).clone();
            } else if self.may_fork {
                facts.is_forked = true;
            } else {
                let what = format!(
                    "{checkpoint:?} is final at {moved}, and conflicts with {:?}",
                    facts.finalised
                );
                return Err(Broken::new("finality", what));
            }
        }
        let are_all_up = || validators(members).count() == self.coalition.correct().count();
        if facts.is_forked && !facts.is_audited && are_all_up() {
            facts.is_audited = true;
            self.audit(members)?;
        }
        Ok(())
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Casper>, facts: &Facts) -> Result<(), Broken> {
        applies("progress", !self.may_fork, FORKS_ALLOWED);
        checked_if("progress", || members.has_answered());
        if facts.is_forked {
            return validators(members).try_for_each(|node| self.slashes_a_third(node.tally()));
        }
        match !self.may_fork && validators(members).any(Validator::is_awaited) {
            true => Err(Broken::new("progress", "a client waits for a new final checkpoint")),
            false => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, checkpoints, goals| Scope {
            timers: vec![(Timer::Propose, checkpoints)],
            goals,
            ..Scope::new(what, setup, Bounds::default())
        };
        vec![
            scope(
                "half of the stake votes twice, two correct nodes apart, five checkpoints",
                "nodes=3&stake=50&forks=1&tactic=1&faults=link:n2.n3@0+1",
                5,
                FORKED,
            ),
            scope(
                "half of the stake surrounds its votes, two correct nodes apart, six checkpoints",
                "nodes=3&stake=50&forks=1&tactic=2&faults=link:n2.n3@0+1",
                6,
                FORKED,
            ),
            Scope {
                bounds: Bounds { crashes: 1, ..Bounds::default() },
                ..scope(
                    "no Byzantine validator, three checkpoints, a crash",
                    "nodes=2&liars=0",
                    3,
                    FINAL,
                )
            },
            Scope {
                breaks: Some("finality"),
                ..scope(
                    "34 % of the stake votes twice",
                    "nodes=3&stake=34&tactic=1&faults=link:n2.n3@0+1",
                    4,
                    &[],
                )
            },
        ]
    }

    /// The proposer's vote brings the checkpoint too.
    fn may_arrive(&self, message: &Message) -> bool {
        !matches!(message, Message::Propose(_))
    }
}

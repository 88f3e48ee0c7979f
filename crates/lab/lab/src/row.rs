//! A row of the catalogue, independent of its protocol: the interface for the command line, the page and the tests.

use std::ops::Range;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Progress;
use quorate_sim::Counters;
use quorate_sim::seeds::quietly;

use crate::about::About;
use crate::drawn::Allowed;
use crate::erased::{AnyHarness, AnyScope};
use crate::explored::{self, Found};
use crate::harness::{Broken, Harness};
use crate::refusal::{Refusal, nearest};
use crate::scenario::Scenario;
use crate::setup::Setup;
use crate::simulation::{self, Ran};
use crate::verdict::Tally;

/// Is told what has happened after each step of a run, and may end it.
pub type GoOn<'a> = &'a (dyn Fn(&Counters) -> bool + Sync);

/// For a run that may take as long as it likes.
pub const TO_THE_END: GoOn<'static> = &|_| true;

/// A row of the catalogue.
pub trait Row: Sync {
    /// What it says of itself.
    fn about(&self) -> &'static About;

    /// Its usual setup.
    fn setup(&self) -> Setup;

    /// The setup that a seed draws, of all that its model allows.
    fn drawn_setup(&self, seed: u64) -> Setup;

    /// What may go wrong in its model.
    fn allowed(&self) -> Allowed;

    /// Whether it promises progress while some nodes stay down. See [`Harness::TOLERATES`].
    fn tolerates_outages(&self) -> bool;

    /// One sentence for each kind of fault that a setup has and its model excludes.
    fn warnings(&self, setup: &Setup) -> Vec<String>;

    /// Whether it can be run with that setup. Nothing is run.
    fn check(&self, setup: &Setup) -> Result<(), Refusal>;

    /// Runs it once. The same setup gives the same run, unless `go_on` ends it.
    fn run(&self, setup: &Setup, is_traced: bool, go_on: GoOn<'_>) -> Result<Ran, Refusal>;

    /// What clients may ask of a node, in words. Their places are those that `asks` and `also` of a setup count by.
    fn requests(&self, setup: &Setup, node: NodeId) -> Result<Vec<String>, Refusal>;

    /// Within what it is explored, in a few words each.
    fn scopes(&self) -> Vec<&'static str>;

    /// The claim that each of its scopes must break, where there is one.
    fn boundaries(&self) -> Vec<Option<&'static str>>;

    /// Explores it within one of its scopes, counted from 1, with the mutant that is named. `go_on` is told of the progress
    /// and may end it.
    fn explore(
        &self,
        scope: usize,
        mutant: Option<&str>,
        limits: Limits,
        go_on: &mut dyn FnMut(&Progress) -> bool,
    ) -> Result<Found, Refusal>;

    /// The cost of one request in a cluster of `nodes` nodes. See [`Harness::cost`].
    fn cost(&self, nodes: u64) -> Option<(f64, u64)>;
}

impl dyn Row + '_ {
    /// Its usual setup, changed by words as [`Setup::read`] takes them.
    pub fn setup_with(&self, words: &str) -> Result<Setup, Refusal> {
        self.setup().read(words, self.about())
    }

    /// The same, from the usual setup without what goes wrong by chance: what scenarios, costs and curves begin with.
    pub fn calm_setup_with(&self, words: &str) -> Result<Setup, Refusal> {
        self.setup().calm().read(words, self.about())
    }

    /// The same by words of which one may be `scenario=NAME`; the others then change the setup of that.
    pub fn named_setup(&self, words: &str) -> Result<Setup, Refusal> {
        let is_name = |word: &&str| word.starts_with("scenario=");
        let (names, others): (Vec<&str>, Vec<&str>) = words.split(['&', ' ']).partition(is_name);
        let setup = match names.last().and_then(|word| word.strip_prefix("scenario=")) {
            None => self.setup(),
            Some(name) => self.calm_setup_with(self.scenario(name)?.setup)?,
        };
        setup.read(&others.join("&"), self.about())
    }

    /// The scenario that it opens with: a run in which nothing goes wrong.
    pub fn normal_case(&self) -> &'static Scenario {
        crate::tours::normal_case(self.about())
    }

    /// All its scenarios, the normal case first.
    pub fn scenarios(&self) -> Vec<&'static Scenario> {
        let normal = self.normal_case();
        let others = self.about().scenarios.iter().filter(|it| it.name != normal.name);
        [normal].into_iter().chain(others).collect()
    }

    /// A scenario by its name.
    pub fn scenario(&self, name: &str) -> Result<&'static Scenario, Refusal> {
        let scenarios = self.scenarios();
        scenarios.iter().copied().find(|scenario| scenario.name == name).ok_or_else(|| {
            Refusal::Scenario {
                row: self.about().name,
                name: name.to_owned(),
                hint: nearest(name, scenarios.iter().map(|scenario| scenario.name)),
            }
        })
    }

    /// Runs it once, and returns what broke. If nothing did, the verdicts are added to `tally`.
    pub fn count(
        &self,
        setup: &Setup,
        tally: &mut Tally,
        go_on: GoOn<'_>,
    ) -> Result<Option<Broken>, Refusal> {
        let ran = quietly(|| self.run(setup, false, go_on))?;
        if ran.result.is_ok() {
            tally.add(&ran.verdicts, !ran.stayed_down.is_empty());
        }
        Ok(ran.result.err())
    }

    /// The first of some seeds with which a claim breaks, that one or any, and how; none if there is no such seed.
    pub fn first_broken(
        &self,
        setup: &Setup,
        seeds: Range<u64>,
        claim: Option<&str>,
        go_on: GoOn<'_>,
    ) -> Result<Option<(u64, Broken)>, Refusal> {
        for seed in seeds {
            let ran = quietly(|| self.run(&Setup { seed, ..setup.clone() }, false, go_on))?;
            let broken = ran.result.err();
            if let Some(broken) = broken.filter(|it| claim.is_none_or(|claim| it.claim == claim)) {
                return Ok(Some((seed, broken)));
            }
        }
        Ok(None)
    }
}

/// How far an exploration goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// On so many threads.
    pub threads: usize,
    /// No more states than about so many.
    pub states_max: Option<u64>,
}

/// A harness as a row. It holds the harness's functions, so that its own are compiled once for all rows.
pub struct Adapter {
    about: &'static About,
    setup: fn() -> Setup,
    allowed: fn() -> Allowed,
    model: fn(&Setup) -> Allowed,
    excess: fn(&Setup) -> Option<String>,
    tolerates_outages: bool,
    new: NewHarness,
    scopes: fn() -> Vec<AnyScope>,
    cost: fn(u64) -> Option<(f64, u64)>,
}

/// [`Harness::new`], for any harness.
type NewHarness = fn(&Setup, LabMutants) -> Result<Box<dyn AnyHarness>, String>;

impl Adapter {
    /// The row of this harness.
    pub const fn of<E: Harness>() -> Self {
        Adapter {
            about: const { &E::ABOUT },
            setup: E::setup,
            allowed: E::allowed,
            model: E::model,
            excess: E::excess,
            tolerates_outages: E::TOLERATES.is_some(),
            new: |setup, mutants| Ok(Box::new(E::new(setup, mutants)?)),
            scopes: || E::scopes().into_iter().map(AnyScope::new).collect(),
            cost: E::cost,
        }
    }

    fn harness(&self, setup: &Setup) -> Result<Box<dyn AnyHarness>, Refusal> {
        let struck = setup.faults.iter().flat_map(|(_, fault)| strikes(fault));
        let asked = setup.asks.iter().chain(&setup.also).map(|(_, node, _)| node.0);
        if let Some(node) =
            struck.chain(asked).chain(crate::by_hand::nodes(setup)).find(|node| *node > setup.nodes)
        {
            return Err(Refusal::NoSuchNode { node, nodes: setup.nodes });
        }
        let mutants = match &setup.mutant {
            None => LabMutants::NONE,
            Some(name) => match self.about.mutant(name) {
                Some(mutant) => LabMutants::only(mutant.name),
                None => {
                    let names = self.about.mutants.iter().map(|mutant| mutant.name);
                    return Err(Refusal::Mutant { name: name.clone(), hint: nearest(name, names) });
                }
            },
        };
        (self.new)(setup, mutants).map_err(Refusal::Bound)
    }
}

/// The nodes that a fault names.
fn strikes(fault: &quorate_sim::Fault) -> Vec<u64> {
    use quorate_sim::Fault;
    match fault {
        Fault::Crash { node, .. } | Fault::Pause { node, .. } | Fault::ClockJump { node, .. } => {
            vec![node.0]
        }
        Fault::Partition { side, .. } | Fault::OneWay { unheard: side, .. } => {
            side.iter().map(|node| node.0).collect()
        }
        Fault::Flap { ends: (a, b), .. } | Fault::SlowLink { ends: (a, b), .. } => vec![a.0, b.0],
        _ => Vec::new(),
    }
}

impl Row for Adapter {
    fn about(&self) -> &'static About {
        self.about
    }

    fn setup(&self) -> Setup {
        (self.setup)()
    }

    fn allowed(&self) -> Allowed {
        (self.allowed)()
    }

    fn drawn_setup(&self, seed: u64) -> Setup {
        let allowed = (self.allowed)();
        if let Some(harsh) = allowed.draw_harsh(seed) {
            let setup = (self.setup)().read(harsh, self.about);
            return Setup { seed, ..setup.expect("the settings of a row are its own") };
        }
        let usual = (self.setup)().read(allowed.draw_settings(seed), self.about);
        allowed.draw(
            usual.expect("the settings of a row are its own"),
            seed,
            self.tolerates_outages,
        )
    }

    fn tolerates_outages(&self) -> bool {
        self.tolerates_outages
    }

    fn warnings(&self, setup: &Setup) -> Vec<String> {
        let excluded = (self.model)(setup).excluded(setup).into_iter().chain((self.excess)(setup));
        excluded.map(|what| format!("Outside this protocol's model: {what}.")).collect()
    }

    fn check(&self, setup: &Setup) -> Result<(), Refusal> {
        self.harness(setup).map(|_| ())
    }

    fn run(&self, setup: &Setup, is_traced: bool, go_on: GoOn<'_>) -> Result<Ran, Refusal> {
        simulation::run(self.harness(setup)?, setup, is_traced, go_on)
    }

    fn requests(&self, setup: &Setup, node: NodeId) -> Result<Vec<String>, Refusal> {
        let harness = self.harness(setup)?;
        let requests = harness.requests(setup.asks.len() as u32, node);
        let describe = harness.describe().request;
        Ok(requests.iter().map(|request| describe(request).text).collect())
    }

    fn scopes(&self) -> Vec<&'static str> {
        (self.scopes)().iter().map(|scope| scope.what).collect()
    }

    fn boundaries(&self) -> Vec<Option<&'static str>> {
        (self.scopes)().iter().map(|scope| scope.breaks).collect()
    }

    fn explore(
        &self,
        scope: usize,
        mutant: Option<&str>,
        limits: Limits,
        go_on: &mut dyn FnMut(&Progress) -> bool,
    ) -> Result<Found, Refusal> {
        let mut scopes = (self.scopes)();
        let refused = Refusal::Scope { row: self.about.name, count: scopes.len(), wanted: scope };
        let place = scope.checked_sub(1).filter(|place| *place < scopes.len()).ok_or(refused)?;
        let scope = scopes.swap_remove(place);
        let mut setup = self.setup().read(scope.setup, self.about)?;
        if let Some(mutant) = mutant {
            setup = setup.read(&format!("mutant={mutant}"), self.about)?;
        }
        let harness = self.harness(&setup)?;
        Ok(explored::run(harness, &setup, scope, limits.threads, limits.states_max, go_on))
    }

    fn cost(&self, nodes: u64) -> Option<(f64, u64)> {
        (self.cost)(nodes)
    }
}

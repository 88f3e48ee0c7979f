//! A row of the catalogue, independent of its protocol: the interface for the command line, the page and the tests.

use std::marker::PhantomData;
use std::ops::Range;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Progress;
use quorate_sim::Counters;
use quorate_sim::seeds::quietly;

use crate::about::About;
use crate::drawn::Allowed;
use crate::erased::AnyScope;
use crate::explored::{self, Found};
use crate::harness::{Broken, Harness};
use crate::portrayal::describe;
use crate::refusal::{Refusal, nearest};
use crate::scenario::Scenario;
use crate::setup::Setup;
use crate::simulation::{self, Ran};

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

    /// A scenario by its name.
    pub fn scenario(&self, name: &str) -> Result<&'static Scenario, Refusal> {
        let scenarios = self.about().scenarios;
        scenarios.iter().find(|scenario| scenario.name == name).ok_or_else(|| Refusal::Scenario {
            row: self.about().name,
            name: name.to_owned(),
            hint: nearest(name, scenarios.iter().map(|scenario| scenario.name)),
        })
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

/// A harness as a row.
pub struct Adapter<E>(PhantomData<fn() -> E>);

impl<E: Harness> Adapter<E> {
    const ABOUT: &'static About = &E::ABOUT;

    /// The row of this harness.
    pub const NEW: Adapter<E> = Adapter(PhantomData);

    fn harness(setup: &Setup) -> Result<E, Refusal> {
        let struck = setup.faults.iter().flat_map(|(_, fault)| strikes(fault));
        let asked = setup.asks.iter().chain(&setup.also).map(|(_, node, _)| node.0);
        if let Some(node) = struck.chain(asked).find(|node| *node > setup.nodes) {
            return Err(Refusal::NoSuchNode { node, nodes: setup.nodes });
        }
        let mutants = match &setup.mutant {
            None => LabMutants::NONE,
            Some(name) => match E::ABOUT.mutant(name) {
                Some(mutant) => LabMutants::only(mutant.name),
                None => {
                    let names = E::ABOUT.mutants.iter().map(|mutant| mutant.name);
                    return Err(Refusal::Mutant { name: name.clone(), hint: nearest(name, names) });
                }
            },
        };
        E::new(setup, mutants).map_err(Refusal::Bound)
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

impl<E: Harness> Row for Adapter<E> {
    fn about(&self) -> &'static About {
        Self::ABOUT
    }

    fn setup(&self) -> Setup {
        E::setup()
    }

    fn allowed(&self) -> Allowed {
        E::allowed()
    }

    fn drawn_setup(&self, seed: u64) -> Setup {
        let allowed = E::allowed();
        if let Some(harsh) = allowed.draw_harsh(seed) {
            let setup = E::setup().read(harsh, Self::ABOUT);
            return Setup { seed, ..setup.expect("the settings of a row are its own") };
        }
        let usual = E::setup().read(allowed.draw_settings(seed), Self::ABOUT);
        allowed.draw(usual.expect("the settings of a row are its own"), seed)
    }

    fn check(&self, setup: &Setup) -> Result<(), Refusal> {
        Self::harness(setup).map(|_| ())
    }

    fn run(&self, setup: &Setup, is_traced: bool, go_on: GoOn<'_>) -> Result<Ran, Refusal> {
        simulation::run(Box::new(Self::harness(setup)?), setup, is_traced, go_on)
    }

    fn requests(&self, setup: &Setup, node: NodeId) -> Result<Vec<String>, Refusal> {
        let harness = Self::harness(setup)?;
        let requests = harness.requests(setup.asks.len() as u32, node);
        Ok(requests.iter().map(|request| (describe::<E>().request)(request).text).collect())
    }

    fn scopes(&self) -> Vec<&'static str> {
        E::scopes().iter().map(|scope| scope.what).collect()
    }

    fn boundaries(&self) -> Vec<Option<&'static str>> {
        E::scopes().iter().map(|scope| scope.breaks).collect()
    }

    fn explore(
        &self,
        scope: usize,
        mutant: Option<&str>,
        limits: Limits,
        go_on: &mut dyn FnMut(&Progress) -> bool,
    ) -> Result<Found, Refusal> {
        let mut scopes = E::scopes();
        let refused = Refusal::Scope { row: E::ABOUT.name, count: scopes.len(), wanted: scope };
        let place = scope.checked_sub(1).filter(|place| *place < scopes.len()).ok_or(refused)?;
        let scope = scopes.swap_remove(place);
        let mut setup = self.setup().read(scope.setup, Self::ABOUT)?;
        if let Some(mutant) = mutant {
            setup = setup.read(&format!("mutant={mutant}"), Self::ABOUT)?;
        }
        let harness = Box::new(Self::harness(&setup)?);
        let scope = AnyScope::new(scope);
        Ok(explored::run(harness, &setup, scope, limits.threads, limits.states_max, go_on))
    }

    fn cost(&self, nodes: u64) -> Option<(f64, u64)> {
        E::cost(nodes)
    }
}

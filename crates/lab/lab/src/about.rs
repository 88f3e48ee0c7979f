//! What a row of the catalogue says of itself.

use std::ops::RangeInclusive;

use crate::curve::Curve;
use crate::scenario::Scenario;

/// The families of the catalogue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// Time and order.
    Clock,
    /// Broadcast.
    Broadcast,
    /// Coordination: elections, locks and barriers.
    Coordination,
    /// Failure detectors.
    Detector,
    /// Agreement among nodes that crash.
    Consensus,
    /// Agreement among nodes that lie.
    Bft,
    /// Copies.
    Replication,
    /// All or nothing.
    Transaction,
    /// Merge without asking.
    Crdt,
    /// Where it lives.
    Placement,
    /// Seeing the whole.
    Snapshot,
    /// The classic systems in small.
    System,
}

impl Family {
    /// Its name, as the catalogue and the folders have it.
    pub fn name(self) -> &'static str {
        match self {
            Family::Clock => "clock",
            Family::Broadcast => "broadcast",
            Family::Coordination => "coordination",
            Family::Detector => "detector",
            Family::Consensus => "consensus",
            Family::Bft => "bft",
            Family::Replication => "replication",
            Family::Transaction => "transaction",
            Family::Crdt => "crdt",
            Family::Placement => "placement",
            Family::Snapshot => "snapshot",
            Family::System => "system",
        }
    }
}

/// What a protocol promises, in a form that is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Its name; what breaks it says so in its first words.
    pub name: &'static str,
    /// One sentence.
    pub what: &'static str,
    /// Whether the protocol promises it at all. If not, the claim is there to show a boundary.
    pub is_promised: bool,
}

impl Claim {
    /// A claim by its name, and in one sentence.
    pub const fn new(name: &'static str, what: &'static str) -> Self {
        Claim { name, what, is_promised: true }
    }

    /// A claim that the protocol does not make. A setting switches its check on, and a scenario breaks it.
    pub const fn unpromised(name: &'static str, what: &'static str) -> Self {
        Claim { name, what, is_promised: false }
    }
}

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mutant {
    /// Its name, as the protocol asks for it.
    pub name: &'static str,
    /// One sentence: what it does instead.
    pub what: &'static str,
    /// The claim that catches it.
    pub breaks: &'static str,
    /// The setup in which it is looked for, as [`crate::Setup::read`] takes it, on top of the row's usual one.
    pub setup: &'static str,
}

/// A table of deliberate bugs. Each has its name, the claim that catches it, the setup of the search if it needs one, and a
/// description. Before them, `with NAME;` takes in one that several rows have.
macro_rules! mutants {
    ($(with $shared:path;)* $($name:literal breaks $claim:literal $(in $setup:tt)?: $what:literal;)*) => {
        &[$($shared,)* $(crate::about::Mutant {
            name: $name,
            what: $what,
            breaks: $claim,
            setup: crate::about::mutants!(@setup $($setup)?),
        }),*]
    };
    (@setup) => { "" };
    (@setup $setup:tt) => { $setup };
}
pub(crate) use mutants;

/// A number that a row understands beside those that every setup has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// Its name in a setup.
    pub name: &'static str,
    /// One sentence, with the unit.
    pub what: &'static str,
    /// The least value.
    pub min: i64,
    /// The greatest.
    pub max: i64,
    /// What it is unless a setup says otherwise.
    pub usual: i64,
}

impl Parameter {
    /// A parameter with its allowed values and its default.
    pub const fn new(
        name: &'static str,
        values: RangeInclusive<i64>,
        usual: i64,
        what: &'static str,
    ) -> Self {
        Parameter { name, what, min: *values.start(), max: *values.end(), usual }
    }
}

/// What a row says of itself. The rest is in the header of its source.
#[derive(Clone, Copy, Debug)]
pub struct About {
    /// Its name on the command line and in links.
    pub name: &'static str,
    /// Its family.
    pub family: Family,
    /// Where its source is, from the root of the repository.
    pub path: &'static str,
    /// Its source, which begins with the header.
    pub source: &'static str,
    /// What it promises.
    pub claims: &'static [Claim],
    /// Its deliberate bugs.
    pub mutants: &'static [Mutant],
    /// Its own numbers.
    pub parameters: &'static [Parameter],
    /// Runs worth seeing, the first of them first.
    pub scenarios: &'static [Scenario],
    /// Claims that are a curve.
    pub curves: &'static [Curve],
    /// Whether the database runs this very code.
    pub is_in_production: bool,
    /// What its tests found when they were last recorded.
    pub status: &'static str,
}

/// An [`About`] with the name of a row, its source and its test results. The row adds its claims, mutants and the rest. The
/// source is a path below `src` of a package, by default `lab/protocols`. This crate's `linked/` has a link to each such `src`.
macro_rules! about {
    ($family:ident, $name:literal, $path:literal) => {
        about!($family, $name, "lab/protocols", $path)
    };
    ($family:ident, $name:literal, $package:literal, $path:literal) => {
        crate::about::About {
            name: $name,
            family: crate::about::Family::$family,
            path: concat!("crates/", $package, "/src/", $path),
            source: include_str!(concat!("../../../../linked/", $package, "/", $path)),
            claims: &[],
            mutants: &[],
            parameters: &[],
            scenarios: &[],
            curves: &[],
            is_in_production: false,
            status: include_str!("status.txt"),
        }
    };
}
pub(crate) use about;

/// The parts of a header, in the fixed order of the house.
pub const PARTS: [&str; 9] = [
    "Source",
    "Model",
    "Safety",
    "Liveness",
    "Departures",
    "Omitted",
    "Cost",
    "Boundary",
    "Read next",
];

/// The header of a protocol's source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// What the protocol is called.
    pub title: String,
    /// What it is for, in a sentence.
    pub what: String,
    /// Each part that it has, by its name.
    pub parts: Vec<(&'static str, String)>,
}

impl Header {
    /// Reads the `//!` lines that a source begins with. Markdown and links of rustdoc stay as they are.
    pub fn read(source: &str) -> Header {
        let lines = source.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim);
        let mut first = String::new();
        let mut parts: Vec<(&'static str, String)> = Vec::new();
        for line in lines {
            let named = PARTS
                .into_iter()
                .find_map(|part| Some((part, line.strip_prefix(part)?.strip_prefix(':')?.trim())));
            if let Some((part, text)) = named {
                parts.push((part, text.to_owned()));
                continue;
            }
            let text = parts.last_mut().map_or(&mut first, |(_, text)| text);
            if !text.is_empty() && !line.is_empty() {
                text.push(' ');
            }
            text.push_str(line);
        }
        let (title, what) = first.split_once(": ").unwrap_or((&first, ""));
        Header { title: title.to_owned(), what: what.to_owned(), parts }
    }

    /// One of the parts; none if the header doesn't have it.
    pub fn part(&self, name: &str) -> Option<&str> {
        self.parts.iter().find(|(part, _)| *part == name).map(|(_, text)| text.as_str())
    }
}

impl About {
    /// The same with the lists that nearly every row has.
    pub const fn with(
        self,
        claims: &'static [Claim],
        mutants: &'static [Mutant],
        parameters: &'static [Parameter],
        scenarios: &'static [Scenario],
    ) -> Self {
        About { claims, mutants, parameters, scenarios, ..self }
    }

    /// The header of its source.
    pub fn header(&self) -> Header {
        Header::read(self.source)
    }

    /// Why a claim breaks in a scenario or an exploration that is there to break it. `mutant` is the bug that is switched on.
    pub fn boundary(&self, claim: &str, mutant: Option<&str>) -> String {
        if let Some(mutant) = mutant.and_then(|name| self.mutant(name)) {
            return format!(
                "This run has a deliberate bug, which the protocol does not have. {}",
                mutant.what
            );
        }
        let (header, name) = (self.header(), claim.replace('_', " "));
        let is_promised = self.claim(claim).is_some_and(|claim| claim.is_promised);
        let when = if is_promised { " in this situation" } else { "" };
        let limit = header.part("Boundary").map(|limit| format!(" Its boundary: {limit}"));
        format!("{} does not promise “{name}”{when}.{}", header.title, limit.unwrap_or_default())
    }

    /// What its tests found of a claim in the seeds and drawn settings, such as `held in 380 of 400 runs`.
    pub fn finding(&self, claim: &Claim) -> Option<&'static str> {
        let head = format!("claim {}: ", claim.name);
        self.status.lines().find_map(|line| line.strip_prefix(&head))
    }

    /// The claim of that name.
    pub fn claim(&self, name: &str) -> Option<&'static Claim> {
        self.claims.iter().find(|claim| claim.name == name)
    }

    /// The mutant of that name.
    pub fn mutant(&self, name: &str) -> Option<&'static Mutant> {
        self.mutants.iter().find(|mutant| mutant.name == name)
    }
}

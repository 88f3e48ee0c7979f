//! Guided tours: scenarios with a title, a few sentences at the moments that matter, and what to try next; and challenges.
//!
//! A caption belongs to the first step whose sentence has the words of [`Caption::when`]. A test plays each tour and fails if a
//! moment does not come. Each family of protocols has its tours in a file of its own.

mod bft;
mod broadcast;
mod challenges;
mod clock;
mod consensus;
mod coordination;
mod crdt;
mod detector;
mod normal;
mod placement;
mod replication;
mod snapshot;
mod system;
mod transaction;

use crate::scenario::{Expected, Scenario};

pub use challenges::CHALLENGES;
pub(crate) use normal::normal_case;

/// What is said at one moment of a tour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caption {
    /// Words of the sentence that tells the step.
    pub when: &'static str,
    /// What is said from there on.
    pub text: &'static str,
}

/// A scenario that is explained while it plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tour {
    /// The row.
    pub row: &'static str,
    /// Its scenario.
    pub scenario: &'static str,
    /// What people choose it by.
    pub title: &'static str,
    /// Its place among those to start with; 0 if it is none of them.
    pub place: u8,
    /// What is said, in the order of the run.
    pub captions: &'static [Caption],
    /// What to try next.
    pub next: &'static str,
}

/// Something to bring about by oneself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Challenge {
    /// The row.
    pub row: &'static str,
    /// What to do.
    pub task: &'static str,
    /// The claim that is broken once it is done.
    pub breaks: &'static str,
    /// Help for readers who ask for it.
    pub hint: &'static str,
}

const fn at(when: &'static str, text: &'static str) -> Caption {
    Caption { when, text }
}

/// The tours of each family.
const FAMILIES: &[&[Tour]] = &[
    bft::TOURS,
    broadcast::TOURS,
    clock::TOURS,
    consensus::TOURS,
    coordination::TOURS,
    crdt::TOURS,
    detector::TOURS,
    placement::TOURS,
    replication::TOURS,
    snapshot::TOURS,
    system::TOURS,
    transaction::TOURS,
];

/// All tours, family by family.
pub fn all() -> impl Iterator<Item = &'static Tour> {
    FAMILIES.iter().copied().flatten()
}

/// The tour of a scenario, if it has one.
pub fn tour(row: &str, scenario: &Scenario) -> Option<&'static Tour> {
    all().find(|tour| tour.row == row && tour.scenario == scenario.name)
}

/// What people are told of a scenario's end before they wonder: that it breaks a claim, and must.
pub fn outcome(scenario: &Scenario) -> Option<&'static str> {
    match scenario.expected {
        Expected::Holds => None,
        Expected::Breaks(claim) => Some(claim),
    }
}

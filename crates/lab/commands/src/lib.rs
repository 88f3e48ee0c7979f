//! The commands `quorate lab`, `simulate`, `explore`, `torture` and `check history`. The binary has them with its feature `lab`.
//!
//! What must never live here: a protocol, a check, or code that the database needs. A command parses flags and prints results.
//!
//! Open first: `lab/mod.rs`, `simulate.rs`, `explore.rs`.

mod drawing;
mod explore;
mod history;
mod lab;
mod simulate;
mod torture;

use quorate_terminal::CommandError;

pub use explore::{ExploreArgs, run as explore};
pub use history::{HistoryArgs, run as check_history};
pub use lab::{LabArgs, lab};
pub use simulate::report::grouped;
pub use simulate::{SimulateArgs, run as simulate};
pub use torture::{TortureArgs, run as torture};

/// The limits of `lab run` and `lab serve`, for the generated page of limits.
pub mod limits {
    pub use quorate_check::file::{DEPTH_MAX, EVENT_BYTES_MAX};
    pub use quorate_lab::by_hand::EVENTS_MAX;
    pub use quorate_lab::typing::EDITS_MAX;
    pub use quorate_lab::{TRACED_MAX, UNDER_WAY_MAX};

    pub use crate::history::{POSITIONS_MAX, SEARCH_SECONDS};
    pub use crate::lab::run::SECONDS_MAX;
    pub use crate::lab::serve::{
        NODES_MAX, PATIENCE, PLOT_PATIENCE, REQUESTS_MAX, SEEDS_MAX, STATES_MAX,
    };
}

/// The error of a command that has found a violated property, and has printed the details.
fn violation(command: &str, summary: String) -> CommandError {
    CommandError::NotDone(format!("{command}: {summary}"))
}

//! The lab: simulates each protocol of the catalogue under faults, explores it, breaks it with mutants, and draws its runs.
//!
//! # One row
//!
//! A protocol is a state machine in `quorate-protocols`, and knows nothing of the lab. Its [`Harness`] here adds what it
//! takes to test and show it: the clients' requests, the claims that always hold ([`Harness::observe`]) and those that hold in
//! the end ([`Harness::settled`]), the bounds of explorations, some scenarios, and the claim that catches each mutant. The
//! command line, the page and the tests use it as a [`Row`], whatever its protocol. Simulator and explorer run all rows as one
//! type (`erased`), so they are compiled once, and a new row adds a second or two to the build.
//!
//! A row has one name everywhere. `rows/FAMILY/NAME/` has its harness (`mod.rs`), the traces of its scenarios, and the results of
//! its tests (`status.txt`).
//!
//! # What is claimed
//!
//! `tests/lab/shown.rs` tries every row in the same way. The claims hold over seeds with faults, under everything that the
//! model allows ([`drawn`]), and in every state within the scopes. Each mutant is caught by the claim that it is said to break.
//! Scenarios end as they say, also those that break a claim. Costs are those of the header. The test writes its results to
//! `status.txt`. `quorate lab list` shows them from there, and runs nothing.
//!
//! A run has one of three [verdicts](Verdict) for each claim. A claim has held only if its check has reported that it ran on
//! something (`check.rs`). Otherwise it is broken, or not checked.
//!
//! # A new row
//!
//! 1. The state machine: `crates/lab/protocols/src/FAMILY/NAME.rs`, with the usual header. Its mutants ask
//!    [`quorate_core::LabMutants`]. Once production runs it, its source is compiled twice, as that of Raft is in
//!    `crates/lab/flawed`.
//! 2. The harness: `rows/FAMILY/NAME/mod.rs`, with an empty `status.txt`, and its line in the family's `ROWS`. Its [`About`]
//!    begins with `about!`, and its setup usually with [`Setup::faulty`]. Each check calls `checked` where it has something
//!    to judge. A claim about clients is checked against their requests and answers, not against a node's account of them.
//! 3. Its name in `tests/lab/shown.rs`. Then run `QUORATE_RECORD=1 cargo test -p quorate-lab NAME`, and read what was recorded.
//! 4. Its [`Portrayal`], in `portrayal.rs` beside it, named by [`Harness::PORTRAYAL`]. The page uses it to tell steps, draw nodes
//!    and label messages, and for the picture of the whole cluster. `tests/lab/told.rs` says what people must not read.
//! 5. A tour, which is a scenario with captions ([`tours`]), and a readable name for each of its numbers ([`settings`]).
//!    If its first scenario is not its normal case, a line in `tours/normal.rs`. Its other names go into [`names`].
//! 6. A section of the book, in the chapter of the family.
//! 7. `QUORATE_RECORD=1 cargo test -p quorate-lab`, which tests the steps above and writes `docs/lab/catalogue.md`.
//!
//! `cargo test -p quorate-style` refuses six lines that stand in three rows. Move what you would copy into a shared module.
//!
//! A new family has a variant in [`Family`], a line in [`catalogue::FAMILIES`], and a chapter of its name, which `CHAPTERS` in
//! `crates/lab/commands/src/lab/serve/book.rs` lists.
//!
//! What must never live here: a protocol, a socket, a claim without something that breaks it.
//!
//! Open first: [`harness`], then `rows/coordination/ricart_agrawala/mod.rs` for an example, then [`setup`].

pub mod about;
pub mod by_hand;
pub mod catalogue;
pub mod caught;
mod check;
pub mod curve;
pub mod drawn;
mod erased;
pub mod explored;
pub mod harness;
mod model;
pub mod names;
pub mod page;
pub mod plot;
pub mod portrayal;
pub mod refusal;
pub mod row;
mod rows;
pub mod scenario;
pub mod settings;
pub mod setup;
pub mod shrunk;
mod simulation;
pub mod tours;
pub mod typing;
pub mod verdict;

pub use about::{About, Claim, Family, Header, Mutant, Parameter};
pub use curve::{Curve, Points, Series};
pub use drawn::{Allowed, Crashes};
pub use explored::{Found, Shortest};
pub use harness::{
    Answer, Asking, Broken, Down, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates,
};
pub use portrayal::{Moved, Pictured, Portrayal};
pub use refusal::Refusal;
pub use row::{Adapter, GoOn, Limits, Row, TO_THE_END};
pub use scenario::{Expected, Scenario};
pub use setup::Setup;
pub use shrunk::Shrunk;
pub use simulation::{Ran, TRACED_MAX, UNDER_WAY_MAX};
pub use verdict::{Count, Tally, Verdict, Verdicts};

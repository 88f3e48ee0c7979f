//! Raft and eventual keys once more, with a switch for their deliberate bugs: what the lab and the explorer run.
//!
//! The database runs `quorate-raft` and `quorate-eventual`, where the compiler has removed every deliberate bug. A reader
//! wants to switch them on, in the same binary. So the same source is compiled a second time here, and asks
//! [`LabMutants`](quorate_core::LabMutants).
//!
//! `linked/` has symbolic links to that source, so that `cargo package` copies it.
//!
//! What never may live here: code of its own.

use quorate_core::LabMutants as MutantSwitch;

#[path = "../linked/raft/lib.rs"]
pub mod raft;

#[path = "../linked/eventual/lib.rs"]
pub mod eventual;

//! Raft once more, with a switch for its deliberate bugs: what the lab and the explorer run.
//!
//! The database runs the Raft of `quorate-raft`, where the compiler has removed every deliberate bug. A reader of the lab
//! wants to switch them on, in the same binary. So the same source is compiled a second time here, and asks
//! [`LabMutants`](quorate_core::LabMutants).
//!
//! What never may live here: code of its own.

use quorate_core::LabMutants as MutantSwitch;

#[path = "../../../base/raft/src/lib.rs"]
pub mod raft;

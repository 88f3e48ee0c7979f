//! The rows of the catalogue, from outside: as the command line and the page see them.

mod by_hand;
mod compared;
mod pictures;
mod rings_and_snapshots;
mod sample;
mod shown;
mod system;
mod told;
mod tours;
mod typing;
mod verdicts;
mod words;

use quorate_allocator as _;

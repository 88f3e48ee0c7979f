//! The simulator from outside, with small protocols.

mod registers;
mod turns;
mod memory;

//! The simulator from outside, with small protocols.

mod memory;
mod registers;
mod turns;

//! The event loop from outside, with small protocols.

mod clock;
mod driver;

//! The event loop from outside, with small protocols.

mod driver;
mod clock;

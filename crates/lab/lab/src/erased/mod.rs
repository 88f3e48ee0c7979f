//! Every row as one type, so that simulator and explorer are compiled once and not once for each protocol.
//!
//! [`protocol`] wraps the protocol that the nodes run, [`harness`] the rest of a row. Neither changes what a protocol does: the
//! same setup gives the same run, and an exploration finds the same states in the same order.

mod harness;
mod protocol;

pub(crate) use harness::{AnyHarness, AnyScope};
pub(crate) use protocol::{AnyConfig, AnyDurable, AnyProtocol, AnyRecord, AnyTimer, AnyValue};

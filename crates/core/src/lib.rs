//! The interface between protocols and the environments that run them.
//!
//! A protocol is a state machine: [`Input`]s go in, effects come out, and nothing else happens. It reads no clock,
//! draws no randomness, opens no socket and no file. It asks for effects through its [`Out`]: to persist a record, to send a
//! message, to answer a request, to arm a timer, or to make a random choice.
//!
//! A [`Host`] stands between a protocol and its [`World`]. Worlds differ: the simulator's is virtual and has faults, the
//! runtime's has sockets and a disk. The host is the same in each, and enforces the rule on which safety depends: *no effect
//! becomes visible before the writes that it depends on are durable* ([`host`]).
//!
//! # Example
//!
//! A counter that survives crashes, on a slow disk:
//!
//! ```
//! use std::{ops::Range, time::Duration};
//!
//! use quorate_core::{Host, Input, Out, Protocol, RequestId, Visible, World};
//!
//! struct Counter(u64);
//!
//! impl Protocol for Counter {
//!     type Config = ();
//!     type Message = ();
//!     type Timer = ();
//!     type Record = u64;
//!     type Durable = u64;
//!     type Request = ();
//!     type Response = u64;
//!
//!     fn fold(durable: &mut u64, _: u64, count: u64) {
//!         *durable = count;
//!     }
//!
//!     fn recover(_: &(), durable: u64, _: &mut Out<'_, Self>) -> Self {
//!         Counter(durable)
//!     }
//!
//!     fn step(&mut self, _: &(), input: Input<Self>, out: &mut Out<'_, Self>) {
//!         if let Input::Ask { id, .. } = input {
//!             self.0 += 1;
//!             out.persist(self.0);
//!             out.reply(id, self.0); // The host holds this back until the record is durable.
//!         }
//!     }
//!
//!     fn view(&self) -> String {
//!         self.0.to_string()
//!     }
//! }
//!
//! /// Notes what leaves the node. The simulator and the server have worlds with networks, timers and disks.
//! #[derive(Default)]
//! struct Notes {
//!     disk: Vec<u64>,
//!     answers: Vec<u64>,
//! }
//!
//! impl World<Counter> for Notes {
//!     fn persist(&mut self, record: u64) {
//!         self.disk.push(record);
//!     }
//!     fn emit(&mut self, visible: Visible<Counter>) {
//!         if let Visible::Reply { response, .. } = visible {
//!             self.answers.push(response);
//!         }
//!     }
//!     fn arm(&mut self, _: (), _: Range<Duration>) {}
//!     fn disarm(&mut self, _: ()) {}
//!     fn choose(&mut self, _: u32) -> u32 {
//!         0
//!     }
//!     fn release(&mut self, _: u64) {}
//! }
//!
//! let mut world = Notes::default();
//! let mut host = Host::boot(&(), 41, 0, &mut world);
//! host.step(&(), Input::Ask { id: RequestId(1), request: () }, &mut world);
//! assert_eq!((world.disk.as_slice(), world.answers.as_slice()), (&[42][..], &[][..]));
//! host.synced(&(), 1, &mut world);
//! assert_eq!(world.answers, [42]);
//! ```
//!
//! What must never live here: I/O, a dependency, or anything that only one protocol needs.
//!
//! Open first: [`protocol`], [`out`], [`host`].

mod collect;
pub mod host;
pub mod id;
pub mod mutant;
pub mod out;
mod poison;
pub mod protocol;
pub mod quorum;
pub mod sorted;
pub mod time;

pub use collect::CollectMap;
pub use host::{Host, Visible, World};
pub use id::{GroupId, Mark, NodeId, RequestId};
pub use mutant::{LabMutants, Mutants};
pub use out::{Effect, Gate, Out, Sink};
pub use poison::{ignore_poison, lock};
pub use protocol::{Input, Protocol};
pub use sorted::{SortedMap, SortedSet, StableSort};
pub use time::UnixMillis;

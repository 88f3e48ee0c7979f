//! The log of a run, step by step, and the diagrams made from it.
//!
//! A [`StepLog`] is the typed record of a run: boots and crashes, messages and their fates, timers, durable writes, faults,
//! and each node's state after each of its steps. The driver of a protocol fills it: the simulator on request, the scripts
//! of the golden traces, an explorer that has found a counterexample. It knows no protocol: messages and the like come as
//! [`Label`]s.
//!
//! From a log come
//!
//! - text: a line a step ([`text::in_full`]), the story that a golden trace tells ([`Story`]), or a plain sentence a step
//!   ([`Teller`]);
//! - a [`Diagram`]: a space-time diagram as one SVG image, or as one HTML page that needs nothing else.
//!
//! `model.rs` computes the content of a diagram: where each arrow ends, when each write became durable, and which rows are
//! shown. The SVG is drawn from it here; the page carries it as data, and `page.js` draws what is in view.
//!
//! What must never live here: anything that knows a protocol, or that judges a run.
//!
//! Open first: [`log`], [`diagram`], `model.rs`.

pub mod diagram;
pub mod label;
pub mod log;
pub mod portrait;
pub mod sentence;
pub mod shape;
pub mod steps;
pub mod story;
pub mod text;

mod data;
mod html;
mod json;
mod layout;
mod model;
mod svg;

pub use diagram::{Diagram, Window};
pub use label::Label;
pub use log::{Clock, MessageId, Reach, StepLog, Why};
pub use portrait::{Entry, Explained, Fact};
pub use sentence::{Teller, named};
pub use shape::Shape;
pub use story::Story;

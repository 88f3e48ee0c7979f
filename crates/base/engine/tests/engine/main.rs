//! The engines from outside. `crash.rs` and `full_disk.rs` are programs of their own, because they kill or limit their processes.

mod history;
mod space;
mod shared;
mod scrub;
mod damage;
mod conformance;

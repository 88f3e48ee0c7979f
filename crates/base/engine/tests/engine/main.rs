//! The engines from outside. `crash.rs` and `full_disk.rs` are programs of their own, because they kill or limit their processes.

mod conformance;
mod damage;
mod history;
mod long_values;
mod resumption;
mod rows;
mod scrub;
mod shared;
mod space;
mod split;

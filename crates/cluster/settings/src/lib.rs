//! Judges the settings that were written for another server, such as a `redis.conf` or etcd's flags.
//!
//! Each API keeps one [`Table`] that gives every setting of that server a [`Verdict`]. The code that reads the settings notes a
//! [`Finding`] for each in a [`Review`]. The review decides whether the node starts:
//!
//! | the setting is | in a new cluster | in a cluster of an earlier release, if that release ignored the setting |
//! |---|---|---|
//! | honoured | it takes effect | it waits |
//! | harmless | it is ignored | it is ignored |
//! | refused | the node does not start | it waits |
//!
//! A setting that waits has no effect until the operator runs `quorate upgrade adopt foreign-settings`.
//!
//! What must never live here: the settings of one server, or the value of a setting, which may be a password.
//!
//! Open first: `review.rs`, then `table.rs`.

mod review;
mod table;

pub use review::{Finding, Origin, Place, Review, Verdict};
pub use table::{Row, Table};

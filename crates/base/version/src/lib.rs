//! The commit that the binary is built from. `build.rs` finds it, and `tests/cli/test_build_commit.py` tests that.
//!
//! After each commit, Cargo compiles all targets of every package that depends on this crate again. So only the binary's
//! `main` uses it, and passes the value on. Nothing else must live here.

/// The first 12 digits of the commit, the name that `QUORATE_COMMIT` gave it, or `unknown`. It needs no quoting in a metric.
pub const COMMIT: &str = env!("SOURCE_COMMIT");

//! The program of `cargo up`, linked again for the nodes of `cargo smoke`.
//!
//! The tests of the package `quorate` turn on more features, so they compile its libraries again. This package's tests do not.
//!
//! What must never live here: code of the database, or a test that needs mutants.
//!
//! Open first: `tests/five_nodes.rs`, `tests/simulated/main.rs`.

fn main() -> std::process::ExitCode {
    quorate::run("smoke")
}

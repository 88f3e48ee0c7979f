//! An entry point for each decoder of bytes from a client, a peer, a disk or a user.
//!
//! A [`Target`] takes any bytes and must return without a panic, and without using much more memory than the length of the
//! input. The decoder may accept or refuse the input. `fuzz/` has one program for each target, for a coverage-guided fuzzer;
//! `tests/bounded.rs` runs all of them with damaged seeds ([`mutate`]), as an ordinary test.
//!
//! What must never live here: a decoder, or a copy of one. If a decoder is private, its target uses the smallest public
//! function that calls it.
//!
//! Open first: [`TARGETS`], then [`mutate`].

pub mod mutate;

mod cluster;
mod consul;
mod disk;
mod dns;
mod eventual;
mod face;
mod kafka;
#[expect(dead_code, reason = "only the tests of the Redis API change the topology")]
#[path = "../linked/memory.rs"]
mod memory;
mod openid;
mod peer;
mod people;
mod redis;
mod tasks;

/// One door.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// What it is called, here and in `fuzz/`.
    pub name: &'static str,
    /// Bytes that are as they should be.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// Has them read.
    pub run: fn(&[u8]),
    /// How often in a bounded run: as often as takes about a second.
    pub rounds: u32,
}

/// All doors.
pub const TARGETS: &[Target] = &[
    Target { name: "envelope", seeds: cluster::envelopes, run: cluster::envelope, rounds: 20_000 },
    Target { name: "record", seeds: cluster::records, run: cluster::record, rounds: 20_000 },
    Target { name: "command", seeds: cluster::commands, run: cluster::command, rounds: 20_000 },
    Target { name: "answer", seeds: cluster::answers, run: cluster::answer, rounds: 500 },
    Target { name: "framed_answer", seeds: cluster::bodies, run: cluster::body, rounds: 500 },
    Target { name: "greeting", seeds: peer::hellos, run: peer::greeting, rounds: 1_000 },
    Target { name: "peer", seeds: peer::calls, run: peer::call, rounds: 1_000 },
    Target { name: "log", seeds: disk::logs, run: disk::log, rounds: 5_000 },
    Target { name: "backup", seeds: disk::backups, run: disk::backup, rounds: 5_000 },
    Target { name: "backend", seeds: disk::backends, run: disk::backend, rounds: 2_000 },
    Target { name: "appendix", seeds: disk::appendices, run: disk::appendix, rounds: 5_000 },
    Target { name: "call", seeds: face::calls, run: face::call, rounds: 500 },
    Target { name: "gateway", seeds: face::bodies, run: face::gateway, rounds: 500 },
    Target { name: "http", seeds: face::heads, run: face::http, rounds: 500 },
    Target { name: "consul_request", seeds: consul::requests, run: consul::request, rounds: 5_000 },
    Target { name: "registry_record", seeds: consul::records, run: consul::record, rounds: 500 },
    Target { name: "settings", seeds: people::settings, run: people::setting, rounds: 5_000 },
    Target { name: "endpoint", seeds: people::endpoints, run: people::endpoint, rounds: 5_000 },
    Target {
        name: "certificate",
        seeds: people::certificates,
        run: people::certificate,
        rounds: 500,
    },
    Target { name: "pem", seeds: people::pems, run: people::file, rounds: 500 },
    Target { name: "redis", seeds: redis::requests, run: redis::request, rounds: 1_000 },
    Target { name: "redis_command", seeds: redis::commands, run: redis::command, rounds: 20_000 },
    Target { name: "redis_reply", seeds: redis::replies, run: redis::reply, rounds: 20_000 },
    Target { name: "redis_snapshot", seeds: redis::snapshots, run: redis::snapshot, rounds: 5_000 },
    Target { name: "redis_payload", seeds: tasks::payloads, run: tasks::payload, rounds: 2_000 },
    Target { name: "kafka_frame", seeds: kafka::frames, run: kafka::frame, rounds: 20_000 },
    Target { name: "kafka_batch", seeds: kafka::batches, run: kafka::batch, rounds: 5_000 },
    Target { name: "dns", seeds: dns::queries, run: dns::query, rounds: 5_000 },
    Target { name: "eventual", seeds: eventual::samples, run: eventual::decode, rounds: 5_000 },
    Target { name: "token", seeds: openid::tokens, run: openid::token, rounds: 2_000 },
    Target { name: "resp_value", seeds: redis::values, run: redis::value, rounds: 20_000 },
];

/// The target of this name.
///
/// # Panics
/// If there is none.
pub fn target(name: &str) -> &'static Target {
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| panic!("there is no target {name}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    #[test]
    fn each_target_has_a_program_for_the_fuzzer() {
        let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fuzz");
        let manifest = std::fs::read_to_string(fuzz.join("Cargo.toml")).expect("it is there");
        let programs: BTreeSet<&str> =
            manifest.split("[[bin]]").skip(1).filter_map(|bin| bin.split('"').nth(1)).collect();
        let names: BTreeSet<&str> = TARGETS.iter().map(|target| target.name).collect();
        assert_eq!(programs, names);
        for name in names {
            let program = fuzz.join("fuzz_targets").join(format!("{name}.rs"));
            let program = std::fs::read_to_string(program).expect("it is there");
            assert!(program.contains(&format!("target(\"{name}\")")), "{program}");
            assert!(!(target(name).seeds)().is_empty(), "{name} has no seeds");
        }
    }
}

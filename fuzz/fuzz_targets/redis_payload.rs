//! [`quorate_fuzzed`]'s target `redis_payload`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("redis_payload").run)(bytes));

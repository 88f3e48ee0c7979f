//! [`quorate_fuzzed`]'s target `consul_request`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("consul_request").run)(bytes));

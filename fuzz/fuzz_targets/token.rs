//! [`quorate_fuzzed`]'s target `token`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("token").run)(bytes));

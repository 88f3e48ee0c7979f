//! [`quorate_fuzzed`]'s target `dns`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("dns").run)(bytes));

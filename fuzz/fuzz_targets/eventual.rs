//! [`quorate_fuzzed`]'s target `eventual`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("eventual").run)(bytes));

//! [`quorate_fuzzed`]'s target `resp_value`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("resp_value").run)(bytes));

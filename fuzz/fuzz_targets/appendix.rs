//! [`quorate_fuzzed`]'s target `appendix`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("appendix").run)(bytes));

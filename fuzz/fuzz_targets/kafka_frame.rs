//! [`quorate_fuzzed`]'s target `kafka_frame`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("kafka_frame").run)(bytes));

//! [`quorate_fuzzed`]'s target `kafka_batch`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("kafka_batch").run)(bytes));

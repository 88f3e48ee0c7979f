//! [`quorate_fuzzed`]'s target `registry_record`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| (quorate_fuzzed::target("registry_record").run)(bytes));

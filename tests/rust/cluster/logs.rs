//! Waits for lines in a log. A node writes its log on a thread of its own, so a line may come after the answer that it is about.

use std::time::{Duration, Instant};

const WITHIN: Duration = Duration::from_secs(60);

/// Reads a log until it is complete, and returns it.
pub(crate) fn await_log(read: &dyn Fn() -> String, is_complete: &dyn Fn(&str) -> bool) -> String {
    let deadline = Instant::now() + WITHIN;
    loop {
        let log = read();
        if is_complete(&log) {
            return log;
        }
        assert!(Instant::now() < deadline, "the log lacks a line:\n{log}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Reads a log until it has some words, and returns it.
pub(crate) fn await_words(read: &dyn Fn() -> String, words: &str) -> String {
    await_log(read, &|log| log.contains(words))
}

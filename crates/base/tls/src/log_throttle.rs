//! Limits repeated log lines: a wrongly configured client connects again and again, and causes the same message each time.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_core::lock;

/// How long a complaint is not repeated.
const AGAIN_AFTER: Duration = Duration::from_secs(60);
/// How many are remembered: strangers must not fill a node's memory.
const REMEMBERED_MAX: usize = 256;

/// Remembers what was said.
#[derive(Debug, Default)]
pub struct LogThrottle(Mutex<BTreeMap<String, Instant>>);

impl LogThrottle {
    /// Whether this was not said lately, and so is to be said now.
    pub fn is_news(&self, complaint: &str) -> bool {
        let now = Instant::now();
        let mut said = lock(&self.0);
        said.retain(|_, at| now.duration_since(*at) < AGAIN_AFTER);
        if said.contains_key(complaint) || said.len() >= REMEMBERED_MAX {
            return false;
        }
        said.insert(complaint.into(), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complaint_is_made_once_and_strangers_fill_no_memory() {
        let log_throttle = LogThrottle::default();
        assert!(log_throttle.is_news("one"));
        assert!(!log_throttle.is_news("one"));
        assert!(log_throttle.is_news("two"));
        let news = (0..1000).filter(|at| log_throttle.is_news(&format!("about {at}"))).count();
        assert_eq!(news, REMEMBERED_MAX - 2);
    }
}

//! Keeps a duty that retries from filling the log.

use std::sync::Mutex;
use std::time::Duration;

use quorate_core::{SortedMap, lock};
use quorate_duties::LocalNode;

const REPEAT_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
struct RecentLines(Mutex<SortedMap<String, Duration>>);

/// Whether a line about this subject is due, because the node has logged none lately.
pub(crate) fn is_news(node: &LocalNode, subject: &str) -> bool {
    let (lines, now) = (node.state::<RecentLines>(), node.uptime());
    let mut lines = lock(&lines.0);
    lines.retain(|_, at| now < *at + REPEAT_AFTER);
    !lines.contains_key(subject) && lines.insert(subject.into(), now).is_none()
}

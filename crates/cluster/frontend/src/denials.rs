//! Logs the requests that are denied for lack of a login or a permission, in one form for all APIs.
//!
//! A client chooses how often it is denied, so the lines are bounded. Within a minute, a denial is logged once for a host and a
//! credential, and each API has a limit for one user and a limit for all.
//! The field `omitted` counts the denials of that API since its previous line.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use quorate_core::{SortedMap, SortedSet, lock};

use crate::origin::ClientOrigin;

const WINDOW: Duration = Duration::from_secs(60);
const USER_LINES_MAX: usize = 100;
const API_LINES_MAX: usize = 500;
const FIELD_BYTES_MAX: usize = 256;

/// The window of each API.
static WINDOWS: Mutex<SortedMap<&'static str, Window>> = Mutex::new(SortedMap::new());

#[derive(Default)]
struct Window {
    began: Option<Instant>,
    /// For each line, the hash of its user and the hash of its request.
    logged: SortedSet<(u64, u64)>,
    omitted: u64,
}

impl Window {
    /// Counts a denial. If it is to be logged, returns how many were omitted before it.
    fn admit(&mut self, now: Instant, user: u64, request: u64) -> Option<u64> {
        if self.began.is_none_or(|began| now.duration_since(began) >= WINDOW) {
            self.began = Some(now);
            self.logged.clear();
        }
        let has_room = self.logged.len() < API_LINES_MAX
            && self.logged.range((user, 0)..=(user, u64::MAX)).count() < USER_LINES_MAX;
        if has_room && self.logged.insert((user, request)) {
            return Some(std::mem::take(&mut self.omitted));
        }
        self.omitted += 1;
        None
    }
}

/// Logs that `user` was denied `action` on `resource`. `user` is empty for a client without a login.
///
/// `api` is in lower case, such as `etcd`. Long texts are cut. No argument may contain a value, a password or a token. That
/// includes a name that no user has: see [`UNKNOWN_USER`](crate::origin::UNKNOWN_USER).
#[cold]
pub fn log_denial(
    api: &'static str,
    user: &str,
    origin: &ClientOrigin,
    action: &str,
    resource: &str,
) {
    let [user, action, resource] =
        [user, action, resource].map(|text| &text[..text.floor_char_boundary(FIELD_BYTES_MAX)]);
    let (credential, credential_id) =
        (origin.credential.kind.name(), origin.credential.id.as_deref());
    let what =
        hash(&[action, resource, origin.host(), credential, credential_id.unwrap_or_default()]);
    let (who, address) = (hash(&[user]), origin.address.as_str());
    let mut windows = lock(&WINDOWS);
    let admitted = windows.entry(api).or_default().admit(Instant::now(), who, what);
    drop(windows);
    if let Some(omitted) = admitted {
        let omitted = Some(omitted).filter(|count| *count > 0);
        tracing::warn!(
            api,
            user,
            action,
            resource,
            address,
            credential,
            credential_id,
            omitted,
            "access denied"
        );
    }
}

fn hash(texts: &[&str]) -> u64 {
    let mut hasher = DefaultHasher::new();
    texts.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_denial_is_logged_once_a_minute_and_counted() {
        let (mut window, now) = (Window::default(), Instant::now());
        assert_eq!(window.admit(now, 1, 1), Some(0));
        assert_eq!(window.admit(now, 1, 1), None);
        assert_eq!(window.admit(now + WINDOW, 1, 1), Some(1));
    }

    #[test]
    fn a_flood_is_bounded_and_one_user_does_not_silence_the_others() {
        let (mut window, now) = (Window::default(), Instant::now());
        assert_eq!((0..1000).filter_map(|key| window.admit(now, 0, key)).count(), USER_LINES_MAX);
        let others = (1..1000).filter_map(|user| window.admit(now, user, 0)).count();
        assert_eq!(others, API_LINES_MAX - USER_LINES_MAX);
    }
}

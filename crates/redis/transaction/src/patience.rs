//! Ends the wait of a client's request for a lock: when the client has left, when a script is slow, or after some seconds.
//!
//! A leader holds a request only briefly, and then gives it back as [`Refusal::Locked`](quorate_redis::Refusal::Locked). The
//! client's node decides here whether to send it again. No other node has the request at that moment, so a refusal is certain.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use quorate_redis::Reply;
use quorate_redis::script::Cancellation;

use crate::Unavailable;
use crate::unavailable::{ABANDONED, BUSY, LOCKED};

/// How long a request waits for locks that no script holds. Many clients send a command again after 5 s.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// The same if the leader may be of an earlier version, which holds a request for 1.6 s each time.
const EARLIER_WAIT_MAX: Duration = Duration::from_secs(3);
/// The usual `busy-reply-threshold`. A higher one replaces both limits, because any lock may be waiting for a script.
const USUAL_THRESHOLD: Duration = Duration::from_secs(5);
/// A shorter delay is no wait. Some clients send their commands and close, and expect the commands to run.
const GRACE: Duration = Duration::from_millis(300);
/// The same for a delay that may be due to other clients' requests.
pub const SHARED_GRACE: Duration = Duration::from_secs(1);

/// What all requests of one connection share.
#[derive(Debug, Default)]
pub struct Patience {
    /// Cancelled when the connection's input has ended.
    pub departure: Cancellation,
    /// `busy-reply-threshold`. With 0, a request waits until the script has ended.
    busy_after_ms: Arc<AtomicU64>,
    is_abandoned: AtomicBool,
}

/// The wait of one request, or of one pipeline. All times are on one monotonic clock.
#[derive(Debug)]
pub struct Wait {
    patience: Arc<Patience>,
    began_ms: AtomicU64,
    counted_upto_ms: AtomicU64,
    /// The time that counts against [`WAIT_MAX`].
    waited_ms: AtomicU64,
}

/// What has the keys that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A script that has had them for so long.
    Script(Duration),
    /// Another transaction, or a backup.
    Other,
    /// The leader has not said. Below feature level 21, it is not asked.
    Unknown,
}

/// What ends the wait of a transaction for its locks.
#[derive(Clone, Debug, Default)]
pub struct WaitLimits {
    /// After one of these, the request is refused as locked.
    pub cancellations: Vec<Cancellation>,
    /// The waits of the clients whose commands it has. It fails with the first that ends.
    pub waits: Vec<Arc<Wait>>,
}

impl Patience {
    /// The patience of a new connection.
    pub fn new(busy_after_ms: Arc<AtomicU64>) -> Self {
        Patience { busy_after_ms, ..Patience::default() }
    }

    /// Whether a request was refused because the client has left. All later ones must be refused too.
    pub fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Relaxed)
    }

    /// Checks a request that has waited, and has not happened.
    ///
    /// # Errors
    /// If the client has left.
    pub fn check_departure(&self) -> Result<(), Unavailable> {
        if !self.departure.is_cancelled() {
            return Ok(());
        }
        self.is_abandoned.store(true, Relaxed);
        Err(Unavailable::NotDone(ABANDONED.into()))
    }

    /// The same for a request that was delayed for some time.
    ///
    /// # Errors
    /// If the client has left, and the delay was a wait or an earlier request was refused.
    pub fn check_delay(&self, delay: Duration) -> Result<(), Unavailable> {
        if delay >= GRACE || self.is_abandoned() { self.check_departure() } else { Ok(()) }
    }
}

impl Wait {
    /// The wait of a request that is sent now.
    pub fn new(patience: Arc<Patience>, now: Duration) -> Arc<Self> {
        let [began_ms, counted_upto_ms, waited_ms] = [ms(now), ms(now), 0].map(AtomicU64::new);
        Arc::new(Wait { patience, began_ms, counted_upto_ms, waited_ms })
    }

    /// Notes that the time until now has gone into work.
    pub fn restart(&self, now: Duration) {
        self.began_ms.store(ms(now), Relaxed);
        self.skip(now);
    }

    /// Leaves the time until now out of the limit. It still counts if the client leaves.
    pub(crate) fn skip(&self, now: Duration) {
        self.counted_upto_ms.store(ms(now), Relaxed);
    }

    /// Notes that the request may have waited only for the keys of other clients so far.
    pub fn excuse(&self, now: Duration) {
        let latest = self.began_ms.load(Relaxed) + ms(SHARED_GRACE - GRACE);
        self.began_ms.store(latest.min(ms(now)), Relaxed);
    }

    /// As [`Patience::check_delay`], for a request that could run now.
    pub(crate) fn check_delay(&self, now: Duration) -> Result<(), Unavailable> {
        let began = Duration::from_millis(self.began_ms.load(Relaxed));
        self.patience.check_delay(now.saturating_sub(began))
    }

    /// Checks a request that a leader has given back.
    ///
    /// # Errors
    /// If the request must not be sent again.
    pub fn check_return(&self, holder: Holder, now: Duration) -> Result<(), Unavailable> {
        self.patience.check_departure()?;
        let round = ms(now).saturating_sub(self.counted_upto_ms.swap(ms(now), Relaxed));
        let waited = self.waited_ms.fetch_add(round, Relaxed) + round;
        let threshold = self.patience.busy_after_ms.load(Relaxed);
        let limit = |usual| if threshold > ms(USUAL_THRESHOLD) { threshold } else { ms(usual) };
        let (is_over, why) = match holder {
            Holder::Script(age) => {
                // When the script ends, its waiters wait briefly for each other.
                self.waited_ms.store(0, Relaxed);
                ((1..=ms(age)).contains(&threshold), BUSY)
            }
            Holder::Other => (waited >= limit(WAIT_MAX), LOCKED),
            Holder::Unknown => (waited >= limit(EARLIER_WAIT_MAX), LOCKED),
        };
        if is_over { Err(Unavailable::NotDone(why.into())) } else { Ok(()) }
    }
}

impl Holder {
    /// Reads the reply to [`CrossShard::ScriptAge`](quorate_redis::cross_shard::CrossShard::ScriptAge).
    pub fn from_reply(reply: Option<Reply>) -> Self {
        match reply {
            Some(Reply::Integer(age)) => Holder::Script(Duration::from_millis(age.unsigned_abs())),
            Some(_) => Holder::Other,
            None => Holder::Unknown,
        }
    }
}

fn ms(time: Duration) -> u64 {
    time.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(busy_after_ms: u64) -> Arc<Wait> {
        Wait::new(Arc::new(Patience::new(Arc::new(busy_after_ms.into()))), Duration::ZERO)
    }

    fn code(wait: &Wait, holder: Holder, now_ms: u64) -> Option<&'static str> {
        wait.check_return(holder, Duration::from_millis(now_ms)).err().map(|it| it.code())
    }

    #[test]
    fn only_the_threshold_ends_the_wait_for_a_script() {
        let script = |seconds| Holder::Script(Duration::from_secs(seconds));
        assert_eq!(code(&wait(5_000), script(4), 60_000), None);
        assert_eq!(code(&wait(5_000), script(5), 400), Some("BUSY"));
        assert_eq!(code(&wait(0), script(60), 60_000), None);
    }

    #[test]
    fn other_waits_end_before_five_seconds_and_begin_after_a_script() {
        let after_script = wait(0);
        assert_eq!(code(&after_script, Holder::Script(Duration::ZERO), 9_000), None);
        assert_eq!(code(&after_script, Holder::Other, 12_900), None);
        assert_eq!(code(&after_script, Holder::Other, 13_000), Some("TRYAGAIN"));
        assert_eq!(code(&wait(0), Holder::Unknown, 3_200), Some("TRYAGAIN"));
    }

    #[test]
    fn a_raised_threshold_holds_for_all_locks() {
        for holder in [Holder::Other, Holder::Unknown] {
            assert_eq!(code(&wait(5_000), holder, 4_000), Some("TRYAGAIN"));
            assert_eq!(code(&wait(60_000), holder, 59_000), None);
            assert_eq!(code(&wait(60_000), holder, 60_000), Some("TRYAGAIN"));
        }
    }

    #[test]
    fn a_client_that_has_left_loses_only_a_request_that_has_waited_and_those_behind_it() {
        let wait = wait(0);
        assert!(wait.check_delay(10 * GRACE).is_ok());
        wait.patience.departure.cancel();
        assert!(wait.check_delay(GRACE / 2).is_ok());
        assert!(wait.check_delay(GRACE).is_err());
        assert!(wait.patience.check_delay(Duration::ZERO).is_err());
    }
}

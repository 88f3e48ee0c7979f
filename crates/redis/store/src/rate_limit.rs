//! Commands on rate limits.

use std::num::NonZeroU32;

use bytes::Bytes;

use crate::extended::Family;

/// Asks whether a request is allowed, and counts it if it is. The reply is a list of three integers: 1 if it is allowed and else
/// 0, how much is left, and after how many milliseconds it would be allowed (0 if it is).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Where the state is. It expires when it makes no difference any more.
    pub key: Bytes,
    /// The most that is allowed at one moment.
    pub limit: u32,
    /// How much the request counts: at most `limit`. With 0 it only tells how much is left.
    pub cost: u32,
    /// How used capacity comes back.
    pub algorithm: Algorithm,
}

/// How used capacity comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// Token bucket: evenly, at a fixed rate.
    Bucket {
        /// How many tokens come back in a period.
        refill: NonZeroU32,
        /// The period.
        period_ms: NonZeroU32,
    },
    /// Sliding window: each request stops counting a fixed time after it was allowed.
    Window {
        /// That time.
        window_ms: NonZeroU32,
    },
}

impl Family for RateLimit {
    fn is_read(&self) -> bool {
        self.cost == 0
    }

    fn gives_values(&self) -> bool {
        false
    }

    fn takes_room(&self) -> bool {
        self.cost > 0
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        visit(&self.key);
    }

    fn bytes(&self) -> usize {
        0
    }
}

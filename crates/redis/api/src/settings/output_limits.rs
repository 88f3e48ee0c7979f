//! `client-output-buffer-limit`: how much a client may leave unread before its connection is closed.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_core::lock;

use super::setting::{bytes, integer_in};

/// The classes in their order, by the names that `CONFIG GET` tells.
const NAMES: [&str; 3] = ["normal", "slave", "pubsub"];

/// The clients that have one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientClass {
    Normal,
    Replica,
    Subscriber,
}

/// The limit of one class. A size of 0 is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutputLimit {
    pub(crate) hard_bytes: u64,
    /// A client may leave so much unread for `soft_seconds`.
    pub(crate) soft_bytes: u64,
    pub(crate) soft_seconds: u64,
}

/// A value of the setting. It may name only some classes, and the others then keep their limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits([Option<OutputLimit>; 3]);

/// The limits that a node has now.
pub(crate) struct CurrentLimits {
    limits: Mutex<OutputLimits>,
    /// The lowest size that limits normal clients or subscribers. Each write looks at it, so it takes no lock.
    lowest_bytes: AtomicU64,
    /// The hard limit of subscribers, likewise for each message.
    subscriber_bytes: AtomicU64,
}

impl OutputLimits {
    /// As in Redis, except that subscribers have more room.
    pub(super) const DEFAULT: Self = OutputLimits([
        Some(OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_seconds: 0 }),
        Some(OutputLimit { hard_bytes: 256 << 20, soft_bytes: 64 << 20, soft_seconds: 60 }),
        Some(OutputLimit { hard_bytes: 64 << 20, soft_bytes: 0, soft_seconds: 0 }),
    ]);

    /// The errors have the texts of Redis.
    pub(super) fn parse(text: &[u8]) -> Result<Self, String> {
        let words: Vec<&[u8]> = text.split(|it| *it == b' ').filter(|_| !text.is_empty()).collect();
        let (groups, []) = words.as_chunks::<4>() else {
            return Err("Wrong number of arguments in buffer limit configuration.".into());
        };
        let mut limits = [None; 3];
        for [class, hard, soft, seconds] in groups {
            let class = match class.to_ascii_lowercase().as_slice() {
                b"normal" => ClientClass::Normal,
                b"replica" | b"slave" => ClientClass::Replica,
                b"pubsub" => ClientClass::Subscriber,
                _ => {
                    return Err(
                        "Invalid client class specified in buffer limit configuration.".into()
                    );
                }
            };
            let seconds = integer_in(seconds, 0..=i32::MAX.into()).map(i64::unsigned_abs);
            let (Some(hard_bytes), Some(soft_bytes), Ok(soft_seconds)) =
                (bytes(hard), bytes(soft), seconds)
            else {
                let wrong =
                    "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
                return Err(wrong.into());
            };
            limits[class as usize] = Some(OutputLimit { hard_bytes, soft_bytes, soft_seconds });
        }
        Ok(OutputLimits(limits))
    }

    /// The limits once these follow earlier ones.
    pub(super) fn after(self, earlier: Self) -> Self {
        OutputLimits(std::array::from_fn(|class| self.0[class].or(earlier.0[class])))
    }

    pub(crate) fn of(self, class: ClientClass) -> OutputLimit {
        self.0[class as usize].unwrap_or_default()
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = NAMES.iter().zip(self.0).filter_map(|(name, limit)| {
            limit
                .map(|it| format!("{name} {} {} {}", it.hard_bytes, it.soft_bytes, it.soft_seconds))
        });
        f.write_str(&named.collect::<Vec<_>>().join(" "))
    }
}

impl Default for CurrentLimits {
    fn default() -> Self {
        let limits = Mutex::new(OutputLimits::DEFAULT);
        let current = CurrentLimits { limits, lowest_bytes: 0.into(), subscriber_bytes: 0.into() };
        current.set(OutputLimits::DEFAULT);
        current
    }
}

impl CurrentLimits {
    pub(crate) fn get(&self) -> OutputLimits {
        *lock(&self.limits)
    }

    pub(crate) fn set(&self, changes: OutputLimits) {
        let mut limits = lock(&self.limits);
        *limits = changes.after(*limits);
        let [normal, subscriber] =
            [ClientClass::Normal, ClientClass::Subscriber].map(|class| limits.of(class));
        let [sizes @ .., hard_bytes] =
            [normal.soft_bytes, normal.hard_bytes, subscriber.soft_bytes, subscriber.hard_bytes]
                .map(|bytes| if bytes == 0 { u64::MAX } else { bytes });
        self.lowest_bytes.store(sizes.into_iter().fold(hard_bytes, u64::min), Relaxed);
        self.subscriber_bytes.store(hard_bytes, Relaxed);
    }

    /// No normal client or subscriber with fewer unread bytes is beyond a limit.
    pub(crate) fn lowest_bytes(&self) -> usize {
        usize::try_from(self.lowest_bytes.load(Relaxed)).unwrap_or(usize::MAX)
    }

    /// How many bytes of messages may wait for a subscriber, beside an output that takes up to `output_bytes`.
    pub(crate) fn inbox_bytes_max(&self, output_bytes: usize) -> usize {
        let hard = usize::try_from(self.subscriber_bytes.load(Relaxed)).unwrap_or(usize::MAX);
        hard.saturating_sub(output_bytes).max(hard.min(output_bytes))
    }
}

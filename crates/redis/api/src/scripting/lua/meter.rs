//! Stops a script at its limits. Once it is stopped, every further check fails, so `pcall` can't keep it alive.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::memory::MemoryRefusal;
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::large::LARGE_TOTAL_BYTES_MAX;
use quorate_redis::script::Cancellation;
use quorate_redis::{Refusal, StoreLevel};
use thiserror::Error;

use super::heap::data_bytes_max;
use crate::resp::value::ErrorText;

/// How many small steps of a library are made between two looks at the clock.
const STEPS_PER_CHECK: usize = 1024;
/// A script that writes makes progress, so each write extends its time. Job libraries move or remove a whole queue in one script.
const TIME_PER_WRITE: Duration = Duration::from_millis(1);
/// So many bytes that it gets or writes count as one more write.
const BYTES_OF_A_WRITE: usize = 16 << 10;
const EXTENSION_MAX: Duration = Duration::from_secs(600);

/// Why a script was stopped. Its writes are taken back.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Abort {
    #[error(
        "the script ran for longer than its limit of 30 s, or lua-time-limit if that is more, and 1 ms for each write"
    )]
    Time,
    #[error(
        "the script needs more memory than its limit of 96 MiB, or 16 MiB for one string, beyond what it got ({})",
        crate::scripting::lua::heap::budget_note()
    )]
    Memory,
    #[error("the script needs more memory, and {0}")]
    Pool(MemoryRefusal),
    #[error("the script writes more than 24 MiB of commands")]
    Writes,
    #[error(
        "a command of the script has more than 24 MiB, or an argument more than 16 MiB, beyond what the script got; \
         or it has more than 144 MiB and cannot be divided, or more than an eighth of --memory"
    )]
    Arguments,
    /// A command has passed a limit of its shard.
    #[error(transparent)]
    Limit(Refusal),
    /// The words of a command have passed a limit, which this error names.
    #[error("{}", .0.trim_start_matches("ERR "))]
    Words(ErrorText),
    #[error(
        "the reply of the script has more than 16 MiB beyond what it got, an eighth of --memory, or 128 levels"
    )]
    Reply,
    #[error("{}", crate::scripting::source::TOO_MANY_JUMPS.trim_start_matches("ERR "))]
    Jumps,
    #[error("{}", quorate_redis::extended::BEFORE_UPGRADE)]
    BeforeUpgrade,
    #[error("the script uses eventual keys, and a script needs agreement between the replicas")]
    Eventual,
    #[error("the script uses keys of several shards")]
    OtherShard,
    /// It must start again with [`Width::Wide`].
    #[error("too many results to unpack")]
    Narrow,
    /// It has no slot yet, and tried to use this key.
    #[error("the script has no slot")]
    Homeless(Bytes),
}

/// How `redis.call` gets its arguments.
///
/// The bindings hold fewer than 8,000 references, one for each string argument. A function in Lua can pack any number into one
/// table. But that is slower, and an error in a tail call loses its line. So scripts begin without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Width {
    Narrow,
    Wide,
}

/// The limits of the script that runs.
pub(super) struct Meter {
    began: Cell<Instant>,
    time_max: Cell<Duration>,
    /// The time that its writes have added to that.
    extension: Cell<Duration>,
    cancellation: RefCell<Option<Cancellation>>,
    steps: Cell<usize>,
    level: Cell<StoreLevel>,
    /// See [`Meter::receive`].
    received_bytes: Cell<usize>,
    /// See [`Meter::allow_bytes`].
    allowed_bytes: Cell<usize>,
    width: Cell<Width>,
    abort: RefCell<Option<Abort>>,
}

impl Meter {
    pub(super) fn new() -> Self {
        Meter {
            began: Cell::new(Instant::now()),
            time_max: Cell::new(Duration::MAX),
            extension: Cell::new(Duration::ZERO),
            cancellation: RefCell::new(None),
            steps: Cell::new(0),
            level: Cell::new(StoreLevel::Strings),
            received_bytes: Cell::new(0),
            allowed_bytes: Cell::new(VALUE_BYTES_MAX),
            width: Cell::new(Width::Narrow),
            abort: RefCell::new(None),
        }
    }

    /// A script begins.
    pub(super) fn start(
        &self,
        time_max: Duration,
        width: Width,
        cancellation: Option<Cancellation>,
    ) {
        self.cancellation.replace(cancellation);
        self.received_bytes.set(0);
        self.allowed_bytes.set(VALUE_BYTES_MAX);
        self.width.set(width);
        self.began.set(Instant::now());
        self.time_max.set(time_max);
        self.extension.set(Duration::ZERO);
        self.abort.replace(None);
    }

    /// Sets the level of the script's shard.
    pub(super) fn set_level(&self, level: StoreLevel) {
        self.level.set(level);
    }

    /// Whether the script runs in a transaction. Only on an event loop can it not be cancelled.
    fn is_off_loop(&self) -> bool {
        self.cancellation.borrow().is_some()
    }

    /// Whether the script may write and return more than an entry of the log holds.
    pub(super) fn may_be_large(&self) -> bool {
        self.is_off_loop() && self.level.get() >= StoreLevel::Unbounded
    }

    /// Gives the script more time for a write of so many bytes.
    pub(super) fn count_write(&self, bytes: usize) {
        self.extend(1 + bytes / BYTES_OF_A_WRITE);
    }

    fn extend(&self, writes: usize) {
        if self.is_off_loop() {
            let more = TIME_PER_WRITE * u32::try_from(writes).unwrap_or(u32::MAX);
            self.extension.update(|before| EXTENSION_MAX.min(before + more));
        }
    }

    /// Counts the bytes of arguments or of a reply. Returns those of all so far; below level 21, those of the longest.
    pub(super) fn receive(&self, bytes: usize) -> usize {
        if bytes > VALUE_BYTES_MAX {
            self.extend(bytes / BYTES_OF_A_WRITE);
        }
        self.received_bytes.update(|before| match self.level.get() >= StoreLevel::Unbounded {
            true => before.saturating_add(bytes),
            false => before.max(bytes),
        });
        self.received_bytes.get()
    }

    /// Raises the two limits below for the present script.
    pub(super) fn allow_bytes(&self, bytes: usize) {
        self.allowed_bytes.update(|before| before.max(bytes));
    }

    /// The longest argument of a command, or string that a library makes.
    pub(super) fn string_bytes_max(&self) -> usize {
        self.allowed_bytes.get().min(LARGE_TOTAL_BYTES_MAX)
    }

    /// The most bytes of the script's reply, and of all arguments of a command.
    pub(super) fn total_bytes_max(&self) -> usize {
        let affordable = if self.may_be_large() { data_bytes_max() } else { 0 };
        self.allowed_bytes.get().min(affordable.max(LARGE_TOTAL_BYTES_MAX))
    }

    pub(super) fn width(&self) -> Width {
        self.width.get()
    }

    /// Stops the script unless it may pass long argument lists.
    pub(super) fn require_wide(&self) -> mlua::Result<()> {
        if self.width() == Width::Wide { Ok(()) } else { Err(self.abort(Abort::Narrow)) }
    }

    /// Lets a stopped script start again, with long argument lists and the time that it has left.
    pub(super) fn widen(&self) {
        self.width.set(Width::Wide);
        self.abort.replace(None);
    }

    /// Why the script was stopped, if it was.
    pub(super) fn aborted(&self) -> Option<Abort> {
        self.abort.borrow().clone()
    }

    /// Stops the script, and returns the error that unwinds it.
    pub(super) fn abort(&self, why: Abort) -> mlua::Error {
        mlua::Error::runtime(self.abort.borrow_mut().get_or_insert(why))
    }

    /// Fails if the script is stopped, or has used its time.
    pub(super) fn check(&self) -> mlua::Result<()> {
        let is_late = self.began.get().elapsed()
            > self.time_max.get().saturating_add(self.extension.get())
            || self.cancellation.borrow().as_ref().is_some_and(Cancellation::is_cancelled);
        if is_late || self.abort.borrow().is_some() { Err(self.abort(Abort::Time)) } else { Ok(()) }
    }

    /// Counts small steps of a library, and checks now and then.
    pub(super) fn step(&self, steps: usize) -> mlua::Result<()> {
        self.steps.set(self.steps.get() + steps);
        if self.steps.get() < STEPS_PER_CHECK {
            return Ok(());
        }
        self.steps.set(0);
        self.check()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_extend_only_the_time_of_a_script_off_the_event_loop() {
        let meter = Meter::new();
        let extension = |cancellation, writes| {
            meter.start(Duration::ZERO, Width::Narrow, cancellation);
            (0..writes).for_each(|_| meter.count_write(0));
            meter.extension.get()
        };
        assert_eq!(extension(Some(Cancellation::default()), 1_000_000), EXTENSION_MAX);
        assert!(meter.check().is_ok());
        assert_eq!(extension(Some(Cancellation::default()), 2000), Duration::from_secs(2));
        assert_eq!(extension(None, 2000), Duration::ZERO);
    }
}

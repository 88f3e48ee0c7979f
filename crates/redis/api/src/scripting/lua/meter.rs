//! Stops a script at its limits. Once it is stopped, every further check fails, so `pcall` can't keep it alive.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_frontend::memory::MemoryRefusal;
use quorate_redis::Refusal;
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::script::Cancellation;
use thiserror::Error;

use crate::resp::value::ErrorText;

/// How many small steps of a library are made between two looks at the clock.
const STEPS_PER_CHECK: usize = 1024;
/// A script that writes makes progress, so each write extends its time. Job libraries move or remove a whole queue in one script.
const TIME_PER_WRITE: Duration = Duration::from_millis(1);
const EXTENSION_MAX: Duration = Duration::from_secs(600);

/// Why a script was stopped. Its writes are taken back.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(super) enum Abort {
    #[error(
        "the script ran for longer than its limit of 30 s, or lua-time-limit if that is more, and 1 ms for each write"
    )]
    Time,
    #[error(
        "the script needs more memory than its limit of 96 MiB, or 16 MiB for one string{}",
        crate::scripting::lua::heap::budget_note()
    )]
    Memory,
    #[error("the script needs more memory, and {0}")]
    Pool(MemoryRefusal),
    #[error("the script writes more than 24 MiB of commands")]
    Writes,
    #[error("a command of the script has more than 24 MiB, or an argument of more than 16 MiB")]
    Arguments,
    /// A command has passed a limit of its shard.
    #[error(transparent)]
    Limit(Refusal),
    /// The words of a command have passed a limit, which this error names.
    #[error("{}", .0.trim_start_matches("ERR "))]
    Words(ErrorText),
    #[error(
        "the reply of the script has more than 16 MiB beyond what it got, or more than 128 levels"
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
    /// See [`Meter::string_bytes_max`].
    string_bytes_max: Cell<usize>,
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
            string_bytes_max: Cell::new(VALUE_BYTES_MAX),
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
        self.string_bytes_max.set(VALUE_BYTES_MAX);
        self.width.set(width);
        self.began.set(Instant::now());
        self.time_max.set(time_max);
        self.extension.set(Duration::ZERO);
        self.abort.replace(None);
    }

    /// Gives the script more time, unless it runs on an event loop. Only there can it not be cancelled.
    pub(super) fn count_write(&self) {
        if self.cancellation.borrow().is_some() {
            self.extension.update(|before| EXTENSION_MAX.min(before + TIME_PER_WRITE));
        }
    }

    /// The longest argument of a command, reply of the script, or string that a library makes.
    pub(super) fn string_bytes_max(&self) -> usize {
        self.string_bytes_max.get()
    }

    /// Raises that limit for the present script.
    pub(super) fn allow_strings(&self, bytes: usize) {
        self.string_bytes_max.update(|before| before.max(bytes));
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
            (0..writes).for_each(|_| meter.count_write());
            meter.extension.get()
        };
        assert_eq!(extension(Some(Cancellation::default()), 1_000_000), EXTENSION_MAX);
        assert!(meter.check().is_ok());
        assert_eq!(extension(Some(Cancellation::default()), 2000), Duration::from_secs(2));
        assert_eq!(extension(None, 2000), Duration::ZERO);
    }
}

//! Releases the [held deadlines](crate::deadlines) of a `follow` that was killed.
//!
//! `follow` starts its own command line a second time, as a *guard*, and tells it through a pipe which slots it writes to. The
//! pipe ends when `follow` dies, and the guard then releases the deadlines in those slots. A `follow` that has released them
//! itself kills its guard.

use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_command::endpoints::OWN_PASSWORD;
use quorate_redis::Slot;

use crate::deadlines::Held;
use crate::error::MigrateError;
use crate::target::Target;

/// The environment variable that makes a process a guard.
const VARIABLE: &str = "QUORATE_FOLLOW_GUARD";
/// The last requests of a dead `follow` may still be in flight for this long, so its guard walks the keys a second time.
const SETTLE: Duration = Duration::from_secs(6);

/// A running guard, as `follow` holds it. Dropping it has the guard release the deadlines.
pub(crate) struct DeadlineGuard(Child);

/// The slots in which deadlines may be held.
pub struct HeldSlots {
    /// The last run of the import that has held them, if that is known.
    run: Option<u64>,
    slots: Vec<Slot>,
}

impl DeadlineGuard {
    /// Starts a guard. It has no terminal at which it could ask for the cluster's password.
    pub(crate) fn start(password: Option<&str>) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(std::env::args_os().skip(1)).env(VARIABLE, "1");
        command.envs(password.map(|password| (OWN_PASSWORD, password)));
        // In its own process group, it outlives Ctrl-C and a closed terminal.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(DeadlineGuard)
    }

    pub(crate) fn tell(&mut self, run: u64, slot: Slot) {
        let message = [&slot.number().to_le_bytes()[..], &run.to_le_bytes()].concat();
        // A guard that has gone is no reason to give the copy up.
        self.0.stdin.take_if(|pipe| pipe.write_all(&message).is_err());
    }

    /// Ends the guard before it does anything.
    pub(crate) fn dismiss(mut self) {
        // A guard that survived would find no held deadline.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl HeldSlots {
    /// All slots.
    pub fn all() -> Self {
        HeldSlots {
            run: None,
            slots: std::iter::successors(Some(Slot::FIRST), |slot| slot.next()).collect(),
        }
    }

    /// In a guard, waits until `follow` has ended, and returns its slots. In any other process, returns none.
    pub fn await_as_guard() -> Option<Self> {
        std::env::var_os(VARIABLE)?;
        let (mut held, mut message) = (HeldSlots { run: None, slots: Vec::new() }, [0_u8; 10]);
        while io::stdin().read_exact(&mut message).is_ok() {
            let [low, high, run @ ..] = message;
            held.run = Some(u64::from_le_bytes(run));
            if let Some(slot) = Slot::new(u16::from_le_bytes([low, high]))
                && let Err(place) = held.slots.binary_search(&slot)
            {
                held.slots.insert(place, slot);
            }
        }
        Some(held)
    }

    /// Gives the keys and fields their true deadlines. It can be repeated after an error.
    pub fn release(&self, mut target: Target) -> Result<(), MigrateError> {
        target.take_over(self.run, &self.slots);
        Held::ANY.release(&mut target)?;
        if self.run.is_some() {
            std::thread::sleep(SETTLE);
            Held::ANY.release(&mut target)?;
        }
        Ok(())
    }
}

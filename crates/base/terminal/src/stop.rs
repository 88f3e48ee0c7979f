//! Ctrl-C and SIGTERM.

use rustix::process::Signal;
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};

use crate::CommandError;

/// The signals by which this process is told to stop.
pub struct Stop {
    interrupt: Signals,
    terminate: Signals,
}

impl Stop {
    /// Installs the handlers. It must be called within a runtime.
    pub fn listen() -> Result<Self, CommandError> {
        let listen = |kind| signal(kind).map_err(CommandError::Runtime);
        let (interrupt, terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        Ok(Stop { interrupt, terminate })
    }

    /// Waits for one of them, and returns which.
    pub async fn asked(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}

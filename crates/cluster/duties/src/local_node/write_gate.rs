//! Keeps the clients of a fenced cluster or of a standby from writing.
//!
//! | the gate is | a new write | a write in flight |
//! |---|---|---|
//! | open | is sent | is acknowledged |
//! | closed | is refused | is acknowledged |
//! | sealed | is refused | ends as a timeout |
//!
//! So each write that a node has acknowledged was committed before the node has sealed its gate. A restore point that begins
//! after all members have sealed theirs has all acknowledged writes.

use std::sync::atomic::{AtomicU8, Ordering::SeqCst};

use quorate_kv::request::Command;
use quorate_multiraft::directory::Directory;
use quorate_root::error::Error;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::LocalNode;

const OPEN: u8 = 0;
const CLOSED: u8 = 1;
const SEALED: u8 = 2;
/// The gate of a standby is closed for as long as its process runs.
const OF_STANDBY: u8 = 3;

/// See the module. Each keyspace's client knows which of its requests are writes.
#[derive(Debug, Default)]
pub struct WriteGate {
    state: AtomicU8,
    has_closed: Notify,
}

impl LocalNode {
    /// The gate that all APIs of this node share.
    #[inline]
    pub fn write_gate(&self) -> &WriteGate {
        &self.shared.write_gate
    }

    /// Whether this node is a member of a [standby](crate::standby).
    #[inline]
    pub fn is_standby(&self) -> bool {
        self.write_gate().state.load(SeqCst) == OF_STANDBY
    }
}

impl WriteGate {
    /// Closes the gate if a directory has a fence, and opens it otherwise.
    pub fn follow(&self, directory: &Directory) {
        match directory.catalog().write_fence() {
            Some(_) => {
                if self.state.fetch_max(CLOSED, SeqCst) == OPEN {
                    self.has_closed.notify_one();
                }
            }
            None => {
                _ = self.state.fetch_update(SeqCst, SeqCst, |it| (it != OF_STANDBY).then_some(OPEN))
            }
        }
    }

    /// Waits until a fence has closed the gate since the last such wait. Only one task may call it.
    pub fn closing(&self) -> Notified<'_> {
        self.has_closed.notified()
    }

    /// Makes the node a member of a standby, before any of its tasks runs.
    pub fn close_for_standby(&self) {
        self.state.store(OF_STANDBY, SeqCst);
    }

    /// Seals the gate, unless it is open. Returns whether it is sealed.
    pub fn seal(&self) -> bool {
        self.state.compare_exchange(CLOSED, SEALED, SeqCst, SeqCst) != Err(OPEN)
    }

    /// Whether new writes are refused.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.state.load(SeqCst) != OPEN
    }

    /// Whether no write may be acknowledged any more. Ask this after the write's reply has come.
    #[inline]
    pub fn is_sealed(&self) -> bool {
        self.state.load(SeqCst) == SEALED
    }

    /// The outcome of a request as its client may learn it.
    ///
    /// # Errors
    /// The request's own, or [`Error::TimedOut`] for a write whose reply has come too late.
    #[inline]
    pub fn acknowledge<T>(&self, is_write: bool, outcome: Result<T, Error>) -> Result<T, Error> {
        match outcome {
            Ok(_) if is_write && self.is_sealed() => Err(Error::TimedOut),
            outcome => outcome,
        }
    }
}

/// Whether a command of root changes what a standby would miss. A renewal counts, so that no lock outlasts the fence.
pub(super) fn is_write(command: &Command) -> bool {
    match command {
        Command::Put(_)
        | Command::DeleteRange(_)
        | Command::Txn(_)
        | Command::LeaseGrant(_)
        | Command::LeaseRevoke(_)
        | Command::LeaseRenew(_)
        | Command::Auth(_) => true,
        Command::Compact(_)
        | Command::CompactPrefix(_)
        | Command::Tick(_)
        | Command::RaiseLevel(_)
        | Command::RecordPoints(_)
        | Command::SetDirectory(_)
        | Command::Ledger(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_in_flight_is_acknowledged_until_the_gate_is_sealed() {
        let (gate, mut fenced) = (WriteGate::default(), Directory::default());
        fenced.catalog_mut().archive.get_or_insert_default().fence = Some(Default::default());
        assert!(!gate.seal() && !gate.is_closed());
        gate.follow(&fenced);
        assert!(gate.is_closed());
        assert_eq!(gate.acknowledge(true, Ok(())), Ok(()));
        assert!(gate.seal());
        gate.follow(&fenced);
        assert_eq!(gate.acknowledge(true, Ok(())), Err(Error::TimedOut));
        assert_eq!(gate.acknowledge(false, Ok(())), Ok(()));
        gate.follow(&Directory::default());
        assert!(!gate.is_closed() && !gate.is_sealed());
        gate.close_for_standby();
        gate.follow(&Directory::default());
        assert!(gate.is_closed());
    }
}

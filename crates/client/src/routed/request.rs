//! What one attempt sends to a node.

use std::time::Duration;

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

use super::command::{Cmd, Pipeline};
use super::replies::optional_bytes;
use super::slots::slot_of;

/// The longest that one request blocks. A node that has gone silent is noticed only after this.
pub(super) const BLOCK_MAX: Duration = Duration::from_secs(5);
/// A request of this size is large. A node of an earlier version may close its connection.
const LARGE_BYTES: usize = 16 << 20;

pub(super) enum Request {
    /// A command on the connection that all requests to a node share, unless it is large.
    Shared(Cmd),
    /// A command that may wait for so long. It has a connection to itself, since it would hold up all behind it.
    Blocking(Cmd, Duration),
    /// It has a connection to itself too, since `WATCH` is a state of the connection.
    Commit(Commit),
}

/// Commands in `MULTI`, if some strings still have the values that were read.
pub(super) struct Commit {
    pub(super) reads: Vec<(Bytes, Option<Bytes>)>,
    pub(super) commands: Vec<Cmd>,
    /// The keys of the commands.
    pub(super) keys: Vec<Bytes>,
    /// Whether the reply of its only command stands for all of it, also if that is an error.
    pub(super) is_one_command: bool,
}

impl Request {
    pub(super) fn commands(&self) -> impl Iterator<Item = &Cmd> {
        match self {
            Request::Shared(command) | Request::Blocking(command, _) => {
                std::slice::from_ref(command)
            }
            Request::Commit(commit) => &commit.commands,
        }
        .iter()
    }

    /// Whether it takes the shared connection. A large request would hold up the others there, or break them off.
    pub(super) fn is_shared(&self) -> bool {
        matches!(self, Request::Shared(command) if super::bytes_of(command) < LARGE_BYTES)
    }

    /// How long its reply may take. As in a node, a large request gets the usual time once more for each 16 MiB.
    pub(super) fn timeout(&self, usual: Duration) -> Duration {
        let bytes: usize = self.commands().map(super::bytes_of).sum();
        usual.saturating_mul(1 + (bytes / LARGE_BYTES) as u32)
    }

    /// Whether it has a key outside a slot. Only a node's first port takes it then.
    pub(super) fn reaches_beyond(&self, slot: u16) -> bool {
        let Request::Commit(Commit { reads, keys, .. }) = self else { return false };
        reads.iter().map(|(key, _)| key).chain(keys).any(|key| slot_of(key) != slot)
    }
}

impl Commit {
    /// `WATCH`, and a read of each watched key.
    pub(super) fn watch(&self) -> Pipeline {
        let keys = Vec::from_iter(self.reads.iter().map(|(key, _)| &key[..]));
        let mut pipeline = Pipeline::default();
        pipeline.add(Cmd::new("WATCH").arg(&keys));
        for key in keys {
            pipeline.add(Cmd::new("GET").arg(key));
        }
        pipeline
    }

    /// Whether those reads have found the values from before.
    pub(super) fn is_current(&self, replies: impl Iterator<Item = Value>) -> bool {
        replies.map(optional_bytes).eq(self.reads.iter().map(|(_, value)| Some(value.clone())))
    }

    pub(super) fn transaction(&self) -> Pipeline {
        let mut pipeline = Pipeline::default();
        pipeline.add(&Cmd::new("MULTI"));
        for command in &self.commands {
            pipeline.add(command);
        }
        pipeline.add(&Cmd::new("EXEC"));
        pipeline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_value_gets_its_own_connection_and_more_time() {
        for (bytes, is_shared, seconds) in [(1, true, 1), (LARGE_BYTES + 1, false, 2)] {
            let mut command = Cmd::new("SET");
            command.arg("key").arg(&vec![0_u8; bytes][..]);
            assert!(crate::routed::check_command(&command).is_ok());
            let request = Request::Shared(command);
            assert_eq!(request.is_shared(), is_shared);
            assert_eq!(request.timeout(Duration::from_secs(1)).as_secs(), seconds);
        }
    }
}

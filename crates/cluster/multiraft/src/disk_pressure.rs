//! Keeps the other keyspaces from taking the disk space that root and etcd's shards need.
//!
//! A node with a full disk refuses its own clients, but the leaders on other nodes go on. So its followers stop taking data. To
//! the leader such a follower looks silent, which costs no retransmissions. It still knows its leader, and it still votes.

use quorate_core::Input;
use quorate_raft::{Index, Message, Raft};

use crate::{Host, Replica};

/// What a node with a full disk still writes. The process measures that. The default is for a disk with room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskPressure {
    /// Whether root and etcd's shards take writes although the disk counts as full.
    pub spares_root: bool,
    /// Whether the followers of all other shards take no more data.
    pub stops_followers: bool,
}

impl Replica {
    /// As [`Replica::is_full`], for a shard that shares root's part of the disk.
    pub fn is_full_for_root(&self, host: &Host) -> bool {
        if host.disk_pressure.spares_root { self.is_disk_full() } else { self.is_full() }
    }

    /// The same, without the shard's quota.
    pub fn lacks_disk_for_root(&self, host: &Host) -> bool {
        self.is_disk_full() || (self.has_space_alarm && !host.disk_pressure.spares_root)
    }

    /// Whether an input is a message of the leader that brings data, or whose answer would make the leader send data.
    pub(crate) fn brings_data(&self, input: &Input<Raft>) -> bool {
        let Input::Deliver { from, message } = input else { return false };
        let (term, grows) = match message {
            Message::InstallSnapshot(install) => (install.term, true),
            // With the alarm, the leader refuses growth itself, and deletions need this follower. A heartbeat without a commit
            // index may precede a snapshot.
            Message::Append(append) if self.has_space_alarm && append.commit > Index(0) => {
                return false;
            }
            Message::Append(append) => {
                let is_behind = append.previous_index > self.raft.log().last_index();
                (append.term, is_behind || append.entries.iter().any(|it| !it.payload.is_empty()))
            }
            _ => return false,
        };
        grows && term == self.raft.term() && self.leader() == Some(*from)
    }
}

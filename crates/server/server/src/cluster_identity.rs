//! The [cluster's identity](quorate_members::cluster_identity) in a node's data directory and on its peer port.
//!
//! The file `CLUSTER` has one line: `blank`, `none`, or the identity in hexadecimal with its complement, which shows damage.
//! It is written before the node's first log. So data without that file comes from an earlier version or from a backup.

use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_duties::cluster_identity::{Claim, DiskIdentity, KnownDisks};
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_loops::engines;
use quorate_members::cluster_identity::{Refusal, check_at_start, serve_at_start};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_runtime::handle::Question;
use quorate_runtime::{Badge, Handle, Routes, Screen, tasks};
use quorate_storage::data_dir::{DataDir, DataDirError};
use quorate_storage::vfs::DiskVfs;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::files::replace_file;

pub(crate) const NAME: &str = "CLUSTER";
const IS_BLANK: u64 = 1;
const EXPECTS_IDENTITY: u64 = 1 << 1;

/// The check that a node must pass before it serves.
pub(crate) struct StartCheck {
    node: LocalNode,
    verdict: BoxFuture<'static, Result<(), Refusal>>,
}

#[derive(Debug)]
struct DiskScreen(Arc<KnownDisks>);

impl StartCheck {
    /// From now on, the peer port refuses the disks of other clusters.
    pub(crate) fn new(node: LocalNode, recovered: &Node, dir: &Path, routes: &Routes) -> Self {
        let root = recovered.shard(DEFAULT_GROUP).expect("the first loop has root");
        let verdict = check_at_start(&node, root, read(dir));
        routes.set_screen(Arc::new(DiskScreen(node.state())));
        StartCheck { node, verdict }
    }

    /// Asks the voters. Meanwhile it answers their checks, because all of them may be starting. Other calls go back
    /// into `calls` through `enquiries`.
    pub(crate) async fn run(
        mut self,
        calls: &mut UnboundedReceiver<Question<Bytes, Bytes>>,
        enquiries: &Handle<Bytes, Bytes>,
    ) -> Result<(), Refusal> {
        let (mut services, mut early) = (CallTable::default(), Vec::new());
        serve_at_start(&self.node, &mut services);
        loop {
            let call = tokio::select! {
                biased;
                verdict = &mut self.verdict => break verdict?,
                Some(call) = calls.recv() => call,
            };
            match services.answer(self.node.cluster_id(), call.request.clone()) {
                Some(answering) => drop(call.answer.send(answering.await)),
                None => early.push(call),
            }
        }
        for Question { request, answer, .. } in early {
            let answered = enquiries.post(request);
            tasks::spawn("early peer request", async { answered.await.map(|it| answer.send(it)) });
        }
        Ok(())
    }
}

impl Screen for DiskScreen {
    fn badge_for(&self, peer: NodeId) -> Badge {
        let Claim { identity, is_blank, expects_identity } = self.0.claim_for(peer);
        [
            identity,
            (u64::from(is_blank) * IS_BLANK) | (u64::from(expects_identity) * EXPECTS_IDENTITY),
        ]
    }

    fn objection(&self, peer: NodeId, [identity, flags]: Badge) -> Option<String> {
        let (is_blank, expects_identity) = (flags & IS_BLANK != 0, flags & EXPECTS_IDENTITY != 0);
        let is_foreign = self.0.is_foreign(peer, Claim { identity, is_blank, expects_identity });
        self.0.note(peer, is_foreign);
        is_foreign.then(|| {
            "the two nodes have the disks of different clusters that were set up with the same flags; see `quorate doctor`".into()
        })
    }

    fn is_revoked(&self, [identity, _]: Badge) -> bool {
        self.0.has_other_than(identity)
    }
}

/// Marks a directory without data as blank.
pub(crate) fn mark_if_blank(data_dir: &DataDir<DiskVfs>) -> Result<(), DataDirError> {
    let dir = data_dir.path();
    if data_dir.log_dir().exists() || dir.join(engines::DIRECTORY).exists() {
        return Ok(());
    }
    let (path, op) = (dir.to_owned(), "write CLUSTER into");
    write(dir, DiskIdentity::Blank).map_err(|source| DataDirError::Io { path, op, source })
}

/// What the directory says. A damaged file is no reason to refuse a member: root's log has the identity too.
pub(crate) fn read(dir: &Path) -> DiskIdentity {
    match fs::read_to_string(dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => DiskIdentity::Unmarked,
        text => text.ok().and_then(|it| decode(&it)).unwrap_or(DiskIdentity::Blank),
    }
}

/// Writes the file as a whole, or leaves it as it was.
pub(crate) fn write(dir: &Path, own: DiskIdentity) -> io::Result<()> {
    replace_file(dir, NAME, encode(own))
}

fn encode(own: DiskIdentity) -> String {
    match own {
        DiskIdentity::Blank => "blank\n".into(),
        DiskIdentity::Missing | DiskIdentity::Unmarked => "none\n".into(),
        DiskIdentity::Of(identity) => format!("{identity:016x} {:016x}\n", !identity.get()),
    }
}

fn decode(text: &str) -> Option<DiskIdentity> {
    let number = text.split_once(' ').and_then(|(it, _)| u64::from_str_radix(it, 16).ok());
    let identity = number.and_then(NonZeroU64::new).map(DiskIdentity::Of);
    [DiskIdentity::Blank, DiskIdentity::Missing]
        .into_iter()
        .chain(identity)
        .find(|it| encode(*it) == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_never_turns_the_file_into_that_of_another_cluster() {
        for own in [DiskIdentity::Blank, DiskIdentity::Missing, DiskIdentity::Of(NonZeroU64::MIN)] {
            let text = encode(own);
            assert_eq!(decode(&text), Some(own));
            for bit in 0..text.len() * 8 {
                let mut bytes = text.clone().into_bytes();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(decode(&String::from_utf8_lossy(&bytes)), None, "bit {bit} of {text}");
            }
        }
    }
}

//! Members that answer but cannot use the store, for example because they lack a credential or a mount.
//!
//! After a failure, a member gets only *probes* until one succeeds. A probe is an upload of no group, and writes one byte. The
//! other members are probed too, to tell a store that is down from a member that is *shut out*. The cuts wait for the store, but
//! they go on without such a member.

use std::time::Duration;

use super::orders::Orders;
use super::{ArchiveLeader, DOWN_AFTER};
use crate::calls::Operation;
use crate::roster::{ArchivePeer, UploadFailure};

impl ArchiveLeader<'_> {
    pub(super) async fn order_probes(&mut self) {
        let (is_unclear, mut orders) = (self.failures().any(|it| !it.is_shut_out), Orders::new());
        for peer in self.answering().filter(|it| is_unclear || it.failure.is_some()) {
            let node = peer.member.node.0;
            if !self.uploads.iter().any(|it| it.node == node && it.spans.is_empty()) {
                orders.insert(node, Vec::new());
            }
        }
        let probes = self.send(orders, Operation::UploadBases).await.0;
        self.uploads.extend(probes);
    }

    /// Only root's leader writes manifests, so a leader that is shut out transfers its role.
    pub(super) async fn transfer_if_shut_out(&mut self) {
        let voters = self.answering().filter(|it| it.failure.is_none() && !it.member.is_learner);
        let (voters, node) = (Vec::from_iter(voters.map(|it| it.member.node)), self.node);
        let Some(own) = self.roster.peers.get_mut(&node.me().0) else { return };
        let Some(failure) = own.failure.take_if(|it| it.is_shut_out && !voters.is_empty()) else {
            return;
        };
        tracing::warn!(
            why = failure.why.as_str(),
            "transferring root's leadership to a member that can write the archive"
        );
        node.transfer_leadership(voters[node.random() as usize % voters.len()]).await.ok();
    }

    /// `store_worked_at` is the field of that name from before the failed request.
    pub(super) fn note_failure(&mut self, node: u64, why: &str, store_worked_at: Duration) {
        let Some(peer) = self.roster.peers.get_mut(&node) else { return };
        let (why, is_new) = (
            format!("member {} could not upload: {why}", peer.member.info.name),
            peer.failure.is_none(),
        );
        let since = peer.failure.as_ref().map_or(self.node.uptime(), |it| it.since);
        let is_shut_out = store_worked_at >= since + DOWN_AFTER
            && !self.node.mutants().has("waits_for_a_shut_out_member");
        peer.failure = Some(UploadFailure { since, why: why.clone(), is_shut_out });
        if is_new || self.answering().all(|it| it.failure.is_some()) {
            self.note_error(&why);
        }
    }

    /// A member's base is waiting for the store. It may go on, unless the probes show that only this member has that failure.
    pub(super) fn lets_base_wait(&mut self, node: u64, why: &str) -> bool {
        let failure = self.roster.peers.get(&node).and_then(|it| it.failure.as_ref());
        let is_shut_out = failure.map(|it| it.is_shut_out);
        if is_shut_out.is_none() {
            self.note_failure(node, why, Duration::ZERO);
        }
        is_shut_out != Some(true)
    }

    /// While this is true, the leader sends the store no request that could hold up its rounds.
    pub(super) fn has_failed_itself(&self) -> bool {
        self.roster.peers.get(&self.node.me().0).is_some_and(|it| it.failure.is_some())
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = &UploadFailure> {
        self.answering().filter_map(|it| it.failure.as_ref())
    }

    fn answering(&self) -> impl Iterator<Item = &ArchivePeer> {
        self.roster.peers.values().filter(|it| it.run.is_some())
    }
}

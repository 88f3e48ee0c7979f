//! Collects the evidence for an [`Assessment`] from running members. Evidence has keys, so a member gives it only for a
//! confirmed [ticket](quorate_duties::tickets).

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode, calls};
use quorate_multiraft::ROOT;
use quorate_multiraft::evidence::Evidence;

use crate::views::{UNKNOWN, is_confirmed};
use crate::{Assessment, BackupService, ClusterBackup};

/// For how long evidence is collected. A recovery must not time out for the sake of its report.
const EXAMINE_WITHIN: Duration = Duration::from_secs(2);
const REPLICAS_AT_ONCE: usize = 8;

calls! {
    /// Asks an event loop for the evidence of a replica, if the loop has that replica. This causes no message and no log entry.
    ExamineReplica {
        /// The replica's group.
        group: GroupId,
        /// Whether the entries that the replica has not applied count too.
        with_tail: bool,
    } -> Option<Evidence>;
}

calls! {
    /// Asks a member for the evidence of one of its replicas.
    EvidenceCall = 210 {
        #[prost(fixed64, required, tag = "210")]
        ticket: u64,
        /// The member that has the ticket.
        #[prost(uint64, tag = "211")]
        from: u64,
        #[prost(uint32, tag = "212")]
        group: u32,
        #[prost(bool, tag = "213")]
        with_tail: bool,
    } -> EvidenceReply;
}

#[derive(prost::Message)]
struct EvidenceReply {
    /// None from an earlier version.
    #[prost(message, optional, tag = "210")]
    evidence: Option<Evidence>,
}

impl Assessment {
    /// Asks the replicas for their evidence, beginning with the recovered shards. A replica that fails stays unexamined.
    pub fn examine<'a>(&'a mut self, node: &'a LocalNode) -> BoxFuture<'a, ()> {
        let (mut wanted, mut sound) = (Vec::new(), Vec::new());
        for shard in self.shards.values() {
            let list = if shard.is_recovered { &mut wanted } else { &mut sound };
            let with_tail = shard.is_recovered && shard.copied_at.is_none();
            list.extend(shard.replica.map(|replica| (shard.group, replica, with_tail)));
        }
        wanted.append(&mut sound);
        Box::pin(async move {
            let (ticket, deadline) = (node.open_ticket(), node.uptime() + EXAMINE_WITHIN);
            let members = node.members(false).await.map(|it| it.members).unwrap_or_default();
            let root = node.call(ExamineReplica { group: ROOT, with_tail: false }).await;
            self.root = root.ok().flatten().unwrap_or_default();
            for batch in wanted.chunks(REPLICAS_AT_ONCE) {
                let Some(left) = deadline.checked_sub(node.uptime()) else { break };
                let mut asked = Vec::new();
                for &(_, (holder, group), with_tail) in batch {
                    let call =
                        EvidenceCall { ticket: ticket.number, from: node.me().0, group, with_tail };
                    let member = members.iter().find(|it| it.node == holder).cloned();
                    asked.push(ask(node.clone(), member, call, left));
                }
                let answers = join_all(asked).await;
                for ((group, ..), evidence) in batch.iter().zip(answers) {
                    self.add_evidence(*group, evidence);
                }
            }
        })
    }
}

impl BackupService {
    /// Adds the concerns to the manifest, if the backup is salvaged.
    pub fn add_concerns<'a>(&'a self, backup: &'a mut ClusterBackup) -> BoxFuture<'a, ()> {
        let mut states = SortedMap::new();
        states.extend(backup.views.iter().map(|it| (it.info.group, (it.node(), it.info))));
        let gaps = backup.root.gaps().clone();
        let salvaged = backup.manifest.as_mut().filter(|it| it.is_salvaged());
        Box::pin(async move {
            let Some(manifest) = salvaged else { return };
            let mut assessment = Assessment::of_salvage(manifest, &gaps, &states);
            for shard in assessment.shards.values_mut() {
                let state = shard.replica.and_then(|(_, group)| states.get(&group));
                shard.copied_at = state.map(|(_, it)| it.applied);
            }
            assessment.examine(self.node()).await;
            manifest.concerns = assessment.concerns(&self.parts);
        })
    }
}

/// Answers the members that collect evidence from now on.
pub(crate) fn serve(node: &LocalNode, services: &mut CallTable) {
    let node = node.clone();
    services.add(move |call: EvidenceCall| {
        let node = node.clone();
        async move {
            if !is_confirmed(&node, NodeId(call.from), call.ticket).await? {
                return Err(UNKNOWN);
            }
            Ok(EvidenceReply { evidence: own_evidence(&node, &call).await })
        }
    });
}

fn ask(
    node: LocalNode,
    member: Option<Member>,
    call: EvidenceCall,
    within: Duration,
) -> BoxFuture<'static, Option<Evidence>> {
    Box::pin(async move {
        let reply = node.timeout(within, node.call_member(&member?, &call)).await?;
        reply.ok()?.evidence
    })
}

async fn own_evidence(node: &LocalNode, call: &EvidenceCall) -> Option<Evidence> {
    let call = ExamineReplica { group: GroupId(call.group), with_tail: call.with_tail };
    let answers = node.call_loops(call).await.ok()?;
    answers.into_iter().flatten().next()
}

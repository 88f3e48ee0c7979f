//! The handler of the command that [recovers shards](quorate_multiraft::recovery).

use quorate_admin::audit::member;
use quorate_admin::endpoints::Endpoints;
use quorate_admin_proto::shards as wire;
use quorate_core::GroupId;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::error::Error as StoreError;
use quorate_multiraft::recovery::{self, Finding, Plan, Refusal, Request, Successor};
use quorate_root::error::Error;

use crate::recovery_concerns::PlanConcerns;

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_admin::recovery";
/// How often a decision is made that other changes of the directory keep overtaking.
const TRIES: u32 = 10;
/// How many shards a line of the audit log names.
const SHARDS_NAMED_MAX: usize = 64;

pub(crate) async fn recover(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: wire::RecoverRequest,
) -> Result<wire::RecoveryReport, Error> {
    if request.all != request.ids.is_empty() {
        return Err(Error::Refused("a recovery that names both some shards and all, or neither"));
    }
    let mut known = PlanConcerns::default();
    for _ in 0..TRIES {
        match try_once(endpoints, node, &request, &mut known).await {
            Err(Error::Store(StoreError::DirectoryChanged)) => {}
            outcome => return outcome,
        }
    }
    Err(Error::Store(StoreError::DirectoryChanged))
}

/// The subject of a request in the audit log.
pub(crate) fn subject(request: &wire::RecoverRequest) -> String {
    let mut words = vec![if request.all { "all shards" } else { "shards" }.to_owned()];
    words.extend(request.ids.iter().take(SHARDS_NAMED_MAX).map(u32::to_string));
    words.extend((request.ids.len() > SHARDS_NAMED_MAX).then(|| "and more".into()));
    words.extend(request.allow_empty.then(|| "(may begin empty)".into()));
    words.extend((!request.confirm).then(|| "(dry run)".into()));
    words.join(" ")
}

async fn try_once(
    endpoints: &Endpoints,
    node: &NodeClient,
    request: &wire::RecoverRequest,
    known: &mut PlanConcerns,
) -> Result<wire::RecoveryReport, Error> {
    // A node that is cut off from root would take all shards for lost.
    node.members(true).await?;
    let root = node.root_state().await?;
    let directory = root.directory.clone();
    let reports = endpoints.vitals.ask_members().await.ok_or(Error::NoLeader)?;
    let asked = Request {
        shards: &request.ids.iter().copied().map(GroupId).collect(),
        allows_empty: request.allow_empty || !request.confirm,
        level: root.level,
        members: &root.members,
        reports: &reports,
    };
    let Plan { directory: next, findings } =
        recovery::plan(&directory, asked).map_err(Error::Refused)?;
    let concerns = known.find(endpoints, &directory, &reports, &findings).await;
    let mut shards: Vec<_> =
        findings.into_iter().map(|it| (it.clone(), shard(it, request.confirm))).collect();
    for keyspace in &endpoints.keyspaces {
        keyspace.describe_recovery(node, &directory, &mut shards).await?;
    }
    if let Some(next) = next.filter(|_| request.confirm) {
        node.call(quorate_duties::event_loops::Propose(next)).await?;
        shards.iter().for_each(|(finding, _)| log(finding));
    }
    Ok(wire::RecoveryReport {
        shards: shards.into_iter().map(|(_, shard)| shard).collect(),
        is_balancing: directory.placement().is_some_and(|it| it.is_balancing),
        concerns,
    })
}

fn log(finding: &Finding) {
    if let Ok(Successor { group, node, remains, .. }) = &finding.outcome {
        tracing::warn!(
            target: LOG_TARGET,
            shard = finding.group.0,
            new_shard = group.0,
            member = %member(node.0),
            is_empty = remains.is_none(),
            "a shard without a majority is recovered; its last writes may be lost"
        );
    }
}

fn shard(finding: Finding, is_done: bool) -> wire::ShardRecovery {
    let Finding { group, keyspace, slots, lost, outcome } = finding;
    let shard = wire::ShardRecovery {
        id: group.0,
        keyspace,
        slots: slots.map(|it| format!("{}-{}", it.start(), it.end())).unwrap_or_default(),
        lost: lost.iter().map(|node| node.0).collect(),
        ..wire::ShardRecovery::default()
    };
    match outcome {
        Err(refusal) => wire::ShardRecovery { refusal: reason(refusal), ..shard },
        Ok(Successor { group, node, remains, last_token, .. }) => {
            let (is_empty, remains) = (remains.is_none(), remains.unwrap_or_default());
            wire::ShardRecovery {
                new_id: if is_done { group.0 } else { 0 },
                member: node.0,
                is_empty,
                keys: remains.description.keys,
                unapplied_entries: remains.last_index.saturating_sub(remains.applied),
                prepared_transactions: remains.description.prepared,
                last_token,
                ..shard
            }
        }
    }
}

fn reason(refusal: Refusal) -> String {
    const SALVAGE: &str = "run quorate snapshot save FILE --salvage, and restore the file";
    match refusal {
        Refusal::NoSuchShard => {
            "there is no such shard; a recovered shard has a new id, see quorate shards list".into()
        }
        Refusal::HasLeader => "it has a leader, and needs no recovery".into(),
        Refusal::HasMajority => "a majority of its replicas answers, and can elect a leader".into(),
        Refusal::InProgress => "it is being recovered; wait until it has a leader".into(),
        Refusal::KeysInRoot => {
            format!("no replica is left, but root has its keys from before the shards; {SALVAGE}")
        }
        Refusal::Unanswered(node) => {
            let node = member(node.0);
            format!("member {node} counts as up, and has not reported its replicas; try again")
        }
        Refusal::Merging => {
            "it is merging into the shard before it; try again in a few seconds, or recover both with --all".into()
        }
        Refusal::Divided => format!("each survivor has only a part of its slots; {SALVAGE}"),
        Refusal::NothingLeft => {
            "no replica is left; add --allow-empty to let it begin without its data".into()
        }
        Refusal::NoMember => "no member can take it now; see quorate status".into(),
    }
}

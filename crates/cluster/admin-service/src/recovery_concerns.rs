//! Names the keys and partitions that the recovery of some shards may leave inconsistent.

use quorate_admin::endpoints::Endpoints;
use quorate_admin_proto::shards as wire;
use quorate_backup::{Assessment, Concern};
use quorate_core::{GroupId, NodeId};
use quorate_members::vitals::Reports;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::health::by_group;
use quorate_multiraft::recovery::Finding;

/// The concerns of a request's last plan. A repeated plan with the same survivors uses them again. Otherwise, a slow examination
/// could let other changes of the directory overtake each attempt.
#[derive(Default)]
pub(crate) struct PlanConcerns {
    survivors: Vec<Survivor>,
    concerns: Vec<wire::RecoveryConcern>,
}

/// A recovered shard, with the member and the group of its replica.
type Survivor = (u32, Option<(NodeId, u32)>);

impl PlanConcerns {
    /// The concerns of a planned recovery. `directory` is the one from which the plan was made.
    pub(crate) async fn find(
        &mut self,
        endpoints: &Endpoints,
        directory: &Directory,
        reports: &Reports,
        findings: &[Finding],
    ) -> Vec<wire::RecoveryConcern> {
        let mut assessment = choose_replicas(directory, reports, findings);
        let survivors = survivors_of(&assessment);
        if survivors != self.survivors {
            assessment.examine(&endpoints.node).await;
            let parts =
                Vec::from_iter(endpoints.keyspaces.iter().filter_map(|it| it.backup_part()));
            self.concerns = assessment.concerns(&parts).into_iter().map(message).collect();
            self.survivors = survivors;
        }
        self.concerns.clone()
    }
}

fn survivors_of(assessment: &Assessment) -> Vec<Survivor> {
    let recovered = assessment.shards.values().filter(|it| it.is_recovered);
    recovered.map(|it| (it.group, it.replica)).collect()
}

/// Chooses the survivor of each recovered shard, and the leader of each shard that may share transactions with one.
fn choose_replicas(directory: &Directory, reports: &Reports, findings: &[Finding]) -> Assessment {
    let (mut assessment, replicas) = (Assessment::new(directory, &|_, _| true), by_group(reports));
    let family = |kind: Kind| if kind == Kind::COORDINATORS { Kind::TOPIC } else { kind };
    let mut families = Vec::new();
    for finding in findings {
        let Ok(successor) = &finding.outcome else { continue };
        // The upper half of a planned split is not in the directory yet, so the whole shard stands for it.
        let Some(shard) = assessment.shards.get_mut(&finding.group.0) else { continue };
        if !families.contains(&family(shard.kind)) {
            families.push(family(shard.kind));
        }
        shard.is_recovered = true;
        shard.replica = successor.source.map(|group| (successor.node, group.0));
        shard.description = successor.remains.as_ref().map(|it| it.description).unwrap_or_default();
    }
    assessment.shards.retain(|_, it| {
        it.is_recovered || (it.kind != Kind::RANGES && families.contains(&family(it.kind)))
    });
    for shard in assessment.shards.values_mut().filter(|it| !it.is_recovered) {
        let group = shard.group;
        let of_shard = replicas.get(&GroupId(group)).into_iter().flatten();
        let best = of_shard.max_by_key(|(_, it)| (it.is_serving, it.is_sound, it.term));
        shard.replica = best.map(|(node, _)| (*node, group));
    }
    assessment
}

fn message(concern: Concern) -> wire::RecoveryConcern {
    let Concern { kind, text, shards, places, keys, transaction, first_offset, is_cut } = concern;
    wire::RecoveryConcern { kind, text, shards, places, keys, transaction, first_offset, is_cut }
}

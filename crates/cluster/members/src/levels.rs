//! Brings a cluster to this version's feature level, whatever the flags of its members need.
//!
//! A member does not simply announce the level that it knows. An earlier version takes an announcement as consent to the
//! cluster's first shards. So root's leader first asks the members, and demands the level only once all of them know it.

use std::sync::Arc;
use std::time::Duration;

use quorate_duties::event_loops::ClusterView;
use quorate_duties::levels::{LevelsAnswer, NoteEarlierMember};
use quorate_duties::service::MemberChange;
use quorate_root::error::Error;
use quorate_root::levels::LEVEL;

use crate::LocalMember;

const CHECK_EVERY: Duration = Duration::from_millis(200);
/// How often the members are asked while their membership stays the same.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Starts the duty, which ends once the cluster has the level, and answers the questions of other members.
pub(crate) fn start(member: &LocalMember) {
    member.node.spawn("feature level", run(member.clone()));
}

async fn run(member: LocalMember) {
    let node = &member.node;
    let (mut asked, mut ask_at) = (Arc::default(), Duration::ZERO);
    while let Ok(status) = node.status().await
        && status.level < LEVEL
    {
        if status.leader == Some(node.me())
            && !status.holds_level
            && let Ok(cluster) = node.cluster(false).await
            && (cluster.members != asked || node.uptime() >= ask_at)
        {
            asked = cluster.members.clone();
            if let Err(error) = ask_members(&member, cluster).await {
                tracing::debug!(%error, "could not ask for the newest feature level yet");
            }
            ask_at = node.uptime() + ASK_EVERY;
        }
        node.next_round(CHECK_EVERY).await;
    }
}

/// `cluster` must be older than the answers, because root trusts them until its membership changes.
async fn ask_members(member: &LocalMember, cluster: ClusterView) -> Result<(), Error> {
    let node = &member.node;
    let answers = node.ask_levels().await?;
    if answers.iter().any(|(_, answer)| answer.is_some_and(|it| it.known < LEVEL.0)) {
        node.call(NoteEarlierMember(cluster.members)).await?;
    } else if answers.iter().all(|(_, answer)| answer.is_some_and(|it| !it.holds_level))
        && answers.iter().any(asks_for_less)
    {
        member.change(MemberChange::demand(node.me(), LEVEL)).await?;
    }
    Ok(())
}

fn asks_for_less((member, answer): &LevelsAnswer) -> bool {
    answer.is_some_and(|it| it.needed < LEVEL.0) || (1..LEVEL.0).contains(&member.info.level)
}

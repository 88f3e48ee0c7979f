//! Warns if members have different names for the datacenter. Each asks the others once, so the later of two starts finds out.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use quorate_duties::calls;
use quorate_duties::table::CallTable;

use crate::Agent;

const ANSWER_WITHIN: Duration = Duration::from_secs(30);

calls! {
    /// The question and its answer. A member that does not know the call gives no name.
    Datacenter = 200 {
        #[prost(string, required, tag = "200")]
        name: String,
    } -> Datacenter;
}

/// Answers the other members from now on, and asks them once there is a leader.
pub fn compare_datacenters(agent: &Arc<Agent>, services: &mut CallTable) {
    let own = agent.datacenter();
    services.add(move |_: Datacenter| ready(Ok(Datacenter { name: own.into() })));
    agent.node().spawn("comparison of datacenters", compare(agent.clone()));
}

async fn compare(agent: Arc<Agent>) {
    let mut leadership = agent.leadership();
    drop(leadership.wait_for(|it| it.leader.is_some()).await);
    let own = Datacenter { name: agent.datacenter().into() };
    let Ok(known) = agent.node().members(false).await else { return };
    for member in known.members {
        if member.node != agent.me()
            && let Some(Ok(other)) =
                agent.node().timeout(ANSWER_WITHIN, agent.node().call_member(&member, &own)).await
            && !other.name.is_empty()
            && other.name != own.name
        {
            tracing::warn!(
                member = %member.info.name, there = %other.name, here = %own.name,
                "a member has another --datacenter, so DNS names and policies differ between members; give all the same"
            );
        }
    }
}

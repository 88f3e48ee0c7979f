//! What `quorate health`, `status` and `shards drain` say about eventual keys.

use quorate_client::proto::shards::KeyspaceHealth;
use quorate_command::advice::Adviser;
use quorate_redis_eventual::EVENTUAL_KEYSPACE;

const EVENTUAL_ADVICE: &str = "an eventual prefix still serves if R and W members run; see quorate eventual list. If the cluster has \
     fewer members, add or undrain some";
const SETTLING_NOTE: &str = "note: eventual keys are served while they settle after a declaration or a change of members. No replica \
     counts as working until each member has heard from all others, so start or remove those that are down";
const DRAIN_NOTE: &str = "has not yet handed over its eventual keys. That needs this member and all their new homes: \
     start the members that are down, or remove those that are lost for good; see quorate status";

/// Advice about eventual keys.
pub struct EventualAdviser;

impl Adviser for EventualAdviser {
    fn outage(&self, health: &KeyspaceHealth) -> Option<&'static str> {
        (health.name == EVENTUAL_KEYSPACE && !health.unavailable.is_empty())
            .then_some(EVENTUAL_ADVICE)
    }

    fn under_replication(&self, health: &KeyspaceHealth) -> Option<&'static str> {
        let is_settling = health.under_replicated.iter().any(|ring| ring.working_replicas == 0);
        (health.name == EVENTUAL_KEYSPACE && is_settling).then_some(SETTLING_NOTE)
    }

    fn drain(&self, health: &KeyspaceHealth, member: u64) -> Option<&'static str> {
        (health.name == EVENTUAL_KEYSPACE && !health.emptied.contains(&member))
            .then_some(DRAIN_NOTE)
    }
}

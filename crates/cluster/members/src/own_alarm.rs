//! An alarm that a node raises and clears for itself.

use quorate_core::NodeId;
use quorate_node::service::{Alarm, MemberChange};
use quorate_tls::LogThrottle;
use tracing::info;

use crate::membership::MembershipService;

/// One alarm of this node.
pub(crate) struct OwnAlarm {
    membership: MembershipService,
    node: NodeId,
    alarm: Alarm,
    log_throttle: LogThrottle,
}

impl OwnAlarm {
    pub(crate) fn new(membership: &MembershipService, alarm: Alarm) -> Self {
        let (membership, node) = (membership.clone(), membership.me);
        OwnAlarm { membership, node, alarm, log_throttle: LogThrottle::default() }
    }

    /// Whether the members have the alarm, as far as this node knows. None if it cannot tell.
    pub(crate) async fn is_raised(&self) -> Option<bool> {
        let members = self.membership.members(false).await.ok()?.members;
        let own = members.iter().find(|member| member.node == self.node)?;
        Some(own.info.alarm_numbers.contains(&self.alarm.number()))
    }

    /// Raises or clears the alarm. Returns whether the members have agreed; if not, the caller tries again later.
    pub(crate) async fn set(&self, is_raised: bool) -> bool {
        let change = MemberChange::SetAlarm { node: self.node, alarm: self.alarm, is_raised };
        let Err(error) = self.membership.change(change).await else {
            // The leader has answered, and this node may not have the change yet. This read waits for it.
            let _ = self.membership.members(true).await;
            return true;
        };
        if self.log_throttle.is_news(&error.to_string()) {
            info!(%error, alarm = ?self.alarm, "could not tell the others of this node's alarm yet");
        }
        false
    }
}

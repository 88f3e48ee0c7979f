//! An alarm that a node raises and clears for itself.

use quorate_duties::service::{Alarm, MemberChange};
use tracing::info;

use crate::LocalMember;
use crate::recent_lines::is_news;

impl LocalMember {
    /// Whether the members have the alarm, as far as this node knows. None if it cannot tell.
    pub(crate) async fn has_alarm(&self, alarm: Alarm) -> Option<bool> {
        let members = self.node.members(false).await.ok()?.members;
        let own = members.iter().find(|member| member.node == self.node.me())?;
        Some(own.info.alarm_numbers.contains(&alarm.number()))
    }

    /// Raises or clears the alarm. Returns whether the members have agreed; if not, the caller tries again later.
    pub(crate) async fn set_alarm(&self, alarm: Alarm, is_raised: bool) -> bool {
        let change = MemberChange::SetAlarm { node: self.node.me(), alarm, is_raised };
        let Err(error) = self.change(change).await else {
            // The leader has answered, and this node may not have the change yet. This read waits for it.
            let _ = self.node.members(true).await;
            return true;
        };
        if is_news(&self.node, &format!("{alarm:?} {error}")) {
            info!(%error, ?alarm, "could not tell the others of this node's alarm yet");
        }
        false
    }
}

//! Keeps the cluster's record of this node up to date.
//!
//! Each node announces its name and URLs, raises and clears its own alarms, logs which member leads, lets leases expire, and
//! finds out when it was removed from the cluster. The leader also gives new members their votes, and compacts the history.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_duties::rest::Changing;
use quorate_duties::service::{Alarm, Member, MemberChange, Members, Status};
use quorate_duties::{BoxFuture, until};
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, CompactRequest};
use quorate_root::error::Error;
use quorate_root::levels::KEYSPACES;
use tracing::{info, warn};

use crate::calls::{ListMembers, read_member_list};
use crate::compactor::{AutoCompaction, Compactor};
use crate::founding::{self, BootstrapWait};
use crate::leader_log::LeaderLog;
use crate::recent_lines::is_news;
use crate::{LocalMember, known_members};

const CHECK_EVERY: Duration = Duration::from_millis(200);
/// The interval until the node has introduced itself, because clients may list the members right after a start.
const CHECK_AT_FIRST_EVERY: Duration = Duration::from_millis(20);
/// The longest time with that short interval.
const STARTS_WITHIN: Duration = Duration::from_secs(10);
/// How long a new node waits for the answer when it asks another one for its cluster.
const CLUSTER_ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How often leases may end.
pub const TICK_EVERY: Duration = Duration::from_millis(250);
/// How often a node that knows a higher feature level than its cluster's has come to tries to say so.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(5);
/// How long a node has no leader before it asks others whether it is still a member, and before it asks again.
const ASK_WITHOUT_LEADER_AFTER: Duration = Duration::from_secs(1);
/// For how many ticks in a row a store must be without trouble until that counts as over.
const TICKS_WITHOUT_TROUBLE: u32 = 10;

/// The maintenance of one member.
pub struct MemberMaintenance {
    /// The member.
    pub local: LocalMember,
    /// The node's name.
    pub name: String,
    /// The node's zone; empty keeps the stored one.
    pub zone: String,
    /// The URLs at which clients reach the node.
    pub client_urls: Vec<String>,
    /// The node's peer URL, by its flags.
    pub peer_url: String,
    /// The addresses of the other nodes, by the flags.
    pub addresses: Vec<String>,
    /// How much history is kept, if that is limited.
    pub auto_compaction: Option<AutoCompaction>,
    /// Gives the number of bytes that each peer has ever sent.
    pub received: Box<dyn Fn() -> Vec<(NodeId, u64)> + Send + Sync>,
}

impl MemberMaintenance {
    /// Ends only when this node is no member of its cluster any more, or has stopped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            until(self.find_removal(), until(self.send_ticks(), self.maintain())).await;
        })
    }

    /// Has leases end in time. The node measures the time itself, and counts it only while it leads.
    async fn send_ticks(&self) {
        while self.local.node.tick().await.is_ok() {
            self.local.node.rest(TICK_EVERY, Changing::LEADER_TIME | Changing::SHARDS).await;
        }
    }

    async fn maintain(&self) {
        let (node, began) = (&self.local.node, self.local.node.uptime());
        let (mut is_waiting, mut is_introduced) = (false, false);
        let (mut was_over_quota, mut was_receiving) = (false, false);
        let mut founding = BootstrapWait::new(began);
        let mut leader_log = LeaderLog::new(node.me(), self.local.election_timeout, began);
        let mut member_log = MemberLog::default();
        let mut trouble = Trouble::default();
        let (mut announced_at, mut level, mut was_holding) = (None, None, false);
        let mut compactor = self.auto_compaction.map(|how| Compactor::new(how, Duration::ZERO));
        loop {
            let Ok(status) = node.status().await else { return };
            let awaits_readmission = status.awaits_readmission();
            match (is_waiting, awaits_readmission) {
                (false, true) => {
                    warn!("this node has lost its durable state, and waits to be readmitted")
                }
                (true, false) if status.is_data_node => info!("this data node is readmitted"),
                (true, false) => {
                    info!("this node is readmitted: its vote counts")
                }
                _ => {}
            }
            is_waiting = awaits_readmission;
            match (was_receiving, status.is_receiving_snapshot) {
                (false, true) => warn!(
                    "this node is too far behind for the log, and receives a snapshot; requests to it wait until it has caught up"
                ),
                (true, false) => {
                    info!(
                        revision = status.revision.0,
                        "the snapshot transfer to this node has ended"
                    )
                }
                _ => {}
            }
            was_receiving = status.is_receiving_snapshot;
            if level.replace(status.level).is_some_and(|before| before < status.level) {
                info!(
                    level = status.level.0,
                    "the cluster has come to this feature level; no member can go back to a version that does not know it"
                );
            }
            trouble.tick(status.store_trouble.as_deref());
            let members = known_members(node).await;
            if founding.tell(&status.awaited, &members, node.uptime()) {
                self.look_for_other_cluster().await;
            }
            member_log.tell(&members);
            leader_log.tell(&status, &members, &(self.received)(), node.uptime());
            if status.leader.is_some() {
                // The zone, and the entry that raises the level, depend on the kept behaviours.
                if node.state::<NodeBehaviours>().kept().is_some() {
                    is_introduced |= self.introduce(&status, &members).await;
                    self.announce(&status, &mut announced_at).await;
                }
                if !std::mem::replace(&mut was_holding, status.holds_level) && status.holds_level {
                    info!(
                        "this node holds the feature level; newer features wait for `quorate upgrade finalize`"
                    );
                }
                self.sound_alarm(&members, Alarm::DiskFull, self.is_disk_full(&status)).await;
                // An alarm that was raised by hand is cleared by hand.
                if status.is_over_quota || was_over_quota {
                    let is_set =
                        self.sound_alarm(&members, Alarm::NoSpace, status.is_over_quota).await;
                    was_over_quota = status.is_over_quota || !is_set;
                }
            }
            let leads = status.leader == Some(self.local.node.me());
            if leads && !node.mutants().has("promotes_no_learner") {
                self.promote(&members).await;
            }
            if let Some(compactor) = &mut compactor {
                let may_compact = leads && node.held_time().is_none();
                self.compact(compactor, node.uptime() - began, &status, may_compact).await;
            }
            if is_introduced && !was_over_quota && trouble.said.is_none() {
                self.rest(&status).await;
            } else {
                let is_first = !is_introduced && node.uptime() - began < STARTS_WITHIN;
                node.next_round(if is_first { CHECK_AT_FIRST_EVERY } else { CHECK_EVERY }).await;
            }
        }
    }

    /// Waits between two rounds of a node without trouble. Other programs may fill the disk while nothing changes in the node.
    async fn rest(&self, status: &Status) {
        let LocalMember { node, vitals, .. } = &self.local;
        if status.announcement.is_some() || self.is_disk_full(status) {
            return node.next_round(CHECK_EVERY).await;
        }
        let mut disk = vitals.disk.subscribe();
        let is_full = async {
            node.next_round(CHECK_EVERY).await;
            disk.wait_for(|it| it.is_full).await.is_ok()
        };
        until(is_full, node.rest(CHECK_EVERY, Changing::LEADER_TIME | Changing::STORAGE)).await;
    }

    /// Ends once this node was removed: it has learnt that from its leader, or from other members while it has no leader.
    /// This has a loop of its own because the one that changes the membership waits for a leader.
    async fn find_removal(&self) {
        let node = &self.local.node;
        let mut without_leader_since = None;
        loop {
            let Ok(status) = node.status().await else { return };
            if status.is_removed {
                return;
            }
            let now = node.uptime();
            if status.leader.is_some() {
                without_leader_since = None;
            } else if now - *without_leader_since.get_or_insert(now) >= ASK_WITHOUT_LEADER_AFTER {
                if self.is_removed_elsewhere().await {
                    return;
                }
                without_leader_since = Some(node.uptime());
            }
            node.rest(CHECK_EVERY, Changing::CLUSTER).await;
        }
    }

    /// Compacts the history if that is due.
    async fn compact(
        &self,
        compactor: &mut Compactor,
        now: Duration,
        status: &Status,
        leads: bool,
    ) {
        let Status { revision, compact_revision, .. } = *status;
        let Some(target) = compactor.tick(now, revision, compact_revision, leads) else { return };
        let compaction = async {
            // While authentication is enabled, only the user root may compact.
            let root = Principal::new(ROOT.to_owned(), None);
            let command = Command::Compact(CompactRequest { revision: target, physical: false });
            self.local.node.on_behalf_of(root).command(command).await?;
            self.local.node.follow_compaction(target, Duration::ZERO).await
        };
        match compaction.await {
            Ok(_) => info!(revision = target.0, "compacted the history automatically"),
            Err(Error::Store(StoreError::Compacted)) => {}
            Err(error) => {
                if is_news(&self.local.node, &format!("compact {error}")) {
                    warn!(revision = target.0, %error, "could not compact the history; it is tried again");
                }
                return;
            }
        }
        compactor.done(now);
    }

    /// Records this node's name, zone and client URLs. Returns whether the cluster has them.
    async fn introduce(&self, status: &Status, members: &[Member]) -> bool {
        let Some(own) = members.iter().find(|member| member.node == self.local.node.me()) else {
            return false;
        };
        let is_zone_known =
            self.zone.is_empty() || own.info.zone == self.zone || status.level < KEYSPACES;
        if is_zone_known && own.info.name == self.name && own.info.client_urls == self.client_urls {
            return true;
        }
        let change = MemberChange::Introduce {
            node: self.local.node.me(),
            name: self.name.clone(),
            client_urls: self.client_urls.clone(),
            zone: self.zone.clone(),
        };
        let Err(error) = self.local.change(change).await else { return true };
        if is_news(&self.local.node, &format!("introduce {error}")) {
            info!(%error, "could not introduce this node to the others yet");
        }
        false
    }

    /// Has the leader note which feature level this node knows, if it has yet to. One of an earlier version can't.
    async fn announce(&self, status: &Status, tried_at: &mut Option<Duration>) {
        let now = self.local.node.uptime();
        // Only a failed try waits. The first quota causes a new announcement, and its command waits for the level.
        tried_at.take_if(|_| status.announcement.is_none());
        let is_due = tried_at.is_none_or(|at| now - at >= ANNOUNCE_EVERY);
        let Some(change) = status.announcement.as_deref().filter(|_| is_due) else { return };
        if let Err(error) = self.local.change(change.clone()).await {
            *tried_at = Some(now);
            info!(%error, "could not announce this version's feature level yet");
        }
    }

    /// Whether there is no room left on this node's disk.
    fn is_disk_full(&self, status: &Status) -> bool {
        (status.is_full && !status.is_over_quota) || self.local.node.is_disk_full()
    }

    /// Records whether this node has room. So the alarm goes by itself once there is room, and comes
    /// back if it is cleared before. Returns whether the cluster has the record.
    async fn sound_alarm(&self, members: &[Member], alarm: Alarm, is_raised: bool) -> bool {
        let Some(change) = alarm_change(self.local.node.me(), members, alarm, is_raised) else {
            return true;
        };
        let outcome = self.local.change(change).await;
        match (&outcome, alarm) {
            (Ok(_), Alarm::NoSpace) if is_raised => {
                warn!(
                    "the store is larger than its quota: all members refuse writes that grow it. Delete keys and run quorate compact, \
                     or start the members with a larger --quota-backend-bytes"
                );
            }
            (Ok(_), _) if is_raised => warn!(
                "there is no room left on this node's disk: it refuses writes that need space, and the other members go on. Make room, \
                 and it takes writes again by itself"
            ),
            (Ok(_), _) => info!("there is room again on this node"),
            // It is tried again at the next tick.
            (Err(error), _) => {
                if is_news(&self.local.node, &format!("alarm {error}")) {
                    info!(%error, "could not tell the others of this node's alarm yet");
                }
            }
        }
        outcome.is_ok()
    }

    /// While this node leads: promotes the learners that are to get a vote and have caught up.
    async fn promote(&self, members: &[Member]) {
        // A learner that has not introduced itself has only just started, and people would not know whose vote it is.
        let awaiting = members.iter().filter(|member| {
            member.is_learner && member.info.awaits_vote && !member.info.name.is_empty()
        });
        for newcomer in awaiting {
            let node = newcomer.node;
            match self.local.node.change_members(MemberChange::Promote { node }).await {
                Ok(_) => info!(%node, "a new member has caught up and votes now"),
                // It is asked again at the next tick.
                Err(Error::LearnerNotReady | Error::ChangeUnderWay | Error::NotLeader) => {}
                Err(error) => {
                    if is_news(&self.local.node, &format!("promote {node} {error}")) {
                        warn!(%node, %error, "could not give a new member its vote yet");
                    }
                }
            }
        }
    }

    /// Warns if the members that a new node waits for have already begun another cluster.
    async fn look_for_other_cluster(&self) {
        let node = &self.local.node;
        for address in &self.addresses {
            let asked = node.timeout(CLUSTER_ANSWER_WITHIN, node.ask_peer(address, Vec::new()));
            if let Some(Ok((answer, _))) = asked.await
                && let Ok((cluster, members)) = read_member_list(answer)
                && cluster != node.cluster_id()
            {
                founding::tell_of_other_cluster(&self.name, &self.peer_url, &members);
                return;
            }
        }
    }

    /// Whether the others have agreed that this node is no member. It has to ask, because removed nodes get no messages any
    /// more.
    async fn is_removed_elsewhere(&self) -> bool {
        let node = &self.local.node;
        let others = known_members(node).await.into_iter().filter(|it| it.node != node.me());
        let known = Vec::from_iter(others.flat_map(|member| node.peer_addresses(&member)));
        for address in known.iter().chain(&self.addresses) {
            if let Ok((list, _)) = node.call_address(address, &ListMembers {}).await {
                return Members::from(list).members.iter().all(|member| member.node != node.me());
            }
        }
        false
    }
}

/// Logs the members that join and leave.
#[derive(Debug, Default)]
struct MemberLog {
    /// The members at the last tick; none at first, and while the node can't tell.
    known: Vec<Member>,
}

impl MemberLog {
    fn tell(&mut self, members: &[Member]) {
        for (member, has_joined) in self.tick(members) {
            let name = founding::name(member.node, std::slice::from_ref(&member));
            match has_joined {
                true => info!(member = name, "a member was added to the cluster"),
                false => info!(member = name, "a member was removed from the cluster"),
            }
        }
    }

    /// The members that have joined since the last tick, and those that have left.
    fn tick(&mut self, members: &[Member]) -> Vec<(Member, bool)> {
        if members.is_empty() {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.known, members.to_vec());
        if before.is_empty() {
            return Vec::new();
        }
        let missing_in =
            |all: &[Member], member: &Member| all.iter().all(|other| other.node != member.node);
        let joined = members.iter().filter(|member| missing_in(&before, member));
        let left = before.iter().filter(|member| missing_in(members, member));
        let joined = joined.map(|member| (member.clone(), true));
        joined.chain(left.map(|member| (member.clone(), false))).collect()
    }
}

/// What was last said of a store that can't be read or written.
#[derive(Debug, Default)]
struct Trouble {
    said: Option<String>,
    ticks_without: u32,
}

impl Trouble {
    /// Says it when it begins, when it is another, and when it is over. An error that is tried again is gone for a moment
    /// each time.
    fn tick(&mut self, trouble: Option<&str>) {
        if let Some(trouble) = trouble {
            self.ticks_without = 0;
            if self.said.as_deref() != Some(trouble) {
                warn!(
                    trouble,
                    "an operation on this node's store has failed; retrying until it succeeds"
                );
                self.said = Some(trouble.to_owned());
            }
        } else if self.said.is_some() {
            self.ticks_without += 1;
            if self.ticks_without >= TICKS_WITHOUT_TROUBLE {
                info!("this node's store can be used again");
                *self = Trouble::default();
            }
        }
    }
}

/// What is to be changed for the members to know whether a node has room; none if they do.
fn alarm_change(
    node: NodeId,
    members: &[Member],
    alarm: Alarm,
    is_raised: bool,
) -> Option<MemberChange> {
    let own = members.iter().find(|member| member.node == node)?;
    let is_known = own.info.own_alarms().any(|known| known == alarm);
    (is_known != is_raised).then_some(MemberChange::SetAlarm { node, alarm, is_raised })
}

#[cfg(test)]
mod tests {
    use quorate_root::members::MemberInfo;

    use super::*;

    #[test]
    fn who_joins_and_who_leaves_is_said_once() {
        let member =
            |node| Member { node: NodeId(node), is_learner: false, info: MemberInfo::default() };
        let mut log = MemberLog::default();
        assert_eq!(log.tick(&[member(1), member(2)]), [], "that is how it begins");
        assert_eq!(log.tick(&[]), [], "the node can't tell");
        let changes = [(member(3), true), (member(2), false)];
        assert_eq!(log.tick(&[member(1), member(3)]), changes);
        assert_eq!(log.tick(&[member(1), member(3)]), []);
    }

    #[test]
    fn an_alarm_is_raised_and_cleared_once_and_about_oneself() {
        let (own, other) = (NodeId(1), NodeId(2));
        let member = |node, alarm_numbers: &[i32]| Member {
            node,
            is_learner: false,
            info: MemberInfo { alarm_numbers: alarm_numbers.into(), ..Default::default() },
        };
        let quiet = [member(own, &[]), member(other, &[1])];
        let loud = [member(own, &[1, 2]), member(other, &[])];
        let set = |is_raised| {
            Some(MemberChange::SetAlarm { node: own, alarm: Alarm::NoSpace, is_raised })
        };
        assert_eq!(alarm_change(own, &quiet, Alarm::NoSpace, true), set(true));
        assert_eq!(alarm_change(own, &quiet, Alarm::NoSpace, false), None);
        assert_eq!(alarm_change(own, &loud, Alarm::NoSpace, true), None);
        assert_eq!(alarm_change(own, &loud, Alarm::NoSpace, false), set(false));
        assert_eq!(
            alarm_change(NodeId(3), &loud, Alarm::NoSpace, true),
            None,
            "one that is no member says nothing"
        );
    }
}

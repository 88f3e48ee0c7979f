//! The background tasks of a node.
//!
//! Each node announces its name and URLs, raises and clears its own alarms, measures the round-trip time to the others, logs
//! which member leads, lets leases expire, and finds out when it was removed from the cluster. The leader also gives new
//! members their votes, compacts the history, and compares the members' data.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_core::NodeId;
use quorate_kv::error::Error as StoreError;
use quorate_node::error::Error;
use quorate_node::levels::KEYSPACES;
use quorate_node::service::{Alarm, Member, MemberChange, Status};
use quorate_runtime::Metrics;
use quorate_tls::LogThrottle;
use tracing::{info, warn};

use crate::address_check::{AddressCheck, Whereabouts};
use crate::compactor::Compactor;
use crate::config::{AutoCompaction, HttpUrl};
use crate::corruption_check::CorruptionCheck;
use crate::founding::{self, Waiting};
use crate::leader_log::LeaderLog;
use crate::membership::MembershipService;
use crate::peer_rpc::{self, PeerRequest};

/// How often there may be something to see to.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How often a node that has just started looks, until the others know where clients reach it: they may list the members at
/// once.
const LOOK_AT_FIRST_EVERY: Duration = Duration::from_millis(20);
/// How long it does.
const STARTS_WITHIN: Duration = Duration::from_secs(10);
/// How long a new node waits for the answer when it asks another one for its cluster.
const CLUSTER_ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How often leases may end.
pub const TICK_EVERY: Duration = Duration::from_millis(250);
/// How often the round-trip time to the other members is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(10);
/// How often a node looks whether it is at its own peer URL, until it is.
const FIND_SELF_EVERY: Duration = Duration::from_secs(3);
/// How often a node that knows a higher feature level than its cluster's has come to tries to say so.
const ANNOUNCE_EVERY: Duration = Duration::from_secs(5);
/// How long a node has no leader before it asks others whether it is still a member, and before it asks again.
const ASK_WITHOUT_LEADER_AFTER: Duration = Duration::from_secs(1);
/// For how many looks in a row a store must be without trouble until that counts as over.
const LOOKS_WITHOUT_TROUBLE: u32 = 10;

/// Keeps what the members know of this node up to date.
pub(crate) struct Maintenance {
    pub(crate) membership: MembershipService,
    pub(crate) me: NodeId,
    pub(crate) cluster: u64,
    /// What people call this node.
    pub(crate) name: String,
    /// Its zone; empty keeps the stored one.
    pub(crate) zone: String,
    /// Where clients reach it.
    pub(crate) client_urls: Vec<String>,
    /// Where the other members reach it, by its flags.
    pub(crate) peer_url: HttpUrl,
    /// Where it really is.
    pub(crate) whereabouts: Whereabouts,
    /// Where other nodes may be, beside where the members are known to be.
    pub(crate) addresses: Vec<String>,
    /// How much history is kept, if that is limited.
    pub(crate) auto_compaction: Option<AutoCompaction>,
    /// How often the members' data is compared, if it is.
    pub(crate) corrupt_check_time: Option<Duration>,
    /// How long a follower waits for a leader until it asks to be one.
    pub(crate) election_timeout: Duration,
    /// Whether its log has room, and what it hears of its peers.
    pub(crate) metrics: Arc<Metrics>,
    /// What did not work, which is tried again and again.
    pub(crate) log_throttle: LogThrottle,
}

impl Maintenance {
    /// Ends only when this node is no member of its cluster any more, or has stopped.
    pub(crate) async fn run(self) {
        tokio::select! {
            () = self.see_to_members() => {}
            () = self.find_removal() => {}
            () = self.tell_time() => {}
            () = self.compare() => {}
            () = self.measure_round_trips() => {}
            () = self.find_self() => {}
        }
    }

    /// Has leases end in time. What has passed is for the node to say, which counts only while it leads.
    async fn tell_time(&self) {
        while self.membership.tick().await.is_ok() {
            tokio::time::sleep(TICK_EVERY).await;
        }
    }

    /// Measures the round-trip time to the other members, for `/metrics`. Data nodes do not measure each other.
    async fn measure_round_trips(&self) {
        loop {
            let members = self.membership.members(false).await.map(|members| members.members);
            let (own, others): (Vec<_>, Vec<_>) =
                members.iter().flatten().partition(|member| member.node == self.me);
            let is_data_node = own.iter().any(|own| own.info.is_data_node);
            for member in others.into_iter().filter(|it| !(is_data_node && it.info.is_data_node)) {
                match self.membership.ask_clock(member).await {
                    Some((_, took)) => self.metrics.peer(member.node).round_trips.add(took),
                    None if self.leads().await => self.address_check().check_other(member).await,
                    None => {}
                }
            }
            tokio::time::sleep(MEASURE_EVERY).await;
        }
    }

    /// Looks whether this node is at the peer URL that the cluster knows: it may have been started at another one, or the
    /// URL may have been changed.
    async fn find_self(&self) {
        if self.whereabouts.listeners.is_empty() || self.peer_url.port == 0 {
            // Another program may have that port, or there is none to look at.
            return std::future::pending().await;
        }
        let mut found_at = Vec::new();
        loop {
            tokio::time::sleep(FIND_SELF_EVERY).await;
            let members = self.membership.members(false).await.map(|members| members.members);
            let members = members.unwrap_or_default();
            let Some(own) = members.iter().find(|member| member.node == self.me) else { continue };
            if found_at != own.info.peer_urls
                && self.address_check().check_own(own, &self.whereabouts).await
            {
                found_at.clone_from(&own.info.peer_urls);
            }
        }
    }

    fn address_check(&self) -> AddressCheck<'_> {
        let Maintenance { membership, metrics, log_throttle, .. } = self;
        AddressCheck { membership, metrics, log_throttle }
    }

    async fn leads(&self) -> bool {
        let status = self.membership.status().await;
        status.is_ok_and(|status| status.leader == Some(self.me))
    }

    /// Compares the members' data while it leads, if it is to.
    async fn compare(&self) {
        match self.corrupt_check_time {
            Some(every) => {
                let Maintenance { membership, me, cluster, .. } = self;
                CorruptionCheck { membership, me: *me, cluster: *cluster, every }.run().await;
            }
            None => std::future::pending().await,
        }
    }

    async fn see_to_members(&self) {
        let (mut is_waiting, mut is_introduced) = (false, false);
        let (mut was_over_quota, mut was_receiving) = (false, false);
        let mut founding = Waiting::new(Instant::now());
        let mut leader_log = LeaderLog::new(self.me, self.election_timeout, Instant::now());
        let mut member_log = MemberLog::default();
        let mut trouble = Trouble::default();
        let (mut announced_at, mut level) = (None, None);
        let began = Instant::now();
        let mut compactor = self.auto_compaction.map(|how| Compactor::new(how, Duration::ZERO));
        loop {
            let Ok(status) = self.membership.status().await else { return };
            let is_reborn = status.awaits_readmission();
            match (is_waiting, is_reborn) {
                (false, true) => {
                    warn!("this node has lost its memory, and waits to be taken in again")
                }
                (true, false) if status.is_data_node => info!("this data node is taken in again"),
                (true, false) => {
                    info!("this node is taken in again: its vote counts")
                }
                _ => {}
            }
            is_waiting = is_reborn;
            match (was_receiving, status.is_receiving_snapshot) {
                (false, true) => warn!(
                    "this node is too far behind for the log, and receives a snapshot; requests to it wait until it has caught up"
                ),
                (true, false) => {
                    info!(revision = status.revision.0, "this node receives no snapshot any more")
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
            trouble.look(status.store_trouble.as_deref());
            let members = self.membership.members(false).await.map(|members| members.members);
            let members = members.unwrap_or_default();
            if founding.tell(&status.awaited, &members) {
                self.look_for_other_cluster().await;
            }
            member_log.tell(&members);
            leader_log.tell(&status, &members, &self.received());
            if status.leader.is_some() {
                is_introduced |= self.introduce(&status, &members).await;
                self.announce(&status, &mut announced_at).await;
                self.sound_alarm(&members, Alarm::DiskFull, self.is_disk_full(&status)).await;
                // One that was raised by hand is cleared by hand.
                if status.is_over_quota || was_over_quota {
                    let is_set =
                        self.sound_alarm(&members, Alarm::NoSpace, status.is_over_quota).await;
                    was_over_quota = status.is_over_quota || !is_set;
                }
            }
            let leads = status.leader == Some(self.me);
            if leads {
                self.promote(&members).await;
            }
            if let Some(compactor) = &mut compactor {
                self.compact(compactor, began.elapsed(), &status, leads).await;
            }
            let has_started = is_introduced || began.elapsed() >= STARTS_WITHIN;
            tokio::time::sleep(if has_started { LOOK_EVERY } else { LOOK_AT_FIRST_EVERY }).await;
        }
    }

    /// Ends once this node was removed: it has learnt that from its leader, or from other members while it has no leader.
    /// This has a loop of its own because the one that changes the membership waits for a leader.
    async fn find_removal(&self) {
        let mut without_leader_since = Instant::now();
        loop {
            let Ok(status) = self.membership.status().await else { return };
            if status.is_removed {
                return;
            }
            if status.leader.is_some() {
                without_leader_since = Instant::now();
            } else if without_leader_since.elapsed() >= ASK_WITHOUT_LEADER_AFTER {
                if self.is_removed_elsewhere().await {
                    return;
                }
                without_leader_since = Instant::now();
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// How many bytes each peer has ever sent.
    fn received(&self) -> Vec<(NodeId, u64)> {
        let peers = self.metrics.peers().into_iter();
        peers.map(|(peer, bytes)| (peer, bytes.received.load(Ordering::Relaxed))).collect()
    }

    /// Lets go of the history that is not to be kept, if it is time.
    async fn compact(
        &self,
        compactor: &mut Compactor,
        now: Duration,
        status: &Status,
        leads: bool,
    ) {
        let Status { revision, compact_revision, .. } = *status;
        let Some(target) = compactor.look(now, revision, compact_revision, leads) else { return };
        match self.membership.compact(target).await {
            Ok(()) => info!(revision = target.0, "compacted the history automatically"),
            Err(Error::Store(StoreError::Compacted)) => {}
            Err(error) => {
                if self.log_throttle.is_news(&format!("compact {error}")) {
                    warn!(revision = target.0, %error, "could not compact the history; it is tried again");
                }
                return;
            }
        }
        compactor.done(now);
    }

    /// Has all know this node's name, its zone, and where clients reach it. Returns whether they do.
    async fn introduce(&self, status: &Status, members: &[Member]) -> bool {
        let Some(own) = members.iter().find(|member| member.node == self.me) else { return false };
        let is_zone_known =
            self.zone.is_empty() || own.info.zone == self.zone || status.level < KEYSPACES;
        if is_zone_known && own.info.name == self.name && own.info.client_urls == self.client_urls {
            return true;
        }
        let change = MemberChange::Introduce {
            node: self.me,
            name: self.name.clone(),
            client_urls: self.client_urls.clone(),
            zone: self.zone.clone(),
        };
        let Err(error) = self.membership.change(change).await else { return true };
        if self.log_throttle.is_news(&format!("introduce {error}")) {
            info!(%error, "could not introduce this node to the others yet");
        }
        false
    }

    /// Has the leader note which feature level this node knows, if it has yet to. One of an earlier version can't.
    async fn announce(&self, status: &Status, tried_at: &mut Option<Instant>) {
        let is_due = tried_at.is_none_or(|at| at.elapsed() >= ANNOUNCE_EVERY);
        let Some(change) = status.announcement.as_deref().filter(|_| is_due) else { return };
        *tried_at = Some(Instant::now());
        if let Err(error) = self.membership.change(change.clone()).await {
            info!(%error, "could not announce yet what this version knows");
        }
    }

    /// Whether there is no room left on this node's disk.
    fn is_disk_full(&self, status: &Status) -> bool {
        (status.is_full && !status.is_over_quota) || self.metrics.is_disk_full()
    }

    /// Has all know whether this node has room. So the alarm says what is: it goes by itself once there is room, and comes
    /// back if it is cleared before. Returns whether all know.
    async fn sound_alarm(&self, members: &[Member], alarm: Alarm, is_raised: bool) -> bool {
        let Some(change) = alarm_change(self.me, members, alarm, is_raised) else { return true };
        let outcome = self.membership.change(change).await;
        match (&outcome, alarm) {
            (Ok(_), Alarm::NoSpace) if is_raised => {
                warn!(
                    "the store is larger than its quota: all members refuse what takes room. Delete keys and run quorate compact, \
                     or start the members with a larger --quota-backend-bytes"
                );
            }
            (Ok(_), _) if is_raised => warn!(
                "there is no room left on this node's disk: it refuses what takes room, and the other members go on. Make room, \
                 and it takes writes again by itself"
            ),
            (Ok(_), _) => info!("there is room again on this node"),
            // It is tried again at the next look.
            (Err(error), _) => {
                if self.log_throttle.is_news(&format!("alarm {error}")) {
                    info!(%error, "could not tell the others of this node's alarm yet");
                }
            }
        }
        outcome.is_ok()
    }

    /// While this node leads: promotes the learners that are to get a vote and have caught up.
    async fn promote(&self, members: &[Member]) {
        // One that has not introduced itself has only just started, and people would not know whose vote it is.
        let awaiting = members.iter().filter(|member| {
            member.is_learner && member.info.awaits_vote && !member.info.name.is_empty()
        });
        for newcomer in awaiting {
            let node = newcomer.node;
            match self.membership.change_here(MemberChange::Promote { node }).await {
                Ok(_) => info!(%node, "a new member has caught up and votes now"),
                // It is asked again at the next look.
                Err(Error::LearnerNotReady | Error::ChangeUnderWay | Error::NotLeader) => {}
                Err(error) => {
                    if self.log_throttle.is_news(&format!("promote {node} {error}")) {
                        warn!(%node, %error, "could not give a new member its vote yet");
                    }
                }
            }
        }
    }

    /// Warns if the members that a new node waits for have already begun another cluster.
    async fn look_for_other_cluster(&self) {
        for address in &self.addresses {
            let routes = &self.membership.routes;
            let asked = peer_rpc::ask(address, routes, None, &PeerRequest::Roll);
            if let Ok(Ok((cluster, roll))) =
                tokio::time::timeout(CLUSTER_ANSWER_WITHIN, asked).await
                && cluster != self.cluster
            {
                founding::tell_of_other_cluster(&self.name, &self.peer_url, &roll);
                return;
            }
        }
    }

    /// Whether the others have agreed that this node is no member. It has to ask, because removed nodes get no messages any
    /// more.
    async fn is_removed_elsewhere(&self) -> bool {
        let members = self.membership.members(false).await.map(|members| members.members);
        let members = members.unwrap_or_default();
        let others = members.iter().filter(|member| member.node != self.me);
        let known = others.flat_map(|member| &member.info.peer_urls);
        let known = known.filter_map(|url| Some(url.parse::<HttpUrl>().ok()?.address()));
        for address in known.chain(self.addresses.iter().cloned()) {
            let routes = &self.membership.routes;
            let roll =
                peer_rpc::ask(&address, routes, Some(self.cluster), &PeerRequest::Roll).await;
            if let Ok((_, roll)) = roll {
                return roll.members.iter().all(|member| member.node != self.me);
            }
        }
        false
    }
}

/// Says who joins and who leaves.
#[derive(Debug, Default)]
struct MemberLog {
    /// The members at the last look; none at first, and while the node can't tell.
    known: Vec<Member>,
}

impl MemberLog {
    fn tell(&mut self, members: &[Member]) {
        for (member, has_joined) in self.look(members) {
            let name = founding::name(member.node, std::slice::from_ref(&member));
            match has_joined {
                true => info!(member = name, "a member was added to the cluster"),
                false => info!(member = name, "a member was removed from the cluster"),
            }
        }
    }

    /// Those that have joined since the last look, and those that have left.
    fn look(&mut self, members: &[Member]) -> Vec<(Member, bool)> {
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
    looks_without: u32,
}

impl Trouble {
    /// Says it when it begins, when it is another, and when it is over. An error that is tried again is gone for a moment
    /// each time.
    fn look(&mut self, trouble: Option<&str>) {
        if let Some(trouble) = trouble {
            self.looks_without = 0;
            if self.said.as_deref() != Some(trouble) {
                warn!(
                    trouble,
                    "this node's store can't be used as it should; it is tried again until it can"
                );
                self.said = Some(trouble.to_owned());
            }
        } else if self.said.is_some() {
            self.looks_without += 1;
            if self.looks_without >= LOOKS_WITHOUT_TROUBLE {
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
    use quorate_node::members::MemberInfo;

    use super::*;

    #[test]
    fn who_joins_and_who_leaves_is_said_once() {
        let member =
            |node| Member { node: NodeId(node), is_learner: false, info: MemberInfo::default() };
        let mut log = MemberLog::default();
        assert_eq!(log.look(&[member(1), member(2)]), [], "that is how it begins");
        assert_eq!(log.look(&[]), [], "the node can't tell");
        let changes = [(member(3), true), (member(2), false)];
        assert_eq!(log.look(&[member(1), member(3)]), changes);
        assert_eq!(log.look(&[member(1), member(3)]), []);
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

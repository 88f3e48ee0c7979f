//! Counts what the duties do, and waits until each has kept its promise.
//!
//! Faults can delay any duty for as long as they strike. So most promises are checked only after healing, as states that the
//! cluster must reach.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_access::token_key::RestoredKey;
use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::behaviours::NodeBehaviours;
use quorate_duties::service::Alarm;
use quorate_members::LocalMember;
use quorate_node::members::MemberInfo;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis_eventual::EventualStatus;
use quorate_sim::{Clients, Cluster, Loss, Workload};

use super::ballast::Ballast;
use super::boot::{DISK_BYTES, ProcessState};
use super::idle::IdleStart;
use super::rot::Rot;
use super::skew::SkewedLoad;
use super::{AllDuties, slow_replica};
use crate::duties::lock;
use crate::engine_disks::Disks;
use crate::ensemble::Part;
use crate::members;

const POLL_EVERY: Duration = Duration::from_millis(30);
/// The machine whose disk another program fills.
const FILLING: NodeId = NodeId(2);
const POLLS_PER_CHANGE_OF_SPACE: u64 = 40;
/// The second touches the reserve, and the third also stops the followers.
const FREE_BYTES: [u64; 3] = [DISK_BYTES, 200 << 20, 100 << 20];
const DAMAGE_ALARMS: &str = "members with an alarm for damage";
const QUOTA_ALARMS: &str = "members with an alarm for a quota";

/// See the module.
pub(super) struct DutyChecks {
    duties: AllDuties,
    idle: Option<IdleStart>,
    ballast: Option<Ballast>,
    rot: Rot,
    skew: Option<SkewedLoad>,
    /// The members that were seen with an alarm or another result of a duty, by the name of its tally.
    seen: SortedMap<&'static str, SortedSet<NodeId>>,
    /// The machines that have lost a disk. Their replicas may rightly find damage.
    ruined: SortedSet<NodeId>,
    /// A promise that was not kept at the last poll.
    unsettled: Option<String>,
}

impl DutyChecks {
    pub(super) fn new(duties: AllDuties, disks: SortedMap<NodeId, Disks>) -> Self {
        DutyChecks {
            idle: duties.hazards.begins_idle.then(IdleStart::default),
            ballast: duties.hazards.has_ballast.then(Ballast::default),
            rot: Rot::new(disks, duties.hazards.has_rot),
            skew: duties.hazards.has_skew.then(SkewedLoad::new),
            duties,
            seen: SortedMap::new(),
            ruined: SortedSet::new(),
            unsettled: Some("the duties have not begun".into()),
        }
    }

    fn strike(&mut self, clients: &mut Clients<'_, Node>) {
        let has_alarm = self.seen.get(QUOTA_ALARMS).is_some_and(|it| !it.is_empty());
        if self.idle.as_mut().is_some_and(|it| !it.poll(&self.duties, clients.now(), has_alarm)) {
            return;
        }
        if let Some(ballast) = &self.ballast {
            ballast.act(&self.duties, clients.any_machine());
        }
        self.rot.act(&self.duties, clients);
        if let Some(skew) = &mut self.skew {
            skew.act(&self.duties, clients);
        }
        if self.duties.hazards.has_full_disk
            && !clients.is_healed()
            && clients.rng().below(POLLS_PER_CHANGE_OF_SPACE) == 0
        {
            self.duties.world().free_bytes.insert(FILLING, *clients.rng().pick(&FREE_BYTES));
        }
    }

    /// Notes the results of a member's duties. Returns a promise that they have yet to keep.
    fn inspect(&mut self, member: &LocalMember, info: &MemberInfo) -> Option<&'static str> {
        let (LocalMember { node, vitals, .. }, me) = (member, member.node.me());
        let has = |is_so: fn(Alarm) -> bool| info.alarms().any(is_so);
        let has_damage_alarm = has(|it| it == Alarm::Damaged);
        let has_disk_alarm = has(|it| it == Alarm::DiskFull);
        let has_quota_alarm = has(|it| matches!(it, Alarm::OverQuota(_)));
        let (is_ready, is_agreed) =
            (vitals.missing_votes.borrow().is_empty(), vitals.clocks.borrow().is_agreed);
        let knows_behaviours = node.state::<NodeBehaviours>().kept().is_some();
        let has_key = !node.state::<RestoredKey>().is_provisional();
        let has_prefixes = !node.state::<EventualStatus>().prefixes.borrow().is_empty();
        let (has_found_damage, has_scrubbed) = {
            let integrity = vitals.integrity.borrow();
            (integrity.damage_found > 0, integrity.scrubbed_bytes > 0)
        };
        for (is_so, name) in [
            (has_damage_alarm, DAMAGE_ALARMS),
            (has_disk_alarm, "members with an alarm for a full disk"),
            (has_quota_alarm, QUOTA_ALARMS),
            (has_found_damage, "members that have found damage"),
            (has_scrubbed, "members that have scrubbed"),
            (!info.name.is_empty(), "members introduced"),
            (info.awaits_vote, "learners left to the leader's maintenance"),
            (info.demands_level(), "members that demand the newest level"),
            (info.holds_identity, "members that hold the identity"),
            (is_ready, "members that became ready"),
            (is_agreed, "members whose clocks agreed"),
            (knows_behaviours, "members that learned the behaviours"),
            (has_key, "members with a drawn key for tokens"),
            (has_prefixes, "members that follow eventual prefixes"),
        ] {
            self.seen.entry(name).or_default().extend(is_so.then_some(me));
        }
        if has_found_damage && !self.rot.may_have_struck(me) && !self.ruined.contains(&me) {
            self.duties.complain(format!("{me} finds damage on a sound disk"));
        }
        let promises = [
            (!node.state::<ProcessState>().is_removed.load(Relaxed), "takes itself for removed"),
            (knows_behaviours, "does not know the cluster's behaviours"),
            (!info.name.is_empty(), "has not introduced itself"),
            (info.holds_identity, "does not hold the cluster's identity"),
            (is_ready, "is not ready"),
            (is_agreed, "knows no majority of clocks that agree"),
            (has_key, "has only the provisional key for tokens"),
            (!has_disk_alarm, "keeps its alarm for a full disk"),
            (!has_quota_alarm, "keeps its alarm for a quota"),
            (
                !has_found_damage || self.seen[DAMAGE_ALARMS].contains(&me),
                "has found damage, and raised no alarm",
            ),
            (
                !(has_damage_alarm && self.duties.hazards.outlasts_alarms),
                "keeps its alarm for damage",
            ),
        ];
        promises.into_iter().find_map(|(is_kept, what)| (!is_kept).then_some(what))
    }

    fn inspect_members(&mut self, cluster: &Cluster<'_, Node>) -> Option<String> {
        let Some(root) = members::committed(DEFAULT_GROUP, cluster) else {
            return Some("no node knows the members".into());
        };
        let mut unsettled = None;
        for (id, entry) in &root.members {
            let info = MemberInfo::decode_or_default(&entry.context);
            let what = match self.duties.member(*id) {
                Some(member) => self.inspect(&member, &info),
                None => Some("has never run"),
            };
            unsettled = unsettled.or(what.map(|what| (*id, what)));
        }
        unsettled.map(|(id, what)| format!("{id} {what}"))
    }
}

impl Part for DutyChecks {
    /// A task's name counts how often it was woken.
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let mut tally = Vec::from_iter(self.duties.world().tallies.clone());
        tally.extend(self.seen.iter().map(|(name, members)| (*name, members.len() as u64)));
        tally.extend(lock(&self.duties.gauges).wake_ups.clone());
        tally
    }
}

impl Workload<Node> for DutyChecks {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        if self.duties.hazards.has_slow_replica {
            slow_replica::start(&self.duties);
        }
        clients.wake_after(POLL_EVERY, 0);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.strike(clients);
        let of_members = self.inspect_members(&clients.cluster());
        let of_hazards = (self.idle.as_ref().and_then(IdleStart::unsettled))
            .or_else(|| self.ballast.as_ref().and_then(Ballast::unsettled))
            .or_else(|| self.rot.unsettled())
            .or_else(|| self.skew.as_ref().and_then(SkewedLoad::unsettled))
            .or_else(|| slow_replica::unsettled(&self.duties));
        self.unsettled = of_hazards.map(str::to_owned).or(of_members);
        clients.wake_after(POLL_EVERY, token);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn lost_memory(&mut self, node: NodeId, _: Loss, _: &mut Clients<'_, Node>) {
        self.ruined.insert(node);
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        let mut world = self.duties.world();
        world.is_healed = true;
        world.free_bytes.clear();
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.duties.world().violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.unsettled.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.duties.world().violation.take().map_or(Ok(()), Err)?;
        self.unsettled.as_ref().map_or(Ok(()), |why| Err(members::stalled(why, cluster)))
    }
}

//! What a recovery decides from the reports of the members.

use std::ops::RangeInclusive;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_multiraft::backup::Description;
use quorate_multiraft::directory::{Directory, InitialMember, Kind};
use quorate_multiraft::health::{NodeReport, ReplicaReport};
use quorate_multiraft::member::holders;
use quorate_multiraft::recovery::{self, LEVEL, Plan, Refusal, Remains, Request, TOKEN_MARGIN};
use quorate_placement::balancer::Health;
use quorate_raft::Membership;

const SHARD: GroupId = GroupId(1024);
const ALL: RangeInclusive<u32> = 0..=16_383;
const TOKEN: u64 = 77;

/// Five members, and one shard with a replica on each.
#[derive(Clone)]
struct Cluster {
    directory: Directory,
    members: Membership,
    reports: SortedMap<NodeId, NodeReport>,
    level: u32,
    allows_empty: bool,
}

impl Cluster {
    fn new() -> Self {
        let members = Membership::of_voters((1..=5).map(NodeId));
        let directory = Directory::default().with_placement(5).create_slots(1, 5, &members);
        Cluster { directory, members, reports: SortedMap::new(), level: LEVEL, allows_empty: false }
    }

    /// A node answers with these replicas.
    fn with<const N: usize>(mut self, node: u64, replicas: [ReplicaReport; N]) -> Self {
        self.reports.insert(NodeId(node), NodeReport::Replicas(replicas.into()));
        self
    }

    fn without(mut self, node: u64) -> Self {
        self.reports.remove(&NodeId(node));
        self
    }

    /// Root has noticed which nodes do not answer.
    fn noticed(mut self) -> Self {
        let mut members = holders(&self.members);
        let silent = members.iter_mut().filter(|it| !self.reports.contains_key(&it.node));
        silent.for_each(|it| it.health = Health::Down);
        self.directory = self.directory.with_health(&members);
        self
    }

    fn plan(&self, shards: &[GroupId]) -> Result<Plan, &'static str> {
        let Cluster { directory, members, reports, level, allows_empty } = self;
        let shards: &SortedSet<GroupId> = &shards.iter().copied().collect();
        let (level, allows_empty) = (*level, *allows_empty);
        recovery::plan(directory, Request { shards, allows_empty, level, members, reports })
    }

    #[track_caller]
    fn refusal(&self, shard: GroupId) -> Refusal {
        let plan = self.plan(&[shard]).expect("the level is right");
        assert_eq!(plan.directory, None);
        plan.findings[0].outcome.clone().expect_err("it is refused")
    }

    /// Recovers all shards. Returns the slots, the node and the last token of each.
    #[track_caller]
    fn recover(&mut self) -> Vec<(RangeInclusive<u16>, u64, u64)> {
        let Plan { directory, findings } = self.plan(&[]).expect("the level is right");
        let next = directory.expect("a shard is recovered");
        assert_eq!(next.version, self.directory.version + 1);
        assert_eq!(Directory::read(next.to_bytes()).as_ref(), Ok(&next));
        self.directory = next;
        let row = |it: recovery::Finding| {
            let successor = it.outcome.expect("it is recovered");
            (it.slots.expect("it has slots"), successor.node.0, successor.last_token)
        };
        findings.into_iter().map(row).collect()
    }

    fn group(&self) -> GroupId {
        self.directory.shards()[0].group()
    }
}

/// A replica without a leader, whose log ends at a term and an index.
fn replica(group: GroupId, slots: RangeInclusive<u32>, last: (u64, u64)) -> ReplicaReport {
    let (first_slot, last_slot) = slots.into_inner();
    let mut report = ReplicaReport::default();
    (report.group, report.last_token) = (group.0, TOKEN);
    report.remains = Some(Remains {
        has_state: true,
        last_term: last.0,
        last_index: last.1,
        description: Description { first_slot, last_slot, ..Description::default() },
        voters: (1..=5).map(|node| InitialMember { node, incarnation: 0 }).collect(),
        ..Remains::default()
    });
    report
}

fn changed(mut report: ReplicaReport, change: impl Fn(&mut Remains)) -> ReplicaReport {
    report.remains.iter_mut().for_each(change);
    report
}

fn two_survivors() -> Cluster {
    Cluster::new().with(1, [replica(SHARD, ALL, (2, 90))]).with(2, [replica(SHARD, ALL, (3, 80))])
}

#[test]
fn a_shard_goes_on_from_the_most_recent_log_and_from_the_next_if_that_is_lost_too() {
    let mut cluster = two_survivors().noticed();
    assert_eq!(cluster.recover(), [(0..=16_383, 2, TOKEN + TOKEN_MARGIN)]);
    assert!(!cluster.directory.was_dropped(SHARD), "its replicas are kept meanwhile");
    assert_eq!(cluster.refusal(SHARD), Refusal::NoSuchShard);
    assert_eq!(cluster.refusal(cluster.group()), Refusal::InProgress);
    assert!(cluster.plan(&[]).is_ok_and(|it| it.findings.is_empty()));
    assert!(cluster.directory.plan_split(cluster.group(), None).is_err());
    let mut cluster = cluster.without(2).noticed();
    assert_eq!(cluster.recover(), [(0..=16_383, 1, TOKEN + 2 * TOKEN_MARGIN)]);
}

#[test]
fn a_shard_is_refused_while_it_may_go_on_by_itself_or_a_replica_may_be_unknown() {
    assert_eq!(two_survivors().refusal(SHARD), Refusal::Unanswered(NodeId(3)));
    let third = replica(SHARD, ALL, (1, 5));
    let with_third = |report| two_survivors().with(3, [report]).noticed();
    assert_eq!(with_third(third.clone()).refusal(SHARD), Refusal::HasMajority);
    let mut leader = third.clone();
    leader.is_serving = true;
    assert_eq!(with_third(leader).refusal(SHARD), Refusal::HasLeader);
    // One that has lost its disk has no vote.
    assert_eq!(with_third(changed(third, |it| it.incarnation = 9)).recover()[0].1, 2);
    // A damaged one votes for no shorter log.
    let damaged = changed(replica(SHARD, ALL, (3, 81)), |it| it.has_state = false);
    assert_eq!(with_third(damaged).recover()[0].1, 2);
    assert!(Cluster { level: LEVEL - 1, ..two_survivors().noticed() }.plan(&[]).is_err());
}

/// One range that root has begun, and no other shard.
fn with_range() -> (Cluster, GroupId) {
    let mut cluster = Cluster::new();
    cluster.directory =
        Directory::default().first_ranges(&[], 5, &cluster.members).expect("it is new");
    let group = cluster.directory.ranges()[0].group();
    (cluster, group)
}

#[test]
fn a_first_range_does_not_begin_empty_while_root_has_its_keys() {
    let (cluster, group) = with_range();
    let cluster = Cluster { allows_empty: true, ..cluster };
    assert_eq!(
        cluster.clone().with(1, []).noticed().refusal(group),
        Refusal::Unanswered(NodeId(1))
    );
    assert_eq!(cluster.noticed().refusal(group), Refusal::KeysInRoot);
}

#[test]
fn the_halves_of_a_range_go_on_from_a_survivor_that_has_missed_the_split() {
    let (mut cluster, parent) = with_range();
    let whole = cluster.directory.drop_parents(|_| true).expect("root is a parent");
    cluster.directory = whole.split_range(None, &"m".into(), &cluster.members).expect("it is idle");
    let (lower, upper) = (GroupId(parent.0 + 1), GroupId(parent.0 + 2));
    let of =
        |group, last| changed(replica(group, 0..=0, last), |it| it.kind = Kind::RANGES.0.into());

    let electing = (1..=3).fold(cluster.clone(), |it, node| it.with(node, [of(parent, (2, 9))]));
    assert_eq!(electing.noticed().refusal(lower), Refusal::Unanswered(NodeId(1)));

    let cluster = cluster.with(1, [of(parent, (2, 9))]).with(2, [of(upper, (1, 1))]).noticed();
    let Plan { directory, findings } = cluster.plan(&[]).expect("the level is right");
    let successors =
        findings.into_iter().map(|it| it.outcome.map(|it| (it.group.0 - parent.0, it.node.0)));
    assert_eq!(successors.collect::<Vec<_>>(), [Ok((3, 1)), Ok((4, 2))]);
    let next =
        directory.and_then(|it| it.drop_parents(|_| false)).expect("no half waits for its parent");
    assert!(next.ranges().iter().map(|it| it.start()).eq(["", "m"]));
    assert!(!next.was_dropped(parent), "its replicas are kept meanwhile");
}

#[test]
fn a_shard_begins_empty_only_if_that_is_allowed() {
    let starting = Cluster::new().with(1, []).noticed();
    assert_eq!(starting.refusal(SHARD), Refusal::Unanswered(NodeId(1)));
    let damaged = changed(replica(SHARD, ALL, (3, 80)), |it| it.has_state = false);
    let cluster = Cluster::new().with(4, [damaged]).noticed();
    assert_eq!(cluster.refusal(SHARD), Refusal::NothingLeft);
    let mut cluster = Cluster { allows_empty: true, ..cluster };
    assert_eq!(cluster.recover(), [(0..=16_383, 4, TOKEN + TOKEN_MARGIN)]);
}

#[test]
fn a_split_in_flight_loses_no_slots() {
    let (child, token) = (GroupId(1025), TOKEN + TOKEN_MARGIN);
    let mut planned = Cluster::new();
    planned.directory = planned.directory.plan_split(SHARD, Some(100)).expect("it is idle");
    let behind = planned.clone().with(1, [replica(SHARD, ALL, (2, 7))]);
    assert_eq!(behind.clone().noticed().recover(), [(0..=16_383, 1, token)]);

    let halves = [replica(SHARD, 0..=99, (2, 8)), replica(child, 100..=16_383, (1, 1))];
    let mut ahead = behind.clone().with(2, halves).noticed();
    assert_eq!(ahead.recover(), [(0..=99, 2, token), (100..=16_383, 2, token)]);

    let logged = changed(replica(SHARD, ALL, (2, 9)), |it| it.has_split = true);
    assert_eq!(
        planned.with(1, [logged]).noticed().recover(),
        [(0..=99, 1, token), (100..=16_383, 1, token)]
    );

    let mut completed = behind.noticed();
    completed.directory = completed.directory.complete_split(SHARD);
    let findings = completed.plan(&[SHARD]).expect("the level is right").findings;
    assert_eq!(
        findings.len(),
        2,
        "the replica that is to be deleted is all that the other half has"
    );
    assert_eq!(completed.recover(), [(0..=99, 1, token), (100..=16_383, 1, token)]);

    let half = Cluster::new().with(1, [replica(SHARD, 0..=99, (2, 8))]).noticed();
    assert_eq!(Cluster { allows_empty: true, ..half }.refusal(SHARD), Refusal::Divided);
}

#[test]
fn a_survivor_that_has_missed_a_merge_does_not_show_that_a_later_split_was_made() {
    let mut cluster = Cluster::new();
    let halves =
        cluster.directory.plan_split(SHARD, Some(100)).expect("idle").complete_split(SHARD);
    let merged = halves.plan_merge(GroupId(1025)).expect("they are idle").complete_merge(1026);
    cluster.directory = merged.plan_split(SHARD, Some(100)).expect("it is idle");
    let stale = replica(SHARD, 0..=99, (2, 8));
    assert_eq!(cluster.clone().with(1, [stale.clone()]).noticed().refusal(SHARD), Refusal::Divided);
    let split = changed(stale, |it| it.description.merged = 1026);
    let child = replica(GroupId(1027), 100..=16_383, (1, 1));
    assert_eq!(cluster.with(1, [split, child]).noticed().recover().len(), 2);
}

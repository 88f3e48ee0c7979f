use super::NodeReport::{Down, EarlierVersion, Late};
use super::*;
use crate::directory::Kind;

const GROUP: u32 = 1024;
const ELECTION_TIME: Duration = Duration::from_secs(2);

/// One shard of a third data model, on the nodes 1 to 3.
struct Cluster {
    directory: Directory,
    members: Membership,
    assessor: Assessor,
    health: Health,
}

impl Cluster {
    fn new(replicas: u32) -> Self {
        let members = Membership::of_voters((1..=3).map(NodeId));
        let directory = Directory::default().with_placement(replicas);
        let directory = directory.create_keyspace(("log", Kind(1)), 1, replicas, &members);
        let (assessor, health) = (Assessor::new(ELECTION_TIME), Health::default());
        Cluster { directory: directory.expect("it is new"), members, assessor, health }
    }

    fn assess<const N: usize>(&mut self, seconds: u64, reports: [NodeReport; N]) -> String {
        let nodes = (1..).map(NodeId).zip(reports).collect();
        let (known, now) = ((&self.directory, &self.members), Duration::from_secs(seconds));
        self.health = self.assessor.assess(known, &nodes, &self.health, now);
        let keyspace = &self.health.keyspaces[0];
        let (state, shard) = match (&keyspace.unavailable[..], &keyspace.under_replicated[..]) {
            ([], []) => return "healthy".into(),
            ([shard], []) => ("unavailable", shard),
            ([], [shard]) => ("under-replicated", shard),
            both => panic!("one shard is listed twice: {both:?}"),
        };
        format!("{state} {}/{} {:?}", shard.working, shard.wanted, shard.missing)
    }
}

fn voter(leader: Option<u64>) -> ReplicaReport {
    ReplicaReport { group: GROUP, term: 1, is_sound: true, leader, ..ReplicaReport::default() }
}

fn follows(leader: u64) -> NodeReport {
    NodeReport::Replicas(vec![voter(Some(leader))])
}

fn campaigns() -> NodeReport {
    NodeReport::Replicas(vec![voter(None)])
}

fn unsound(leader: u64) -> NodeReport {
    NodeReport::Replicas(vec![ReplicaReport { is_sound: false, ..voter(Some(leader)) }])
}

/// Node 1 leads.
fn leads(followers: &[u64]) -> NodeReport {
    let followers = followers.to_vec();
    NodeReport::Replicas(vec![ReplicaReport { is_serving: true, followers, ..voter(Some(1)) }])
}

#[test]
fn a_replica_works_if_neither_it_nor_its_leader_says_otherwise() {
    let lacks_third = "under-replicated 2/3 [3]";
    for (heard, third, expected) in [
        (&[1, 2, 3][..], follows(1), "healthy"),
        (&[1, 2, 3], Late, "healthy"),
        (&[1, 2, 3], EarlierVersion, "healthy"),
        (&[1, 2, 3], unsound(1), lacks_third),
        (&[1, 2, 3], NodeReport::Replicas(Vec::new()), lacks_third),
        (&[1, 2], campaigns(), lacks_third),
        (&[1, 2], EarlierVersion, lacks_third),
        (&[1, 2], Down, lacks_third),
    ] {
        let reports = [leads(heard), follows(1), third.clone()];
        assert_eq!(Cluster::new(5).assess(0, reports), expected, "{heard:?} {third:?}");
    }
}

#[test]
fn an_election_is_an_outage_only_if_it_lasts() {
    let (mut cluster, electing) = (Cluster::new(3), || [campaigns(), campaigns(), campaigns()]);
    assert_eq!(cluster.assess(0, electing()), "healthy");
    assert_eq!(cluster.assess(1, [leads(&[1, 2, 3]), follows(1), follows(1)]), "healthy");
    assert_eq!(cluster.assess(2, electing()), "healthy");
    assert_eq!(cluster.assess(4, electing()), "unavailable 3/3 []");
    cluster.assessor = Assessor::new(ELECTION_TIME);
    assert_eq!(cluster.assess(5, electing()), "unavailable 3/3 []", "another node goes on");
}

#[test]
fn a_shard_whose_majority_is_down_gets_no_time_for_an_election() {
    assert_eq!(Cluster::new(3).assess(0, [campaigns(), Down]), "unavailable 1/3 [2, 3]");
    assert_eq!(Cluster::new(3).assess(0, [campaigns(), Late]), "under-replicated 1/3 [2, 3]");
}

#[test]
fn only_a_sound_voter_speaks_for_a_leader_and_only_for_one_that_has_not_reported() {
    for (reports, expected) in [
        ([EarlierVersion, follows(1), follows(1)], "healthy"),
        ([EarlierVersion, EarlierVersion, EarlierVersion], "healthy"),
        ([Late, follows(1), follows(1)], "under-replicated 2/3 [1]"),
        ([Late, unsound(1), campaigns()], "unavailable 1/3 [1, 2]"),
        ([unsound(1), follows(1), follows(1)], "unavailable 2/3 [1]"),
        ([EarlierVersion, Down, Down], "unavailable 1/3 [2, 3]"),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.assess(0, reports.clone());
        assert_eq!(cluster.assess(9, reports.clone()), expected, "{reports:?}");
    }
}

#[test]
fn a_move_leaves_no_shard_under_replicated_and_a_new_member_may() {
    let mut cluster = Cluster::new(3);
    cluster.members = Membership::of_voters((1..=4).map(NodeId));
    let moved = cluster.directory.plan_move(GroupId(GROUP), NodeId(3), NodeId(4));
    cluster.directory = moved.expect("it can move");
    let reports = || [leads(&[1, 2, 3]), follows(1), follows(1), unsound(1)];
    assert_eq!(cluster.assess(0, reports()), "healthy");
    cluster.directory = cluster.directory.set_replicas("log", 5).expect("it exists");
    assert_eq!(cluster.assess(1, reports()), "under-replicated 3/4 [4]");
}

#[test]
fn a_majority_of_an_earlier_version_serves_beside_a_replica_that_is_being_filled() {
    let mut cluster = Cluster::new(3);
    for seconds in [0, 10] {
        assert_eq!(
            cluster.assess(seconds, [EarlierVersion, EarlierVersion, unsound(1)]),
            "under-replicated 2/3 [3]"
        );
    }
}

#[test]
fn a_member_that_still_takes_part_does_not_count_for_the_majority_without_it() {
    for (reports, expected) in [
        ([leads(&[1, 2, 3]), follows(1), follows(1)], true),
        ([leads(&[1, 2]), follows(1), Down], true),
        ([leads(&[1, 3]), unsound(1), follows(1)], false),
        // A wiped replica takes itself for a voter until its leader has reached it.
        ([leads(&[1, 3]), campaigns(), follows(1)], false),
        ([campaigns(), campaigns(), Down], false),
    ] {
        let nodes = (1..).map(NodeId).zip(reports).collect();
        let is_spare = can_do_without(NodeId(3), &Cluster::new(3).directory, &nodes);
        assert_eq!(is_spare, expected, "{nodes:?}");
    }
}

fn third_is_behind(acknowledged: u64, commit: u64) -> [NodeReport; 3] {
    let behind = vec![FollowerProgress { node: 3, acknowledged, commit }];
    let leader =
        ReplicaReport { is_serving: true, followers: vec![1, 2, 3], behind, ..voter(Some(1)) };
    [NodeReport::Replicas(vec![leader]), follows(1), follows(1)]
}

#[test]
fn a_follower_that_returns_works_only_once_it_has_caught_up() {
    let (mut cluster, lags) = (Cluster::new(3), "under-replicated 2/3 [3]");
    assert_eq!(cluster.assess(0, [leads(&[1, 2]), follows(1), Down]), lags);
    assert_eq!(cluster.assess(1, third_is_behind(5, 10)), lags);
    assert_eq!(cluster.assess(2, [Late, follows(1), follows(1)]), "under-replicated 1/3 [1, 3]");
    cluster.assessor = Assessor::new(ELECTION_TIME);
    assert_eq!(cluster.assess(3, third_is_behind(6, 20)), lags);
    assert_eq!(cluster.assess(4, third_is_behind(20, 30)), "healthy");
}

#[test]
fn a_lagging_replica_is_broken_although_its_shard_has_enough_others() {
    let mut cluster = Cluster::new(3);
    cluster.directory = cluster.directory.set_replicas("log", 1).expect("it exists");
    for (seconds, is_broken) in [(0, false), (30, true)] {
        assert_eq!(cluster.assess(seconds, third_is_behind(5, 10)), "healthy");
        let broken = cluster.health.troubled().broken_replicas();
        assert_eq!(broken.contains(&(GroupId(GROUP), NodeId(3))), is_broken);
    }
}

#[test]
fn a_follower_that_takes_half_a_minute_to_catch_up_does_not_work() {
    let (mut cluster, lags) = (Cluster::new(3), "under-replicated 2/3 [3]");
    for (seconds, acknowledged, commit, expected) in [
        (0, 5, 10, "healthy"),
        (40, 10, 20, "healthy"),
        (69, 19, 30, "healthy"),
        (70, 19, 40, lags),
        (71, 20, 50, lags),
        (72, 49, 60, lags),
        (73, 50, 70, "healthy"),
    ] {
        let reports = third_is_behind(acknowledged, commit);
        assert_eq!(cluster.assess(seconds, reports), expected, "{seconds}");
    }
}

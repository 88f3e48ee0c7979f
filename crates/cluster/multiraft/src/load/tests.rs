use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_placement::balancer::Rules;
use quorate_raft::Membership;

use super::*;
use crate::directory::{Directory, Kind, PlacementChange, ShardEntry};
use crate::health::{NodeReport, ReplicaReport};
use crate::member::holders;

const GIB: u64 = 1 << 30;

/// Members with Redis shards, a meter and the balancer. Moves are complete as soon as they begin.
struct Cluster {
    root: Membership,
    directory: Directory,
    meter: LoadMeter,
    now: Duration,
    work: SortedMap<(GroupId, NodeId), u64>,
    disks: Vec<(NodeId, u64)>,
    silent: Option<NodeId>,
    /// Whether the first slot of each shard has most of its load.
    has_hot_slots: bool,
    /// What each shard occupies, and how many data loops each member has.
    bytes: u64,
    data_loops: u32,
}

impl Cluster {
    fn new(members: u64, shards: u32) -> Self {
        let root = Membership::of_voters((1..=members).map(NodeId));
        let mut cluster = Cluster {
            directory: Directory::default().with_placement(3).create_slots(shards, 3, &root),
            root,
            meter: LoadMeter::new(LoadSettings::default()),
            now: Duration::ZERO,
            work: SortedMap::new(),
            disks: Vec::new(),
            silent: None,
            has_hot_slots: false,
            bytes: 0,
            data_loops: 1,
        };
        cluster.balance();
        cluster.window(&|_| 0);
        cluster
    }

    fn balance(&mut self) {
        let rules = Rules { follows_load: true, ..Rules::DEFAULT };
        loop {
            let members = self.directory.complete_members(holders(&self.root));
            let steps = quorate_placement::balancer::next_steps(
                &members,
                &self.directory.for_balancer(),
                &rules,
            );
            let Some(next) = self.directory.begin_steps(&steps, &self.root) else { return };
            self.directory = next.complete_moves(&next.placed().map(ShardEntry::group).collect());
        }
    }

    /// Lets a window pass, in which each shard has a load. Returns whether the directory has changed.
    fn window(&mut self, load_of: &dyn Fn(&ShardEntry) -> u64) -> bool {
        self.now += LoadSettings::default().window;
        let mut nodes = SortedMap::<NodeId, Vec<ReplicaReport>>::new();
        for shard in self.directory.placed() {
            for node in shard.nodes() {
                let is_serving = shard.preferred_leader() == Some(node);
                let work = self.work.entry((shard.group(), node)).or_default();
                *work += if is_serving { 10 * load_of(shard) } else { 0 };
                let mut report = ReplicaReport::default();
                (report.group, report.is_serving, report.work) =
                    (shard.group().0, is_serving, *work);
                (report.is_sound, report.bytes, report.data_loops) =
                    (true, self.bytes, self.data_loops);
                report.data_loop = (self.data_loops > 1).then(|| shard.given_loop().unwrap_or(0));
                let (first, last) = shard.slots().into_inner();
                match self.has_hot_slots {
                    true => report.hot_slot = Some(first.into()),
                    false => report.dividing_slot = Some((first + 1).midpoint(last).into()),
                }
                nodes.entry(node).or_default().push(report);
            }
        }
        nodes.retain(|node, _| Some(*node) != self.silent);
        let nodes = nodes.into_iter().map(|(node, it)| (node, NodeReport::Replicas(it))).collect();
        let able_members = &|| self.root.nodes().into_iter().collect();
        let survey = Survey { nodes: &nodes, disks: &self.disks, able_members };
        let change = self.meter.observe(&self.directory, &survey, self.now);
        let Some(next) = change.and_then(|it| it.apply_to(&self.directory)) else { return false };
        assert_eq!(Directory::read(next.to_bytes()).as_ref(), Ok(&next));
        assert_eq!(next.version, self.directory.version + 1);
        self.directory = next.planned().fold(next.clone(), |it, group| it.complete_split(group));
        for (plan, ..) in next.merges() {
            self.directory = self.directory.complete_merge(plan.id);
        }
        self.balance();
        true
    }

    /// The windows, among so many, after which the directory has changed. They are counted from 1.
    fn changes(&mut self, windows: usize, load_of: &dyn Fn(&ShardEntry) -> u64) -> Vec<usize> {
        (1..=windows).filter(|_| self.window(load_of)).collect()
    }

    fn loads(&self) -> Vec<u32> {
        self.directory.placed().map(ShardEntry::load).collect()
    }
}

/// The shards that the first of three members leads at first have this load.
fn on_first(load: u64) -> impl Fn(&ShardEntry) -> u64 {
    move |shard| if shard.group().0 % 3 == 1 { load } else { 0 }
}

#[test]
fn a_lasting_load_is_recorded_once_and_spreads_the_leaders() {
    let mut cluster = Cluster::new(3, 9);
    assert_eq!(cluster.changes(50, &on_first(1_000)), [2]);
    assert_eq!(cluster.loads(), [1_000, 0, 0, 1_000, 0, 0, 1_000, 0, 0]);
    let busy = cluster.directory.placed().filter(|shard| shard.load() > 0);
    let mut leaders = Vec::from_iter(busy.filter_map(ShardEntry::preferred_leader));
    leaders.sort_unstable();
    assert_eq!(leaders, [1, 2, 3].map(NodeId));
}

#[test]
fn nothing_is_recorded_for_a_small_load_or_a_burst_or_without_the_balancer() {
    let mut cluster = Cluster::new(3, 9);
    assert_eq!(cluster.changes(50, &|_| 150), []);
    assert_eq!([9_000, 0, 9_000, 0].map(|load| cluster.window(&on_first(load))), [false; 4]);
    let off = cluster.directory.change_placement(PlacementChange::Balancing(false), &cluster.root);
    cluster.directory = off.expect("it is valid");
    assert_eq!(cluster.changes(5, &on_first(9_000)), []);
}

#[test]
fn a_pause_of_the_clients_changes_nothing_until_it_is_long_and_then_only_once() {
    let mut cluster = Cluster::new(3, 9);
    cluster.changes(2, &on_first(1_000));
    for load in [0, 1_100, 0, 900] {
        assert_eq!(cluster.changes(20, &on_first(load)), []);
    }
    assert_eq!(cluster.changes(100, &|_| 0), [30]);
    assert_eq!(cluster.loads(), [0; 9]);
}

#[test]
fn a_smaller_load_is_recorded_soon_if_it_is_more_skewed() {
    let mut cluster = Cluster::new(3, 9);
    cluster.changes(2, &|_| 5_000);
    assert_eq!(cluster.changes(10, &|_| 1_000), []);
    assert_eq!(cluster.changes(10, &on_first(1_000)), [2]);
}

#[test]
fn a_shard_keeps_its_load_while_its_leader_is_silent_and_a_restart_is_no_burst() {
    let mut cluster = Cluster::new(3, 3);
    cluster.changes(2, &|_| 1_000);
    cluster.silent = Some(NodeId(1));
    assert_eq!(cluster.changes(40, &|_| 1_000), []);
    cluster.silent = None;
    for _ in 0..3 {
        assert_eq!(cluster.changes(2, &|_| 1_000), []);
        cluster.work.clear();
    }
    assert_eq!(cluster.loads(), [1_000; 3]);
}

#[test]
fn disks_are_recorded_once_they_differ_and_forgotten_with_their_members() {
    let mut cluster = Cluster::new(4, 4);
    let mut changes_with = |gib: [u64; 4]| {
        cluster.disks = (1..).map(NodeId).zip(gib.map(|it| it * GIB)).collect();
        cluster.changes(3, &|_| 0)
    };
    assert_eq!(changes_with([100, 95, 0, 100]), []);
    assert_eq!(changes_with([100, 95, 50, 100]), [1]);
    assert_eq!(changes_with([105, 0, 52, 100]), []);
    assert_eq!(changes_with([200, 0, 52, 100]), [1]);
    cluster.root.members.remove(&NodeId(4));
    cluster.balance();
    let sizes = [1, 2, 3, 4].map(|node| cluster.directory.disk_bytes(NodeId(node)) / GIB);
    assert_eq!(sizes, [200, 95, 52, 0]);
}

/// A load of so much in all, in equal parts for all slots.
fn by_slots(total: u64) -> impl Fn(&ShardEntry) -> u64 {
    move |shard| total * shard.slots().len() as u64 / 16_384
}

#[test]
fn a_busy_shard_splits_until_the_members_share_its_load_and_then_no_more() {
    for members in [2, 3, 6, 9] {
        let mut cluster = Cluster::new(members, 1);
        let changes = cluster.changes(60, &by_slots(1_000_000));
        assert!(changes.last().is_some_and(|last| *last <= 12), "{members}: {changes:?}");
        let shards = cluster.directory.shards();
        assert!(shards.len() as u64 <= 3 * members, "{members}: {} shards", shards.len());
        assert!(shards[1..].iter().all(ShardEntry::is_split_off_automatically));
        for node in cluster.root.nodes() {
            let led = shards.iter().filter(|it| it.preferred_leader() == Some(node));
            let led: u64 = led.map(by_slots(1_000_000)).sum();
            assert!(led * members <= 1_300_000, "{members}: {led}");
        }
    }
}

#[test]
fn no_shard_splits_on_a_lone_member_or_below_the_load_or_against_the_operator() {
    let shards_after = |members, load, change: Option<PlacementChange>| {
        let mut cluster = Cluster::new(members, 1);
        let changed = change.map(|it| cluster.directory.change_placement(it, &cluster.root));
        cluster.directory = changed.map_or(cluster.directory, |it| it.expect("it is valid"));
        cluster.changes(10, &by_slots(load));
        cluster.directory.shards().len()
    };
    assert_eq!(
        [(1, 900_000), (3, 19_000), (3, 21_000)].map(|it| shards_after(it.0, it.1, None)),
        [1, 1, 2]
    );
    assert_eq!(shards_after(3, 1_000, Some(PlacementChange::SplitLoad(900))), 2);
    for off in [
        PlacementChange::SplitLoad(0),
        PlacementChange::SplitBytes(0),
        PlacementChange::Balancing(false),
    ] {
        assert_eq!(shards_after(3, 900_000, Some(off)), 1, "{off:?}");
    }
}

#[test]
fn a_hot_slot_does_not_split_and_is_named_while_it_lasts() {
    let mut cluster = Cluster::new(3, 1);
    cluster.has_hot_slots = true;
    let named = [50_000, 50_000, 50_000, 50_000, 100].map(|load| {
        cluster.window(&|_| load);
        cluster.meter.hot_shards().first().map(|it| (it.load, it.slot))
    });
    assert_eq!(named, [None, None, Some((50_000, Some(0))), Some((50_000, Some(0))), None]);
    assert_eq!(cluster.directory.shards().len(), 1);
}

#[test]
fn no_shard_splits_while_a_replica_is_silent() {
    let mut cluster = Cluster::new(3, 1);
    let leader = cluster.directory.shards()[0].preferred_leader();
    cluster.silent = cluster.root.nodes().into_iter().find(|node| Some(*node) != leader);
    cluster.changes(10, &by_slots(900_000));
    assert_eq!(cluster.directory.shards().len(), 1);
}

#[test]
fn the_rise_of_one_model_records_no_trickle_and_no_pause_of_another() -> Result<(), &'static str> {
    let mut cluster = Cluster::new(3, 1);
    cluster.directory =
        cluster.directory.create_keyspace(("topic/t", Kind::TOPIC), 1, 3, &cluster.root)?;
    cluster.balance();
    for (slots, topic, recorded) in [(1_000, 20, [1_000, 0]), (0, 2_000, [1_000, 2_000])] {
        cluster.changes(4, &|shard| if shard.group().0 == 1024 { slots } else { topic });
        assert_eq!(cluster.loads(), recorded);
    }
    Ok(())
}

#[test]
fn a_busy_partition_is_named_only_if_it_stands_out_in_its_topic() -> Result<(), &'static str> {
    let mut cluster = Cluster::new(3, 1);
    cluster.directory =
        cluster.directory.create_keyspace(("topic/t", Kind::TOPIC), 3, 3, &cluster.root)?;
    cluster.balance();
    for (others, expected) in [(30_000, &[][..]), (20_000, &[1026])] {
        cluster.changes(3, &|shard| if shard.group().0 == 1026 { 50_000 } else { others });
        assert_eq!(Vec::from_iter(cluster.meter.hot_shards().iter().map(|it| it.group)), expected);
    }
    Ok(())
}

/// Two shards of an operator, each with a half that was split off automatically.
fn with_halves() -> Result<Cluster, &'static str> {
    let mut cluster = Cluster::new(3, 2);
    for group in [1024, 1025].map(GroupId) {
        cluster.directory =
            cluster.directory.plan_automatic_split(group, None)?.complete_split(group);
    }
    cluster.balance();
    Ok(cluster)
}

#[test]
fn only_automatic_halves_merge_and_only_after_half_an_hour_of_quiet() -> Result<(), &'static str> {
    let mut cluster = with_halves()?;
    assert_eq!(cluster.changes(400, &|_| 100), [181]);
    assert!(cluster.directory.shards().iter().map(ShardEntry::slots).eq([0..=8191, 8192..=16383]));
    Ok(())
}

#[test]
fn nothing_merges_that_is_large_or_busy_or_against_the_operator() -> Result<(), &'static str> {
    let usual = PlacementChange::MergeAfter(60);
    let cases = [
        (usual, 0, 0, 2),
        (usual, 65 << 20, 0, 4),
        (usual, 0, 101, 4),
        (PlacementChange::MergeAfter(0), 0, 0, 4),
        (PlacementChange::Balancing(false), 0, 0, 4),
    ];
    for (change, bytes, load, expected) in cases {
        let mut cluster = Cluster { bytes, ..with_halves()? };
        cluster.directory = cluster.directory.change_placement(change, &cluster.root)?;
        cluster.changes(200, &|_| load);
        assert_eq!(cluster.directory.shards().len(), expected, "{change:?}, {bytes}, {load}");
    }
    let mut cluster = with_halves()?;
    let moved = cluster
        .directory
        .plan_move(GroupId(1024), NodeId(1), NodeId(4))?
        .complete_moves(&[GroupId(1024)].into());
    (cluster.directory, cluster.root) = (moved, Membership::of_voters((1..=4).map(NodeId)));
    cluster.changes(200, &|_| 0);
    assert_eq!(cluster.directory.shards().len(), 3, "the pinned shard keeps its neighbour apart");
    Ok(())
}

#[test]
fn a_lone_member_spreads_its_load_over_its_loops_and_then_rests() {
    let by_slots = |shard: &ShardEntry| 10 * shard.slots().len() as u64;
    for (shards, data_loops, expected) in
        [(1, 1, vec![0]), (1, 4, vec![0, 1, 2, 3]), (4, 2, vec![0, 0, 1, 1])]
    {
        let mut cluster = Cluster { data_loops, ..Cluster::new(1, shards) };
        cluster.changes(40, &by_slots);
        let mut loops = Vec::from_iter(
            cluster.directory.shards().iter().map(|it| it.given_loop().unwrap_or(0)),
        );
        loops.sort_unstable();
        assert_eq!((loops, cluster.changes(40, &by_slots)), (expected, Vec::new()));
    }
}

use super::*;

const GIB: u64 = 1 << 30;

/// Numbers below a bound, as a function of a seed.
fn draws(seed: u64) -> impl FnMut(usize) -> usize {
    let mut draws = (0..).map(move |draw| hash(seed << 32 | draw));
    move |bound| draws.next().unwrap_or_default() as usize % bound
}

impl Cluster {
    fn following_load(mut self) -> Self {
        self.rules.follows_load = true;
        self.settle();
        self
    }

    fn led_by(&self, member: &Member) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.leader == Some(member.node))
    }

    /// What the busiest member leads of a model's load, as a multiple of the mean.
    fn peak(&self, model: u8) -> f64 {
        let of_model = |shard: &Shard| if shard.model == model { shard.load } else { 0 };
        let loads = self.members.iter().map(|it| self.led_by(it).map(of_model).sum::<u32>());
        let (most, total) = (loads.clone().max().unwrap_or(0), loads.sum::<u32>());
        f64::from(most) * self.members.len() as f64 / f64::from(total)
    }

    /// Gives four fifths of the load to a quarter of the shards, beginning with one.
    fn skew(&mut self, first: usize) {
        let count = self.shards.len();
        for (place, shard) in self.shards.iter_mut().enumerate() {
            let mean = if (place + count - first) % count < count / 4 { 12_000 } else { 1_000 };
            shard.load = mean / 2 + hash(place as u64) as u32 % mean;
        }
    }

    /// How many zones a shard with these voters can lose, by trying all sets of zones.
    fn losable(&self, voters: &[NodeId]) -> u32 {
        let zones = self.zones_of(voters);
        let is_fatal = |set: &u32| {
            2 * zones.iter().flatten().filter(|zone| set >> zone.0 & 1 == 1).count() >= zones.len()
        };
        (0_u32..1 << 7).filter(is_fatal).map(u32::count_ones).min().unwrap_or(1) - 1
    }

    /// Settles. Returns how many steps left a shard able to lose fewer zones than it could both at the start and in the end.
    fn count_weak_steps(&mut self) -> usize {
        let mut seen = vec![Vec::new(); self.shards.len()];
        loop {
            self.shards.iter_mut().for_each(Shard::complete);
            for (shard, seen) in self.shards.iter().zip(&mut seen) {
                seen.push(self.losable(&shard.nodes));
            }
            if self.begin().is_empty() {
                let least = |seen: &[u32]| seen[0].min(seen[seen.len() - 1]);
                return seen
                    .iter()
                    .map(|all| all.iter().filter(|it| **it < least(all)).count())
                    .sum();
            }
        }
    }
}

#[test]
fn a_skewed_load_that_moves_is_spread_and_its_wavering_moves_nothing() {
    for (nodes, replicas) in [(3, 3), (6, 3), (6, 5), (9, 3), (9, 5), (30, 3), (60, 5)] {
        let mut cluster = Cluster::new(nodes, 12 * nodes as u32, replicas).following_load();
        for first in (0..4).map(|quarter| quarter * 3 * nodes as usize) {
            cluster.skew(first);
            let copied = cluster.settle();
            assert!(cluster.peak(0) <= 1.2, "{nodes} nodes: {}", cluster.peak(0));
            assert!(copied <= 3 * nodes as usize, "{nodes} nodes: {copied} copies");
            let loads = Vec::from_iter(cluster.shards.iter().map(|shard| shard.load));
            let mut waver = |round: u64| {
                for (shard, load) in cluster.shards.iter_mut().zip(&loads) {
                    shard.load = load + load / 20 * ((hash((*load).into()) ^ round) % 2) as u32;
                }
                let is_at_rest =
                    next_steps(&cluster.members, &cluster.shards, &cluster.rules).is_empty();
                cluster.settle();
                is_at_rest
            };
            let rests = Vec::from_iter((0..6).map(&mut waver));
            assert_eq!(rests, [true; 6], "{nodes} nodes");
        }
    }
}

#[test]
fn a_large_cluster_changes_more_shards_at_a_time() {
    for (follows_load, changes) in [(false, 32), (true, 50)] {
        let mut cluster = Cluster::new(3, 100, 3);
        cluster.rules.follows_load = follows_load;
        (4..=200).for_each(|node| cluster.join(node));
        assert_eq!(cluster.begin().len(), changes);
    }
}

#[test]
fn as_many_equally_busy_shards_as_members_get_a_leader_each() {
    for seed in 0..50 {
        let (mut cluster, mut below) = (Cluster::new(9, 45, 3).following_load(), draws(seed));
        while cluster.shards.iter().filter(|shard| shard.load > 0).count() < 9 {
            cluster.shards[below(45)].load = 5_000;
        }
        cluster.settle();
        assert_eq!(cluster.peak(0), 1.0, "seed {seed}");
    }
}

#[test]
fn two_leaders_change_places_where_no_single_move_helps() {
    let mut cluster = Cluster::new(2, 4, 2).following_load();
    for (shard, (node, load)) in cluster.shards.iter_mut().zip([(1, 60), (1, 60), (2, 40), (2, 40)])
    {
        (shard.leader, shard.load) = (Some(NodeId(node)), load);
    }
    cluster.settle();
    assert_eq!(cluster.peak(0), 1.0);
}

#[test]
fn one_hot_shard_stays_where_it_is() {
    let mut cluster = Cluster::new(6, 24, 3).following_load();
    cluster.shards[0].load = u32::MAX;
    let hot = cluster.shards[0].clone();
    assert_eq!((cluster.settle(), &cluster.shards[0]), (0, &hot));
}

#[test]
fn the_leaders_of_each_keyspace_are_spread_and_so_are_those_of_all() {
    let mut cluster = Cluster::new(3, 21, 3);
    for (place, shard) in cluster.shards.iter_mut().enumerate() {
        // The first member leads all six shards of one keyspace, and the others lead keyspaces of three.
        shard.keyspace = (place as u32 / 3).max(1);
        shard.leader = Some(NodeId(place as u64 / 7 + 1));
    }
    assert_eq!(next_steps(&cluster.members, &cluster.shards, &cluster.rules), []);
    let cluster = cluster.following_load();
    for member in &cluster.members {
        assert!(cluster.led_by(member).map(|shard| shard.keyspace).eq([1, 1, 2, 3, 4, 5, 6]));
    }
}

#[test]
fn each_model_is_spread_by_itself_and_their_only_busy_shards_get_different_leaders() {
    let mut cluster = Cluster::new(3, 6, 3).following_load();
    let mut settle_with = |loads: [u32; 6]| {
        for (place, shard) in cluster.shards.iter_mut().enumerate() {
            (shard.model, shard.keyspace) = (place as u8 / 3, place as u32 / 3);
            (shard.load, shard.leader) = (loads[place], Some(NodeId(1)));
        }
        cluster.settle();
        (cluster.peak(0), cluster.peak(1), cluster.shards[0].leader == cluster.shards[3].leader)
    };
    assert!(matches!(settle_with([9_000, 9_000, 9_000, 50, 50, 50]), (1.0, 1.0, _)));
    assert_eq!(settle_with([9_000, 0, 0, 9_000, 0, 0]), (3.0, 3.0, false));
}

#[test]
fn new_members_get_their_share_of_a_small_keyspace_beside_a_large_one() {
    let mut cluster = Cluster::new(3, 56, 3).following_load();
    cluster.shards[..6].iter_mut().for_each(|shard| (shard.model, shard.keyspace) = (1, 1));
    (4..=6).for_each(|node| cluster.join(node));
    cluster.settle();
    for member in &cluster.members {
        let held = cluster.shards[..6].iter().filter(|it| it.nodes.contains(&member.node)).count();
        assert!((2..=4).contains(&held), "{member:?} has {held}");
    }
}

#[test]
fn load_moves_no_pinned_replica_and_nothing_without_the_balancer_or_its_rules() {
    let crowded = || {
        let mut cluster = Cluster::new(6, 24, 3).following_load();
        let shards = cluster.shards.iter_mut();
        shards.filter(|it| it.nodes.contains(&NodeId(1))).for_each(|it| it.load = 5_000);
        cluster
    };
    assert!(crowded().settle() > 0);
    let mut pinned = crowded();
    pinned.shards.iter_mut().for_each(|shard| shard.is_pinned = true);
    assert_eq!(pinned.settle(), 0);
    let Cluster { mut members, mut shards, rules } = crowded();
    members[0].disk_bytes = GIB;
    members[1].disk_bytes = 1_000 * GIB;
    shards.iter_mut().for_each(|shard| shard.bytes = GIB);
    for rules in [Rules { is_balancing: false, ..rules }, Rules::DEFAULT] {
        assert_eq!(next_steps(&members, &shards, &rules), []);
    }
}

#[test]
fn bytes_follow_the_sizes_of_the_disks_once_those_matter() {
    for (shard_bytes, ratio) in [(GIB / 100, 0.9..1.1), (GIB, 2.6..3.4)] {
        let mut cluster = Cluster::new(8, 200, 3).following_load();
        for member in &mut cluster.members {
            member.disk_bytes = if member.node.0 <= 4 { 300 * GIB } else { 100 * GIB };
        }
        cluster.shards.iter_mut().for_each(|shard| (shard.bytes, shard.load) = (shard_bytes, 100));
        cluster.settle();
        for node in 1..=4 {
            let found = cluster.bytes(node) as f64 / cluster.bytes(node + 4) as f64;
            assert!(ratio.contains(&found), "{found}, not {ratio:?}");
        }
        assert!(cluster.peak(0) <= 1.15);
    }
}

#[test]
fn an_impaired_member_leads_nothing_and_gets_only_the_replicas_that_have_no_other_place() {
    let mut cluster = Cluster::new(4, 24, 3).following_load();
    cluster.skew(0);
    cluster.join(5);
    cluster.member(5).is_impaired = true;
    cluster.member(1).is_draining = true;
    cluster.settle();
    assert_eq!((cluster.load(1), cluster.load(5)), (0, 0));
    cluster.member(2).is_draining = true;
    cluster.settle();
    assert_eq!((cluster.load(5), cluster.led_by(&cluster.members[4]).count()), (24, 0));
}

#[test]
fn shards_in_three_zones_go_from_three_replicas_to_five_and_back_without_having_four() {
    for follows_load in [false, true] {
        let mut cluster = Cluster::in_zones(&[1, 1, 1], 12, 5);
        cluster.rules.follows_load = follows_load;
        (0..3).for_each(|zone| cluster.join_zone(Some(Zone(zone))));
        for replicas in [5, 3] {
            cluster.shards.iter_mut().for_each(|shard| shard.replicas = replicas);
            assert_eq!(cluster.count_weak_steps() == 0, follows_load);
            cluster.assert_balanced();
        }
    }
}

#[test]
fn two_leaving_replicas_stay_if_the_others_lose_their_majority() {
    let mut cluster = Cluster::in_zones(&[2, 2, 1], 1, 5).following_load();
    cluster.shards[0].replicas = 3;
    let [Step::RemoveTwo(leaving)] = cluster.begin()[..] else { panic!("two do not leave") };
    for node in cluster.shards[0].nodes.clone().into_iter().take(2) {
        cluster.member(node.0).health = Health::Down;
    }
    assert_eq!(cluster.begin(), [Step::AddTwo(leaving)]);
}

#[test]
fn two_joining_replicas_are_cancelled_together() {
    let mut cluster = Cluster::in_zones(&[1, 1, 1], 1, 5).following_load();
    (0..2).for_each(|zone| cluster.join_zone(Some(Zone(zone))));
    assert!(matches!(cluster.begin()[..], [Step::AddTwo(_)]));
    cluster.member(5).health = Health::Down;
    assert_eq!(cluster.begin(), [Step::Cancel { stays: None }]);
    cluster.settle();
    assert_eq!(cluster.shards[0].nodes, [1, 2, 3].map(NodeId));
}

#[test]
fn no_step_for_new_members_or_new_loads_lowers_the_number_of_zones_that_a_shard_can_lose() {
    for seed in 0..100 {
        let mut below = draws(seed);
        let (zones, replicas) = (3 + below(4), 3 + 2 * below(3));
        let mut cluster = Cluster::in_zones(&vec![1; zones], 8, replicas).following_load();
        for _ in 0..6 {
            (0..below(3)).for_each(|_| cluster.join_zone(Some(Zone(below(zones)))));
            cluster.skew(below(8));
            let before = cluster.shards.clone();
            assert_eq!(cluster.count_weak_steps(), 0, "seed {seed}");
            for (old, new) in before.iter().zip(&cluster.shards) {
                let is_weaker = cluster.losable(&new.nodes) < cluster.losable(&old.nodes);
                assert!(!is_weaker || new.nodes.len() > old.nodes.len(), "seed {seed}");
            }
        }
    }
}

#[test]
fn after_any_history_of_loads_disks_and_members_the_balancer_comes_to_rest() {
    for seed in 0..100 {
        let mut below = draws(seed);
        let mut cluster =
            Cluster::in_zones(&[1 + below(4), below(3), below(3)], 2, 3).following_load();
        (0..3).for_each(|_| cluster.create(below(8), 1 + below(7)));
        for _ in 0..40 {
            let (member, shard) = (below(cluster.members.len()), below(cluster.shards.len()));
            let (member, shard) = (&mut cluster.members[member], &mut cluster.shards[shard]);
            match below(12) {
                0 => member.is_draining ^= true,
                1 => member.is_impaired ^= true,
                2 => member.health = [Health::Up, Health::Down, Health::Lost][below(3)],
                3 => member.disk_bytes = u64::MAX >> below(64),
                4 => shard.bytes = u64::MAX >> below(64),
                5 => (shard.model, shard.keyspace) = (below(3) as u8, below(4) as u32),
                6..=8 => shard.load = u32::MAX >> below(32),
                9 => cluster.join_zone(below(5).checked_sub(1).map(Zone)),
                _ => shard.complete(),
            }
            cluster.begin();
        }
        cluster.settle();
        for member in &mut cluster.members {
            (member.health, member.is_draining, member.is_impaired) = (Health::Up, false, false);
        }
        cluster.settle();
        for Shard { nodes, replicas, leader, .. } in &cluster.shards {
            assert_eq!(nodes.len(), replica_count(&cluster.members, *replicas), "seed {seed}");
            assert!(leader.is_some_and(|it| nodes.contains(&it)), "seed {seed}");
        }
    }
}

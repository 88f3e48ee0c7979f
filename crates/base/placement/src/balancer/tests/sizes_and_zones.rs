use super::*;

const MIB: u64 = 1 << 20;

impl Cluster {
    /// Zones with so many members, numbered from 1, and new shards.
    pub(super) fn in_zones(sizes: &[usize], shards: usize, replicas: usize) -> Self {
        let mut cluster = Cluster::new(0, 0, replicas);
        for (zone, size) in sizes.iter().enumerate() {
            (0..*size).for_each(|_| cluster.join_zone(Some(Zone(zone))));
        }
        cluster.create(shards, replicas);
        cluster
    }

    pub(super) fn join_zone(&mut self, zone: Option<Zone>) {
        let node = self.members.len() as u64 + 1;
        self.join(node);
        self.member(node).zone = zone;
    }

    pub(super) fn create(&mut self, count: usize, replicas: usize) {
        for nodes in place_new(&self.members, &self.shards.iter().collect(), count, replicas, &[]) {
            let key = self.shards.len() as u32;
            self.shards.push(Shard { key, replicas, nodes, ..Shard::default() });
        }
    }

    fn set_health(&mut self, zone: usize, health: Health) {
        let members = self.members.iter_mut().filter(|it| it.zone == Some(Zone(zone)));
        members.for_each(|member| member.health = health);
    }

    pub(super) fn zones_of(&self, nodes: &[NodeId]) -> Vec<Option<Zone>> {
        nodes.iter().map(|node| self.members[node.0 as usize - 1].zone).collect()
    }

    fn survives_any_zone(&self) -> bool {
        self.shards.iter().all(|shard| critical_zones(&self.zones_of(&shard.nodes)).is_empty())
    }

    fn largest_share(&self, nodes: &[NodeId]) -> usize {
        let zones = self.zones_of(nodes);
        let size = |zone| zones.iter().flatten().filter(|other| *other == zone).count();
        zones.iter().flatten().map(size).max().unwrap_or(1)
    }

    /// The smallest such share, by trying all sets of so many members.
    fn best_share(&self, replicas: usize) -> Option<usize> {
        let sets = (0_u32..1 << self.members.len()).filter(|it| it.count_ones() == replicas as u32);
        let share = |set: u32| {
            let nodes = self.members.iter().map(|member| member.node);
            self.largest_share(&nodes.filter(|it| set >> (it.0 - 1) & 1 == 1).collect::<Vec<_>>())
        };
        sets.map(share).min()
    }

    pub(super) fn bytes(&self, node: u64) -> u64 {
        self.shards.iter().filter(|it| it.nodes.contains(&NodeId(node))).map(|it| it.bytes).sum()
    }
}

/// Asserts that the smallest value is at least so many of a hundred of the largest.
#[track_caller]
fn assert_even(values: impl Iterator<Item = u64>, percent: u64) {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    assert!(100 * values[0] >= percent * values[values.len() - 1], "{values:?}");
}

#[test]
fn new_shards_survive_any_of_three_zones_and_need_no_move() {
    for (sizes, replicas) in [([3, 3, 3], 3), ([3, 3, 3], 5), ([17, 17, 16], 3), ([6, 2, 1], 5)] {
        let mut cluster = Cluster::in_zones(&sizes, 1_000, replicas);
        assert!(cluster.survives_any_zone(), "{sizes:?}");
        assert_eq!(cluster.settle(), 0, "{sizes:?}");
    }
}

#[test]
fn members_that_get_zones_later_have_their_shards_spread_unless_those_are_pinned() {
    let mut cluster = Cluster::new(9, 60, 3);
    (1..=9).for_each(|node| cluster.member(node).zone = Some(Zone(node as usize % 3)));
    cluster.shards.iter_mut().for_each(|shard| shard.is_pinned = true);
    assert_eq!((cluster.settle(), cluster.survives_any_zone()), (0, false));
    cluster.shards.iter_mut().for_each(|shard| shard.is_pinned = false);
    cluster.settle();
    assert!(cluster.survives_any_zone());
    cluster.assert_balanced();
}

#[test]
fn the_first_member_with_a_zone_attracts_no_replicas() {
    let mut cluster = Cluster::new(9, 60, 5);
    cluster.member(1).zone = Some(Zone(0));
    assert_eq!(cluster.settle(), 0);
}

#[test]
fn the_replicas_of_a_lost_zone_are_replaced_in_the_others_and_move_back() {
    let mut cluster = Cluster::in_zones(&[3, 3, 3], 30, 3);
    cluster.set_health(0, Health::Down);
    assert_eq!(cluster.settle(), 0);
    cluster.set_health(0, Health::Lost);
    cluster.settle();
    assert_eq!([1, 2, 3].map(|node| cluster.load(node)), [0; 3]);
    assert!(cluster.shards.iter().all(|shard| cluster.largest_share(&shard.nodes) == 2));
    // A new leader of root counts silences from zero.
    cluster.set_health(0, Health::Silent);
    assert_eq!(cluster.settle(), 0);
    cluster.set_health(0, Health::Up);
    cluster.settle();
    assert!(cluster.survives_any_zone());
    cluster.assert_balanced();
}

#[test]
fn a_drain_waits_for_a_member_in_the_right_zone_but_a_lost_replica_does_not() {
    let mut cluster = Cluster::in_zones(&[2, 2, 2], 1, 3);
    cluster.member(1).is_draining = true;
    cluster.member(2).health = Health::Down;
    assert_eq!(cluster.settle(), 0);
    cluster.member(1).health = Health::Lost;
    assert_eq!(cluster.settle(), 1);
}

#[test]
fn a_shard_has_only_as_many_replicas_as_survive_the_loss_of_any_zone() {
    let settles_at = |cluster: &mut Cluster, count: usize| {
        cluster.settle();
        assert!(cluster.shards.iter().all(|it| it.nodes.len() == count), "{:?}", cluster.shards);
        assert!(cluster.survives_any_zone(), "{:?}", cluster.shards);
    };
    assert!(Cluster::in_zones(&[3, 1, 1], 12, 5).survives_any_zone());
    let cluster = &mut Cluster::in_zones(&[1, 1, 1], 12, 5);
    cluster.join_zone(Some(Zone(0)));
    settles_at(cluster, 3);
    assert!(cluster.load(4) > 0);
    cluster.join_zone(Some(Zone(1)));
    for (health, count) in
        [(Health::Down, 3), (Health::Lost, 3), (Health::Up, 5), (Health::Lost, 5)]
    {
        cluster.member(5).health = health;
        settles_at(cluster, count);
    }
    cluster.members.pop();
    settles_at(cluster, 3);
}

#[test]
fn a_lower_replica_count_keeps_one_in_each_zone() {
    let mut cluster = Cluster::in_zones(&[2, 2, 2], 12, 5);
    for shard in &mut cluster.shards {
        (shard.replicas, shard.is_pinned) = (3, true);
    }
    assert_eq!((cluster.settle(), cluster.survives_any_zone()), (0, true));
}

#[test]
fn zones_of_different_sizes_are_each_balanced() {
    let mut cluster = Cluster::in_zones(&[1, 1, 1], 300, 3);
    [0, 0, 0, 0, 0, 1].into_iter().for_each(|zone| cluster.join_zone(Some(Zone(zone))));
    cluster.settle();
    assert!(cluster.survives_any_zone());
    for zone in [&[1, 4, 5, 6, 7, 8][..], &[2, 9]] {
        assert_even(zone.iter().map(|node| cluster.load(*node) as u64), 85);
    }
}

#[test]
fn bytes_and_counts_both_even_out_and_sizes_that_waver_move_nothing_back() {
    let mut cluster = Cluster::in_zones(&[17, 17, 16], 1_000, 3);
    for shard in &mut cluster.shards {
        let mib_max = if shard.nodes[0] <= NodeId(3) { 2_000 } else { 100 };
        shard.bytes = hash(shard.key.into()) % mib_max * MIB;
    }
    let copied = cluster.settle();
    assert!(copied < 600, "{copied} of 3,000 replicas have moved");
    assert!(cluster.survives_any_zone());
    assert_even((1..=50).map(|node| cluster.bytes(node)), 70);
    assert_even((1..=50).map(|node| cluster.load(node) as u64), 80);
    let sizes: Vec<u64> = cluster.shards.iter().map(|shard| shard.bytes).collect();
    let waver = |round: u64| {
        for (shard, size) in cluster.shards.iter_mut().zip(&sizes) {
            shard.bytes = size + size / 10 * (hash(*size).wrapping_add(round) % 2);
        }
        cluster.settle()
    };
    let copies: Vec<usize> = (0..8).map(waver).collect();
    assert_eq!(copies[4..], [0; 4], "{copies:?}");
}

#[test]
fn one_huge_shard_does_not_wander() {
    let mut cluster = Cluster::new(5, 20, 3);
    let nodes = cluster.shards[0].nodes.clone();
    cluster.shards[0].bytes = u64::MAX;
    cluster.settle();
    assert_eq!(cluster.shards[0].nodes, nodes);
}

#[test]
fn after_any_history_each_shard_has_its_count_and_the_best_spread_that_the_zones_allow() {
    for seed in 0..200 {
        let mut draws = (0..).map(|draw| hash(seed << 32 | draw));
        let mut below = |bound: usize| draws.next().unwrap_or_default() as usize % bound;
        let mut cluster = Cluster::in_zones(&[1 + below(4), below(3), below(3)], 2, 3);
        (0..3).for_each(|_| cluster.create(below(5), 1 + below(7)));
        for _ in 0..40 {
            let (member, shard) = (below(cluster.members.len()), below(cluster.shards.len()));
            let zone = below(5).checked_sub(1).map(Zone);
            match below(9) {
                0 if cluster.members.len() < 10 => cluster.join_zone(zone),
                1 => cluster.members[member].is_draining ^= true,
                2 => cluster.members[member].zone = zone,
                3 => cluster.set_health(below(4), [Health::Down, Health::Lost][below(2)]),
                4 => cluster.set_health(below(4), Health::Up),
                5 => cluster.shards[shard].bytes = MIB << below(14),
                6 => cluster.shards[shard].replicas = 1 + below(7),
                _ => cluster.shards[shard].complete(),
            }
            cluster.begin();
        }
        // The balancer also comes to rest while members are away.
        cluster.settle();
        for member in &mut cluster.members {
            (member.health, member.is_draining) = (Health::Up, false);
        }
        cluster.settle();
        for Shard { nodes, replicas, .. } in &cluster.shards {
            let most = cluster.members.len().min(*replicas);
            let is_safe =
                |count: &usize| cluster.best_share(*count).is_some_and(|it| 2 * it < *count);
            assert_eq!(nodes.len(), (1..=most).rfind(is_safe).unwrap_or(most), "seed {seed}");
            let best = cluster.best_share(nodes.len());
            assert_eq!(Some(cluster.largest_share(nodes)), best, "seed {seed}");
        }
    }
}

mod load_and_disks;
mod sizes_and_zones;

use super::*;
use crate::hash;

struct Cluster {
    members: Vec<Member>,
    shards: Vec<Shard>,
    rules: Rules,
}

impl Cluster {
    /// One that has grown from one node, and is balanced.
    fn new(nodes: u64, shards: u32, replicas: usize) -> Self {
        let shard = |key| Shard { key, replicas, nodes: vec![NodeId(1)], ..Shard::default() };
        let shards = (0..shards).map(shard).collect();
        let mut cluster = Cluster { members: Vec::new(), shards, rules: Rules::DEFAULT };
        (1..=nodes).for_each(|node| cluster.join(node));
        cluster.settle();
        cluster
    }

    fn join(&mut self, node: u64) {
        self.members.push(Member {
            node: NodeId(node),
            health: Health::Up,
            is_draining: false,
            is_impaired: false,
            zone: None,
            disk_bytes: 0,
        });
    }

    fn member(&mut self, node: u64) -> &mut Member {
        self.members.iter_mut().find(|it| it.node == NodeId(node)).expect("it is a member")
    }

    /// Begins the next steps. Returns those that change replicas.
    fn begin(&mut self) -> Vec<Step> {
        let steps = next_steps(&self.members, &self.shards, &self.rules);
        self.rules.is_settling = is_unsettled(&self.shards, &steps);
        steps.iter().for_each(|(shard, step)| self.shards[*shard].begin(*step));
        steps.into_iter().map(|(_, step)| step).filter(|it| !matches!(it, Step::Lead(_))).collect()
    }

    /// Carries out steps until there are none. Returns how many replicas were copied.
    fn settle(&mut self) -> usize {
        let mut copied = 0;
        for _ in 0..10_000 {
            self.shards.iter_mut().for_each(Shard::complete);
            let steps = self.begin();
            if !self.rules.is_settling {
                assert_eq!(next_steps(&self.members, &self.shards, &self.rules), []);
                return copied;
            }
            assert!(steps.len() <= self.rules.changes_max.max(self.members.len() / 4));
            for member in &self.members {
                let copies = self.shards.iter().filter(|it| it.joining.contains(&member.node));
                assert!(copies.count() <= self.rules.copies_max);
            }
            copied += self.shards.iter().map(|shard| shard.joining.len()).sum::<usize>();
        }
        panic!("the balancer does not come to rest");
    }

    fn load(&self, node: u64) -> usize {
        self.shards.iter().filter(|shard| shard.nodes.contains(&NodeId(node))).count()
    }

    fn assert_balanced(&self) {
        let replicas = self.shards[0].replicas.min(self.members.len());
        assert!(self.shards.iter().all(|shard| shard.nodes.len() == replicas));
        let average = (self.shards.len() * replicas) as f64 / self.members.len() as f64;
        let bounds = (0.95 * average).floor() as usize..=(1.05 * average).ceil() as usize;
        let loads: Vec<usize> = self.members.iter().map(|it| self.load(it.node.0)).collect();
        assert!(loads.iter().all(|load| bounds.contains(load)), "{loads:?}, not {bounds:?}");
        assert_eq!(loads.iter().sum::<usize>(), self.shards.len() * replicas);
    }
}

#[test]
fn each_join_adds_replicas_or_moves_little_more_than_the_share_of_the_new_node() {
    for (shards, replicas) in [(4, 5), (16, 3), (7, 1), (200, 5)] {
        let mut cluster = Cluster::new(1, shards, replicas);
        for nodes in 2..=12 {
            cluster.join(nodes);
            let copied = cluster.settle();
            cluster.assert_balanced();
            let total = f64::from(shards) * replicas.min(nodes as usize) as f64;
            let most = (1.05 * total / nodes as f64).ceil() as usize;
            assert!(copied <= most, "{shards} shards, {nodes} nodes: {copied} copies, not {most}");
        }
    }
}

#[test]
fn a_split_moves_nothing_while_the_bounds_hold_and_splitting_all_shards_keeps_them() {
    let mut cluster = Cluster::new(8, 4, 4);
    let children = cluster.shards.iter().map(|it| Shard { key: it.key + 4, ..it.clone() });
    cluster.shards.extend(children.collect::<Vec<_>>());
    assert_eq!(cluster.settle(), 0);
    cluster.assert_balanced();
}

#[test]
fn a_silent_member_keeps_its_replicas_and_only_those_of_a_lost_one_are_copied() {
    let mut cluster = Cluster::new(30, 600, 3);
    let load = cluster.load(7);
    cluster.member(7).health = Health::Down;
    assert_eq!(cluster.settle(), 0);
    cluster.member(7).health = Health::Lost;
    let copied = cluster.settle();
    assert_eq!(cluster.load(7), 0);
    assert!((load..load + load / 4).contains(&copied), "{copied} copies for {load} replicas");
}

#[test]
fn a_lost_member_keeps_its_replicas_if_no_other_can_take_them_until_it_is_removed() {
    let mut cluster = Cluster::new(5, 4, 5);
    cluster.member(5).health = Health::Lost;
    cluster.settle();
    assert_eq!(cluster.load(5), 4);
    cluster.members.pop();
    assert_eq!(cluster.settle(), 0);
    cluster.assert_balanced();
}

#[test]
fn a_drain_waits_while_it_would_cost_a_shard_its_majority() {
    let mut cluster = Cluster::new(3, 2, 3);
    cluster.member(1).is_draining = true;
    cluster.member(2).health = Health::Silent;
    assert_eq!(cluster.begin(), []);
    cluster.member(2).health = Health::Up;
    assert_eq!(cluster.begin(), [Step::Remove(NodeId(1)); 2]);
    cluster.member(2).health = Health::Down;
    assert_eq!(cluster.begin(), [Step::Cancel { stays: Some(NodeId(1)) }; 2]);
}

#[test]
fn a_copy_to_a_member_that_is_down_is_cancelled_and_the_old_replica_stays() {
    let mut cluster = Cluster::new(3, 1, 3);
    cluster.join(4);
    cluster.member(1).is_draining = true;
    assert_eq!(cluster.begin(), [Step::Move { from: NodeId(1), to: NodeId(4) }]);
    cluster.member(4).health = Health::Silent;
    assert_eq!(cluster.begin(), []);
    cluster.member(4).health = Health::Down;
    assert_eq!(cluster.begin(), [Step::Cancel { stays: Some(NodeId(1)) }]);
    cluster.join(5);
    cluster.settle();
    assert_eq!(cluster.shards[0].nodes, [2, 3, 5].map(NodeId));
}

#[test]
fn a_cancelled_move_gives_up_the_old_replica_only_if_its_member_is_lost() {
    let mut cluster = Cluster::new(3, 1, 3);
    cluster.join(4);
    cluster.shards[0].begin(Step::Move { from: NodeId(1), to: NodeId(4) });
    cluster.member(4).health = Health::Down;
    for health in [Health::Silent, Health::Down, Health::Lost] {
        cluster.member(1).health = health;
        assert_eq!(cluster.begin().contains(&Step::Cancel { stays: None }), health == Health::Lost);
    }
}

#[test]
fn the_only_replica_is_not_given_up_when_both_ends_of_its_move_are_down() {
    let mut cluster = Cluster::new(1, 1, 1);
    cluster.join(2);
    cluster.shards[0].begin(Step::Move { from: NodeId(1), to: NodeId(2) });
    cluster.members.iter_mut().for_each(|member| member.health = Health::Lost);
    assert_eq!(cluster.begin(), []);
}

#[test]
fn pinned_shards_stay_and_so_do_all_while_balancing_is_off_but_a_drain_moves_them() {
    for is_pinned in [false, true] {
        let mut cluster = Cluster::new(3, 8, 3);
        cluster.shards.iter_mut().for_each(|shard| shard.is_pinned = is_pinned);
        cluster.rules.is_balancing = is_pinned;
        cluster.join(4);
        assert_eq!(cluster.settle(), 0);
        cluster.member(1).is_draining = true;
        assert_eq!(cluster.settle(), 8);
        assert_eq!((cluster.load(1), cluster.load(4)), (0, 8));
    }
}

#[test]
fn leaders_are_spread_evenly() {
    let cluster = Cluster::new(6, 60, 5);
    for member in &cluster.members {
        let led = cluster.shards.iter().filter(|shard| shard.leader == Some(member.node));
        assert_eq!(led.count(), 10);
    }
}

#[test]
fn after_any_history_the_cluster_ends_balanced() {
    for seed in 0..200 {
        let mut draws = (0..).map(|draw| hash(seed << 32 | draw));
        let mut below = |bound: usize| draws.next().unwrap_or_default() as usize % bound;
        let mut cluster = Cluster::new(4, 1 + below(12) as u32, 1 + below(5));
        for newcomer in 5..45 {
            let (member, shard) = (below(cluster.members.len()), below(cluster.shards.len()));
            match below(6) {
                0 if cluster.members.len() < 9 => cluster.join(newcomer),
                1 => cluster.members[member].is_draining ^= true,
                2 => cluster.members[member].health = [Health::Down, Health::Lost][below(2)],
                3 => cluster.members[member].health = Health::Up,
                _ => cluster.shards[shard].complete(),
            }
            cluster.begin();
            for shard in &cluster.shards {
                assert!(!shard.nodes.is_empty() && shard.nodes.is_sorted_by(|a, b| a < b));
                assert!(shard.leaving.iter().all(|node| !shard.nodes.contains(node)));
            }
        }
        for member in &mut cluster.members {
            (member.health, member.is_draining) = (Health::Up, false);
        }
        cluster.settle();
        cluster.assert_balanced();
    }
}

#[test]
fn each_shard_gets_a_replica_and_its_leader_on_a_server_whatever_the_zones() {
    for (replicas, zones, last) in [(1, 6, 1), (1, 3, 2), (3, 6, 1), (3, 3, 2), (3, 2, 3)] {
        let mut cluster = Cluster::new(6, 24, replicas);
        let servers: Vec<_> = (1..=last).map(NodeId).collect();
        for (place, member) in cluster.members.iter_mut().enumerate() {
            member.zone = Some(Zone(place * zones / 6));
        }
        cluster.shards.iter_mut().for_each(|shard| shard.servers.clone_from(&servers));
        cluster.settle();
        for shard in &cluster.shards {
            let leader = shard.leader.filter(|it| shard.nodes.contains(it));
            assert!(leader.is_some_and(|it| servers.contains(&it)), "{shard:?}");
        }
        for nodes in
            place_new(&cluster.members, &cluster.shards.iter().collect(), 6, replicas, &servers)
        {
            assert!(nodes.iter().any(|it| servers.contains(it)), "{nodes:?}");
        }
    }
}

#[test]
fn without_balancing_only_a_shard_that_must_grow_gets_more_replicas() {
    let mut cluster = Cluster::new(5, 2, 3);
    cluster.rules.is_balancing = false;
    cluster.shards.iter_mut().for_each(|shard| shard.replicas = 5);
    cluster.shards[0].must_grow = true;
    assert_eq!(cluster.settle(), 2);
    assert_eq!([0, 1].map(|it| cluster.shards[it].nodes.len()), [5, 3]);
}

#[test]
fn an_assignment_is_followed_and_other_members_stand_in_for_lost_and_draining_ones() {
    let mut cluster = Cluster::new(6, 12, 3);
    let assign = |cluster: &mut Cluster, nodes: &[u64]| {
        let shard = &mut cluster.shards[0];
        shard.assigned = nodes.iter().copied().map(NodeId).collect();
        (shard.replicas, shard.is_pinned) = (nodes.len(), true);
    };
    let settled = |cluster: &mut Cluster| {
        cluster.settle();
        Vec::from_iter(cluster.shards[0].nodes.iter().map(|node| node.0))
    };
    for is_balancing in [false, true] {
        cluster.rules.is_balancing = is_balancing;
        for nodes in [&[1, 2, 3][..], &[6], &[1, 2, 3, 4, 5], &[4, 5, 6]] {
            assign(&mut cluster, nodes);
            assert_eq!(settled(&mut cluster), nodes);
        }
    }
    (cluster.member(4).health, cluster.member(5).is_draining) = (Health::Lost, true);
    assert!(matches!(settled(&mut cluster)[..], [1..=3, 1..=3, 6]));
    (cluster.member(4).health, cluster.member(5).is_draining) = (Health::Up, false);
    assert_eq!(settled(&mut cluster), [4, 5, 6]);
    cluster.member(1).health = Health::Down;
    assign(&mut cluster, &[1]);
    assert_eq!(
        settled(&mut cluster),
        [4, 5, 6],
        "no replica goes before the assigned one is there"
    );
}

#[test]
fn the_spare_replica_of_an_assignment_moves_to_the_third_zone() {
    let mut cluster = Cluster::new(4, 1, 3);
    for (node, zone) in [(1, 0), (2, 1), (3, 0), (4, 2)] {
        cluster.member(node).zone = Some(Zone(zone));
    }
    let (nodes, assigned) = ([1, 2, 3].map(NodeId).into(), [3, 2].map(NodeId).into());
    cluster.shards[0] = Shard { replicas: 3, nodes, assigned, is_pinned: true, ..Shard::default() };
    cluster.settle();
    assert_eq!(cluster.shards[0].nodes, [2, 3, 4].map(NodeId));
}

#[test]
fn an_impaired_member_keeps_its_replicas_and_leads_again_when_it_is_sound() {
    let mut cluster = Cluster::new(3, 12, 3);
    let led = |cluster: &Cluster| {
        [1, 2, 3].map(|it| {
            cluster.shards.iter().filter(|shard| shard.leader == Some(NodeId(it))).count()
        })
    };
    for (is_impaired, expected) in [(true, [0, 6, 6]), (false, [4, 4, 4])] {
        cluster.member(1).is_impaired = is_impaired;
        assert_eq!((cluster.settle(), led(&cluster)), (0, expected));
    }
}

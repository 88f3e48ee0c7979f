//! The balancer alone, on 1,000 nodes with 100,000 shards: balance, moves after a join and a split, and the time to heal.
//! Then the time of one call, on 50 nodes in three zones with 1,000 shards. Last, a skewed load that moves, on 1,000 nodes
//! with 10,000 shards.
//!
//! `cargo run --release -p quorate-placement --example balancer`; with the argument `load`, it runs only the last part.
//!
//! The cost model: each shard has five replicas of 512 MiB. A node receives 100 MiB a second, and shares that equally among the
//! two copies that it may be receiving, whether or not there is a second one. Senders are no limit. Changing a shard's members
//! takes another 2 seconds. The balancer runs every half second. The time until a node counts as lost is not included.

use quorate_core::NodeId;
use quorate_placement::balancer::{
    Health, Member, Rules, Shard, Step, Zone, is_unsettled, next_steps, place_new,
};
use quorate_placement::consistent_hashing::{self, place};
use quorate_placement::hash;

const NODES: u64 = 1_000;
const SHARDS: u32 = 100_000;
const SHARDS_UNDER_LOAD: u32 = 10_000;
const REPLICAS: usize = 5;
const RULES: Rules = Rules { follows_load: true, ..Rules::DEFAULT };
const SHARD_MIB: u64 = 512;
const RECEIVED_MIB_PER_SECOND: u64 = 100;
const COPY_MS: u64 = 1_000 * SHARD_MIB * RULES.copies_max as u64 / RECEIVED_MIB_PER_SECOND;
const CHANGE_MS: u64 = 2_000;
const ROUND_MS: u64 = 500;

struct Cluster {
    members: Vec<Member>,
    shards: Vec<Shard>,
}

/// What it took until the balancer had nothing more to do.
#[derive(Default)]
struct Cost {
    copies: usize,
    transfers: usize,
    /// Until each shard had all its replicas on nodes that are up.
    healed_ms: u64,
    total_ms: u64,
}

impl Cluster {
    /// With the replicas where the ring alone puts them.
    fn new(shards: u32) -> Self {
        let on_ring = |node| consistent_hashing::Member { node: NodeId(node), weight: 1 };
        let on_ring: Vec<_> = (1..=NODES).map(on_ring).collect();
        let (replicas, points) = (REPLICAS, RULES.points);
        let rules = consistent_hashing::Rules { replicas, epsilon: Some(1), points };
        let shard = |(mut nodes, key): (Vec<NodeId>, u32)| {
            nodes.sort_unstable();
            Shard { key, replicas, bytes: SHARD_MIB << 20, nodes, ..Shard::default() }
        };
        let shards = place(&on_ring, shards, &rules).into_iter().zip(0..).map(shard).collect();
        Cluster { members: (1..=NODES).map(member).collect(), shards }
    }

    fn settle(&mut self) -> Cost {
        let mut cost = Cost::default();
        // When each change ends, its shard, and whether it replaces a replica of a node that is not up.
        let mut under_way: Vec<(u64, usize, bool)> = Vec::new();
        let mut rules = RULES;
        loop {
            let steps = next_steps(&self.members, &self.shards, &rules);
            rules.is_settling = is_unsettled(&self.shards, &steps);
            for (shard, step) in steps {
                self.shards[shard].begin(step);
                if matches!(step, Step::Lead(_)) {
                    cost.transfers += 1;
                    continue;
                }
                let Shard { joining, leaving, .. } = &self.shards[shard];
                let copies = joining.len();
                let heals = (self.members.iter())
                    .any(|member| member.health != Health::Up && leaving.contains(&member.node));
                cost.copies += copies;
                under_way.push((cost.total_ms + CHANGE_MS + COPY_MS * copies as u64, shard, heals));
            }
            if !rules.is_settling {
                return cost;
            }
            let next = under_way.iter().map(|(end, ..)| *end).min();
            let now = next.unwrap_or(cost.total_ms + ROUND_MS).next_multiple_of(ROUND_MS);
            for (end, shard, heals) in under_way.extract_if(.., |(end, ..)| *end <= now) {
                self.shards[shard].complete();
                cost.healed_ms = cost.healed_ms.max(if heals { end } else { 0 });
            }
            cost.total_ms = now;
        }
    }

    /// How often each member that is up is among these nodes.
    fn spread(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        let mut counts = vec![0; self.members.len()];
        nodes.for_each(|node| counts[node.0 as usize - 1] += 1);
        let up = self.members.iter().zip(counts).filter(|(member, _)| member.health == Health::Up);
        let mut counts: Vec<u32> = up.map(|(_, count)| count).collect();
        counts.sort_unstable();
        let average = f64::from(counts.iter().sum::<u32>()) / counts.len() as f64;
        format!("{} to {} (average {average:.1})", counts[0], counts[counts.len() - 1])
    }

    fn replicas(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.shards.iter().flat_map(|shard| shard.nodes.iter().copied())
    }

    /// The load that the busiest node leads, as a multiple of the mean.
    fn peak(&self) -> f64 {
        let mut loads = vec![0.0; self.members.len()];
        for shard in &self.shards {
            shard.leader.iter().for_each(|it| loads[it.0 as usize - 1] += f64::from(shard.load));
        }
        loads.iter().copied().fold(0.0, f64::max) * loads.len() as f64 / loads.iter().sum::<f64>()
    }

    fn print_balance(&self) {
        let leaders = self.spread(self.shards.iter().filter_map(|shard| shard.leader));
        println!("  a node has {} replicas and leads {leaders}", self.spread(self.replicas()));
    }
}

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        health: Health::Up,
        is_draining: false,
        is_impaired: false,
        zone: None,
        disk_bytes: 0,
    }
}

fn main() {
    if std::env::args().nth(1).is_none_or(|part| part != "load") {
        change_members();
        time_calls();
    }
    move_load();
}

fn change_members() {
    let mut cluster = Cluster::new(SHARDS);
    cluster.settle();
    println!("{NODES} nodes, {SHARDS} shards, {REPLICAS} replicas each");
    cluster.print_balance();

    cluster.members.push(member(NODES + 1));
    let Cost { copies, total_ms, .. } = cluster.settle();
    let even = cluster.replicas().count() / cluster.members.len();
    let seconds = total_ms / 1_000;
    println!("a node joins: {copies} replicas move in {seconds} s; an even share is {even}");
    cluster.print_balance();

    let lost = cluster.replicas().filter(|node| *node == NodeId(1)).count();
    cluster.members[0].health = Health::Lost;
    let Cost { copies, healed_ms, .. } = cluster.settle();
    let seconds = healed_ms / 1_000;
    println!("a node with {lost} replicas is lost: healed in {seconds} s; {copies} are copied");
    cluster.print_balance();

    let parents = cluster.shards.iter().step_by(100);
    let children = parents.zip(SHARDS..).map(|(parent, key)| Shard { key, ..parent.clone() });
    let children: Vec<Shard> = children.collect();
    let splits = children.len();
    cluster.shards.extend(children);
    println!("{splits} shards split: {} replicas move", cluster.settle().copies);
    cluster.print_balance();
}

/// A fifth of the shards has four fifths of the load, and that fifth changes. In between, each load wavers by a twentieth.
fn move_load() {
    let mut cluster = Cluster::new(SHARDS_UNDER_LOAD);
    cluster.settle();
    println!("{NODES} nodes, {SHARDS_UNDER_LOAD} shards, a skewed load");
    for hot in 0..3 {
        let mut settle_with = |wave: u32| {
            for shard in &mut cluster.shards {
                let mean = if shard.key * 5 / SHARDS_UNDER_LOAD == hot { 16_000 } else { 1_000 };
                let drawn = hash(shard.key.into());
                let load = mean / 2 + drawn as u32 % mean;
                shard.load = load + load / 20 * (((drawn >> 32) as u32 ^ wave) % 2);
            }
            (cluster.peak(), cluster.settle(), cluster.peak())
        };
        let (before, Cost { copies, transfers, total_ms, .. }, after) = settle_with(0);
        println!(
            "the load moves: the busiest node has {before:.2} times the mean, and {after:.2} after {transfers} leader transfers \
             and {copies} copies in {} s",
            total_ms / 1_000
        );
        let steps = [1, 0, 1, 0, 1, 0].map(settle_with).map(|(_, it, _)| it.transfers + it.copies);
        println!("  it wavers six times: {steps:?} steps");
    }
}

/// A cluster grows from 3 nodes to 50. Its zones and its shards differ in size, which makes the search for a move long.
#[expect(clippy::disallowed_types, reason = "the example reads the clock, not the balancer")]
fn time_calls() {
    let zoned = |node| Member { zone: Some(Zone((node as usize % 4).min(2))), ..member(node) };
    let members: Vec<Member> = (0..50).map(zoned).collect();
    let shard = |(nodes, key): (_, u32)| Shard {
        key,
        replicas: 3,
        bytes: hash(key.into()) % (SHARD_MIB << 20),
        nodes,
        ..Shard::default()
    };
    let mut shards: Vec<Shard> = place_new(&members[..3], &Default::default(), 1_000, 3, &[])
        .into_iter()
        .zip(0..)
        .map(shard)
        .collect();
    let mut times = Vec::new();
    loop {
        let began = std::time::Instant::now();
        let steps = next_steps(&members, &shards, &RULES);
        times.push(began.elapsed());
        if steps.is_empty() {
            break;
        }
        steps.into_iter().for_each(|(shard, step)| shards[shard].begin(step));
        shards.iter_mut().for_each(Shard::complete);
    }
    times.sort_unstable();
    let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
    println!(
        "50 nodes, 1000 shards: {} calls, median {median:.1?}, longest {longest:.1?}",
        times.len()
    );
}

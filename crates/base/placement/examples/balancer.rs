//! The balancer alone, on 1,000 nodes with 100,000 shards: balance, moves after a join and a split, and the time to heal.
//! Then the time of one call, on 50 nodes in three zones with 1,000 shards.
//!
//! `cargo run --release -p quorate-placement --example balancer`
//!
//! The cost model: each shard has five replicas of 512 MiB. A node receives 100 MiB a second, and shares that equally among the
//! two copies that it may be receiving, whether or not there is a second one. Senders are no limit. Changing a shard's members
//! takes another 2 seconds. The balancer runs every half second. The time until a node counts as lost is not included.

use quorate_core::NodeId;
use quorate_placement::balancer::{
    Health, Member, Rules, Shard, Step, Zone, next_steps, place_new,
};
use quorate_placement::consistent_hashing::{self, place};
use quorate_placement::hash;

const NODES: u64 = 1_000;
const SHARDS: u32 = 100_000;
const REPLICAS: usize = 5;
const RULES: Rules = Rules::DEFAULT;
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
    /// Until each shard had all its replicas on nodes that are up.
    healed_ms: u64,
    total_ms: u64,
}

impl Cluster {
    /// With the replicas where the ring alone puts them.
    fn new() -> Self {
        let on_ring = |node| consistent_hashing::Member { node: NodeId(node), weight: 1 };
        let on_ring: Vec<_> = (1..=NODES).map(on_ring).collect();
        let (replicas, points) = (REPLICAS, RULES.points);
        let rules = consistent_hashing::Rules { replicas, epsilon: Some(1), points };
        let shard = |(mut nodes, key): (Vec<NodeId>, u32)| {
            nodes.sort_unstable();
            Shard { key, replicas, bytes: SHARD_MIB << 20, nodes, ..Shard::default() }
        };
        let shards = place(&on_ring, SHARDS, &rules).into_iter().zip(0..).map(shard).collect();
        Cluster { members: (1..=NODES).map(member).collect(), shards }
    }

    fn settle(&mut self) -> Cost {
        let mut cost = Cost::default();
        // When each change ends, its shard, and whether it replaces a replica of a node that is not up.
        let mut under_way: Vec<(u64, usize, bool)> = Vec::new();
        loop {
            for (shard, step) in next_steps(&self.members, &self.shards, &RULES) {
                self.shards[shard].begin(step);
                if matches!(step, Step::Lead(_)) {
                    continue;
                }
                let Shard { joining, leaving, .. } = &self.shards[shard];
                let copies = usize::from(joining.is_some());
                let heals = (self.members.iter())
                    .any(|member| member.health != Health::Up && leaving.contains(&member.node));
                cost.copies += copies;
                under_way.push((cost.total_ms + CHANGE_MS + COPY_MS * copies as u64, shard, heals));
            }
            let Some((next, ..)) = under_way.iter().min() else { return cost };
            let now = next.next_multiple_of(ROUND_MS);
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
    }
}

fn main() {
    let mut cluster = Cluster::new();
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
    time_calls();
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

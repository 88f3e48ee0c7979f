//! Merkle anti-entropy on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::broadcast::merkle_anti_entropy::{Config, Key, MerkleReplica, Round, Stamp};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::curve::{Curve, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Merkle {
    nodes: Vec<NodeId>,
    depth: u32,
    /// How many keys all replicas have from the start.
    stored: u32,
    /// How many keys one request writes.
    writes: u32,
    mutants: LabMutants,
}

/// What was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// Every key that a client may have written.
    keys: SortedSet<Key>,
    /// The newest that clients were told is written.
    promised: SortedMap<Key, Stamp>,
}

const GOALS: &[Goal<Merkle>] = &[
    ("both have what one wrote", |cluster| {
        cluster.states().all(|node| node.entries().iter().any(|entry| entry.stamp.count > 0))
    }),
    ("a key that both wrote is the same", |cluster| {
        let second =
            |entry: &quorate_protocols::broadcast::merkle_anti_entropy::Entry| entry.value == 2;
        cluster.states().all(|node| node.entries().iter().any(second))
    }),
];

impl Merkle {
    /// What a request writes. Every other one writes again what the one before it did.
    fn keys(&self, asked: u32) -> Vec<Key> {
        let first = asked / 2 * self.writes;
        // An odd factor takes different numbers to different keys, all over the tree.
        let key = |number: u32| Key((number + 1).wrapping_mul(0x9e37_79b1) % (1 << self.depth));
        (first..first + self.writes).map(key).collect()
    }
}

impl Harness for Merkle {
    type Protocol = MerkleReplica;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new("convergence", "Once writes have ended, all replicas become equal."),
            Claim::new(
                "no_loss",
                "They keep each value that a client was told is written, or a newer one.",
            ),
            Claim::new(
                "thrift",
                "No message has more than two tree nodes for each key that was written, however many keys all replicas had from the start.",
            ),
        ],
        mutants: mutants! {
            "leaf_ignores_the_value" breaks "convergence": "The hash of a leaf is that of its key: all trees are the same.";
            "the_last_to_come_wins" breaks "no_loss": "A replica accepts each value that arrives, even if it is older than its own.";
            "offers_all_it_has" breaks "thrift" in "stored=32": "A replica finds differences by sending all its entries.";
            "descends_everywhere" breaks "thrift": "A replica descends the whole tree, whether hashes differ or not.";
        },
        parameters: &[
            Parameter::new(
                "depth",
                0..=20,
                6,
                "the levels of the tree below its root: two to that power is the number of keys",
            ),
            Parameter::new(
                "stored",
                0..=1 << 20,
                0,
                "how many keys all replicas have from the start",
            ),
            Parameter::new("writes", 1..=4096, 1, "how many keys one request writes"),
        ],
        scenarios: scenarios! {
            "one_key_of_many_differs" in "nodes=2&asks=n1@0&depth=16&delay=1-1&lasts=0":
                "One key of 65,536 was written at n1: sixteen messages go down to it.";
            "both_wrote_the_same_key" in "nodes=2&asks=n1@0,n2@0&depth=2&delay=1-1&lasts=10":
                "Two replicas of four keys wrote the same key at the same time. Both end up with the value of n2, which has the higher id.";
        },
        curves: &[
            Curve {
                name: "bytes_by_size",
                what: "Bytes until two replicas are equal, by the size of the store: from 16 keys to 65,536 they grow like the number of levels.",
                vary: "depth",
                x: "levels of the tree",
                values: &[4, 7, 10, 13, 16],
                measure: "bytes",
                y: "bytes",
                lines: &[
                    Series { label: "1 key differs", setup: TWO },
                    Series { label: "8 keys differ", setup: TWO_8 },
                ],
                seeds: 3,
                holds: |lines| {
                    for (points, differing) in lines.iter().zip([1.0, 8.0]) {
                        for (depth, bytes) in points {
                            // What one exchange down to so many leaves may take.
                            let most = 12.0 * (1.0 + 2.0 * differing * depth) + 56.0 * differing;
                            if !(24.0 * depth..=most).contains(bytes) {
                                return Err(format!(
                                    "{bytes} bytes for {differing} keys, {depth} levels down"
                                ));
                            }
                        }
                    }
                    Ok(())
                },
            },
            Curve {
                name: "bytes_by_difference",
                what: "Bytes until two replicas of 65,536 keys are equal, by how many of them differ.",
                vary: "writes",
                x: "keys that differ",
                values: &[1, 4, 16, 64, 256],
                measure: "bytes",
                y: "bytes",
                lines: &[
                    Series { label: "65,536 keys", setup: TWO },
                    Series { label: "half of them stored", setup: TWO_STORED },
                ],
                seeds: 1,
                holds: |lines| {
                    for (differing, bytes) in lines.iter().flatten() {
                        let each = bytes / differing;
                        // Eight levels and an entry at the least; what all sixteen take at the most.
                        if !(24.0 * 8.0..=12.0 * 33.0 + 56.0).contains(&each) {
                            return Err(format!("{each} bytes for each of {differing} keys"));
                        }
                    }
                    Ok(())
                },
            },
        ],
        ..about!(Broadcast, "merkle_anti_entropy", "broadcast/merkle_anti_entropy.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup { requests: 6, loss: 10, crashes: 2, partitions: 1, ..Setup::default() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["stored=32", "stored=32&nodes=4&writes=5"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as u32;
        let (depth, stored, writes) =
            (parameter("depth"), parameter("stored"), parameter("writes"));
        Ok(Merkle { nodes: setup.ids().collect(), depth, stored, writes, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let nodes = self.nodes.clone();
        Config {
            me,
            nodes,
            depth: self.depth,
            stored: self.stored,
            period: ms(200)..ms(400),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, _: NodeId) -> Vec<(Vec<Key>, u64)> {
        vec![(self.keys(asked), u64::from(asked) + 1)]
    }

    fn observe(
        &self,
        members: &Members<'_, MerkleReplica>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved) else { return Ok(()) };
        facts.keys.extend(node.written());
        let allowed = (2 * facts.keys.len() as u64).max(1);
        checked_if("thrift", || node.longest() > 0);
        if node.longest() > allowed {
            let what = format!(
                "{moved} spoke of {} places, and {} keys were written",
                node.longest(),
                facts.keys.len()
            );
            return Err(Broken::new("thrift", what));
        }
        Ok(())
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        written: &Vec<(Key, Stamp)>,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        for (key, stamp) in written {
            let newest = facts.promised.entry(*key).or_default();
            *newest = (*newest).max(*stamp);
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, MerkleReplica>, facts: &Facts) -> Result<(), Broken> {
        let mut live = members.live();
        let Some((one, first)) = live.next() else { return Ok(()) };
        checked_if("convergence", || !facts.keys.is_empty() && members.live().count() > 1);
        for (other, node) in live {
            let mut both = (0..).zip(first.entries().iter().zip(node.entries()));
            if first.entries() != node.entries()
                && let Some((key, (ours, theirs))) = both.find(|(_, (ours, theirs))| ours != theirs)
            {
                let what = format!("{one} has {ours:?} under k{key}, and {other} {theirs:?}");
                return Err(Broken::new("convergence", what));
            }
        }
        // A write may be only at a node that is down.
        for (key, promised) in facts.promised.iter().filter(|_| members.kept_down().is_empty()) {
            checked("no_loss");
            let has = first.entries().get(key.0 as usize).map(|entry| entry.stamp);
            if has < Some(*promised) {
                let what = format!("of {key:?}, what was written at {promised:?} is gone");
                return Err(Broken::new("no_loss", what));
            }
        }
        Ok(())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, bounds, rounds| Scope {
            timers: vec![(Round, rounds)],
            goals: GOALS,
            ..Scope::new(what, "nodes=2&depth=2", bounds)
        };
        vec![scope(
            "two writes of one key of four, two rounds",
            Bounds { requests: 2, ..Bounds::default() },
            2,
        )]
    }

    fn measures(
        &self,
        members: &Members<'_, MerkleReplica>,
        _: &Facts,
    ) -> Vec<(&'static str, f64)> {
        vec![("bytes", members.live().map(|(_, node)| node.bytes() as f64).sum())]
    }
}

/// Two replicas, of which the first writes once, and a network that brings an exchange to its end before the next begins.
const TWO: &str = "nodes=2&asks=n1@0&delay=1-1&lasts=0&depth=16";
const TWO_STORED: &str = "nodes=2&asks=n1@0&delay=1-1&lasts=0&depth=16&stored=32768";
const TWO_8: &str = "nodes=2&asks=n1@0&delay=1-1&lasts=0&writes=8";

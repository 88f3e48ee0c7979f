//! The dependency graph of transactions, and the cycles in it that a correct database cannot produce.
//!
//! Source: Adya, Liskov and O'Neil, "Generalized isolation level definitions", 2000 (the anomalies); Kingsbury and
//! Alvaro, "Elle: inferring isolation anomalies from experimental observations", 2020 (that a history shows them).
//!
//! | cycle | of | ruled out from |
//! |---|---|---|
//! | `G0` | writes over writes | read uncommitted |
//! | `G1c` | these, and reads of what another has written | read committed |
//! | `G-single` | these, and one read of what another has overwritten: a lost update, a torn view | snapshot isolation |
//! | `G-nonadjacent` | these, and several such reads, no two in a row: a long fork | snapshot isolation |
//! | `G2-item` | these, and two such reads in a row: a write skew | serializability |
//! | the same, `-realtime` | these, and one having ended before another began: a stale read | strict serializability |
//!
//! One short cycle of each kind is shown. Real time is checked only if there is no other error.
//!
//! Cost: linear in the history. Where each of many transactions comes before each of many others, the edges pass through one
//! extra vertex, a *junction*. Whether a cycle exists is always decided; only the search for a shorter one has a budget.

mod cycles;

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use crate::judge::transaction::{TransactionOp, described, pictured};
use crate::judge::{Arrow, Findings, Op};
use cycles::{Edge, Graph, Step};

/// What a database promises of its transactions; each promises all that those before it do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Consistency {
    /// Writes of two transactions don't mix.
    ReadUncommitted,
    /// Nothing is read that isn't, or doesn't stay, committed.
    ReadCommitted,
    /// Each reads from one state.
    SnapshotIsolation,
    /// There is an order.
    Serializable,
    /// There is an order that keeps to real time.
    StrictSerializable,
}

impl Consistency {
    /// All of them, the weakest first.
    pub const ALL: [Consistency; 5] = [
        Consistency::ReadUncommitted,
        Consistency::ReadCommitted,
        Consistency::SnapshotIsolation,
        Consistency::Serializable,
        Consistency::StrictSerializable,
    ];
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Consistency::ReadUncommitted => "read-uncommitted",
            Consistency::ReadCommitted => "read-committed",
            Consistency::SnapshotIsolation => "snapshot-isolation",
            Consistency::Serializable => "serializable",
            Consistency::StrictSerializable => "strict-serializable",
        })
    }
}

impl FromStr for Consistency {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|it| it.to_string() == name).ok_or_else(|| {
            let names = Self::ALL.map(|it| it.to_string()).join(", ");
            format!("there is no consistency `{name}`; there are {names}")
        })
    }
}

/// Why one transaction comes before another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Why {
    /// The other wrote over its write.
    WriteWrite,
    /// The other read its write.
    WriteRead,
    /// The other wrote over what it had read.
    ReadWrite,
    /// It had ended before the other began.
    RealTime,
}

/// The transactions of a history, and what is known of their order.
#[derive(Debug)]
pub struct Dependencies {
    /// The vertices below this number are transactions, the others junctions.
    transactions: usize,
    vertices: usize,
    edges: Vec<Edge>,
}

impl Dependencies {
    /// No dependencies among so many transactions.
    pub fn new(transactions: usize) -> Self {
        Dependencies { transactions, vertices: transactions, edges: Vec::new() }
    }

    /// Notes that `from` comes before `to`, because of `key`. Nothing depends on itself.
    pub fn add(&mut self, from: usize, to: usize, why: Why, key: u64) {
        if from != to {
            self.edges.push(Edge::new(from, to, Some(why), key));
        }
    }

    /// Notes that each of `writers` wrote over what each of `readers` read of `key`.
    ///
    /// Of the transactions that are in both lists, only two get their edges. Two are a lost update already, which the caller
    /// reports.
    pub fn add_overwrites(&mut self, readers: &[usize], writers: &[usize], key: u64) {
        if readers.is_empty() || writers.is_empty() {
            return;
        }
        let is_writer: HashSet<&usize> = writers.iter().collect();
        // The junction would lead a transaction back to itself.
        let (mut both, only): (Vec<&usize>, Vec<&usize>) =
            readers.iter().partition(|it| is_writer.contains(it));
        both.dedup();
        for reader in both.into_iter().take(2) {
            writers.iter().for_each(|writer| self.add(*reader, *writer, Why::ReadWrite, key));
        }
        let junction = self.junction();
        only.into_iter().for_each(|reader| self.add(*reader, junction, Why::ReadWrite, key));
        self.edges.extend(writers.iter().map(|writer| Edge::new(junction, *writer, None, key)));
    }

    /// Notes the cycles that `bar` rules out. `ops` are the transactions.
    pub fn judge<M: fmt::Display>(
        mut self,
        ops: &[Op<Vec<M>, Vec<M>>],
        bar: Consistency,
        found: &mut Findings,
    ) {
        if bar == Consistency::StrictSerializable {
            self.add_real_time(ops);
        }
        let graph = Graph::new(self.transactions, self.vertices, self.edges);
        let mut cycles = forbidden(&graph, bar, &[]);
        if bar == Consistency::StrictSerializable && cycles.is_empty() && found.wrong.is_empty() {
            cycles = forbidden(&graph, bar, &[Why::RealTime]);
        }
        for cycle in cycles {
            report(&cycle, ops, found);
        }
    }

    fn junction(&mut self) -> usize {
        self.vertices += 1;
        self.vertices - 1
    }

    /// Notes which transaction had ended before which began. Time is a chain of junctions.
    fn add_real_time<Q, A>(&mut self, ops: &[Op<Q, A>]) {
        let mut moments: Vec<(_, bool, usize)> = Vec::new();
        for (index, op) in ops.iter().enumerate() {
            moments.push((op.invoked, false, index));
            moments.extend(op.answered_at().map(|at| (at, true, index)));
        }
        // At one moment beginnings come first: what touches counts as concurrent.
        moments.sort_unstable();
        let (mut now, mut has_successor) = (self.junction(), false);
        for (_, is_end, index) in moments {
            if !is_end {
                self.edges.push(Edge::new(now, index, None, 0));
                has_successor = true;
                continue;
            }
            if std::mem::take(&mut has_successor) {
                let next = self.junction();
                self.edges.push(Edge::new(now, next, None, 0));
                now = next;
            }
            self.add(index, now, Why::RealTime, 0);
        }
    }
}

/// One cycle of each kind that `bar` rules out. Besides dependencies, the cycles may have steps of the kinds `extra`.
fn forbidden(graph: &Graph, bar: Consistency, extra: &[Why]) -> Vec<Vec<Step>> {
    let with = |kinds: &[Why]| [kinds, extra].concat();
    let reads = with(&[Why::WriteWrite, Why::WriteRead]);
    let all = with(&[Why::WriteWrite, Why::WriteRead, Why::ReadWrite]);
    // Most histories are valid, and one pass shows it.
    if !graph.has_cycle(&all) {
        return Vec::new();
    }
    let mut cycles = Vec::from_iter(graph.short_cycle(Why::WriteWrite, &with(&[Why::WriteWrite])));
    if bar >= Consistency::ReadCommitted {
        cycles.extend(graph.short_cycle(Why::WriteRead, &reads));
    }
    if bar >= Consistency::SnapshotIsolation {
        let single = graph.short_cycle(Why::ReadWrite, &reads);
        let apart = single.or_else(|| graph.cycle_with_overwrites_apart(&all));
        cycles.extend(match bar >= Consistency::Serializable {
            true => apart.or_else(|| graph.short_cycle(Why::ReadWrite, &all)),
            false => apart,
        });
    }
    cycles
}

/// Elle's name for a cycle.
fn name(cycle: &[Step]) -> &'static str {
    let count = |why| cycle.iter().filter(|step| step.why == why).count();
    let mut pairs = cycle.iter().zip(cycle.iter().cycle().skip(1));
    let names = match count(Why::ReadWrite) {
        0 if count(Why::WriteRead) == 0 => ["G0", "G0-realtime"],
        0 => ["G1c", "G1c-realtime"],
        1 => ["G-single", "G-single-realtime"],
        _ if pairs.any(|(one, next)| [one.why, next.why] == [Why::ReadWrite; 2]) => {
            ["G2-item", "G2-item-realtime"]
        }
        _ => ["G-nonadjacent", "G-nonadjacent-realtime"],
    };
    names[usize::from(count(Why::RealTime) > 0)]
}

fn report<M: fmt::Display>(cycle: &[Step], ops: &[TransactionOp<M>], found: &mut Findings) {
    const SHOWN_MAX: usize = 24;
    let shown = &cycle[..cycle.len().min(SHOWN_MAX)];
    let mut picture = pictured(&Vec::from_iter(shown.iter().map(|step| &ops[step.from])));
    let mut text =
        String::from("each of these comes before the next, and the last before the first:");
    for (place, Step { from, why, key }) in shown.iter().enumerate() {
        let next = (place + 1) % cycle.len();
        let (one, other) = (place + 1, next + 1);
        let (sentence, label) = match why {
            Why::WriteWrite => (format!("T{other} wrote key {key} after it"), "ww"),
            Why::WriteRead => (format!("T{other} read what it wrote to key {key}"), "wr"),
            Why::ReadWrite => (format!("T{other} wrote over what it read of key {key}"), "rw"),
            Why::RealTime => (format!("it had ended before T{other} began"), "real time"),
        };
        text.push_str(&format!("\n  T{one} {}; {sentence}", described(&ops[*from])));
        picture.bars[place].text.insert_str(0, &format!("T{one}: "));
        picture.arrows.extend((next < shown.len()).then_some(Arrow {
            from: place,
            to: next,
            label,
        }));
    }
    if cycle.len() > shown.len() {
        text.push_str(&format!("\n  and {} more", cycle.len() - shown.len()));
    }
    found.shown(name(cycle), text, picture);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::judge::histories::{answered, unknown};
    use Why::{ReadWrite as Rw, WriteRead as Wr, WriteWrite as Ww};

    type Edges<'a> = &'a [(usize, usize, Why)];

    fn findings(ops: &[TransactionOp<u8>], edges: Edges<'_>, bar: Consistency) -> Findings {
        let mut graph = Dependencies::new(ops.len());
        for (from, to, why) in edges {
            graph.add(*from, *to, *why, 7);
        }
        let mut found = Findings::default();
        graph.judge(ops, bar, &mut found);
        found
    }

    fn anomalies(count: usize, edges: Edges<'_>, bar: Consistency) -> Vec<&'static str> {
        findings(&vec![unknown(1, Vec::new(), 0); count], edges, bar).anomalies()
    }

    #[test]
    fn each_kind_of_cycle_is_found_from_its_level_on() {
        use Consistency::{ReadCommitted, ReadUncommitted, Serializable, SnapshotIsolation};
        for (edges, name, level) in [
            (&[(0, 1, Ww), (1, 0, Ww)][..], "G0", ReadUncommitted),
            (&[(0, 1, Ww), (1, 2, Wr), (2, 0, Wr)], "G1c", ReadCommitted),
            (&[(0, 1, Rw), (1, 2, Wr), (2, 0, Ww)], "G-single", SnapshotIsolation),
            (&[(0, 1, Rw), (1, 2, Wr), (2, 3, Rw), (3, 0, Wr)], "G-nonadjacent", SnapshotIsolation),
            (&[(0, 1, Rw), (1, 0, Rw)], "G2-item", Serializable),
            (&[(0, 1, Rw), (1, 2, Wr), (2, 0, Rw)], "G2-item", Serializable),
        ] {
            for bar in Consistency::ALL {
                let expected: &[&str] = if bar >= level { &[name] } else { &[] };
                assert_eq!(anomalies(4, edges, bar), expected, "{bar}");
            }
        }
    }

    #[test]
    fn the_cycle_shown_is_a_shortest_one_with_its_reasons() {
        let ops: Vec<_> = (0..6).map(|index| unknown(1, vec![index], 0)).collect();
        let ring = (0..6).map(|step| (step, (step + 1) % 6, Wr));
        let edges = Vec::from_iter(ring.chain([(4, 3, Ww)]));
        let found = findings(&ops, &edges, Consistency::ReadCommitted);
        let what = &found.wrong[0].what;
        assert_eq!(what.lines().count(), 3, "{what}");
        assert!(what.contains(": 3); T2 read what it wrote to key 7"), "{what}");
        assert!(what.contains(": 4); T1 wrote key 7 after it"), "{what}");
        assert_eq!(found.wrong[0].picture.arrows.len(), 2);
    }

    #[test]
    fn a_long_cycle_needs_no_deep_stack_and_no_search_from_each_step() {
        let count = 100_000;
        let why = |index| if index % 2 == 0 { Rw } else { Wr };
        let edges: Vec<_> = (0..count).map(|it| (it, (it + 1) % count, why(it))).collect();
        assert_eq!(anomalies(count, &edges, Consistency::Serializable), ["G-nonadjacent"]);
    }

    #[test]
    fn real_time_orders_what_had_ended_and_nothing_that_is_open() {
        let op = |from_ms, to_ms| answered(1, Vec::new(), Vec::new(), from_ms, to_ms);
        let ops = [op(0, 10), op(5, 20), unknown(3, Vec::new(), 12), op(20, 30), op(40, 50)];
        let before = [(0, 2), (0, 3), (0, 4), (1, 4), (3, 4)];
        for (one, other) in (0..5).flat_map(|one| (0..5).map(move |other| (one, other))) {
            let stale = [(other, one, Rw)];
            let found = findings(&ops, &stale, Consistency::StrictSerializable).anomalies();
            let expected: &[&str] =
                if before.contains(&(one, other)) { &["G-single-realtime"] } else { &[] };
            assert_eq!(found, expected, "{one} before {other}");
            assert_eq!(findings(&ops, &stale, Consistency::Serializable), Findings::default());
        }
    }

    /// Whether a relation on six transactions has a cycle, by its transitive closure.
    fn is_cyclic(pairs: impl Iterator<Item = (usize, usize)>) -> bool {
        let mut reach = [0_u8; 6];
        pairs.for_each(|(from, to)| reach[from] |= 1 << to);
        for via in 0..6 {
            let further = reach[via];
            reach.iter_mut().filter(|it| **it & (1 << via) != 0).for_each(|it| *it |= further);
        }
        (0..6).any(|it| reach[it] & (1 << it) != 0)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 2_000,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        /// Cerone and Gotsman, "Analysing snapshot isolation", 2016: no cycle of dependencies, each with at most one
        /// overwrite after it.
        #[test]
        fn the_verdicts_are_those_of_the_definitions(
            drawn in prop::collection::vec((0..6_usize, 1..6_usize, 0..4_usize), 0..10),
        ) {
            let edges = drawn.iter().map(|&(from, by, why)| (from, (from + by) % 6, [Ww, Wr, Rw, Rw][why]));
            let edges = Vec::from_iter(edges);
            let then_overwrite = edges.iter().filter(|it| it.2 != Rw).flat_map(|&(from, to, _)| {
                let next = edges.iter().filter(move |it| it.0 == to && it.2 == Rw);
                next.map(move |it| (from, it.1)).chain([(from, to)])
            });
            let is_invalid = |bar| !anomalies(6, &edges, bar).is_empty();
            prop_assert_eq!(is_invalid(Consistency::SnapshotIsolation), is_cyclic(then_overwrite));
            let all = edges.iter().map(|it| (it.0, it.1));
            prop_assert_eq!(is_invalid(Consistency::Serializable), is_cyclic(all));
        }
    }
}

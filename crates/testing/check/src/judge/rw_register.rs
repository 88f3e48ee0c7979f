//! The judge of transactions that write and read registers.
//!
//! A register loses its old values, so it reveals less than a list. Every value is written once, so it is known which
//! transaction each read depends on. The order of two values is known if a transaction has read one and then written the
//! other, and the initial "nothing" precedes all others. Looked for, besides the cycles of
//! [`dependencies`](crate::judge::dependencies) among these:
//! - `invented`: a read shows a value that no transaction wrote to that key;
//! - `internal`: a transaction doesn't read what it has itself written last, or (from snapshot isolation on) has read before;
//! - `future-read`: a transaction reads what it writes only later;
//! - `lost-update` (from snapshot isolation on): two transactions read the same value, and both write over it;
//! - `G1a` (from read committed on): a read shows what a refused transaction wrote;
//! - `G1b` (from read committed on): a read shows what its writer wrote over itself.
//! - `G-single-realtime` (for strict serializability): a read shows a value, though a later write had ended before it began.
//!
//! Omitted: other cycles through the order of writes without a read in between.

use std::collections::HashMap;
use std::fmt;

use quorate_core::{SortedMap, SortedSet};

use crate::judge::dependencies::{Dependencies, Why};
use crate::judge::transaction::{
    Write, committed, described, judge_updates, note, pictured, writes,
};
use crate::judge::{Consistency, Findings, Op};

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Micro {
    /// Hold a value, which no other step of any transaction writes.
    Write(u64, u64),
    /// What do you hold? In a request nothing; in an answer a value, or nothing yet.
    Read(u64, Option<u64>),
}

impl fmt::Display for Micro {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Micro::Write(key, value) => write!(f, "write {key} {value}"),
            Micro::Read(key, Some(value)) => write!(f, "read {key} {value}"),
            Micro::Read(key, None) => write!(f, "read {key} null"),
        }
    }
}

/// One transaction; the answer has its reads filled in.
pub type RegisterOp = Op<Vec<Micro>, Vec<Micro>>;

/// The transactions that have read each value of each key.
type Readers = SortedMap<(u64, Option<u64>), SortedSet<usize>>;

/// What is wrong with the history, for a database that promises `bar`.
pub fn judge(ops: &[RegisterOp], bar: Consistency) -> Findings {
    let mut found = Findings::default();
    let writes = writes(ops, written);
    let mut readers = Readers::new();
    for (index, op) in ops.iter().enumerate() {
        for (key, value) in reads_of_others(op, bar, &mut found) {
            judge_read(ops, &writes, (index, key, value), bar, &mut found);
            readers.entry((key, value)).or_default().insert(index);
        }
    }
    let seen_writers =
        readers.keys().filter_map(|(key, value)| Some(writes.get(&(*key, (*value)?))?.writer));
    let committed = committed(ops, seen_writers, bar);
    // The committed transactions that write each key.
    let mut writers: HashMap<u64, SortedSet<usize>> = HashMap::new();
    for (index, op) in ops.iter().enumerate().filter(|(index, _)| committed[*index]) {
        for (key, _) in op.request.iter().filter_map(written) {
            writers.entry(key).or_default().insert(index);
        }
    }
    let mut graph = Dependencies::new(ops.len());
    for (&(key, value), readers) in &readers {
        let writers = writers.entry(key).or_default();
        let readers = Vec::from_iter(readers.iter().copied());
        let updaters = Vec::from_iter(readers.iter().copied().filter(|it| writers.contains(it)));
        if bar >= Consistency::SnapshotIsolation {
            judge_updates(ops, key, &updaters, &mut found);
        }
        if let Some(&Write { writer, .. }) = value.and_then(|value| writes.get(&(key, value))) {
            readers.iter().for_each(|it| graph.add(writer, *it, Why::WriteRead, key));
            updaters.iter().for_each(|it| graph.add(writer, *it, Why::WriteWrite, key));
        }
        // Every write comes after the initial value. After another value come the writes of its readers.
        let overwriters = match value {
            None => writers.iter().copied().collect(),
            Some(_) => updaters,
        };
        graph.add_overwrites(&readers, &overwriters, key);
    }
    graph.judge(ops, bar, &mut found);
    if bar == Consistency::StrictSerializable && found.wrong.is_empty() {
        judge_stale_reads(ops, &writes, &readers, &writers, &mut found);
    }
    found
}

/// Real time orders blind writes too: one that begins after a value was acknowledged or read overwrites that value.
fn judge_stale_reads(
    ops: &[RegisterOp],
    writes: &HashMap<(u64, u64), Write>,
    readers: &Readers,
    writers: &HashMap<u64, SortedSet<usize>>,
    found: &mut Findings,
) {
    let ended = |index: &usize| Some((ops[*index].answered_at()?, *index));
    // For each key the beginnings of its writers in order, each with the writer that ends first from there on.
    let mut later = HashMap::new();
    for (key, writers) in writers {
        let mut spans =
            Vec::from_iter(writers.iter().filter_map(|it| Some((ops[*it].invoked, ended(it)?))));
        spans.sort_unstable();
        for at in (1..spans.len()).rev() {
            spans[at - 1].1 = spans[at - 1].1.min(spans[at].1);
        }
        later.insert(*key, spans);
    }
    for (&(key, value), readers) in readers {
        let Some(write) = value.and_then(|value| writes.get(&(key, value))) else { continue };
        let known = readers.iter().chain([&write.writer]).filter_map(ended).min();
        let (Some((known_at, witness)), Some(spans)) = (known, later.get(&key)) else { continue };
        let next = spans.get(spans.partition_point(|(began, _)| *began <= known_at));
        let Some(&(_, (overwritten_at, overwriter))) = next else { continue };
        for reader in readers.iter().filter(|it| ops[**it].invoked > overwritten_at) {
            let shown = [&ops[witness], &ops[overwriter], &ops[*reader]];
            let [first, second, third] = shown.map(described);
            let what = format!(
                "each of these had ended before the next began, but the last has the value of the first in key {key}:\
                 \n  {first}\n  {second}\n  {third}"
            );
            found.shown("G-single-realtime", what, pictured(&shown));
        }
    }
}

fn written(micro: &Micro) -> Option<(u64, u64)> {
    match micro {
        Micro::Write(key, value) => Some((*key, *value)),
        Micro::Read(..) => None,
    }
}

/// What a transaction read that it had not written before. Checks that it reads what it had written or read.
fn reads_of_others(
    op: &RegisterOp,
    bar: Consistency,
    found: &mut Findings,
) -> Vec<(u64, Option<u64>)> {
    let mut own: SortedMap<u64, u64> = SortedMap::new();
    let mut first_reads = SortedMap::new();
    let mut others = Vec::new();
    for micro in op.answer().into_iter().flatten() {
        match micro {
            Micro::Write(key, value) => {
                own.insert(*key, *value);
            }
            Micro::Read(key, value) => match own.get(key) {
                None => {
                    let first = *first_reads.entry(*key).or_insert(*value);
                    if first != *value && bar >= Consistency::SnapshotIsolation {
                        note(
                            found,
                            "internal",
                            op,
                            &format!("reads two values of key {key}"),
                            None,
                        );
                    }
                    others.push((*key, *value));
                }
                Some(written) if Some(*written) == *value => {}
                Some(_) => {
                    let what = format!("doesn't read its own write to key {key}");
                    note(found, "internal", op, &what, None);
                }
            },
        }
    }
    others
}

fn judge_read(
    ops: &[RegisterOp],
    writes: &HashMap<(u64, u64), Write>,
    (index, key, value): (usize, u64, Option<u64>),
    bar: Consistency,
    found: &mut Findings,
) {
    let Some(value) = value else { return };
    let mut wrong = |anomaly, rest: &str, writer: Option<usize>| {
        let what = format!("reads {value} in key {key}{rest}");
        note(found, anomaly, &ops[index], &what, writer.map(|it| &ops[it]));
    };
    let Some(&Write { writer, is_last, .. }) = writes.get(&(key, value)) else {
        return wrong("invented", ", which no transaction wrote", None);
    };
    if writer == index {
        return wrong("future-read", " before it writes it", None);
    }
    if bar >= Consistency::ReadCommitted && !ops[writer].is_possible() {
        wrong("G1a", " of", Some(writer));
    }
    if bar >= Consistency::ReadCommitted && !is_last {
        wrong("G1b", ", in the middle of", Some(writer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::histories::{answered, refused, unknown};

    use Micro::{Read, Write};

    fn txn(number: u16, from_ms: u64, to_ms: u64, micros: &[Micro]) -> RegisterOp {
        let ask = |micro: &Micro| match micro {
            Read(key, _) => Read(*key, None),
            write => write.clone(),
        };
        let asked = micros.iter().map(ask).collect();
        answered(number, asked, micros.to_vec(), from_ms, to_ms)
    }

    fn anomalies(ops: &[RegisterOp], bar: Consistency) -> Vec<&'static str> {
        judge(ops, bar).anomalies()
    }

    #[test]
    fn a_serial_history_holds_with_doubtful_writes_seen_or_not() {
        let ops = [
            txn(1, 0, 1, &[Read(1, None), Write(1, 10), Read(1, Some(10))]),
            unknown(2, vec![Write(1, 11), Write(1, 12)], 2),
            unknown(3, vec![Write(1, 13)], 2),
            refused(4, vec![Write(1, 14)], 2),
            txn(1, 5, 6, &[Read(1, Some(10)), Write(2, 20)]),
            txn(2, 7, 8, &[Read(1, Some(12)), Write(1, 15), Read(2, Some(20))]),
        ];
        assert_eq!(judge(&ops, Consistency::StrictSerializable), Findings::default());
    }

    #[test]
    fn what_a_single_read_can_show_is_found() {
        let written = txn(1, 0, 1, &[Write(1, 10), Write(1, 11)]);
        let rolled_back = refused(2, vec![Write(1, 12)], 0);
        for (value, name) in [(99, "invented"), (12, "G1a"), (10, "G1b")] {
            let ops = [written.clone(), rolled_back.clone(), txn(3, 5, 6, &[Read(1, Some(value))])];
            assert_eq!(anomalies(&ops, Consistency::ReadCommitted), [name]);
        }
        let own = [written, txn(2, 5, 6, &[Write(1, 13), Read(1, Some(11))])];
        assert_eq!(anomalies(&own, Consistency::ReadCommitted), ["internal"]);
    }

    #[test]
    fn reads_in_a_circle_are_found() {
        let ops = [
            txn(1, 0, 9, &[Write(1, 10), Read(2, Some(20))]),
            txn(2, 0, 9, &[Write(2, 20), Read(1, Some(10))]),
        ];
        assert_eq!(anomalies(&ops, Consistency::ReadCommitted), ["G1c"]);
        assert_eq!(anomalies(&ops, Consistency::ReadUncommitted), [""; 0]);
    }

    #[test]
    fn a_lost_update_is_found_from_snapshot_isolation_on() {
        let ops = [
            txn(1, 0, 1, &[Write(1, 10)]),
            txn(2, 5, 9, &[Read(1, Some(10)), Write(1, 11)]),
            txn(3, 5, 9, &[Read(1, Some(10)), Write(1, 12)]),
        ];
        assert_eq!(anomalies(&ops, Consistency::ReadCommitted), [""; 0]);
        assert_eq!(anomalies(&ops, Consistency::SnapshotIsolation), ["lost-update"]);
        assert_eq!(anomalies(&ops, Consistency::Serializable), ["G2-item", "lost-update"]);
    }

    #[test]
    fn a_torn_view_and_a_stale_read_are_found() {
        let torn = [
            txn(1, 0, 9, &[Write(1, 10), Write(2, 20)]),
            txn(2, 0, 9, &[Read(1, Some(10)), Read(2, None)]),
        ];
        assert_eq!(anomalies(&torn, Consistency::SnapshotIsolation), ["G-single"]);
        let stale = [txn(1, 0, 1, &[Write(1, 10)]), txn(2, 5, 6, &[Read(1, None)])];
        assert_eq!(anomalies(&stale, Consistency::Serializable), [""; 0]);
        assert_eq!(anomalies(&stale, Consistency::StrictSerializable), ["G-single-realtime"]);
    }

    #[test]
    fn blind_writes_hide_no_stale_read_and_no_read_that_changes() {
        let then = |second_from_ms, reads: &[Micro], bar| {
            let writes =
                [txn(1, 0, 1, &[Write(1, 10)]), txn(2, second_from_ms, 3, &[Write(1, 11)])];
            anomalies(&[&writes[..], &[txn(3, 5, 6, reads)]].concat(), bar)
        };
        let (stale, both) = ([Read(1, Some(10))], [Read(1, Some(10)), Read(1, Some(11))]);
        assert_eq!(then(2, &stale, Consistency::StrictSerializable), ["G-single-realtime"]);
        assert_eq!(then(1, &stale, Consistency::StrictSerializable), [""; 0]);
        assert_eq!(then(2, &stale, Consistency::Serializable), [""; 0]);
        assert_eq!(then(2, &both, Consistency::SnapshotIsolation), ["internal"]);
        assert_eq!(then(2, &both, Consistency::ReadCommitted), [""; 0]);
    }

    #[test]
    fn a_transaction_in_doubt_leaves_all_its_writes_or_none() {
        let doubtful = unknown(1, vec![Write(1, 10), Write(2, 20)], 0);
        let ops = [doubtful, txn(2, 5, 6, &[Read(1, Some(10)), Read(2, None)])];
        assert_eq!(anomalies(&ops, Consistency::SnapshotIsolation), ["G-single"]);
    }
}

//! The judge of transactions that append to lists and read them.
//!
//! A list shows the order of its writes, so it reveals nearly all violations of isolation. Looked for, besides the cycles of
//! [`dependencies`](crate::judge::dependencies):
//! - `invented`: a read shows an element that no transaction appended to that key;
//! - `repeated`: a read shows an element twice;
//! - `incompatible-order`: two reads of a key, neither of which begins the other, or a read that lacks or reorders the
//!   earlier appends of a transaction that it shows;
//! - `internal`: a transaction doesn't read what it has itself appended at the list's end;
//! - `future-read`: a transaction reads what it appends only later;
//! - `lost-update` (from snapshot isolation on): two transactions read the same list, and both append to it;
//! - `G1a` (from read committed on): a read shows what a refused transaction appended;
//! - `G1b` (from read committed on): a read ends in the middle of what another transaction appended.
//!
//! A lost append and a stale read show as cycles: `G-single` or `G2-item`, with `-realtime` if only
//! the clock tells. A transaction in doubt counts once something it wrote is read.
//!
//! Omitted: orders of one client's transactions other than by real time; reads of predicates, of which there are none.

use std::collections::{HashMap, HashSet};
use std::fmt;

use quorate_core::{SortedMap, SortedSet};

use crate::judge::dependencies::{Dependencies, Why};
use crate::judge::findings::listed;
use crate::judge::transaction::{
    Write, committed, described, judge_updates, note, pictured, writes,
};
use crate::judge::{Consistency, Findings, Op};

/// How many elements of a list are shown.
const SHOWN_MAX: usize = 5;

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Micro {
    /// Put an element, which no other transaction appends, at the end.
    Append(u64, u64),
    /// What is there? In a request nothing; in an answer the list.
    Read(u64, Vec<u64>),
}

impl fmt::Display for Micro {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Micro::Append(key, element) => write!(f, "append {key} {element}"),
            // A list is told from another by its end.
            Micro::Read(key, list) if list.len() > SHOWN_MAX => {
                let end = &list[list.len() - SHOWN_MAX..];
                write!(f, "read {key} {} elements up to {end:?}", list.len())
            }
            Micro::Read(key, list) => write!(f, "read {key} {list:?}"),
        }
    }
}

/// One transaction; the answer has its reads filled in.
pub type ListOp = Op<Vec<Micro>, Vec<Micro>>;

/// One read of one key.
#[derive(Clone, Copy)]
struct Reading<'h> {
    reader: usize,
    list: &'h [u64],
    /// Whether the transaction appends to the key only after this read.
    is_update: bool,
}

/// What is known of one key.
#[derive(Default)]
struct Key<'h> {
    reads: Vec<Reading<'h>>,
    /// The committed appends: the transaction, and the element.
    appends: Vec<(usize, u64)>,
}

struct Judge<'h> {
    ops: &'h [ListOp],
    bar: Consistency,
    writes: HashMap<(u64, u64), Write>,
    graph: Dependencies,
    found: Findings,
}

/// What is wrong with the history, for a database that promises `bar`.
pub fn judge(ops: &[ListOp], bar: Consistency) -> Findings {
    let writes = writes(ops, |micro| match micro {
        Micro::Append(key, element) => Some((*key, *element)),
        Micro::Read(..) => None,
    });
    let graph = Dependencies::new(ops.len());
    let mut judge = Judge { ops, bar, writes, graph, found: Findings::default() };
    let mut keys = SortedMap::new();
    for index in 0..ops.len() {
        judge.transaction(index, &mut keys);
    }
    judge.appends(&mut keys);
    for (key, known) in keys {
        judge.key(key, &known);
    }
    let Judge { graph, mut found, writes, .. } = judge;
    drop(writes);
    graph.judge(ops, bar, &mut found);
    found
}

impl<'h> Key<'h> {
    fn longest(&self) -> Option<&Reading<'h>> {
        self.reads.iter().rev().max_by_key(|read| read.list.len())
    }
}

impl<'h> Judge<'h> {
    /// Checks one transaction against itself, and sorts its reads by key.
    fn transaction(&mut self, index: usize, keys: &mut SortedMap<u64, Key<'h>>) {
        let op = &self.ops[index];
        let Some(micros) = op.answer() else { return };
        let mut all: SortedMap<u64, Vec<u64>> = SortedMap::new();
        for micro in micros {
            if let Micro::Append(key, element) = micro {
                all.entry(*key).or_default().push(*element);
            }
        }
        let mut done: SortedMap<u64, usize> = SortedMap::new();
        for micro in micros {
            match micro {
                Micro::Append(key, _) => *done.entry(*key).or_default() += 1,
                Micro::Read(key, list) => {
                    let own = all.get(key).map_or(&[][..], Vec::as_slice);
                    let (before, after) = own.split_at(done.get(key).copied().unwrap_or(0));
                    if !list.ends_with(before) {
                        let what = format!("doesn't read its own appends to key {key}");
                        self.wrong("internal", index, &what, None);
                    }
                    if let Some(element) = after.first().filter(|it| list.contains(it)) {
                        let what = format!("reads {element} in key {key} before it appends it");
                        self.wrong("future-read", index, &what, None);
                    }
                    let is_update = before.is_empty() && !after.is_empty();
                    let reading = Reading { reader: index, list, is_update };
                    keys.entry(*key).or_default().reads.push(reading);
                }
            }
        }
    }

    /// Sorts the appends of the committed transactions by key. Those to a key that was never read tell nothing.
    fn appends(&self, keys: &mut SortedMap<u64, Key<'h>>) {
        let seen = keys.iter().flat_map(|(key, known)| {
            let longest = known.longest().map_or(&[][..], |read| read.list);
            longest.iter().map(move |element| (*key, *element))
        });
        let seen_writers = seen.filter_map(|write| Some(self.writes.get(&write)?.writer));
        let committed = committed(self.ops, seen_writers, self.bar);
        for (index, op) in self.ops.iter().enumerate().filter(|(index, _)| committed[*index]) {
            for micro in &op.request {
                if let Micro::Append(key, element) = micro
                    && let Some(known) = keys.get_mut(key)
                {
                    known.appends.push((index, *element));
                }
            }
        }
    }

    /// The longest read of a key gives the order of its versions. Every other read has to be the beginning of it.
    fn key(&mut self, key: u64, known: &Key<'_>) {
        let Some(longest) = known.longest() else { return };
        self.elements(key, longest);
        let writer = |element: &u64| Some(self.writes.get(&(key, *element))?.writer);
        let writers: Vec<Option<usize>> = longest.list.iter().map(writer).collect();
        for two in writers.windows(2) {
            if let [Some(one), Some(other)] = two {
                self.graph.add(*one, *other, Why::WriteWrite, key);
            }
        }
        let mut updaters: SortedMap<usize, SortedSet<usize>> = SortedMap::new();
        let mut read_all = Vec::new();
        for read in &known.reads {
            self.end_of(key, read);
            if !longest.list.starts_with(read.list) {
                self.incompatible(key, read, longest);
                continue;
            }
            let length = read.list.len();
            if let Some(writer) = length.checked_sub(1).and_then(|last| writers[last]) {
                self.graph.add(writer, read.reader, Why::WriteRead, key);
            }
            match writers.get(length) {
                Some(Some(next)) => self.graph.add(read.reader, *next, Why::ReadWrite, key),
                Some(None) => {}
                None => read_all.push(read.reader),
            }
            if read.is_update && self.bar >= Consistency::SnapshotIsolation {
                updaters.entry(length).or_default().insert(read.reader);
            }
        }
        for updaters in updaters.into_values() {
            judge_updates(self.ops, key, &Vec::from_iter(updaters), &mut self.found);
        }
        // A committed append that no read shows comes after all that was read. A transaction that has read less comes
        // before one that is in the list, and so before this one too.
        let seen: HashSet<&u64> = longest.list.iter().collect();
        let unread = known.appends.iter().filter(|(_, element)| !seen.contains(element));
        let unread: Vec<usize> = unread.map(|(writer, _)| *writer).collect();
        if let Some(Some(last)) = writers.last() {
            unread.iter().for_each(|next| self.graph.add(*last, *next, Why::WriteWrite, key));
        }
        self.graph.add_overwrites(&read_all, &unread, key);
    }

    /// Checks that each element of a read was appended, once, by a transaction that may have committed.
    fn elements(&mut self, key: u64, read: &Reading<'_>) {
        let mut seen = SortedSet::new();
        let repeated: Vec<_> = read.list.iter().filter(|element| !seen.insert(**element)).collect();
        if repeated.is_empty() {
            self.order_within_writers(key, read);
        } else {
            let what = format!("has twice in key {key}: {}", listed(repeated));
            self.wrong("repeated", read.reader, &what, None);
        }
        for element in seen {
            match self.writes.get(&(key, element)).map(|write| write.writer) {
                None => {
                    let what =
                        format!("reads {element} in key {key}, which no transaction appended");
                    self.wrong("invented", read.reader, &what, None);
                }
                Some(writer)
                    if !self.ops[writer].is_possible()
                        && self.bar >= Consistency::ReadCommitted =>
                {
                    self.wrong("G1a", read.reader, &format!("reads {element} of"), Some(writer));
                }
                Some(_) => {}
            }
        }
    }

    /// The graph has no edge from a transaction to itself, so it does not see the order of one transaction's appends.
    fn order_within_writers(&mut self, key: u64, read: &Reading<'_>) {
        let mut counts: HashMap<usize, u32> = HashMap::new();
        for element in read.list {
            let Some(&Write { writer, place, .. }) = self.writes.get(&(key, *element)) else {
                continue;
            };
            let count = counts.entry(writer).or_default();
            if place != *count {
                let what =
                    format!("reads {element} in key {key}, but not after the earlier appends of");
                return self.wrong("incompatible-order", read.reader, &what, Some(writer));
            }
            *count += 1;
        }
    }

    fn end_of(&mut self, key: u64, read: &Reading<'_>) {
        let Some(last) = read.list.last() else { return };
        let Some(&Write { writer, is_last, .. }) = self.writes.get(&(key, *last)) else { return };
        if !is_last && writer != read.reader && self.bar >= Consistency::ReadCommitted {
            let what = format!("reads key {key} up to {last}, in the middle of");
            self.wrong("G1b", read.reader, &what, Some(writer));
        }
    }

    fn incompatible(&mut self, key: u64, read: &Reading<'_>, longest: &Reading<'_>) {
        self.elements(key, read);
        let same = read.list.iter().zip(longest.list).take_while(|(one, other)| one == other);
        let at = same.count();
        let (one, other) = (&self.ops[read.reader], &self.ops[longest.reader]);
        let what = format!(
            "of key {key} neither list begins the other: at {at} is {} in {}, and {} in {}",
            read.list[at],
            described(one),
            longest.list[at],
            described(other)
        );
        self.found.shown("incompatible-order", what, pictured(&[one, other]));
    }

    fn wrong(&mut self, anomaly: &'static str, subject: usize, what: &str, object: Option<usize>) {
        let (subject, object) = (&self.ops[subject], object.map(|it| &self.ops[it]));
        note(&mut self.found, anomaly, subject, what, object);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::histories::{answered, refused, unknown};

    use Micro::{Append, Read};

    fn asked(answer: &[Micro]) -> Vec<Micro> {
        let ask = |micro: &Micro| match micro {
            Read(key, _) => Read(*key, Vec::new()),
            append => append.clone(),
        };
        answer.iter().map(ask).collect()
    }

    fn txn(number: u16, from_ms: u64, to_ms: u64, micros: &[Micro]) -> ListOp {
        answered(number, asked(micros), micros.to_vec(), from_ms, to_ms)
    }

    fn anomalies(ops: &[ListOp]) -> Vec<&'static str> {
        judge(ops, Consistency::StrictSerializable).anomalies()
    }

    fn read(key: u64, list: &[u64]) -> Micro {
        Read(key, list.to_vec())
    }

    #[test]
    fn a_serial_history_holds_with_doubtful_appends_seen_or_not() {
        let ops = [
            txn(1, 0, 1, &[read(1, &[]), Append(1, 10), read(1, &[10])]),
            unknown(2, vec![Append(1, 11), Append(1, 12)], 2),
            unknown(3, vec![Append(1, 13)], 2),
            refused(4, vec![Append(1, 14)], 2),
            txn(1, 5, 6, &[Append(2, 20), read(1, &[10])]),
            txn(2, 7, 8, &[read(1, &[10, 11, 12]), read(2, &[20])]),
        ];
        assert_eq!(judge(&ops, Consistency::StrictSerializable), Findings::default());
    }

    #[test]
    fn what_a_single_read_can_show_is_found() {
        let appended = txn(1, 0, 1, &[Append(1, 10), Append(1, 11)]);
        let rolled_back = refused(2, vec![Append(1, 12)], 0);
        for (list, name) in [
            (&[10, 11, 99][..], "invented"),
            (&[10, 11, 10], "repeated"),
            (&[10, 11, 12], "G1a"),
            (&[10], "G1b"),
        ] {
            let ops = [appended.clone(), rolled_back.clone(), txn(3, 5, 6, &[read(1, list)])];
            assert!(anomalies(&ops).contains(&name), "{list:?}: {:?}", anomalies(&ops));
        }
        let own = txn(1, 0, 1, &[Append(1, 10), read(1, &[])]);
        assert!(anomalies(&[own]).contains(&"internal"));
        assert_eq!(anomalies(&[txn(1, 0, 1, &[read(1, &[10]), Append(1, 10)])]), ["future-read"]);
    }

    #[test]
    fn read_uncommitted_lets_dirty_reads_pass() {
        let ops = [
            refused(2, vec![Append(1, 12)], 0),
            txn(1, 0, 1, &[Append(1, 10), Append(1, 11)]),
            txn(3, 0, 1, &[read(1, &[12, 10])]),
        ];
        assert_eq!(judge(&ops, Consistency::ReadUncommitted), Findings::default());
        assert_eq!(judge(&ops, Consistency::ReadCommitted).anomalies(), ["G1a", "G1b"]);
    }

    #[test]
    fn two_reads_that_disagree_about_the_order_are_found() {
        let ops = [
            txn(1, 0, 9, &[Append(1, 10)]),
            txn(2, 0, 9, &[Append(1, 11)]),
            txn(3, 0, 9, &[read(1, &[10])]),
            txn(4, 0, 9, &[read(1, &[11, 10])]),
        ];
        assert_eq!(anomalies(&ops), ["incompatible-order"]);
    }

    #[test]
    fn writes_and_reads_in_a_circle_are_found() {
        let order = txn(3, 0, 9, &[read(1, &[10, 11]), read(2, &[21, 20])]);
        let g0 = [
            txn(1, 0, 9, &[Append(1, 10), Append(2, 20)]),
            txn(2, 0, 9, &[Append(1, 11), Append(2, 21)]),
            order,
        ];
        assert!(anomalies(&g0).contains(&"G0"), "{:?}", anomalies(&g0));
        let g1c = [
            txn(1, 0, 9, &[Append(1, 10), read(2, &[20])]),
            txn(2, 0, 9, &[Append(2, 20), read(1, &[10])]),
        ];
        assert_eq!(anomalies(&g1c), ["G1c"]);
    }

    #[test]
    fn a_lost_update_a_torn_view_and_a_write_skew_are_found() {
        let lost_update = [
            txn(1, 0, 9, &[read(1, &[]), Append(1, 10)]),
            txn(2, 0, 9, &[read(1, &[]), Append(1, 11)]),
            txn(3, 0, 9, &[read(1, &[10, 11])]),
        ];
        assert_eq!(anomalies(&lost_update), ["G-single", "lost-update"]);
        let unread = judge(&lost_update[..2], Consistency::SnapshotIsolation);
        assert_eq!(unread.anomalies(), ["lost-update"]);
        assert_eq!(judge(&lost_update, Consistency::ReadCommitted), Findings::default());
        let torn = [
            txn(1, 0, 9, &[Append(1, 10), Append(2, 20)]),
            txn(2, 0, 9, &[read(1, &[10]), read(2, &[])]),
            txn(3, 0, 9, &[read(2, &[20])]),
        ];
        assert_eq!(anomalies(&torn), ["G-single"]);
        let skew = [
            txn(1, 0, 9, &[read(1, &[]), Append(2, 20)]),
            txn(2, 0, 9, &[read(2, &[]), Append(1, 10)]),
            txn(3, 0, 9, &[read(1, &[10]), read(2, &[20])]),
        ];
        assert_eq!(anomalies(&skew), ["G2-item"]);
        assert_eq!(judge(&skew, Consistency::SnapshotIsolation), Findings::default());
    }

    #[test]
    fn a_stale_read_and_an_acknowledged_append_that_is_gone_are_found_by_the_clock() {
        let stale = [
            txn(1, 0, 1, &[Append(1, 10)]),
            txn(2, 5, 6, &[read(1, &[])]),
            txn(2, 7, 8, &[read(1, &[10])]),
        ];
        assert_eq!(anomalies(&stale), ["G-single-realtime"]);
        assert_eq!(judge(&stale, Consistency::Serializable), Findings::default());
        let gone = [
            txn(1, 0, 1, &[Append(1, 10)]),
            txn(1, 2, 3, &[Append(1, 11)]),
            txn(2, 5, 6, &[read(1, &[10])]),
        ];
        assert_eq!(anomalies(&gone), ["G-single-realtime"]);
    }

    #[test]
    fn the_appends_of_one_transaction_come_whole_and_in_order() {
        let then = |appends: &[Micro], reads: &[Micro]| {
            let third = txn(2, 0, 9, &[Append(1, 30)]);
            anomalies(&[unknown(1, appends.to_vec(), 0), third, txn(3, 0, 9, reads)])
        };
        let (one_key, two_keys) = ([Append(1, 10), Append(1, 11)], [Append(1, 10), Append(2, 20)]);
        assert_eq!(then(&one_key, &[read(1, &[10, 11, 30])]), [""; 0]);
        assert_eq!(then(&one_key, &[read(1, &[11, 10, 30])]), ["incompatible-order"]);
        assert!(then(&one_key, &[read(1, &[10, 30])]).contains(&"G0"));
        assert_eq!(then(&two_keys, &[read(1, &[]), read(2, &[])]), [""; 0]);
        assert_eq!(then(&two_keys, &[read(1, &[10]), read(2, &[])]), ["G-single"]);
    }
}

//! The judge of sequential consistency, for registers: one order of all operations explains the answers, and keeps the order
//! of each client's operations. Unlike a linearization, it need not follow real time.
//!
//! Source: Lamport, "How to make a multiprocessor computer that correctly executes multiprocess programs", 1979.
//! Looked for: `not-sequential`. Each client's operations must stand in the order in which it asked.
//! Cost: the question is NP-complete, and keys cannot be checked one by one. So the judge first derives what every such order
//! must keep, where most violations show as a cycle. Then it searches the orders that remain.

use std::collections::{HashMap, HashSet};

use quorate_core::SortedMap;

use crate::judge::findings::LISTED_MAX;
use crate::judge::lin_kv::{self, KvOp, LIMITS, in_words, observed, written};
use crate::judge::precedence::{NUMBERS_PER_POSITION, Precedence, too_hard};
use crate::judge::{Bar, Findings, Picture};
use crate::register::{Register, RegisterInput, RegisterOutput};
use crate::{Limits, Model, Transition};

const ANOMALY: &str = "not-sequential";

/// All that the rest of an order depends on.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Position {
    /// How many operations of each lane are placed.
    placed: Vec<usize>,
    /// The last write to each key.
    last_writes: SortedMap<u64, usize>,
}

/// One placed operation, with what is needed to take it back.
struct Placed {
    op: usize,
    lane: usize,
    /// Its rank among the choices at its position.
    choice: usize,
    last_write: Option<usize>,
}

/// A depth-first search for an order. Operations are named by their index in the history.
struct Search<'h> {
    ops: &'h [KvOp],
    graph: &'h Precedence<'h>,
    /// A lane is the answered operations of a client, or one unanswered write, which an order may leave out.
    lanes: Vec<Vec<usize>>,
    /// The reads that certainly show each write.
    readers: Vec<Vec<usize>>,
    is_placed: Vec<bool>,
    position: Position,
    order: Vec<Placed>,
}

/// What is wrong with the history.
pub fn judge(ops: &[KvOp]) -> Findings {
    judge_within(ops, &LIMITS)
}

/// As [`judge`], with other limits.
pub fn judge_within(ops: &[KvOp], limits: &Limits<'_>) -> Findings {
    // A linearization is such an order too, and is much easier to find.
    let brief = Limits { steps_max: limits.steps_max.min(100 * ops.len() as u64), ..*limits };
    if times_keep_client_order(ops) && lin_kv::judge_within(ops, &brief).is_valid() {
        return Findings::default();
    }
    check(ops, limits).err().unwrap_or_default()
}

impl<'h> Search<'h> {
    fn new(ops: &'h [KvOp], graph: &'h Precedence<'h>) -> Self {
        // An unanswered write matters only if a read shows its value, or if its key has a compare-and-set (`None`).
        let mut wanted: HashSet<(u64, Option<u64>)> = HashSet::new();
        wanted.extend(ops.iter().filter_map(|op| match observed(op) {
            (RegisterInput::CompareAndSwap { .. }, _) => Some((op.request.0, None)),
            (_, Some(RegisterOutput::Value(Some(value)))) => Some((op.request.0, Some(value))),
            _ => None,
        }));
        let mut lanes: Vec<Vec<usize>> = Vec::new();
        let mut lane_of: HashMap<u64, usize> = HashMap::new();
        for (index, op) in ops.iter().enumerate() {
            let is_wanted = |value| wanted.contains(&(op.request.0, value));
            if op.answer().is_some() {
                let lane = *lane_of.entry(op.client.0).or_insert(lanes.len());
                if lane == lanes.len() {
                    lanes.push(Vec::new());
                }
                lanes[lane].push(index);
            } else if written(op).is_some() && (is_wanted(written(op)) || is_wanted(None)) {
                lanes.push(vec![index]);
            }
        }
        let mut readers = vec![Vec::new(); ops.len()];
        for read in &graph.reads {
            if let Some(source) = read.source {
                readers[source].push(read.index);
            }
        }
        let position = Position { placed: vec![0; lanes.len()], last_writes: SortedMap::new() };
        let is_placed = vec![false; ops.len()];
        Search { ops, graph, lanes, readers, is_placed, position, order: Vec::new() }
    }

    fn run(&mut self, limits: &Limits<'_>) -> Result<(), Findings> {
        let mut dead_ends: HashSet<Position> = HashSet::new();
        let (mut longest, mut verdict) = (None, Findings::default());
        let (mut choice, mut positions) = (0, 0_u64);
        for _ in 0..limits.steps_max {
            if self.heads().all(|(op, _)| self.ops[op].answer().is_none()) {
                return Ok(());
            }
            if positions > limits.positions_max || !(limits.go_on)() {
                break;
            }
            if !dead_ends.contains(&self.position) {
                if let Some(&(op, lane)) = self.choices().get(choice) {
                    self.place(op, lane, choice);
                    choice = 0;
                    continue;
                }
                let numbers = self.lanes.len() + 4 * self.position.last_writes.len();
                positions += 2 + (numbers / NUMBERS_PER_POSITION) as u64;
                dead_ends.insert(self.position.clone());
                if longest < Some(self.order.len()) {
                    (longest, verdict) = (Some(self.order.len()), self.violation());
                }
            }
            let Some(last) = self.order.pop() else { return Err(verdict) };
            self.take_back(&last);
            choice = last.choice + 1;
        }
        Err(too_hard())
    }

    /// The next operation of each lane, with the lane.
    fn heads(&self) -> impl Iterator<Item = (usize, usize)> {
        let lanes = self.lanes.iter().zip(&self.position.placed).enumerate();
        lanes.filter_map(|(lane, (ops, placed))| ops.get(*placed).map(|op| (*op, lane)))
    }

    /// The heads that are worth placing next, the oldest first.
    fn choices(&self) -> Vec<(usize, usize)> {
        let mut choices = Vec::new();
        for (index, lane) in self.heads() {
            let op = &self.ops[index];
            let last_write = self.position.last_writes.get(&op.request.0).copied();
            let held = last_write.and_then(|it| written(&self.ops[it]));
            let (input, output) = observed(op);
            // An unanswered compare-and-set that does not match might as well be left out.
            let is_swap = matches!(input, RegisterInput::CompareAndSwap { .. });
            let output = output.or(is_swap.then_some(RegisterOutput::Swapped(true)));
            if self.graph.predecessors(index).any(|it| !self.is_placed[it])
                || Register.step(&held, &input, output.as_ref()) == Transition::Impossible
            {
                continue;
            }
            // A read changes nothing, so no order is lost by placing it as early as possible.
            if written(op).is_none() {
                return vec![(index, lane)];
            }
            if last_write.is_none_or(|it| self.readers[it].iter().all(|read| self.is_placed[*read]))
            {
                choices.push((index, lane));
            }
        }
        choices.sort_unstable();
        choices
    }

    fn place(&mut self, op: usize, lane: usize, choice: usize) {
        let key = self.ops[op].request.0;
        let last_write = self.position.last_writes.get(&key).copied();
        if written(&self.ops[op]).is_some() {
            self.position.last_writes.insert(key, op);
        }
        self.position.placed[lane] += 1;
        self.is_placed[op] = true;
        self.order.push(Placed { op, lane, choice, last_write });
    }

    fn take_back(&mut self, last: &Placed) {
        let key = self.ops[last.op].request.0;
        match last.last_write {
            Some(write) => self.position.last_writes.insert(key, write),
            None => self.position.last_writes.remove(&key),
        };
        self.position.placed[last.lane] -= 1;
        self.is_placed[last.op] = false;
    }

    /// The verdict, should the current dead end be the longest.
    fn violation(&self) -> Findings {
        let mut what = "no order explains the answers. The longest attempt ends like this, and each operation marked ✗ \
                        would make an answer wrong if it came next:\n".to_owned();
        let mut picture = Picture::default();
        let placed = self.order.iter().skip(self.order.len().saturating_sub(LISTED_MAX));
        let blocked = self.heads().map(|(op, _)| op).filter(|op| self.ops[*op].answer().is_some());
        for index in placed.map(|it| it.op).chain(blocked.take(LISTED_MAX)) {
            let (op, is_suspect) = (&self.ops[index], !self.is_placed[index]);
            let mark = if is_suspect { '✗' } else { ' ' };
            what += &format!("  {mark} {}, {}\n", op.place(), in_words(op));
            picture.bars.push(Bar { is_suspect, ..Bar::of(op, in_words(op)) });
        }
        let mut found = Findings::default();
        found.shown(ANOMALY, what, picture);
        found
    }
}

fn check(ops: &[KvOp], limits: &Limits<'_>) -> Result<(), Findings> {
    let mut graph = Precedence::causal(ops, limits, ANOMALY)?;
    while graph.order_writes(None)? || graph.order_reads()? {}
    Search::new(ops, &graph).run(limits)
}

/// Whether each operation was invoked after the answers to its client's earlier operations.
fn times_keep_client_order(ops: &[KvOp]) -> bool {
    let mut last: HashMap<u64, usize> = HashMap::new();
    ops.iter().enumerate().all(|(index, op)| {
        let answered_at = last.get(&op.client.0).and_then(|it| ops[*it].answered_at());
        if op.answer().is_some() {
            last.insert(op.client.0, index);
        }
        answered_at < Some(op.invoked)
    })
}

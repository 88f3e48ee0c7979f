//! Finds short cycles in the dependency graph.

use std::collections::{HashMap, VecDeque};

use super::Why;

/// How many edges the search for a shorter cycle may follow, beyond twice the graph's.
const SEARCH_EDGES_BASE: usize = 1_000_000;

/// An edge. One that leaves a junction has no reason of its own: it continues the edge that led there.
#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    from: u32,
    to: u32,
    why: Option<Why>,
    key: u64,
}

/// A step of a cycle: the transaction `from` comes before that of the next step.
#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) from: usize,
    pub(super) why: Why,
    pub(super) key: u64,
}

/// Edges by the vertex that they leave.
pub(super) struct Graph {
    transactions: usize,
    edges: Vec<Edge>,
    /// Where the edges of each vertex begin, and where the last end.
    starts: Vec<usize>,
}

impl Edge {
    pub(super) fn new(from: usize, to: usize, why: Option<Why>, key: u64) -> Self {
        let narrow = |vertex| u32::try_from(vertex).expect("a graph has fewer than 2³² vertices");
        Edge { from: narrow(from), to: narrow(to), why, key }
    }

    fn is_of(&self, kinds: &[Why]) -> bool {
        self.why.is_none_or(|why| kinds.contains(&why))
    }
}

impl Graph {
    pub(super) fn new(transactions: usize, vertices: usize, mut edges: Vec<Edge>) -> Self {
        edges.sort_unstable_by_key(|edge| (edge.from, edge.why, edge.to, edge.key));
        edges.dedup_by_key(|edge| (edge.from, edge.why, edge.to));
        let mut starts = vec![0; vertices + 1];
        edges.iter().for_each(|edge| starts[edge.from as usize + 1] += 1);
        (0..vertices).for_each(|vertex| starts[vertex + 1] += starts[vertex]);
        Graph { transactions, edges, starts }
    }

    /// Whether the edges of these kinds have a cycle.
    pub(super) fn has_cycle(&self, kinds: &[Why]) -> bool {
        let components = self.components(kinds);
        self.edges.iter().any(|edge| edge.is_of(kinds) && is_inside(edge, &components))
    }

    /// A short cycle of one step of the kind `through`, and any number of the kinds `over`.
    ///
    /// If `over` has `through`, the first search finds one, so `None` is certain. Otherwise the budget may have run out.
    pub(super) fn short_cycle(&self, through: Why, over: &[Why]) -> Option<Vec<Step>> {
        let components = self.components(&[over, &[through]].concat());
        let mut budget = SEARCH_EDGES_BASE + 2 * self.edges.len();
        let mut shortest: Option<Vec<Step>> = None;
        for first in &self.edges {
            let steps_max = shortest.as_ref().map_or(usize::MAX, |cycle| cycle.len() - 1);
            if budget == 0 || steps_max < 2 {
                break;
            }
            if first.why == Some(through) && is_inside(first, &components) {
                shortest =
                    self.close(first, over, &components, steps_max, &mut budget).or(shortest);
            }
        }
        shortest
    }

    /// A cycle of these kinds that has overwrites, but no two in a row.
    ///
    /// Each vertex gets a twin, which overwrites lead to and none leaves. Cycles of that graph are those that are wanted.
    pub(super) fn cycle_with_overwrites_apart(&self, kinds: &[Why]) -> Option<Vec<Step>> {
        let mut edges = Vec::new();
        for edge in self.edges.iter().filter(|edge| edge.is_of(kinds)) {
            let sides: &[(usize, usize)] = match edge.why {
                Some(Why::ReadWrite) => &[(0, 1)],
                Some(_) => &[(0, 0), (1, 0)],
                None => &[(0, 0), (1, 1)],
            };
            let (from, to) = (2 * edge.from as usize, 2 * edge.to as usize);
            edges.extend(
                sides.iter().map(|it| Edge::new(from + it.0, to + it.1, edge.why, edge.key)),
            );
        }
        let twins = Graph::new(2 * self.transactions, 2 * self.vertices(), edges);
        let cycle = twins.short_cycle(Why::ReadWrite, kinds)?;
        Some(cycle.into_iter().map(|step| Step { from: step.from / 2, ..step }).collect())
    }

    fn vertices(&self) -> usize {
        self.starts.len() - 1
    }

    fn after(&self, vertex: u32) -> &[Edge] {
        &self.edges[self.starts[vertex as usize]..self.starts[vertex as usize + 1]]
    }

    /// The shortest cycle that begins with `first` and has at most `steps_max` steps. Leaving a junction is no step.
    fn close(
        &self,
        first: &Edge,
        over: &[Why],
        components: &[u32],
        steps_max: usize,
        budget: &mut usize,
    ) -> Option<Vec<Step>> {
        let mut came: HashMap<u32, &Edge> = HashMap::new();
        let mut open = VecDeque::from([(first, 1)]);
        while !came.contains_key(&first.from) {
            let (edge, steps) = open.pop_front().filter(|(_, steps)| *steps <= steps_max)?;
            if came.contains_key(&edge.to) {
                continue;
            }
            came.insert(edge.to, edge);
            *budget = budget.saturating_sub(self.after(edge.to).len());
            for next in self.after(edge.to) {
                match next.why {
                    _ if !next.is_of(over) || !is_inside(next, components) => {}
                    None => open.push_front((next, steps)),
                    Some(_) => open.push_back((next, steps + 1)),
                }
            }
        }
        let (mut cycle, mut here) = (Vec::new(), first.from);
        while cycle.is_empty() || here != first.from {
            let Edge { from, why, key, .. } = *came[&here];
            cycle.extend(why.map(|why| Step { from: from as usize, why, key }));
            here = from;
        }
        cycle.reverse();
        Some(cycle)
    }

    /// For each vertex the number of its strongly connected component (Tarjan, 1972, without recursion: a chain of
    /// dependencies is as long as the run).
    fn components(&self, kinds: &[Why]) -> Vec<u32> {
        const NONE: u32 = u32::MAX;
        let count = self.vertices();
        let (mut order, mut low, mut component) =
            (vec![NONE; count], vec![0; count], vec![NONE; count]);
        let (mut next_order, mut next_component) = (0, 0);
        let (mut stack, mut calls) = (Vec::new(), Vec::new());
        for root in 0..count {
            if order[root] == NONE {
                calls.push((root, 0));
            }
            while let Some((here, child)) = calls.pop() {
                if child == 0 {
                    (order[here], low[here]) = (next_order, next_order);
                    next_order += 1;
                    stack.push(here);
                }
                if let Some(edge) = self.after(here as u32).get(child) {
                    calls.push((here, child + 1));
                    let next = edge.to as usize;
                    if edge.is_of(kinds) && order[next] == NONE {
                        calls.push((next, 0));
                    } else if edge.is_of(kinds) && component[next] == NONE {
                        low[here] = low[here].min(order[next]);
                    }
                    continue;
                }
                if low[here] == order[here] {
                    while let Some(member) = stack.pop() {
                        component[member] = next_component;
                        if member == here {
                            break;
                        }
                    }
                    next_component += 1;
                }
                if let Some((caller, _)) = calls.last() {
                    low[*caller] = low[*caller].min(low[here]);
                }
            }
        }
        component
    }
}

fn is_inside(edge: &Edge, components: &[u32]) -> bool {
    components[edge.from as usize] == components[edge.to as usize]
}

//! Sums over shards, for each data model and member.

use quorate_core::SortedMap;

/// A sum for each data model and member. Members are named by their positions.
pub(super) struct ModelSums {
    members: usize,
    sums: SortedMap<u8, Vec<i128>>,
}

impl ModelSums {
    pub(super) fn new(members: usize) -> Self {
        ModelSums { members, sums: SortedMap::new() }
    }

    pub(super) fn at(&self, model: u8, member: usize) -> i128 {
        self.sums.get(&model).map_or(0, |sums| sums[member])
    }

    pub(super) fn add(&mut self, model: u8, member: usize, amount: i128) {
        self.sums.entry(model).or_insert_with(|| vec![0; self.members])[member] += amount;
    }
}

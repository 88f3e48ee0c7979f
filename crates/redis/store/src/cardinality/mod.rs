//! Commands on HyperLogLogs: strings that estimate how many different elements were added. `sketch.rs` has the algorithm.

pub(crate) mod sketch;

use bytes::Bytes;

use crate::extended::Family;

/// A command on HyperLogLogs. A key without a value counts as one to which nothing was added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cardinality {
    /// Adds elements. Answers 1 if the value is new or has changed, and else 0.
    Add {
        /// Its key.
        key: Bytes,
        /// The elements.
        elements: Vec<Bytes>,
    },
    /// Estimates how many different elements were added to any of them.
    Count {
        /// Their keys.
        keys: Vec<Bytes>,
    },
    /// Adds to one all that was added to others.
    Merge {
        /// The key that is changed.
        to: Bytes,
        /// The keys that are read.
        from: Vec<Bytes>,
    },
}

impl Family for Cardinality {
    fn is_read(&self) -> bool {
        matches!(self, Cardinality::Count { .. })
    }

    fn gives_values(&self) -> bool {
        false
    }

    fn takes_room(&self) -> bool {
        !self.is_read()
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Cardinality::Add { key, .. } => visit(key),
            Cardinality::Count { keys } => keys.iter().for_each(visit),
            Cardinality::Merge { to, from } => {
                visit(to);
                from.iter().for_each(visit);
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Cardinality::Add { elements, .. } => elements.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }
}

//! A memory budget for requests that have not arrived whole.
//!
//! A request is in memory as soon as its first bytes are. A client that begins many requests and ends none would fill a
//! node's memory: a connection may have thousands of requests under way, each as long as a request can be. So all
//! unfinished requests of a node share one [`MemoryBudget`]. A request that does not fit is refused, with the same error as
//! when there are too many requests. A request that arrives in one piece needs none of the budget.
//!
//! *Omitted.* A limit in time: a request that never ends keeps its reservation until the connection ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_root::error::Error;

/// The budget of one node.
#[derive(Debug)]
pub struct MemoryBudget {
    taken: AtomicUsize,
    bytes: usize,
}

impl MemoryBudget {
    /// A budget of so many bytes.
    pub fn new(bytes: usize) -> Self {
        MemoryBudget { taken: AtomicUsize::new(0), bytes }
    }

    /// A reservation of no bytes yet.
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }
}

/// The bytes that one unfinished request takes. They are given back when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<MemoryBudget>,
    bytes: usize,
}

impl Reservation {
    /// Reserves so many bytes in all; it never shrinks here.
    ///
    /// # Errors
    /// `TooManyRequests` if they do not fit into the budget.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        let more = bytes.saturating_sub(self.bytes);
        let taken = self.budget.taken.fetch_add(more, Ordering::Relaxed) + more;
        self.bytes += more;
        if taken > self.budget.bytes && more > 0 {
            return Err(Error::TooManyRequests);
        }
        Ok(())
    }

    /// Gives back what is reserved beyond so many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        let less = self.bytes.saturating_sub(bytes);
        self.budget.taken.fetch_sub(less, Ordering::Relaxed);
        self.bytes -= less;
    }

    /// Gives all bytes back: the request is whole.
    pub fn clear(&mut self) {
        self.shrink_to(0);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_refused_and_what_is_given_back_can_be_had_again() {
        let budget = Arc::new(MemoryBudget::new(100));
        let (mut one, mut other) = (budget.reservation(), budget.reservation());
        one.grow_to(40).expect("there is room");
        one.grow_to(60).expect("there is room for 20 more");
        one.grow_to(50).expect("it has that");
        other.grow_to(41).expect_err("there is room for 40");
        drop(other);
        let mut other = budget.reservation();
        other.grow_to(40).expect("there is room for 40");
        one.clear();
        drop(other);
        assert_eq!(budget.taken.load(Ordering::Relaxed), 0);
    }
}

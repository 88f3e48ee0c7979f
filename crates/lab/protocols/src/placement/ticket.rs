//! Tickets: the names by which a node matches answers to its questions.
//!
//! An answer may arrive after the node has crashed and asked something else. So a ticket counts the node's starts too.

use std::fmt;

/// The name of a question. A node that has its number of starts on disk before it asks never uses one twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket {
    /// How often the node has started.
    pub starts: u64,
    /// How many tickets it has drawn since.
    pub count: u64,
}

impl Ticket {
    /// The counter of a node that has started so often and asked nothing.
    pub fn at_start(starts: u64) -> Self {
        Ticket { starts, count: 0 }
    }

    /// Counts on, and returns the new ticket.
    pub fn draw(&mut self) -> Ticket {
        self.count += 1;
        *self
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}.{}", self.starts, self.count)
    }
}

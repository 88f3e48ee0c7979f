//! One memory budget for the memtables of many engines.
//!
//! Only an engine's owner may seal its memtable, since the owner knows when its batches may become durable. So each engine
//! reports its sizes when it is polled, and learns then whether it is among the largest, which have to be flushed.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use quorate_core::lock;

/// The memory that memtables may take together.
pub(super) struct Budget {
    bytes_max: u64,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    /// The size of each memtable that is written to, with the number of its account.
    active: BTreeSet<(u64, u64)>,
    active_bytes: u64,
    sealed_bytes: u64,
    accounts: u64,
}

/// What one engine takes of a budget, until this is dropped.
pub(super) struct Account {
    budget: Arc<Budget>,
    number: u64,
    active_bytes: u64,
    sealed_bytes: u64,
}

impl Budget {
    pub(super) fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Budget { bytes_max, usage: Mutex::default() })
    }

    pub(super) fn account(self: &Arc<Self>) -> Account {
        let mut usage = lock(&self.usage);
        usage.accounts += 1;
        Account { budget: self.clone(), number: usage.accounts, active_bytes: 0, sealed_bytes: 0 }
    }

    /// What all memtables take, as last reported.
    pub(super) fn used_bytes(&self) -> u64 {
        let usage = lock(&self.usage);
        usage.active_bytes + usage.sealed_bytes
    }

    /// Whether flushes must hurry: the budget is exceeded, or half of it waits for them.
    pub(super) fn is_tight(&self) -> bool {
        let usage = lock(&self.usage);
        usage.active_bytes.max(usage.sealed_bytes) + usage.sealed_bytes > self.bytes_max
    }
}

impl Account {
    /// Notes the size of the memtable that is written to, and of those that wait for their flush.
    pub(super) fn report(&mut self, active_bytes: u64, sealed_bytes: u64) {
        if (active_bytes, sealed_bytes) == (self.active_bytes, self.sealed_bytes) {
            return;
        }
        let mut usage = lock(&self.budget.usage);
        usage.active.remove(&(self.active_bytes, self.number));
        if active_bytes > 0 {
            usage.active.insert((active_bytes, self.number));
        }
        usage.active_bytes = usage.active_bytes - self.active_bytes + active_bytes;
        usage.sealed_bytes = usage.sealed_bytes - self.sealed_bytes + sealed_bytes;
        (self.active_bytes, self.sealed_bytes) = (active_bytes, sealed_bytes);
    }

    /// Whether the budget would still be exceeded if all larger memtables were flushed.
    pub(super) fn is_due(&self) -> bool {
        let usage = lock(&self.budget.usage);
        // Sealed memtables count for half of the budget at most. If the disk is behind, many tiny flushes would not help it.
        let room = self.budget.bytes_max - usage.sealed_bytes.min(self.budget.bytes_max / 2);
        let mut left = usage.active_bytes;
        for (bytes, number) in usage.active.iter().rev() {
            if left <= room || *number == self.number {
                return left > room;
            }
            left -= bytes;
        }
        false
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.report(0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(sizes: &[(u64, u64)]) -> Vec<bool> {
        let budget = Budget::new(100);
        let mut accounts: Vec<Account> = sizes.iter().map(|_| budget.account()).collect();
        for (account, (active, sealed)) in accounts.iter_mut().zip(sizes) {
            account.report(*active, *sealed);
        }
        accounts.iter().map(Account::is_due).collect()
    }

    #[test]
    fn as_many_of_the_largest_are_due_as_it_takes_to_fit() {
        assert_eq!(due(&[(60, 0), (40, 0)]), [false, false]);
        assert_eq!(due(&[(30, 0), (60, 0), (20, 0)]), [false, true, false]);
        assert_eq!(due(&[(70, 0), (60, 0), (50, 0), (0, 0)]), [true, true, false, false]);
    }

    #[test]
    fn sealed_memtables_take_up_to_half_of_the_room() {
        assert_eq!(due(&[(50, 0), (30, 30)]), [true, false]);
        assert_eq!(due(&[(20, 0), (30, 1000)]), [false, false]);
    }
}

//! A retry budget: a bucket that operations fill and retries drain. In a long outage, retries add only a fixed share of load.

/// What one retry costs. An operation deposits a percentage of it.
const RETRY: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    balance: u64,
    balance_max: u64,
    deposit: u64,
}

impl Budget {
    /// A full budget of `burst` retries, to which a hundred operations add `percent`.
    pub(super) fn new(burst: u32, percent: u32) -> Self {
        let balance = u64::from(burst) * RETRY;
        Budget { balance, balance_max: balance, deposit: percent.into() }
    }

    /// Counts an operation.
    pub(super) fn deposit(&mut self) {
        self.balance = self.balance_max.min(self.balance + self.deposit);
    }

    /// Takes one retry, if there is one.
    pub(super) fn withdraw(&mut self) -> bool {
        let Some(rest) = self.balance.checked_sub(RETRY) else { return false };
        self.balance = rest;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(budget: &mut Budget) -> usize {
        std::iter::from_fn(|| budget.withdraw().then_some(())).count()
    }

    #[test]
    fn after_the_burst_retries_are_a_share_of_the_operations() {
        let mut budget = Budget::new(10, 20);
        assert_eq!(drain(&mut budget), 10);
        let operation = |_| {
            budget.deposit();
            drain(&mut budget)
        };
        assert_eq!((0..1000).map(operation).sum::<usize>(), 200);
    }

    #[test]
    fn a_long_calm_saves_no_more_than_the_burst() {
        let mut budget = Budget::new(10, 20);
        (0..1000).for_each(|_| budget.deposit());
        assert_eq!(drain(&mut budget), 10);
    }
}

//! The judge of transfers between accounts: money is neither made nor destroyed.
//!
//! Looked for:
//! - `wrong-total`: a read of all accounts whose sum is not that of the first read;
//! - `negative-value`: a read that shows an overdrawn account.
//!
//! A torn transfer, a torn read and a lost update all change the sum. Not looked for: that a read is up to date.

use crate::judge::findings::listed;
use crate::judge::{Bar, Findings, Op, Picture};

/// A transfer or a read. The answer of a read has each account with its balance; that of a transfer is `None`.
pub type BankOp = Op<(), Option<Vec<(u64, i64)>>>;

/// What is wrong with the history.
pub fn judge(ops: &[BankOp]) -> Findings {
    let mut found = Findings::default();
    let reads = ops.iter().filter_map(|op| Some((op, op.answer()?.as_deref()?)));
    let Some(first) = reads.clone().min_by_key(|(op, _)| op.answered_at()) else {
        found.undecided = Some("no read of the accounts was answered".into());
        return found;
    };
    let (total, first_words) = (sum(first.1), in_words(first.1));
    let context = Bar { is_suspect: false, ..bar(first) };
    for (op, balances) in reads {
        if sum(balances) != total {
            let what = format!(
                "{} and read {}; but {} and read {first_words}",
                op.place(),
                in_words(balances),
                first.0.place(),
            );
            found.shown("wrong-total", what, Picture::of([context.clone(), bar((op, balances))]));
        }
        if let Some((account, balance)) = balances.iter().find(|(_, balance)| *balance < 0) {
            let what = format!("{} and read {balance} in account {account}", op.place());
            found.shown("negative-value", what, Picture::of([bar((op, balances))]));
        }
    }
    found
}

fn sum(balances: &[(u64, i64)]) -> i128 {
    balances.iter().map(|(_, balance)| i128::from(*balance)).sum()
}

fn in_words(balances: &[(u64, i64)]) -> String {
    let each = balances.iter().map(|(account, balance)| format!("{account}: {balance}"));
    format!("a total of {} ({})", sum(balances), listed(each))
}

fn bar((op, balances): (&BankOp, &[(u64, i64)])) -> Bar {
    Bar::of(op, format!("read {}", in_words(balances)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::histories::{answered, unknown};

    fn read(one: i64, other: i64, at_ms: u64) -> BankOp {
        answered(1, (), Some(vec![(0, one), (1, other)]), at_ms, at_ms + 1)
    }

    #[test]
    fn the_sum_stays_and_no_account_is_overdrawn() {
        let transfers = [answered(2, (), None, 3, 4), unknown(3, (), 3)];
        let with = |last| judge(&[&[read(5, 5, 0)], &transfers[..], &[last]].concat());
        assert_eq!(with(read(0, 10, 9)), Findings::default());
        assert_eq!(with(read(3, 5, 9)).anomalies(), ["wrong-total"]);
        assert_eq!(with(read(-1, 11, 9)).anomalies(), ["negative-value"]);
        assert!(judge(&transfers).undecided.is_some());
    }
}

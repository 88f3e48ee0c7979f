//! Evaluates the conditions of a transaction at one revision, and notes what the outcome depends on.

use quorate_kv::ledger::{Commit, Span};
use quorate_kv::request::{Compare, CompareTarget, KeyValue, RangeEnd, Relation, Revision};
use quorate_root::error::Error;

use crate::KeyMap;
use crate::read::{ReadPoint, Scan};
use crate::tasks::Task;

/// The keys of so many conditions are read at one time. Each may have a long value.
const READ_AT_ONCE: usize = 16;

/// What a condition has found.
#[derive(Clone, Copy)]
struct Finding {
    holds: bool,
    /// Whether its range has no key.
    is_empty: bool,
}

/// Whether all conditions hold at a revision. What that depends on is added to `commit`.
pub(crate) async fn all_hold(
    task: &Task,
    compares: &[Compare],
    at: Revision,
    commit: &mut Commit,
) -> Result<bool, Error> {
    for compares in compares.chunks(READ_AT_ONCE) {
        let directory = task.directory();
        let ask = |compare: &Compare| {
            let is_single = compare.range.end == RangeEnd::Single;
            let (group, _) = directory.ranges_over(&compare.range).next().filter(|_| is_single)?;
            Some(task.ask(
                group,
                ReadPoint::exact(at).question(&compare.range, 1, !needs_value(compare)),
            ))
        };
        let asked: Vec<_> = compares.iter().map(ask).collect();
        for (compare, asked) in compares.iter().zip(asked) {
            let reply = match asked {
                Some(reply) => reply.await?.filter(|reply| reply.next.is_none()),
                None => None,
            };
            let finding = match reply {
                Some(mut reply) => {
                    let kv: Option<KeyValue> = reply.items.pop().map(|item| item.kv.into());
                    Finding { holds: compare.holds_for(kv.as_ref()), is_empty: kv.is_none() }
                }
                None => scan(task, compare, at).await?,
            };
            assume(compare, finding, commit);
            if !finding.holds {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

async fn scan(task: &Task, compare: &Compare, at: Revision) -> Result<Finding, Error> {
    let (mut scan, mut is_empty) = (Scan::new(&compare.range, ReadPoint::exact(at)), true);
    while let Some((kvs, _)) = scan.next(task, usize::MAX, !needs_value(compare)).await? {
        is_empty &= kvs.is_empty();
        if !kvs.iter().all(|kv| compare.holds_for(Some(kv))) {
            return Ok(Finding { holds: false, is_empty: false });
        }
    }
    Ok(Finding { holds: !is_empty || compare.holds_for(None), is_empty })
}

fn assume(compare: &Compare, Finding { holds, is_empty }: Finding, commit: &mut Commit) {
    let outlasts_puts = match compare.target {
        CompareTarget::CreateRevision(_) => true,
        CompareTarget::Version(version) => {
            version <= 0 || (holds && compare.relation == Relation::Greater)
        }
        _ => false,
    };
    if outlasts_puts && !is_empty && compare.range.end == RangeEnd::Single {
        // So the holder of a lock is not held up by its own writes to the lock's key.
        commit.present.push(compare.range.start.clone());
    } else {
        commit.unchanged.push(Span::of(&compare.range));
    }
}

fn needs_value(compare: &Compare) -> bool {
    matches!(compare.target, CompareTarget::Value(_))
}

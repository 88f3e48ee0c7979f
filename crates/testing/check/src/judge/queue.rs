//! The judge of a queue: what goes in comes out, once.
//!
//! Looked for:
//! - `lost`: acknowledged elements that have not come out, though the queue was drained afterwards. Each dequeue without an
//!   answer may have taken one;
//! - `duplicated`: an element that came out twice;
//! - `unexpected`: an element that came out, and had not been enqueued.
//!
//! Not looked for: the order.

use std::collections::HashMap;

use crate::judge::findings::listed;
use crate::judge::{Bar, Findings, Op, Outcome, Picture};

/// What a queue is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueRequest {
    /// Add an element, which no other request adds.
    Enqueue(u64),
    /// Take one element, if there is one.
    Dequeue,
    /// Take all elements.
    Drain,
}

/// One request. The answer has the elements that came out.
pub type QueueOp = Op<QueueRequest, Vec<u64>>;

/// What is wrong with the history.
pub fn judge(ops: &[QueueOp]) -> Findings {
    let mut found = Findings::default();
    let enqueues = ops.iter().filter_map(|op| match op.request {
        QueueRequest::Enqueue(element) if op.is_possible() => Some((element, op)),
        _ => None,
    });
    let enqueued: HashMap<u64, &QueueOp> = enqueues.clone().collect();
    let mut taken = HashMap::new();
    for op in ops {
        for element in op.answer().into_iter().flatten() {
            let bar = |op| Bar::of(op, format!("takes {element}"));
            if enqueued.get(element).is_none_or(|it| Some(it.invoked) > op.answered_at()) {
                let what = format!("{} and got {element}, which was not enqueued", op.place());
                found.shown("unexpected", what, Picture::of([bar(op)]));
            }
            if let Some(first) = taken.insert(*element, op) {
                let what =
                    format!("{element} came out twice: {}, and {}", first.place(), op.place());
                found.shown("duplicated", what, Picture::of([bar(first), bar(op)]));
            }
        }
    }
    let drains = ops.iter().filter(|op| op.request == QueueRequest::Drain);
    let Some(drain) = drains.filter(|op| op.answer().is_some()).max_by_key(|op| op.invoked) else {
        found.undecided = Some("no drain was answered, so lost elements cannot be told".into());
        return found;
    };
    let is_due = |op: &QueueOp| op.answered_at().is_some_and(|at| at < drain.invoked);
    let missing: Vec<_> =
        enqueues.filter(|it| is_due(it.1) && !taken.contains_key(&it.0)).collect();
    let in_doubt = |request| {
        ops.iter().filter(|op| op.request == request && op.outcome == Outcome::Unknown).count()
    };
    let dequeues = in_doubt(QueueRequest::Dequeue);
    if missing.len() > dequeues && in_doubt(QueueRequest::Drain) > 0 {
        found.undecided =
            Some("elements are missing that a drain without an answer may have".into());
    } else if missing.len() > dequeues {
        let what = format!(
            "{} acknowledged elements never came out, and only {dequeues} dequeues had no answer: {}",
            missing.len(),
            listed(missing.iter().map(|(element, op)| format!("{element} ({})", op.place())))
        );
        let bars = missing.iter().take(4).map(|(it, op)| Bar::of(op, format!("enqueue {it} → ok")));
        let drain = Bar::of(drain, "drain → without them".into());
        found.shown("lost", what, Picture::of(bars.chain([drain])));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::QueueRequest::{Dequeue, Drain, Enqueue};
    use super::*;
    use crate::judge::histories::{answered, refused, unknown};

    #[test]
    fn what_goes_in_comes_out_once() {
        let start = [
            answered(1, Enqueue(1), vec![], 0, 1),
            answered(1, Enqueue(2), vec![], 2, 3),
            unknown(2, Enqueue(3), 2),
            refused(3, Enqueue(4), 2),
            answered(1, Dequeue, vec![1], 5, 6),
        ];
        let drain = |elements: &[u64]| answered(1, Drain, elements.to_vec(), 20, 21);
        let then = |rest: &[QueueOp]| judge(&[&start[..], rest].concat());
        assert_eq!(then(&[drain(&[2])]), Findings::default());
        assert_eq!(then(&[drain(&[3, 2])]), Findings::default());
        assert_eq!(then(&[unknown(4, Dequeue, 9), drain(&[])]), Findings::default());
        assert_eq!(then(&[drain(&[3])]).anomalies(), ["lost"]);
        assert_eq!(then(&[drain(&[1, 2])]).anomalies(), ["duplicated"]);
        assert_eq!(then(&[drain(&[2, 4])]).anomalies(), ["unexpected"]);
        for unclear in [then(&[]), then(&[unknown(4, Drain, 9), drain(&[])])] {
            assert!(unclear.wrong.is_empty() && unclear.undecided.is_some(), "{unclear:?}");
        }
    }
}

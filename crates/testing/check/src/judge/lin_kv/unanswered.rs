//! What the answers tell about writes without one. Each that stays open is tried at every later place in the search.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::{KvAnswer, KvOp};
use crate::judge::Outcome;
use crate::register::{RegisterInput, RegisterOutput};

/// What may be assumed of a write without an answer.
pub(super) enum Fate {
    /// Nothing depends on its value, so every order stays valid without it.
    Unneeded,
    /// Only it writes a value that an answer has shown by that time.
    Happened(RegisterOutput, Duration),
    Open,
}

#[derive(Default)]
pub(super) struct Evidence {
    /// By key and value, for the values of unanswered writes.
    values: HashMap<(u64, u64), Uses>,
    /// The keys with a failed compare-and-set, which any write may explain.
    contested: HashSet<u64>,
}

#[derive(Default)]
struct Uses {
    writers: usize,
    is_expected: bool,
    first_seen: Option<Duration>,
}

impl Evidence {
    pub(super) fn of(ops: &[KvOp]) -> Self {
        let unanswered = ops.iter().filter(|op| op.outcome == Outcome::Unknown).filter_map(written);
        let mut values: HashMap<_, _> = unanswered.map(|it| (it, Uses::default())).collect();
        let mut contested = HashSet::new();
        for op in ops.iter().filter(|op| op.is_possible()) {
            if let Some(uses) = written(op).and_then(|it| values.get_mut(&it)) {
                uses.writers += 1;
            }
            let (key, input) = op.request;
            let needed = match (input, op.answer()) {
                (_, Some(KvAnswer::Register(RegisterOutput::Value(value)))) => *value,
                (_, Some(KvAnswer::Register(RegisterOutput::Swapped(false)))) => {
                    contested.insert(key);
                    None
                }
                (_, Some(KvAnswer::NoSuchKey)) => None,
                (RegisterInput::CompareAndSwap { expected, .. }, _) => expected,
                _ => None,
            };
            if let Some(uses) = needed.and_then(|value| values.get_mut(&(key, value))) {
                uses.is_expected = true;
                uses.first_seen = uses.first_seen.into_iter().chain(op.answered_at()).min();
            }
        }
        Evidence { values, contested }
    }

    pub(super) fn fate(&self, op: &KvOp) -> Fate {
        let Some(uses) = written(op).and_then(|it| self.values.get(&it)) else { return Fate::Open };
        let output = match op.request.1 {
            RegisterInput::Write(_) => RegisterOutput::Written,
            _ => RegisterOutput::Swapped(true),
        };
        match uses.first_seen {
            Some(by) if uses.writers == 1 && op.invoked <= by => Fate::Happened(output, by),
            _ if !uses.is_expected && !self.contested.contains(&op.request.0) => Fate::Unneeded,
            _ => Fate::Open,
        }
    }
}

/// The key and the value that a request would write.
fn written(op: &KvOp) -> Option<(u64, u64)> {
    match op.request {
        (key, RegisterInput::Write(new) | RegisterInput::CompareAndSwap { new, .. }) => {
            Some((key, new))
        }
        (_, RegisterInput::Read) => None,
    }
}

//! The keys as one server would keep them. A whole transaction is one operation, so a history that is linearizable against this
//! model is strictly serializable.

use std::ops::Range;

use quorate_check::{Model, Transition};

/// A key, by its number.
pub(super) type Key = usize;

/// Lists of tokens. No action removes a token.
pub(super) const LISTS: Range<Key> = 0..5;
/// Holds a list while two are swapped.
pub(super) const SPARE: Key = 5;
pub(super) const ACCOUNTS: Range<Key> = 6..12;
/// Strings that expire.
pub(super) const SESSIONS: Range<Key> = 12..14;
pub(super) const KEYS: usize = SESSIONS.end;
/// The output of a `RENAME` without a source.
pub(super) const NO_SUCH_KEY: i64 = -1;

/// A part of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Read(Key),
    Push(Key, i64),
    Move(Key, Key),
    Rename(Key, Key),
    Add(Key, i64),
    /// As `Add`, in steps of one and with a large value in between, so that it needs several log entries.
    AddInBulk(Key, i64),
    /// Sets a balance that the client has watched and read.
    Replace {
        key: Key,
        old: i64,
        new: i64,
    },
    Expiring {
        key: Key,
        value: i64,
        ttl_ms: u64,
    },
    /// Reads a key, and removes its deadline.
    Persist(Key),
}

/// The numbers in the reply to each action.
pub(super) type Output = Vec<Vec<i64>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Value {
    numbers: Vec<i64>,
    /// The model has no time. A key with a deadline expires when a client first misses it.
    may_expire: bool,
}

pub(super) struct OneServer {
    /// Otherwise the next leader's clock may be behind, and it may find a key that had expired.
    pub(super) has_exact_clocks: bool,
}

impl OneServer {
    /// The output of an action; none if it must not be committed in this state.
    fn apply(
        &self,
        state: &mut [Value; KEYS],
        action: Action,
        seen: Option<&Vec<i64>>,
    ) -> Option<Vec<i64>> {
        Some(match action {
            Action::Read(key) | Action::Persist(key)
                if state[key].may_expire && seen.is_some_and(Vec::is_empty) =>
            {
                if self.has_exact_clocks {
                    state[key] = Value::default();
                }
                Vec::new()
            }
            Action::Read(key) => state[key].numbers.clone(),
            Action::Persist(key) => {
                state[key].may_expire &= seen.is_none();
                state[key].numbers.clone()
            }
            Action::Expiring { key, value, .. } => {
                state[key] = Value { numbers: vec![value], may_expire: true };
                Vec::new()
            }
            Action::Push(key, token) => {
                state[key].numbers.push(token);
                vec![state[key].numbers.len() as i64]
            }
            Action::Move(from, to) => {
                let token = state[from].numbers.pop();
                state[to].numbers.extend(token);
                Vec::from_iter(token)
            }
            Action::Rename(from, _) if state[from].numbers.is_empty() => vec![NO_SUCH_KEY],
            Action::Rename(from, to) => {
                state[to] = std::mem::take(&mut state[from]);
                Vec::new()
            }
            Action::Add(key, by) | Action::AddInBulk(key, by) => {
                state[key].numbers = vec![balance(&state[key].numbers) + by];
                state[key].numbers.clone()
            }
            Action::Replace { key, old, new } => {
                let before = std::mem::replace(&mut state[key].numbers, vec![new]);
                (balance(&before) == old).then(Vec::new)?
            }
        })
    }
}

impl Model for OneServer {
    type Input = Vec<Action>;
    type Output = Output;
    type State = [Value; KEYS];
    type Key = ();

    fn initial(&self) -> Self::State {
        Self::State::default()
    }

    fn step(
        &self,
        state: &Self::State,
        actions: &Vec<Action>,
        output: Option<&Output>,
    ) -> Transition<Self::State> {
        let mut next = state.clone();
        for (place, action) in actions.iter().enumerate() {
            let seen = output.map(|output| &output[place]);
            let expected = self.apply(&mut next, *action, seen);
            if expected.is_none_or(|expected| seen.is_some_and(|seen| *seen != expected)) {
                return Transition::Impossible;
            }
        }
        if next == *state { Transition::Unchanged } else { Transition::To(next) }
    }

    fn is_read(&self, actions: &Vec<Action>, _: Option<&Output>) -> bool {
        actions.iter().all(|action| matches!(action, Action::Read(key) if !SESSIONS.contains(key)))
    }

    fn answer(&self, state: &Self::State, actions: &Vec<Action>) -> Option<Output> {
        let mut state = state.clone();
        actions.iter().map(|action| self.apply(&mut state, *action, None)).collect()
    }
}

/// A missing account has a balance of 0.
pub(super) fn balance(numbers: &[i64]) -> i64 {
    numbers.first().copied().unwrap_or(0)
}

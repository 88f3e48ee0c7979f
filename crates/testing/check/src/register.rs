//! The smallest models: one register with compare-and-swap, and a register (or anything) a key.

use std::borrow::Cow;
use std::fmt::Debug;
use std::hash::Hash;
use std::marker::PhantomData;
use std::rc::Rc;

use quorate_core::SortedMap;

use crate::model::{Model, Transition};

/// A register that holds a number, or nothing yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct Register;

/// What a [`Register`] can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RegisterInput {
    /// What does it hold?
    Read,
    /// Hold this.
    Write(u64),
    /// Hold `new` if you hold `expected`.
    CompareAndSwap {
        /// What it must hold for the swap to happen; `None` is "nothing yet".
        expected: Option<u64>,
        /// What it holds after the swap.
        new: u64,
    },
}

/// What a [`Register`] can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RegisterOutput {
    /// To a read: it holds this.
    Value(Option<u64>),
    /// To a write: done.
    Written,
    /// To a compare-and-swap: whether it held what was expected, and so was swapped.
    Swapped(bool),
}

impl Register {
    fn apply(held: Option<u64>, input: &RegisterInput) -> (Option<u64>, RegisterOutput) {
        match *input {
            RegisterInput::Read => (held, RegisterOutput::Value(held)),
            RegisterInput::Write(new) => (Some(new), RegisterOutput::Written),
            RegisterInput::CompareAndSwap { expected, new } if held == expected => {
                (Some(new), RegisterOutput::Swapped(true))
            }
            RegisterInput::CompareAndSwap { .. } => (held, RegisterOutput::Swapped(false)),
        }
    }
}

impl Model for Register {
    type Input = RegisterInput;
    type Output = RegisterOutput;
    type State = Option<u64>;
    type Key = ();

    fn initial(&self) -> Option<u64> {
        None
    }

    fn step(
        &self,
        held: &Option<u64>,
        input: &RegisterInput,
        output: Option<&RegisterOutput>,
    ) -> Transition<Option<u64>> {
        let (next, answer) = Self::apply(*held, input);
        match output {
            Some(output) if *output != answer => Transition::Impossible,
            _ if next == *held => Transition::Unchanged,
            _ => Transition::To(next),
        }
    }

    fn is_read(&self, input: &RegisterInput, output: Option<&RegisterOutput>) -> bool {
        *input == RegisterInput::Read || output == Some(&RegisterOutput::Swapped(false))
    }

    fn answer(&self, held: &Option<u64>, input: &RegisterInput) -> Option<RegisterOutput> {
        Some(Self::apply(*held, input).1)
    }

    fn describe(&self, input: &RegisterInput, output: Option<&RegisterOutput>) -> String {
        let asked = match input {
            RegisterInput::Read => "read".to_owned(),
            RegisterInput::Write(new) => format!("write {new}"),
            RegisterInput::CompareAndSwap { expected, new } => {
                format!("compare-and-set from {} to {new}", self.describe_state(expected))
            }
        };
        match output {
            Some(RegisterOutput::Written) => asked,
            Some(output) => format!("{asked} → {}", self.describe_answer(output)),
            None => format!("{asked} → no answer"),
        }
    }

    fn describe_answer(&self, output: &RegisterOutput) -> String {
        match output {
            RegisterOutput::Value(held) => self.describe_state(held),
            RegisterOutput::Written | RegisterOutput::Swapped(true) => "ok".into(),
            RegisterOutput::Swapped(false) => "a mismatch".into(),
        }
    }

    fn describe_state(&self, held: &Option<u64>) -> String {
        held.map_or_else(|| "nothing".into(), |value| value.to_string())
    }
}

/// An `M` that begins in another state: a register that holds 7, say.
///
/// ```
/// use quorate_check::register::{Register, RegisterInput, RegisterOutput, StartingAt};
/// use quorate_check::{ClientId, History, check};
///
/// let mut history = History::new();
/// let read = history.invoke(ClientId(1), RegisterInput::Read, 0);
/// history.complete(read, RegisterOutput::Value(Some(7)), 1);
/// assert!(check(&StartingAt::new(Register, Some(7)), &history).is_linearizable());
/// assert!(check(&Register, &history).is_violation());
/// ```
#[derive(Clone, Copy, Debug)]
pub struct StartingAt<M, S> {
    model: M,
    state: S,
}

impl<M: Model> StartingAt<M, M::State> {
    /// The `model`, which begins in `state`.
    pub fn new(model: M, state: M::State) -> Self {
        Self { model, state }
    }
}

impl<M: Model> Model for StartingAt<M, M::State> {
    type Input = M::Input;
    type Output = M::Output;
    type State = M::State;
    type Key = M::Key;

    fn initial(&self) -> M::State {
        self.state.clone()
    }

    fn step(
        &self,
        state: &M::State,
        input: &M::Input,
        output: Option<&M::Output>,
    ) -> Transition<M::State> {
        self.model.step(state, input, output)
    }

    fn is_read(&self, input: &M::Input, output: Option<&M::Output>) -> bool {
        self.model.is_read(input, output)
    }

    fn unseen<'i>(&self, input: &'i M::Input) -> Cow<'i, M::Input> {
        self.model.unseen(input)
    }

    fn essence(&self, state: &Rc<M::State>) -> Rc<M::State> {
        self.model.essence(state)
    }

    fn unknown_changes_left(&self, state: &M::State) -> Option<u64> {
        self.model.unknown_changes_left(state)
    }

    fn partition(&self, input: &M::Input) -> Option<M::Key> {
        self.model.partition(input)
    }

    fn answer(&self, state: &M::State, input: &M::Input) -> Option<M::Output> {
        self.model.answer(state, input)
    }

    fn describe(&self, input: &M::Input, output: Option<&M::Output>) -> String {
        self.model.describe(input, output)
    }

    fn describe_answer(&self, output: &M::Output) -> String {
        self.model.describe_answer(output)
    }

    fn describe_state(&self, state: &M::State) -> String {
        self.model.describe_state(state)
    }
}

/// One independent `M` a key: an input is a key and an input of `M`. Histories of it are split by
/// key, which turns one long search into many short ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct PerKey<K, M> {
    model: M,
    keys: PhantomData<K>,
}

impl<K, M> PerKey<K, M> {
    /// A `model` for each key.
    pub fn new(model: M) -> Self {
        Self { model, keys: PhantomData }
    }
}

impl<K, M> Model for PerKey<K, M>
where
    K: Clone + Ord + Hash + Debug,
    M: Model,
{
    type Input = (K, M::Input);
    type Output = M::Output;
    type State = SortedMap<K, M::State>;
    type Key = K;

    fn initial(&self) -> SortedMap<K, M::State> {
        SortedMap::new()
    }

    fn step(
        &self,
        state: &SortedMap<K, M::State>,
        (key, input): &(K, M::Input),
        output: Option<&M::Output>,
    ) -> Transition<SortedMap<K, M::State>> {
        let stepped = match state.get(key) {
            Some(inner) => self.model.step(inner, input, output),
            None => self.model.step(&self.model.initial(), input, output),
        };
        match stepped {
            Transition::Impossible => Transition::Impossible,
            Transition::Unchanged => Transition::Unchanged,
            Transition::To(inner) => {
                let mut next = state.clone();
                next.insert(key.clone(), inner);
                Transition::To(next)
            }
        }
    }

    fn is_read(&self, (_, input): &(K, M::Input), output: Option<&M::Output>) -> bool {
        self.model.is_read(input, output)
    }

    fn partition(&self, (key, _): &(K, M::Input)) -> Option<K> {
        Some(key.clone())
    }

    fn answer(
        &self,
        state: &SortedMap<K, M::State>,
        (key, input): &(K, M::Input),
    ) -> Option<M::Output> {
        match state.get(key) {
            Some(inner) => self.model.answer(inner, input),
            None => self.model.answer(&self.model.initial(), input),
        }
    }

    fn describe(&self, (key, input): &(K, M::Input), output: Option<&M::Output>) -> String {
        format!("key {key:?}: {}", self.model.describe(input, output))
    }

    fn describe_answer(&self, output: &M::Output) -> String {
        self.model.describe_answer(output)
    }

    /// A counterexample is about one key, which its operations name.
    fn describe_state(&self, state: &SortedMap<K, M::State>) -> String {
        self.model.describe_state(state.values().next().unwrap_or(&self.model.initial()))
    }
}

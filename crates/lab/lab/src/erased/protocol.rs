//! A protocol behind one type.
//!
//! Messages, records and the like are [`AnyValue`]s. Hashes, comparisons and words are those of the values inside. A step costs
//! some allocations and indirect calls more than one of the protocol itself.
//!
//! A cluster has nodes of one protocol only. A value of another type is a bug in this crate, and panics.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate_core::{Effect, Gate, Input, Out, Protocol};
use quorate_explore::Explored;

const ANOTHER_TYPE: &str = "all nodes of a cluster run the same protocol";

/// A protocol that a row may show.
pub(crate) trait Erasable:
    Explored<Config: 'static, Durable: Debug + Default, Request: Eq + Hash> + 'static
{
}

impl<P> Erasable for P where
    P: Explored<Config: 'static, Durable: Debug + Default, Request: Eq + Hash> + 'static
{
}

/// What a protocol sends, writes, is asked and answers. Copies share the value until one of them is changed.
#[derive(Clone)]
pub(crate) struct AnyValue(Arc<dyn Value>);

trait Value: Any + Send + Sync {
    fn equals(&self, other: &AnyValue) -> bool;
    fn hash_into(&self, hasher: &mut dyn Hasher);
    fn print(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;
}

impl<T: Debug + Eq + Hash + Send + Sync + 'static> Value for T {
    fn equals(&self, other: &AnyValue) -> bool {
        self == other.get::<T>()
    }

    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }

    fn print(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt(f)
    }
}

impl AnyValue {
    pub(crate) fn new(value: impl Debug + Eq + Hash + Send + Sync + 'static) -> Self {
        AnyValue(Arc::new(value))
    }

    pub(crate) fn get<T: 'static>(&self) -> &T {
        let value: &dyn Any = &*self.0;
        value.downcast_ref().expect(ANOTHER_TYPE)
    }

    pub(crate) fn get_mut<T>(&mut self) -> &mut T
    where
        T: Clone + Debug + Eq + Hash + Send + Sync + 'static,
    {
        if Arc::get_mut(&mut self.0).is_none() {
            *self = AnyValue::new(self.get::<T>().clone());
        }
        let value: &mut dyn Any = Arc::get_mut(&mut self.0).expect("a new value has no copies");
        value.downcast_mut().expect(ANOTHER_TYPE)
    }

    fn take<T: Clone + Send + Sync + 'static>(self) -> T {
        let value: Arc<dyn Any + Send + Sync> = self.0;
        Arc::unwrap_or_clone(value.downcast().expect(ANOTHER_TYPE))
    }
}

impl PartialEq for AnyValue {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(other)
    }
}

impl Eq for AnyValue {}

impl Hash for AnyValue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash_into(state);
    }
}

impl Debug for AnyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.print(f)
    }
}

/// The name of a timer.
#[derive(Clone)]
pub(crate) struct AnyTimer(Arc<dyn Timer>);

trait Timer: Any + Send + Sync {
    fn compare(&self, other: &AnyTimer) -> Ordering;
    fn print(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;
}

impl<T: Debug + Ord + Send + Sync + 'static> Timer for T {
    fn compare(&self, other: &AnyTimer) -> Ordering {
        self.cmp(other.get())
    }

    fn print(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt(f)
    }
}

impl AnyTimer {
    pub(crate) fn new(timer: impl Debug + Ord + Send + Sync + 'static) -> Self {
        AnyTimer(Arc::new(timer))
    }

    pub(crate) fn get<T: 'static>(&self) -> &T {
        let timer: &dyn Any = &*self.0;
        timer.downcast_ref().expect(ANOTHER_TYPE)
    }
}

impl PartialEq for AnyTimer {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for AnyTimer {}

impl PartialOrd for AnyTimer {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for AnyTimer {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.compare(other)
    }
}

impl Debug for AnyTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.print(f)
    }
}

/// What a node's records are folded to. Empty until the first record, unless it was made with a value.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct AnyDurable(Option<AnyValue>);

impl AnyDurable {
    /// What a node of that protocol knows that has written nothing.
    pub(crate) fn blank<P: Erasable>() -> Self {
        AnyDurable(Some(AnyValue::new(P::Durable::default())))
    }
}

impl Hash for AnyDurable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if let Some(value) = &self.0 {
            value.hash(state);
        }
    }
}

/// A record, which knows how it is folded.
#[derive(Clone)]
pub(crate) struct AnyRecord {
    value: AnyValue,
    fold: fn(&mut AnyDurable, u64, AnyValue),
}

impl AnyRecord {
    fn new<P: Erasable>(record: P::Record) -> Self {
        let fold = |durable: &mut AnyDurable, number, record: AnyValue| {
            let value = durable.0.get_or_insert_with(|| AnyValue::new(P::Durable::default()));
            P::fold(value.get_mut(), number, record.take());
        };
        AnyRecord { value: AnyValue::new(record), fold }
    }

    pub(crate) fn get<T: 'static>(&self) -> &T {
        self.value.get()
    }
}

impl PartialEq for AnyRecord {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Eq for AnyRecord {}

impl Hash for AnyRecord {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.value.hash(state);
    }
}

impl Debug for AnyRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// What a node is configured with, which knows how such a node starts.
pub(crate) struct AnyConfig {
    value: Box<dyn Any + Sync>,
    recover: fn(&AnyConfig, AnyDurable, &mut Out<'_, AnyProtocol>) -> AnyProtocol,
}

impl AnyConfig {
    pub(crate) fn new<P: Erasable>(config: P::Config) -> Self {
        AnyConfig {
            value: Box::new(config),
            recover: |config, durable, out| {
                let durable = durable.0.map_or_else(P::Durable::default, AnyValue::take);
                let state = out.nest(erase::<P>, |out| P::recover(config.get(), durable, out));
                AnyProtocol(Box::new(state))
            },
        }
    }

    pub(super) fn get<T: 'static>(&self) -> &T {
        let config: &dyn Any = &*self.value;
        config.downcast_ref().expect(ANOTHER_TYPE)
    }
}

/// The state of a node, whatever its protocol.
pub(crate) struct AnyProtocol(Box<dyn State>);

trait State: Any + Send + Sync {
    fn step(
        &mut self,
        config: &AnyConfig,
        input: Input<AnyProtocol>,
        out: &mut Out<'_, AnyProtocol>,
    );
    fn view(&self) -> String;
    fn copy(&self) -> AnyProtocol;
    fn equals(&self, other: &AnyProtocol) -> bool;
    fn hash_into(&self, hasher: &mut dyn Hasher);
}

impl<P: Erasable> State for P {
    fn step(
        &mut self,
        config: &AnyConfig,
        input: Input<AnyProtocol>,
        out: &mut Out<'_, AnyProtocol>,
    ) {
        let input = match input {
            Input::Deliver { from, message } => Input::Deliver { from, message: message.take() },
            Input::Fire(timer) => Input::Fire(timer.get::<P::Timer>().clone()),
            Input::Ask { id, request } => Input::Ask { id, request: request.take() },
            Input::Synced { upto } => Input::Synced { upto },
            Input::Lost { peer } => Input::Lost { peer },
        };
        out.nest(erase::<P>, |out| Protocol::step(self, config.get(), input, out));
    }

    fn view(&self) -> String {
        Protocol::view(self)
    }

    fn copy(&self) -> AnyProtocol {
        AnyProtocol(Box::new(self.clone()))
    }

    fn equals(&self, other: &AnyProtocol) -> bool {
        self == other.get::<P>()
    }

    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

/// A copy of an input, as the protocol itself takes it.
pub(crate) fn input_of<P: Erasable>(input: &Input<AnyProtocol>) -> Input<P> {
    match input {
        Input::Deliver { from, message } => {
            Input::Deliver { from: *from, message: message.get::<P::Message>().clone() }
        }
        Input::Fire(timer) => Input::Fire(timer.get::<P::Timer>().clone()),
        Input::Ask { id, request } => {
            Input::Ask { id: *id, request: request.get::<P::Request>().clone() }
        }
        Input::Synced { upto } => Input::Synced { upto: *upto },
        Input::Lost { peer } => Input::Lost { peer: *peer },
    }
}

/// Passes on an effect of a protocol as one of [`AnyProtocol`].
fn erase<P: Erasable>(effect: Effect<P>, out: &mut Out<'_, AnyProtocol>) {
    match effect {
        Effect::Persist(record) => {
            out.persist(AnyRecord::new::<P>(record));
        }
        Effect::Send { to, message, gate: Gate::Durable } => out.send(to, AnyValue::new(message)),
        // The protocol argues why this is safe.
        Effect::Send { to, message, gate: Gate::Early } => {
            out.send_early(to, AnyValue::new(message));
        }
        Effect::Reply { id, response } => out.reply(id, AnyValue::new(response)),
        Effect::Arm { timer, after } => out.arm(AnyTimer::new(timer), after),
        Effect::Disarm(timer) => out.disarm(AnyTimer::new(timer)),
        Effect::Release { before } => out.release(before),
    }
}

impl AnyProtocol {
    pub(crate) fn get<P: 'static>(&self) -> &P {
        let state: &dyn Any = &*self.0;
        state.downcast_ref().expect(ANOTHER_TYPE)
    }
}

impl Protocol for AnyProtocol {
    type Config = AnyConfig;
    type Message = AnyValue;
    type Timer = AnyTimer;
    type Record = AnyRecord;
    type Durable = AnyDurable;
    type Request = AnyValue;
    type Response = AnyValue;

    fn fold(durable: &mut AnyDurable, number: u64, record: AnyRecord) {
        (record.fold)(durable, number, record.value);
    }

    fn recover(config: &AnyConfig, durable: AnyDurable, out: &mut Out<'_, Self>) -> Self {
        (config.recover)(config, durable, out)
    }

    fn step(&mut self, config: &AnyConfig, input: Input<Self>, out: &mut Out<'_, Self>) {
        self.0.step(config, input, out);
    }

    fn view(&self) -> String {
        self.0.view()
    }
}

impl Clone for AnyProtocol {
    fn clone(&self) -> Self {
        self.0.copy()
    }
}

impl PartialEq for AnyProtocol {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(other)
    }
}

impl Eq for AnyProtocol {}

impl Hash for AnyProtocol {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash_into(state);
    }
}

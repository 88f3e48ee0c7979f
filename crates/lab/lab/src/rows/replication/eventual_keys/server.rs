//! The database's machine of eventual keys as a protocol of the lab: with one set and one counter, and an engine that is a value.

use std::fmt;
use std::ops::RangeBounds;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Effect, Gate, Input, Out, Protocol, SortedMap, SortedSet, UnixMillis};
use quorate_engine::{Batch, BatchNumber, Engine, Import, Result, Size, View};
use quorate_flawed::eventual::{
    self, Command, Config, Durable, Element, Error, Eventual, Log, Message, Record, Reply, Timer,
    Topology, export,
};

pub(super) const CART: &str = "cart";
pub(super) const VISITS: &str = "visits";

/// A thing in the cart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Item(pub(super) u32);

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Request {
    Add(Item),
    Remove(Item),
    /// Adds 1 to the counter.
    Visit,
    /// Reads the cart.
    Read,
}

/// What a client is answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Response {
    /// How many items a write has added or removed, or what the counter is.
    Done(i64),
    Cart(Vec<Item>),
    Refused,
    Unknown,
}

/// One node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Server(pub(super) Eventual<Table>);

/// An engine that makes nothing durable. So the log is never released, and has everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Table {
    pairs: Arc<SortedMap<Bytes, Bytes>>,
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "i{}", self.0)
    }
}

impl Item {
    fn name(self) -> Bytes {
        format!("{self:?}").into()
    }

    fn named(name: &[u8]) -> Option<Item> {
        str::from_utf8(name).ok()?.strip_prefix('i')?.parse().ok().map(Item)
    }
}

impl Server {
    /// What it stores under a key, with tombstones.
    pub(super) fn elements(&self, key: &str) -> Vec<Element> {
        export(self.0.engine(), None).flatten().filter(|element| element.key() == key).collect()
    }

    pub(super) fn cart(&self) -> SortedSet<Item> {
        let live = self.elements(CART).into_iter().filter(Element::is_live);
        live.filter_map(|element| Item::named(&element.member())).collect()
    }

    pub(super) fn visits(&self) -> u32 {
        let value = self.elements(VISITS).first().and_then(Element::value);
        value.and_then(|it| str::from_utf8(&it).ok()?.parse().ok()).unwrap_or(0)
    }
}

fn lift(effect: Effect<Eventual<Table>>, out: &mut Out<'_, Server>) {
    match effect {
        Effect::Persist(record) => {
            out.persist(record);
        }
        Effect::Send { to, message, gate: Gate::Early } => out.send_early(to, message),
        Effect::Send { to, message, .. } => out.send(to, message),
        Effect::Arm { timer, after } => out.arm(timer, after),
        Effect::Disarm(timer) => out.disarm(timer),
        Effect::Release { .. } => {}
        Effect::Reply { id, response } => {
            let response = match response {
                Ok(Reply::Members(all)) => {
                    Response::Cart(all.iter().filter_map(|it| Item::named(it)).collect())
                }
                Ok(Reply::Integer(number)) => Response::Done(number),
                Ok(_) | Err(Error::Unknown { .. }) => Response::Unknown,
                Err(_) => Response::Refused,
            };
            out.reply(id, response);
        }
    }
}

impl Protocol for Server {
    type Config = (Config, Topology);
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Log;
    type Request = Request;
    type Response = Response;

    fn fold(log: &mut Log, number: u64, record: Record) {
        log.fold(number, record);
    }

    fn recover((config, topology): &Self::Config, log: Log, out: &mut Out<'_, Self>) -> Self {
        out.nest(lift, |out| {
            let mut machine =
                Eventual::recover(config, Durable { engine: Table::default(), log }, out);
            machine.configure(topology.clone(), out);
            Server(machine)
        })
    }

    fn step(&mut self, (config, _): &Self::Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let input = match input {
            Input::Deliver { from, message } => Input::Deliver { from, message },
            Input::Fire(timer) => Input::Fire(timer),
            Input::Synced { upto } => Input::Synced { upto },
            Input::Lost { peer } => Input::Lost { peer },
            Input::Ask { id, request } => {
                let (key, command) = match request {
                    Request::Add(item) => (CART, Command::SetAdd(vec![item.name()])),
                    Request::Remove(item) => (CART, Command::SetRemove(vec![item.name()])),
                    Request::Visit => (VISITS, Command::Increment(1)),
                    Request::Read => (CART, Command::SetMembers),
                };
                // Sets and counters need no clock.
                Input::Ask {
                    id,
                    request: eventual::Request::Key {
                        key: key.into(),
                        command,
                        now: UnixMillis(0),
                    },
                }
            }
        };
        out.nest(lift, |out| self.0.step(config, input, out));
    }

    fn view(&self) -> String {
        self.0.view()
    }
}

impl View for Table {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.pairs.get(key).cloned())
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        self.pairs.range(range).map(|(key, value)| Ok((key.clone(), value.clone())))
    }
}

impl Import for Table {
    fn add(&mut self, key: Bytes, value: Bytes) -> Result<()> {
        Arc::make_mut(&mut self.pairs).insert(key, value);
        Ok(())
    }
}

impl Engine for Table {
    type View = Table;
    type Import = Table;

    fn write(&mut self, batch: &mut Batch) -> BatchNumber {
        let pairs = Arc::make_mut(&mut self.pairs);
        for (key, value) in batch.drain() {
            match value {
                Some(value) => pairs.insert(key, value),
                None => pairs.remove(&key),
            };
        }
        BatchNumber(1)
    }

    fn view(&self) -> Table {
        self.clone()
    }

    fn flush(&mut self) {}

    fn poll(&mut self) -> Result<BatchNumber> {
        Ok(BatchNumber(0))
    }

    fn size(&self) -> Size {
        Size::default()
    }

    fn import(&mut self) -> Result<Table> {
        Ok(Table::default())
    }

    fn adopt(&mut self, import: Table) -> Result<()> {
        *self = import;
        Ok(())
    }
}

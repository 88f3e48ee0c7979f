//! The data model: a replica's state is one number in a table.

use quorate_core::{GroupId, Mutants, RequestId};
use quorate_engine::{AnyEngine, EngineError};
use quorate_multiraft::backup::Description;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::model::{Codec, Committed, StateMachine, Stop, Table, TableState};
use quorate_multiraft::router::Access;
use quorate_multiraft::{Model, Opened, Shards};
use quorate_raft::Raft;

const ROW: &[u8] = b"value";
const NUMBER: Codec<u64> = Codec::PROTOBUF;

/// The state of one replica.
pub(crate) struct Counter(Table);

/// The part of a request that stays on the client's node.
pub(crate) struct Caller {
    pub(crate) id: RequestId,
    pub(crate) counter: usize,
}

impl Counter {
    fn value(&self) -> Result<u64, EngineError> {
        let damaged = || EngineError::Corrupt { what: "a counter".into(), why: "no number".into() };
        self.0.get(ROW)?.map_or(Some(0), NUMBER.decode).ok_or_else(damaged)
    }
}

impl StateMachine for Counter {
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, entry: Committed<'_>) -> Result<u64, Stop> {
        let unknown = || Stop::Unknown("an entry of a counter has no amount".into());
        let amount = (NUMBER.decode)(entry.payload).ok_or_else(unknown)?;
        let value = self.value()?.wrapping_add(amount);
        self.0.set(ROW.into(), Some((NUMBER.encode)(&value)));
        Ok(value)
    }

    fn query(&mut self, (): &(), _: &Raft) -> Result<u64, EngineError> {
        self.value()
    }

    fn describe(&self) -> Description {
        Description { keys: 1, ..Description::default() }
    }
}

impl TableState for Counter {
    fn table(&self) -> &Table {
        &self.0
    }

    fn table_mut(&mut self) -> &mut Table {
        &mut self.0
    }
}

impl Model for Counter {
    const KIND: Kind = Kind(200);
    const COMMAND: Codec<u64> = NUMBER;
    const REPLY: Codec<u64> = NUMBER;

    type Volume = AnyEngine;
    type Options = Mutants;
    /// The amount to add. 0 only reads.
    type Command = u64;
    type Caller = Caller;
    type Purpose = ();

    fn open(engine: AnyEngine, _: &Mutants) -> Opened<Self> {
        let mut table = Table::new(engine);
        Opened { stop: table.load().err(), state: Counter(table) }
    }

    fn close(self) -> AnyEngine {
        self.0.into_engine()
    }

    fn access(amount: &u64) -> Access {
        if *amount == 0 { Access::Read } else { Access::Write }
    }

    fn locate(caller: &Caller, directory: &Directory, _: &Shards) -> Option<GroupId> {
        Some(directory.keyspace(crate::NAME)?.shards.get(caller.counter)?.group())
    }
}

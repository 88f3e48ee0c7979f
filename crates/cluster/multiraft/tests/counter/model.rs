//! A data model in one file: each shard is a counter. It has no engine, only one small file for each replica.

use bytes::{Buf, Bytes};
use quorate_core::{GroupId, RequestId};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::model::{
    BatchNumber, Codec, Committed, Digest, EngineError, Export, Import, Size, StateMachine, Stop,
    Storage,
};
use quorate_multiraft::router::Access;
use quorate_multiraft::{Context, Failure, Model, Opened, Shards, TypedShards};
use quorate_raft::Raft;

use crate::disk::{File, Outage};

pub(crate) const KEYSPACE: &str = "counters";

/// The state of one replica. Its file holds the value in 8 bytes, and then the marker.
pub(crate) struct Counter {
    pub(crate) value: u64,
    marker: Bytes,
    file: File,
    outage: Outage,
    newest: BatchNumber,
    durable: BatchNumber,
}

/// A client's request, as its node keeps it. The command is the amount to add, and 0 only reads.
pub(crate) struct Client {
    pub(crate) id: RequestId,
    pub(crate) counter: usize,
}

/// The contents of a file as the only chunk of a snapshot.
pub(crate) struct Chunk(Option<Bytes>);

fn encode(value: u64, marker: &[u8]) -> Bytes {
    [&value.to_be_bytes(), marker].concat().into()
}

fn decode(mut contents: Bytes) -> Option<(u64, Bytes)> {
    Some((contents.try_get_u64().ok()?, contents))
}

impl StateMachine for Counter {
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, entry: Committed<'_>) -> Result<u64, Stop> {
        self.outage.check()?;
        let amount = (Self::COMMAND.decode)(entry.payload)
            .ok_or_else(|| Stop::Unknown("no amount".into()))?;
        self.value = self.value.wrapping_add(amount);
        Ok(self.value)
    }

    fn query(&mut self, (): &(), _: &Raft) -> Result<u64, EngineError> {
        Ok(self.value)
    }
}

impl Storage for Counter {
    type Export = Chunk;
    type Import = Chunk;

    fn marker(&self) -> &[u8] {
        &self.marker
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        if let Some(marker) = marker {
            self.marker = Bytes::copy_from_slice(marker);
            self.newest.0 += 1;
        }
        self.newest
    }

    fn flush(&mut self) {
        self.file.replace(encode(self.value, &self.marker));
        self.durable = self.newest;
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        Ok(self.durable)
    }

    fn size(&self) -> Size {
        Size { disk_bytes: self.file.borrow().len() as u64, ..Size::default() }
    }

    fn digest(&mut self) -> Digest {
        let value = self.value;
        Box::new(move || Ok(value))
    }

    fn export(&mut self, _: usize) -> Result<Chunk, EngineError> {
        Ok(Chunk(Some(encode(self.value, &self.marker))))
    }

    fn import(&mut self) -> Option<Chunk> {
        Some(Chunk(None))
    }

    fn install(&mut self, import: Chunk) -> Result<bool, EngineError> {
        let Some(contents) = import.0.and_then(decode) else { return Ok(false) };
        (self.value, self.marker) = contents;
        self.flush();
        Ok(true)
    }
}

impl Export for Chunk {
    type Position = Option<Bytes>;

    fn position(&self) -> Option<Bytes> {
        self.0.clone()
    }

    fn rewind(&mut self, position: Option<Bytes>) {
        self.0 = position;
    }

    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        Ok(self.0.take().map(|chunk| (chunk, true)))
    }
}

impl Import for Chunk {
    fn add(&mut self, chunk: &[u8]) -> Result<bool, String> {
        Ok(self.0.replace(Bytes::copy_from_slice(chunk)).is_none())
    }

    fn marker(&self) -> Option<Bytes> {
        Some(decode(self.0.clone()?)?.1)
    }
}

impl Model for Counter {
    const KIND: Kind = Kind(200);
    const COMMAND: Codec<u64> = Codec::PROTOBUF;
    const REPLY: Codec<u64> = Codec::PROTOBUF;

    type Volume = File;
    type Options = Outage;
    type Command = u64;
    type Caller = Client;
    type Purpose = ();

    fn open(file: File, outage: &Outage) -> Opened<Self> {
        let (value, marker) = decode(file.borrow().clone()).unwrap_or_default();
        let (newest, durable) = (BatchNumber(0), BatchNumber(0));
        Opened {
            state: Counter { value, marker, file, outage: outage.clone(), newest, durable },
            stop: None,
        }
    }

    fn close(self) -> File {
        self.file
    }

    fn access(amount: &u64) -> Access {
        if *amount == 0 { Access::Read } else { Access::Write }
    }

    fn locate(client: &Client, directory: &Directory, _: &Shards) -> Option<GroupId> {
        Some(directory.keyspace(KEYSPACE)?.shards.get(client.counter)?.group())
    }
}

/// Handles events until a client is to be answered.
pub(crate) fn run(
    shards: &mut TypedShards<Counter>,
    cx: &mut Context<'_>,
) -> Option<(RequestId, Result<u64, Failure>)> {
    let bootstrap = |file: File, marker: &[u8]| {
        file.replace(encode(0, marker));
        Ok(file)
    };
    shards.run(bootstrap, |_| (), cx).map(|(client, result)| (client.id, result))
}

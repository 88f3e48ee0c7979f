//! The bytes of the messages and log records of transactions across shards.

use bytes::{BufMut, BytesMut};
use quorate_core::SortedSet;

use super::collection::{Field, fields, variants};
use super::token::{Reader, put_number};
use super::{WireError, command};
use crate::command::{Command, UnixMillis};
use crate::cross_shard::{
    AfterRun, CrossShard, Grant, Install, Record, Run, Step, TransactionId, WriteSet,
};
use crate::footprint::Footprint;
use crate::slot::{Position, SlotRange};

variants!(CrossShard, "kind of command across shards" {
    1 => Step { shard, id, step },
    2 => Kill {},
    10 => ScriptAge { keys },
    11 => RemoveRanks { key, start, end },
    = 3 => Install(install),
});

variants!(Step, "step of a transaction" {
    1 => Lock { slots, footprint, waits, is_open, has_offer },
    2 => Decide { grant, peers },
    3 => Commit {},
    4 => Abort { at },
    5 => Release {},
    6 => Renew {},
    7 => Running {},
    8 => Forget { is_acknowledged },
    10 => Page { grant, number, offset },
    11 => IsDecided {},
    = 9 => Run(run),
});

variants!(AfterRun, "end of a run" {
    1 => Stay {},
    2 => Release {},
    3 => Prepare { decider },
});

variants!(Record, "record of a transaction" {
    1 => Decide { last, peers },
    2 => Abort { id, at },
    = 3 => Prepare(writes),
    = 4 => Commit(id),
    = 5 => Forget(ids),
});

fields!(Footprint { keys, is_whole, writes });
fields!(Grant { term, number });
fields!(Install { key, payload, extends, expiry, event });
fields!(Run {
    grant,
    number,
    at,
    author,
    versions,
    commands,
    has_written,
    feeds_several,
    is_divisible,
    then
});
fields!(SlotRange { first, last });
fields!(WriteSet { id, decider, at, numbers, author, footprint, writes });

fields!(TransactionId { 0 });

fields!(UnixMillis { 0 });

impl Field for SortedSet<Position> {
    fn put(&self, into: &mut BytesMut) {
        put_number(into, self.len() as u64);
        self.iter().for_each(|position| put_number(into, position.number()));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.list("keys", Reader::position).map(SortedSet::from_iter)
    }
}

impl Field for Command {
    fn put(&self, into: &mut BytesMut) {
        command::encode(self, into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.in_step(|reader| command::decode(reader, false))
    }
}

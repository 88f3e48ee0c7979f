//! The bytes of commands on outboxes, and of what outboxes store.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::collection::{Field, fields, variants};
use super::task::stored;
use super::token::Reader;
use super::{Stored, WireError};
use crate::capture::{
    Capture, Captures, Cause, Change, Effect, Job, Origin, Outbox, Page, Part, Splice, Wanted,
    Write,
};

variants!(Capture, "kind of command on an outbox" {
    1 => Configure { shard, version, feeds },
    2 => Read { shard, feed, bytes_max },
    3 => Advance { shard, feed, delivered },
    16 => Attach { shard, feed, bytes_max },
    17 => Renew { shard, feed },
    18 => Detach { shard, feed },
});

variants!(Origin, "origin of a change" {
    1 => Contents {},
    2 => Local { shard, first },
    = 3 => Shared(id),
});

variants!(Effect, "kind of change" {
    1 => Delete { database, key, cause },
    2 => Flush { database, slots },
    3 => Swap { databases, slots },
    = 4 => Write(write),
});

variants!(Cause, "cause of a deletion" {
    1 => Command {},
    2 => Expired {},
    3 => Evicted {},
});

variants!(Part, "part of a change" {
    1 => Field { name, value, deadline },
    2 => Task { id, state, payload },
    = 3 => Value(value),
    = 4 => Span(span),
    = 5 => Member(name),
    = 6 => Scored(member),
    = 7 => Splice(splice),
    = 8 => Entry(entry),
    = 9 => Removed(name),
    = 10 => RemovedEntry(id),
});

fields!(Wanted { id, prefix, bytes_max, has_contents, may_begin });
fields!(Job { origin, database_id, key, cursor });
fields!(Page { slots, has_expired_keys, outbox, changes });
fields!(Change { origin, at, effect });
fields!(Write { database, key, kind, is_new, is_partial, deadline, length, first_id, parts });
fields!(Splice { index, removed, items });
fields!(Outbox {
    id,
    prefix,
    bytes_max,
    first,
    next,
    bytes,
    split_at,
    has_predecessor,
    has_overflowed,
    scan,
    jobs
});

stored!(Captures, Change, Job, Page);

/// Precedes the leases. Only a store of level 21 has some.
const LEASES: u8 = 1;

impl Field for Captures {
    fn put(&self, into: &mut BytesMut) {
        self.version.put(into);
        self.outboxes.put(into);
        if !self.leases.is_empty() {
            into.put_u8(LEASES);
            self.leases.put(into);
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (version, outboxes) = Field::take(reader)?;
        let leases = if reader.skip(LEASES) { Field::take(reader)? } else { Vec::new() };
        Ok(Captures { version, outboxes, leases })
    }
}

impl Captures {
    /// Adds them to the store's record about itself, after their length.
    pub(crate) fn put_into(&self, record: &mut Vec<u8>) {
        let bytes = self.encode();
        record.put_u32_le(bytes.len() as u32);
        record.put_slice(&bytes);
    }

    /// Takes them off the front of that record.
    pub(crate) fn take_from(rest: &mut Bytes) -> Option<Captures> {
        let length = rest.try_get_u32_le().ok()? as usize;
        let bytes = (length <= rest.len()).then(|| rest.split_to(length))?;
        // A copy, so that the prefixes do not keep a block of the engine in memory.
        Captures::decode(Bytes::copy_from_slice(&bytes)).ok()
    }
}

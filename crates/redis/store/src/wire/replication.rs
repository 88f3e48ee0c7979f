//! The bytes of what the outbox of a Redis replica stores.

use bytes::{BufMut, Bytes, BytesMut};

use super::collection::{Field, variants};
use super::task::stored;
use super::token::Reader;
use super::{Stored, WireError};
use crate::replication::{DatabaseChange, Edit, Item};

variants!(Item, "kind of item for a replica" {
    1 => Key { origin, database, key, edits },
    2 => Databases { origin, slots, change },
    3 => Decided { id, peers },
    4 => Applied { id, decider },
    5 => Split { shard },
    6 => Functions { origin, catalog },
});

variants!(DatabaseChange, "change of databases" {
    1 => Flush { database },
    2 => Swap { databases },
});

variants!(Edit, "kind of edit" {
    1 => Delete {},
    2 => Rename { to },
    3 => Move { to },
    4 => Deadline { at },
    5 => String { value },
    6 => Span { offset, bytes },
    7 => Field { name, value, deadline },
    8 => Member { name },
    9 => Scored { name, score },
    10 => Remove { kind, name },
    11 => Push { to, item },
    12 => Cut { from, count },
    13 => Replace { index, item },
    14 => Insert { pivot, item, is_behind },
    15 => RemoveItems { count, item },
    16 => Restore { payload },
    17 => Entry { id, fields },
    18 => RemoveEntry { id },
    19 => Trim { first },
    20 => Counters { last_id, added, deleted_id },
    21 => Group { name, is_new, last_id, read },
    22 => RemoveGroup { name },
    23 => Consumer { group, name, exists },
    24 => Pending { group, id, consumer, delivered_at, deliveries },
    25 => Acknowledge { group, id },
});

stored!(Item);

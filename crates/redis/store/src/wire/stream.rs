//! The bytes of commands on streams.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::stream::{
    Action, Claim, ClaimOptions, Event, GroupAction, GroupPosition, Id, NewId, References, Start,
    Stream, Trim,
};

variants!(Stream, "kind of command on a stream" {
    1 => Entries { key, action },
    2 => Group { key, group, action },
    3 => Read { streams, count },
    4 => ReadGroup { group, consumer, streams, count, needs_ack },
    5 => Await { group, streams, since },
});

variants!(Action, "action on a stream" {
    1 => Add { id, fields, trim, creates },
    2 => Length {},
    3 => Range { from, to, count, reversed },
    4 => Delete { ids },
    5 => SetId { last_id, entries_added, max_deleted_id },
    6 => Info {},
    7 => FullInfo { count },
    8 => Groups {},
    10 => Append { stream, expected, events },
    11 => Events { stream, from, count },
    12 => Remove { ids, references, group },
    13 => TrimReferenced { trim, references },
    14 => AddAndTrim { id, fields, trim, references, creates },
    15 => EventsBack { stream, from, count },
    16 => Version { stream },
    17 => Streams { after, count },
    18 => Erase { stream, count },
    19 => AppendWithMetadata { stream, expected, events, metadata },
    20 => EventsWithMetadata { stream, from, count, is_reversed },
    21 => AwaitEvent { stream, from },
    22 => EraseForGood { stream, count },
    = 9 => Trim(trim),
});

variants!(References, "treatment of references" {
    1 => Keep {},
    2 => Delete {},
    3 => Respect {},
});

variants!(GroupAction, "action on a consumer group" {
    1 => Create { position, creates_stream },
    2 => Destroy {},
    3 => PendingSummary {},
    4 => Pending { from, to, count, idle_ms_min, consumer },
    5 => Claim { claim, ids, options },
    6 => AutoClaim { claim, from, count },
    7 => Consumers {},
    12 => GiveBack { ids, deliveries, undoes_delivery, is_forced },
    13 => CreateOrdered { position, creates_stream },
    = 8 => Move(position),
    = 9 => AddConsumer(name),
    = 10 => RemoveConsumer(name),
    = 11 => Acknowledge(ids),
});

variants!(NewId, "kind of id" {
    1 => Next {},
    = 2 => NextIn(ms),
    = 3 => Exactly(id),
});

variants!(Start, "start of a read" {
    1 => End {},
    2 => Last {},
    = 3 => After(id),
});

fields!(Id { ms, sequence });
fields!(Event { id, kind, data });
fields!(Trim { length, min_id, limit });
fields!(GroupPosition { id, entries_read });
fields!(Claim { consumer, idle_ms_min, only_ids });
fields!(ClaimOptions { delivered_at, idle_ms, deliveries, is_forced, last_id });

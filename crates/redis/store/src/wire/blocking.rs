//! The bytes of the requests of blocked clients.

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::blocking::{Block, Poll, WaiterId};

variants!(Block, "request of a blocked client" {
    1 => Take { id, attempt },
    = 2 => Poll(poll),
    = 3 => Leave(id),
    = 4 => Settle(keys),
    = 5 => SharedPoll(ids),
    = 6 => Proxy(poll),
});

fields!(Poll { id, ticket, slots, attempt });

fields!(WaiterId { 0 });

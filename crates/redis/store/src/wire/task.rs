//! The bytes of commands on tasks, and of the records of queues.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::task::life::Life;
use crate::task::records::{Exported, Head, Index, Record};
use crate::task::{Action, Cron, Plan, Rank, Schedule, Start, State, Task, TaskRefusal};

/// A record of a queue or of a feed.
pub(crate) trait Stored: Sized {
    fn encode(&self) -> Bytes;
    fn decode(bytes: Bytes) -> Result<Self, WireError>;
}

macro_rules! stored {
    ($($type:ident),*) => {$(
        impl Stored for $type {
            fn encode(&self) -> Bytes {
                let mut bytes = BytesMut::with_capacity(128);
                self.put(&mut bytes);
                bytes.freeze()
            }

            fn decode(bytes: Bytes) -> Result<Self, WireError> {
                let mut reader = Reader::new(bytes);
                let record = Self::take(&mut reader)?;
                reader.end().map(|()| record)
            }
        }
    )*};
}

pub(super) use stored;

stored!(Record, Head, Exported);

variants!(Task, "kind of command on a task" {
    1 => Add { key, id, payload, start, plan },
    2 => Claim { key, lease_ms },
    3 => Extend { key, id, token, lease_ms },
    4 => Done { key, id, token, result },
    5 => Fail { key, id, token, is_final, reason },
    6 => Cancel { key, id },
    7 => Retry { key, id },
    8 => Info { key, id },
    9 => Count { key },
    10 => List { key, state, after, count },
    11 => Await { key },
    12 => Sweep { key, limit },
});

variants!(Start, "start of a task" {
    = 1 => In(ms),
    = 2 => At(time),
});

variants!(Schedule, "schedule" {
    = 1 => Every(ms),
    = 2 => Cron(cron),
});

variants!(State, "state of a task" {
    1 => Waiting {},
    2 => Running {},
    3 => Done {},
    4 => Dead {},
    5 => Undone {},
    6 => Stuck {},
    7 => Cancelled {},
});

variants!(Action, "action of a task" {
    1 => Do {},
    2 => Undo {},
});

variants!(TaskRefusal, "refusal of a command on a task" {
    1 => NoTask {},
    2 => TaskGone {},
    3 => LeaseEnded {},
    4 => OtherToken {},
    5 => BeyondLimit {},
    6 => ResultsTooLong {},
    7 => Overdue {},
    = 8 => TryEnded(state),
    = 9 => NotCancellable(state),
    = 10 => NotRetriable(state),
});

fields!(Plan { steps, tries, backoff_ms, keep_ms, schedule });
fields!(Cron { minutes, hours, days, months, weekdays, takes_either_day });
fields!(Rank { time, number });
fields!(Record { number, result_bytes, life });
fields!(Head { indexes, next_number, last_token, changed_at, rewinding_from });
fields!(Exported { last_token, record, payload, results });
fields!(Life {
    plan,
    state,
    step,
    action,
    tries,
    steps_done,
    due,
    until,
    changed_at,
    token,
    runs,
    failed_runs,
    reason,
    has_result,
    has_timed_out,
    is_cancelled,
    has_fixed_start
});

/// An empty index has no floor.
impl Field for [Index; State::ALL.len()] {
    fn put(&self, into: &mut BytesMut) {
        for index in self {
            (index.count, index.last_removed).put(into);
            if index.count > 0 {
                index.floor.put(into);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let mut indexes = Self::default();
        for index in &mut indexes {
            (index.count, index.last_removed) = Field::take(reader)?;
            if index.count > 0 {
                index.floor = Field::take(reader)?;
            }
        }
        Ok(indexes)
    }
}

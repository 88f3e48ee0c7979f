//! The bytes of commands on tasks, and of the records of queues.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::Reader;
use crate::task::history::{Ending, History, Try};
use crate::task::life::{Details, Life};
use crate::task::limits::Limiter;
use crate::task::records::{Exported, FlowIndexes, Head, Index, Management, Record};
use crate::task::workflow::Flow;
use crate::task::{
    Action, Awaited, Cron, Limits, Options, Plan, Rank, Rate, Schedule, Setting, Start, State,
    StepRules, Task, TaskRefusal, Wait, Workflow, Zone,
};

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

stored!(Record, Head, Exported, Limits);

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
    13 => Put { key, id, payload, start, plan, options },
    14 => ClaimTentatively { key, lease_ms },
    15 => Forget { key, id },
    16 => RetryAll { key, count },
    17 => Configure { key, settings },
    18 => Figures { key },
    19 => Define { key, id, payload, start, plan, options, workflow },
    20 => ClaimStep { key, lease_ms, is_tentative, queue },
    21 => AwaitStep { key, queue },
    22 => Postpone { key, id, token, next, reason },
    23 => Release { key, id, token, next },
    24 => Signal { key, id, name, data },
    25 => GiveUp { key, id },
    26 => ListFailing { key, after, count },
    27 => RetryFailed { key, count },
});

variants!(Awaited, "kind of wait" {
    1 => Time {},
    2 => Signal {},
    3 => OptionalSignal {},
});

variants!(Setting, "setting of a queue" {
    = 1 => Paused(is_paused),
    = 2 => Concurrency(leases),
    = 3 => Rate(rate),
});

variants!(Ending, "ending of a try" {
    1 => Done { checksum },
    2 => Failed { checksum, is_final },
    3 => Expired {},
    4 => Cancelled {},
    5 => Released {},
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
    11 => Cancelling {},
    12 => InProgress {},
    14 => NoSuchSignal {},
    15 => SignalTooLate {},
    16 => TooManyStepQueues {},
    = 8 => TryEnded(state),
    = 9 => NotCancellable(state),
    = 10 => NotRetriable(state),
    = 13 => Repeated(state),
});

fields!(Plan { steps, tries, backoff_ms, keep_ms, schedule });
fields!(Cron { minutes, hours, days, months, weekdays, takes_either_day });
fields!(Rank { time, number });
fields!(Record { number, result_bytes, life });
fields!(Exported { last_token, record, payload, results });
fields!(Options { priority, zone, replaces });
fields!(Zone { name, offsets });
fields!(Details { priority, zone, next_due, claimed_at, is_tentative, undo_reason, history });
fields!(History { tries });
fields!(Try { token, step, action, number, began, ended, ending, reason, state });
fields!(Management { lanes, limiter, tries_done, tries_failed });
fields!(Limiter { limits, slices });
fields!(Limits { is_paused, concurrency, rate });
fields!(Rate { claims, window_ms });
fields!(Workflow { steps, jitter_percent, has_endless_undos });
fields!(StepRules { tries, queue, wait });
fields!(Wait { awaited, end });
fields!(Flow { workflow, signals, began, was_released, has_failed_for_long });
fields!(FlowIndexes { parked, failing, step_queues });

/// Stands where a record from before feature level 19 has a flag, which is 0 or 1.
const MANAGED: u8 = 2;
/// Stands there too, behind the field of level 19, in a record that needs feature level 21.
const HAS_FLOW: u8 = 3;

/// As `fields!`, for a record that has one more field if it `is_managed`, and may have a `flow`. The last field has a flag first.
macro_rules! managed_fields {
    ($type:ident { $($field:ident),*; $managed:ident; $last:ident }) => {
        impl Field for $type {
            fn put(&self, into: &mut BytesMut) {
                $(self.$field.put(into);)*
                if self.is_managed {
                    into.put_u8(MANAGED);
                    self.$managed.put(into);
                }
                if let Some(flow) = &self.flow {
                    into.put_u8(HAS_FLOW);
                    flow.put(into);
                }
                self.$last.put(into);
            }

            fn take(reader: &mut Reader) -> Result<Self, WireError> {
                $(let $field = Field::take(reader)?;)*
                let is_managed = reader.skip(MANAGED);
                let $managed = if is_managed { Field::take(reader)? } else { Default::default() };
                let flow = (is_managed && reader.skip(HAS_FLOW)).then(|| Field::take(reader)).transpose()?;
                Ok($type { $($field,)* is_managed, $managed, flow, $last: Field::take(reader)? })
            }
        }
    };
}

managed_fields!(Head { indexes, next_number, last_token, changed_at; management; rewinding_from });
managed_fields!(Life {
    plan, state, step, action, tries, steps_done, due, until, changed_at, token, runs, failed_runs, reason, has_result,
    has_timed_out, is_cancelled; details; has_fixed_start
});

impl Field for Box<Options> {
    fn put(&self, into: &mut BytesMut) {
        Options::put(self, into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        <Options as Field>::take(reader).map(Box::new)
    }
}

/// An empty index has no floor.
impl Field for Index {
    fn put(&self, into: &mut BytesMut) {
        (self.count, self.last_removed).put(into);
        if self.count > 0 {
            self.floor.put(into);
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (count, last_removed): (u64, Rank) = Field::take(reader)?;
        let floor = if count > 0 { Field::take(reader)? } else { Index::default().floor };
        Ok(Index { count, floor, last_removed })
    }
}

impl Field for [Index; State::ALL.len()] {
    fn put(&self, into: &mut BytesMut) {
        self.iter().for_each(|index| index.put(into));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let mut indexes = Self::default();
        for index in &mut indexes {
            *index = Field::take(reader)?;
        }
        Ok(indexes)
    }
}

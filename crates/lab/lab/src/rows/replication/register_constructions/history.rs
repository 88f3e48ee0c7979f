//! The definitions of safe, regular and atomic registers and of atomic snapshots, over nothing but what clients saw.

use quorate_check::register::{Register, RegisterInput, RegisterOutput};
use quorate_check::{ClientId, Model, Transition, check_within};
use quorate_core::NodeId;
use quorate_protocols::replication::register_constructions::{Level, Response, WRITER};
use quorate_protocols::replication::{Request, Value};

use crate::check::{checked, checked_if};
use crate::harness::Broken;
use crate::rows::replication::clients::is_violation;

/// After how many steps the search for a linearization is given up. With one operation of each process at a time, it is short.
const STEPS_MAX: u64 = 1_000_000;

/// The time of what has not happened yet.
const LATER: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Operation {
    process: NodeId,
    request: Request,
    /// When it was asked for, or when the one before it ended at its process.
    began: u64,
    ended: u64,
    response: Option<Response>,
}

impl Operation {
    fn precedes(&self, other: &Operation) -> bool {
        self.ended < other.began
    }

    fn written(&self) -> Option<Value> {
        match self.request {
            Request::Write(value) if self.began != LATER => Some(value),
            _ => None,
        }
    }

    fn snapshot(&self) -> Option<&[Value]> {
        match &self.response {
            Some(Response::Snapshot(values)) => Some(values),
            _ => None,
        }
    }

    /// The place of its process in a snapshot.
    fn place(&self) -> usize {
        (self.process.0 - WRITER.0) as usize
    }
}

/// All operations, process by process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// Moves only when an operation begins after one has ended, so that runs which differ in nothing else are one.
    now: u64,
    operations: Vec<Operation>,
}

impl History {
    pub(super) fn asked(&mut self, process: NodeId, request: Request) {
        let place = self.operations.partition_point(|it| it.process <= process);
        let operation = Operation { process, request, began: LATER, ended: LATER, response: None };
        self.operations.insert(place, operation);
        self.begin_next(process);
    }

    /// Judges the answer to the oldest open operation of a process, by the weakest definition first.
    pub(super) fn answered(
        &mut self,
        process: NodeId,
        response: &Response,
        level: Level,
        has_one_writer: bool,
        processes: usize,
    ) -> Result<(), Broken> {
        let Some(place) = self.first_open(process) else { return Ok(()) };
        self.operations[place].ended = self.now;
        self.operations[place].response = Some(response.clone());
        let operation = &self.operations[place];
        match response {
            Response::Written => {}
            Response::Snapshot(values) => {
                if !self.are_scans_linearizable(processes) {
                    let what = format!(
                        "{process} returns {values:?}, and no order of the operations explains all scans"
                    );
                    return Err(Broken::new("atomic_snapshot", what));
                }
            }
            Response::Holds(value) => {
                if has_one_writer {
                    self.judge_read(operation, *value, level)?;
                }
                if level == Level::Atomic && !self.is_linearizable() {
                    let what = format!(
                        "{process} returns {value:?}, and no order of the operations explains all reads"
                    );
                    return Err(Broken::new("atomic", what));
                }
            }
        }
        self.begin_next(process);
        Ok(())
    }

    pub(super) fn are_answered(&self) -> Result<(), Broken> {
        let open = self.operations.iter().find(|it| it.ended == LATER);
        open.map_or(Ok(()), |it| {
            Err(Broken::new(
                "wait_freedom",
                format!("an operation of {} has not ended", it.process),
            ))
        })
    }

    /// Whether a read has returned a value, other than 0, that is still being written.
    pub(super) fn has_read_early(&self) -> bool {
        let open = self.operations.iter().filter(|it| it.ended == LATER);
        open.filter_map(Operation::written).filter(|value| value.0 > 0).any(|value| {
            self.operations.iter().any(|read| {
                read.response == Some(Response::Holds(value))
                    || read.snapshot().is_some_and(|values| values.contains(&value))
            })
        })
    }

    fn first_open(&self, process: NodeId) -> Option<usize> {
        self.operations.iter().position(|it| it.process == process && it.ended == LATER)
    }

    fn begin_next(&mut self, process: NodeId) {
        let next = self.first_open(process).filter(|place| self.operations[*place].began == LATER);
        if let Some(place) = next {
            self.now += u64::from(self.operations.iter().any(|it| it.ended == self.now));
            self.operations[place].began = self.now;
        }
    }

    /// Safe and regular, for a read that has just ended.
    fn judge_read(&self, read: &Operation, value: Value, level: Level) -> Result<(), Broken> {
        let writes = |are_before| {
            let such = self.operations.iter().filter(move |it| it.precedes(read) == are_before);
            such.filter_map(Operation::written)
        };
        let (process, last) = (read.process, writes(true).next_back().unwrap_or(Value(0)));
        checked_if("safe", || writes(false).next().is_none());
        checked("regular");
        if value == last {
            Ok(())
        } else if writes(false).next().is_none() {
            let what = format!(
                "{process} returns {value:?} and overlaps no write, but the last value is {last:?}"
            );
            Err(Broken::new("safe", what))
        } else if level == Level::Safe || writes(false).any(|written| written == value) {
            Ok(())
        } else {
            let what = format!(
                "{process} returns {value:?}, which is neither the old value {last:?} nor a new one"
            );
            Err(Broken::new("regular", what))
        }
    }

    fn is_linearizable(&self) -> bool {
        let mut history = quorate_check::History::new();
        let initial = history.invoke(ClientId(0), RegisterInput::Write(0), 0);
        history.complete(initial, RegisterOutput::Written, 0);
        for (operation, client) in self.operations.iter().zip(1..) {
            let (input, output) = match (operation.written(), &operation.response) {
                (Some(value), _) => (RegisterInput::Write(value.0), RegisterOutput::Written),
                (_, Some(Response::Holds(value))) => {
                    (RegisterInput::Read, RegisterOutput::Value(Some(value.0)))
                }
                _ => continue,
            };
            let id = history.invoke(ClientId(client), input, operation.began + 1);
            if operation.ended != LATER {
                history.complete(id, output, operation.ended + 1);
            }
        }
        !is_violation("atomic", &check_within(&Register, &history, STEPS_MAX))
    }

    /// Searches for an order of all updates and scans in which each scan returns what the processes hold.
    fn are_scans_linearizable(&self, processes: usize) -> bool {
        let mut history = quorate_check::History::new();
        for (operation, client) in self.operations.iter().zip(1..) {
            let access = match (operation.written(), operation.snapshot()) {
                (Some(value), _) => Access::Update(operation.place(), value),
                (_, Some(values)) => Access::Scan(values.to_vec()),
                _ => continue,
            };
            let id = history.invoke(ClientId(client), access, operation.began);
            if operation.ended != LATER {
                history.complete(id, (), operation.ended);
            }
        }
        !is_violation(
            "atomic_snapshot",
            &check_within(&SnapshotObject { processes }, &history, STEPS_MAX),
        )
    }
}

/// A snapshot object that does one operation at a time.
struct SnapshotObject {
    processes: usize,
}

#[derive(Clone, Debug, PartialEq)]
enum Access {
    /// The process at this place writes this value.
    Update(usize, Value),
    /// A scan returns these values.
    Scan(Vec<Value>),
}

impl Model for SnapshotObject {
    type Input = Access;
    type Output = ();
    type State = Vec<Value>;
    type Key = ();

    fn initial(&self) -> Vec<Value> {
        vec![Value(0); self.processes]
    }

    fn step(&self, held: &Vec<Value>, access: &Access, _: Option<&()>) -> Transition<Vec<Value>> {
        match access {
            Access::Scan(values) if values == held => Transition::Unchanged,
            Access::Scan(_) => Transition::Impossible,
            Access::Update(place, value) => {
                let mut next = held.clone();
                next[*place] = *value;
                Transition::To(next)
            }
        }
    }

    fn is_read(&self, access: &Access, _: Option<&()>) -> bool {
        matches!(access, Access::Scan(_))
    }
}

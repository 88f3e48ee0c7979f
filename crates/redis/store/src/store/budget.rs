//! Bounds the memory and the work of a command, a transaction or a round of scripts.
//!
//! All replicas must stop at the same command. So only what is the same on all of them is *charged*: live values and their
//! elements. Code that touches expired records or garbage [suspends](Budget::suspend) the charging. The charges only grow, so the
//! outcome does not depend on where the excess is noticed.
//!
//! Once the budget is exceeded, every read of the map fails. That unwinds the command from any loop, and [`Budget::finish`] turns
//! the error into a refusal. The caller rolls the writes back.

use std::cell::Cell;

use quorate_engine::EngineError;

use super::Store;
use super::elements::COPIED_BYTES_MAX;
use crate::collection::ELEMENTS_MAX;
use crate::command::{WORK_BYTES_MAX, WRITTEN_BYTES_MAX};
use crate::large::overhead_bytes;
use crate::level::StoreLevel;
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};

/// After this many bytes, work that can continue in another entry ends: a batch, a walk, an import or a round of scripts.
pub(super) const STEP_BYTES: u64 = 32 << 20;
/// How many records a read or a script may pass on the event loop, and how many bytes count as one more.
const SLICE_RECORDS: u64 = 30_000;
const SLICE_RECORD_BYTES: u64 = 1 << 10;

/// What a record counts beside its key and value.
const RECORD_OVERHEAD_BYTES: u64 = 48;

/// The least that the record of an element counts.
const ELEMENT_RECORD_BYTES: u64 = RECORD_OVERHEAD_BYTES + 20;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Budget {
    is_charging: Cell<bool>,
    /// See [`Budget::set_unlimited`].
    is_unlimited: Cell<bool>,
    /// The bytes that stay in memory until the next commit. A record counts once, with its largest size.
    written: Cell<u64>,
    /// The part of those that a script's memory [covers](Budget::cover_written).
    covered: Cell<u64>,
    /// The bytes of all reads and writes.
    work: Cell<u64>,
    /// The work of the earlier commands of a batch.
    earlier_work: Cell<u64>,
    /// See [`Budget::traffic`].
    traffic: Cell<u64>,
    traffic_at_reset: Cell<u64>,
    /// What is left of a [slice](Budget::begin_slice).
    slice: Cell<Option<u64>>,
    /// Whether a [logged read](Budget::begin_logged_read) runs.
    is_reading: Cell<bool>,
    /// What logged reads were charged, in the records of a slice, and the same for the earlier commands of a batch.
    read_records: Cell<u64>,
    earlier_read_records: Cell<u64>,
}

/// Why a command collects elements in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Reply,
    /// To move, store, count or remove them.
    Internal,
}

impl Store {
    /// Fits long replies to this node's memory. The limit holds only for reads outside the log, so nodes may differ in it.
    pub fn limit_reads(&mut self, bytes: usize) {
        self.read_bytes_max = bytes.max(ANSWER_BYTES_MAX);
    }

    /// The most bytes of values in the reply to the present command.
    pub(super) fn answer_bytes_max(&self) -> usize {
        let bytes = self.rules().answer_bytes_max();
        match self.is_unlogged.get() {
            true => self.long_read_bytes.unwrap_or(bytes.min(self.read_bytes_max)),
            false => bytes,
        }
    }

    /// Whether its limits are on memory and replies, and no longer on the keys and elements that a command visits.
    pub(super) fn visits_any_number(&self) -> bool {
        self.rules() >= StoreLevel::Unbounded
    }

    /// Refuses to visit so many elements below that level. From there on, a write that can be divided is left to a transaction.
    pub(super) fn check_visits(&self, elements: u64) -> Result<(), Refusal> {
        match elements {
            ..=ELEMENTS_MAX => Ok(()),
            _ if !self.visits_any_number() => Err(Refusal::TooManyElements),
            _ if self.defers_long_write => Err(Refusal::Slow),
            _ => Ok(()),
        }
    }

    /// As [`Store::check_visits`], before a record is written for each. A loop that only writes does not notice the budget.
    pub(super) fn check_writes(&self, elements: u64) -> Result<(), Refusal> {
        self.check_visits(elements)?;
        let fits = elements <= WRITTEN_BYTES_MAX / ELEMENT_RECORD_BYTES;
        if fits { Ok(()) } else { Err(Refusal::OverBudget) }
    }

    /// The most bytes that a command copies, and the refusal of more.
    pub(super) fn copy_limit(&self) -> (usize, Refusal) {
        match self.visits_any_number() {
            true => (WRITTEN_BYTES_MAX as usize, Refusal::OverBudget),
            false => (self.rules().total_bytes_max(COPIED_BYTES_MAX), Refusal::TooLongToCopy),
        }
    }
}

impl Purpose {
    /// Refuses to collect so many elements. Returns what they count beside their own bytes.
    pub(super) fn admit(self, store: &Store, elements: u64) -> Result<usize, Refusal> {
        store.check_visits(elements)?;
        let bytes = overhead_bytes(elements);
        self.check(store, bytes).map(|()| bytes)
    }

    /// Refuses to collect so many bytes under the rules of a store.
    pub(super) fn check(self, store: &Store, bytes: usize) -> Result<(), Refusal> {
        let (bytes_max, refusal) = match self {
            Purpose::Internal if store.rules() >= StoreLevel::ShardWide => {
                (WRITTEN_BYTES_MAX as usize, Refusal::OverBudget)
            }
            _ => (store.answer_bytes_max(), Refusal::AnswerTooLong),
        };
        if bytes > bytes_max { Err(refusal) } else { Ok(()) }
    }
}

impl Budget {
    /// Begins an entry or a read.
    pub(super) fn reset(&self) {
        self.renew();
        self.earlier_work.set(0);
        self.earlier_read_records.set(0);
        self.traffic_at_reset.set(self.traffic());
    }

    /// Gives the next command of a batch the budget that it would have alone.
    pub(super) fn renew(&self) {
        self.renew_work();
        self.written.set(0);
        self.covered.set(0);
    }

    /// The same for the next command on a fork, which still holds all earlier writes.
    pub(super) fn renew_work(&self) {
        add(&self.earlier_work, self.work.take());
        add(&self.earlier_read_records, self.read_records.take());
    }

    /// Takes the writes so far out of the limit, which then bounds only the next command.
    pub(super) fn cover_written(&self) {
        self.covered.set(self.written.get());
    }

    fn has_written_too_much(&self) -> bool {
        self.written.get().saturating_sub(self.covered.get()) > WRITTEN_BYTES_MAX
    }

    /// The bytes that are charged for writes, and for all work.
    pub(super) fn charges(&self) -> (u64, u64) {
        (self.written.get(), self.work.get())
    }

    /// Takes back the charges for writes that were rolled back on a fork.
    pub(super) fn restore_written(&self, bytes: u64) {
        self.written.set(bytes);
    }

    /// Makes reads of the map fail after a short while. This is only for work that no other replica repeats.
    pub(super) fn begin_slice(&self) {
        self.slice.set(Some(SLICE_RECORDS));
    }

    /// Returns whether the slice was used up. Then the result of its work means nothing.
    pub(super) fn end_slice(&self) -> bool {
        self.slice.take() == Some(0)
    }

    /// As [`Budget::begin_slice`], for a read in a log entry. Only charged work counts, so all replicas give up the same read.
    pub(super) fn begin_logged_read(&self) {
        self.is_reading.set(true);
    }

    /// Returns whether the read is too long for the event loop. Then its result means nothing.
    pub(super) fn end_logged_read(&self) -> bool {
        self.is_reading.set(false);
        self.is_read_slow()
    }

    fn is_read_slow(&self) -> bool {
        self.read_records.get() > SLICE_RECORDS
    }

    /// Counts work on bytes in memory against a slice or a logged read. It must be the same on all replicas.
    pub(super) fn count_computation(&self, bytes: u64) {
        self.spend_slice(bytes);
        self.charge_read(bytes);
    }

    fn charge_read(&self, bytes: u64) {
        if self.is_reading.get() && self.is_charging() {
            add(&self.read_records, slice_records(bytes));
        }
    }

    fn spend_slice(&self, bytes: u64) {
        self.slice.update(|left| left.map(|left| left.saturating_sub(slice_records(bytes))));
    }

    /// Stops charging. Returns the argument for [`Budget::set_charging`] that resumes it.
    pub(super) fn suspend(&self) -> bool {
        self.is_charging.replace(false)
    }

    pub(super) fn set_charging(&self, is_charging: bool) {
        self.is_charging.set(is_charging);
    }

    /// Lets commands go on past the limits on writes and work. They are still charged, so a step still ends.
    pub(super) fn set_unlimited(&self, is_unlimited: bool) {
        self.is_unlimited.set(is_unlimited);
    }

    pub(super) fn is_charging(&self) -> bool {
        self.is_charging.get()
    }

    /// Stops charging at the end of a command. An exceeded budget replaces the command's result.
    pub(super) fn finish<T: From<Reply>>(
        &self,
        result: Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let checked = self.check();
        self.suspend();
        checked.map_or_else(|_| Ok(Reply::Refused(Refusal::OverBudget).into()), |()| result)
    }

    /// Fails if the present command has exceeded the budget.
    pub(super) fn check(&self) -> Result<(), EngineError> {
        let is_spent = self.has_written_too_much() || self.work.get() > WORK_BYTES_MAX;
        let is_exceeded = (is_spent && !self.is_unlimited.get()) || self.is_read_slow();
        if (is_exceeded && self.is_charging()) || self.slice.get() == Some(0) {
            let why = Refusal::OverBudget.to_string();
            return Err(EngineError::Io { action: "read", what: "a record".into(), why });
        }
        Ok(())
    }

    /// Whether the limit of work is passed, and that of writes is not.
    pub(super) fn is_only_work_spent(&self) -> bool {
        self.work.get() > WORK_BYTES_MAX && !self.has_written_too_much()
    }

    pub(super) fn charge_work(&self, bytes: u64) {
        self.charge_read(bytes);
        if self.is_charging() {
            add(&self.work, bytes);
        }
    }

    /// Charges the write of a record for which `charged_before` bytes of memory are charged already.
    pub(super) fn charge_write(&self, bytes: u64, charged_before: u64) {
        if self.is_charging() {
            add(&self.work, bytes);
            add(&self.written, bytes.saturating_sub(charged_before));
        }
    }

    /// Whether the entry has done more than [`STEP_BYTES`] of work, or more than a slice of logged reads.
    pub(super) fn is_step_spent(&self) -> bool {
        self.earlier_work.get() + self.work.get() > STEP_BYTES
            || self.earlier_read_records.get() + self.read_records.get() > SLICE_RECORDS
    }

    /// All bytes that this replica has read and written, charged or not. Replicas differ in it, so no reply may depend on it.
    pub(super) fn traffic(&self) -> u64 {
        self.traffic.get()
    }

    /// The traffic of the present entry, or of the present step of background work.
    pub(super) fn entry_traffic(&self) -> u64 {
        self.traffic() - self.traffic_at_reset.get()
    }

    pub(super) fn add_traffic(&self, bytes: u64) {
        add(&self.traffic, bytes);
        self.spend_slice(bytes);
    }
}

/// What a record counts.
pub(super) fn cost(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64 + RECORD_OVERHEAD_BYTES
}

fn slice_records(bytes: u64) -> u64 {
    1 + bytes / SLICE_RECORD_BYTES
}

fn add(counter: &Cell<u64>, bytes: u64) {
    counter.set(counter.get().saturating_add(bytes));
}

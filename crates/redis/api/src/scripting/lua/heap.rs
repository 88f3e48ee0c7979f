//! Counts the heaps of all interpreters, and the data of large scripts, against the node's pools for them.
//!
//! Only one node evaluates a script, and a stopped script has no effect. So this limit may differ between nodes.

use std::cell::RefCell;
use std::sync::{Arc, OnceLock};

use mlua::Lua;
use quorate_frontend::memory::{MemoryPool, NodeMemory, Reservation};
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::large::MARGIN_BYTES;
use quorate_redis::script::ScriptMemory;

use super::meter::{Abort, Meter};

/// The memory of an interpreter, with its garbage.
const BYTES_MAX: usize = 96 << 20;
/// How many copies of what it has got a large script has room for beside that.
const LARGE_COPIES: usize = 3;
/// An interpreter that has more after a script is dropped, with all that it has compiled.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// A reservation changes in such steps. The first step is never refused, so small scripts run beside large ones.
const STEP_BYTES: usize = 1 << 20;

/// Interpreters belong to threads, so their pools belong to the process.
pub(super) static BUDGET: OnceLock<NodeMemory> = OnceLock::new();

/// The reservation of one interpreter.
pub(super) struct LuaHeap(RefCell<Reservation>);

/// The reservation of one transaction for its long replies and its writes.
pub(super) struct DataReservation(Reservation);

impl DataReservation {
    pub(super) fn new() -> Self {
        DataReservation(budget().script_data.reservation())
    }
}

impl ScriptMemory for DataReservation {
    fn bytes_max(&self) -> usize {
        data_bytes_max()
    }

    fn resize(&mut self, bytes: usize) -> bool {
        self.0.shrink_to(bytes);
        self.0.grow_to(bytes).is_ok()
    }
}

impl LuaHeap {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        lua.set_memory_limit(BYTES_MAX.min(pool().bytes()))?;
        let mut reservation = pool().reservation();
        reservation.force(STEP_BYTES);
        Ok(LuaHeap(RefCell::new(reservation)))
    }

    /// Stops the script if its heap has outgrown the room in the pool.
    pub(super) fn count(&self, lua: &Lua, meter: &Meter) -> mlua::Result<()> {
        let grown = self.0.borrow_mut().grow_to(lua.used_memory().next_multiple_of(STEP_BYTES));
        grown.map_err(|refusal| meter.abort(Abort::Pool(refusal)))
    }

    /// Counts the heap after a script. Returns whether the interpreter may be kept for the next script.
    pub(super) fn keep(&self, lua: &Lua) -> bool {
        let bytes = lua.used_memory().next_multiple_of(STEP_BYTES);
        self.0.borrow_mut().force(bytes);
        if lua.set_memory_limit(BYTES_MAX.min(pool().bytes())).is_err() {
            return false;
        }
        bytes <= STEP_BYTES
            || (bytes <= KEPT_BYTES_MAX && pool().reserved_bytes() <= pool().bytes() / 4)
    }
}

/// Raises the limits of a script that gets much data, as arguments or in replies. Other scripts cannot take so much memory.
pub(super) fn make_room(lua: &Lua, meter: &Meter, bytes: usize) -> mlua::Result<()> {
    let received = meter.receive(bytes);
    if received > VALUE_BYTES_MAX {
        let room = received.saturating_add(MARGIN_BYTES).min(pool().bytes());
        meter.allow_bytes(received.saturating_add(MARGIN_BYTES));
        lua.set_memory_limit((BYTES_MAX + LARGE_COPIES * room).min(pool().bytes()))?;
    }
    Ok(())
}

/// The most bytes that a script gets in one reply, writes in one shard, or returns. A script that moves data has two of these
/// at a time.
pub(super) fn data_bytes_max() -> usize {
    budget().script_data.bytes() / 2
}

/// The words by which an error names the budget.
pub(super) fn budget_note() -> String {
    format!("--memory leaves {} MiB for scripts", pool().bytes() >> 20)
}

/// Reserves memory that only makes a script faster. Half of the pool is left to the interpreters.
pub(crate) fn spare_memory(bytes: usize) -> Option<Reservation> {
    let mut reservation = pool().reservation();
    reservation.grow_if_ample(bytes).then_some(reservation)
}

fn pool() -> &'static Arc<MemoryPool> {
    &budget().scripts
}

fn budget() -> &'static NodeMemory {
    BUDGET.get_or_init(NodeMemory::default)
}

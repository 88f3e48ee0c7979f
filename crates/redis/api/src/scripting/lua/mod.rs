//! Lua 5.1 in a sandbox. Each thread that evaluates scripts has one interpreter, which keeps what it has compiled.
//!
//! | module | what it does |
//! |---|---|
//! | `sandbox.rs`, `prelude.lua` | make the globals that a script sees, and run it |
//! | `meter.rs`, `heap.rs`, `errors.rs` | stop a script at its limits, and word its errors |
//! | `commands.rs`, `values.rs` | `redis.call`, and the conversion between replies and values of Lua |
//! | `parts.rs` | divides a command with many bytes into short ones |
//! | `permissions.rs` | applies the ACL rules of the calling user |
//! | `register.rs` | `redis.register_function` |
//! | `libraries/` | `redis`, `cjson`, `cmsgpack`, `bit`, `struct`, `os.clock`, and string patterns |

mod commands;
mod errors;
mod heap;
mod libraries;
mod meter;
mod parts;
mod permissions;
mod register;
mod sandbox;
mod values;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use quorate_frontend::memory::NodeMemory;
use quorate_redis::script::{Call, Data, Evaluation, Evaluator, ScriptMemory};
use quorate_redis::{Refusal, Reply};
use values::encoded_error;

use super::catalog::Declared;
use super::running::Running;
use crate::resp::value::ErrorText;
pub(super) use commands::READ_ONLY;
pub(crate) use heap::spare_memory;
use meter::Abort;
use sandbox::Sandbox;

/// How long a library may run to register its functions.
const LOAD_TIME_MAX: Duration = Duration::from_millis(500);

thread_local! {
    static SANDBOX: Cell<Option<Sandbox>> = const { Cell::new(None) };
}

/// Evaluates scripts and functions in Lua. The reply to a call is a value with the bytes of RESP3, or the first key that a call
/// without keys has tried to use.
#[derive(Clone, Copy, Debug)]
pub struct LuaEvaluator;

impl LuaEvaluator {
    /// Sets the budget for all interpreters of the process. Only a call before the first script counts.
    pub fn limit_memory(budget: &NodeMemory) {
        heap::BUDGET.get_or_init(|| budget.clone());
    }
}

impl Evaluator for LuaEvaluator {
    fn evaluate(&self, call: &Call, data: &mut dyn Data, time_max: Duration) -> Evaluation {
        let began = Instant::now();
        let _running = Running::begin(call);
        // The bindings panic where they can't go on, for example without room for a reference. No script may stop the node.
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let sandbox = SANDBOX.take().map_or_else(Sandbox::new, Ok);
            let sandbox = sandbox.map_err(|_| Abort::Memory)?;
            let outcome = sandbox.run(call, data, time_max);
            SANDBOX.set(sandbox.recycle());
            outcome
        }));
        let outcome = outcome.unwrap_or(Err(Abort::Memory));
        let is_aborted = outcome.is_err();
        let reply = match outcome {
            Ok(encoded) => Reply::Value(encoded),
            Err(Abort::Homeless(key)) => Reply::Keys { keys: vec![key], next: None },
            Err(Abort::OtherShard) => Reply::Refused(Refusal::OtherShard),
            Err(Abort::Limit(refusal)) => Reply::Refused(refusal),
            Err(abort) => Reply::Value(encoded_error(format!("ERR {abort}; it had no effect"))),
        };
        Evaluation { reply, is_aborted, spent: began.elapsed() }
    }

    fn memory(&self) -> Option<Box<dyn ScriptMemory>> {
        Some(Box::new(heap::DataReservation::new()))
    }
}

/// Refuses a script that does not compile.
pub(super) fn check_script(source: &[u8]) -> Result<(), ErrorText> {
    new_sandbox()?.compile(source, false).map(drop)
}

/// The functions that a library registers.
pub(super) fn check_library(source: &[u8]) -> Result<Vec<Declared>, ErrorText> {
    new_sandbox()?.declared(source, LOAD_TIME_MAX)
}

fn new_sandbox() -> Result<Sandbox, ErrorText> {
    Sandbox::new().map_err(|error| format!("ERR Lua could not be started: {error}").into())
}

#[cfg(test)]
mod tests {
    /// See `build.rs`. Keys whose hashes collide are in one chain, so their order in a table does not depend on their bytes.
    #[test]
    fn the_hash_of_a_long_string_covers_all_of_its_bytes() {
        let order = |first: u32| -> String {
            let script = format!(
                "local keys, order = {{}}, {{}}
                for i = 1, 20 do keys[('x'):rep(200) .. ({first} + i) .. 'x'] = i end
                for _, i in pairs(keys) do order[#order + 1] = i end
                return table.concat(order, ' ')"
            );
            mlua::Lua::new().load(script).eval().unwrap()
        };
        assert_ne!(order(100), order(200));
    }
}

//! The calls of functions that this process is evaluating, for `FUNCTION STATS`.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::lock;
use quorate_redis::script::Call;

use crate::resp::value::Value;

/// A shorter call is not reported: its arguments are another client's.
const REPORTED_AFTER: Duration = Duration::from_secs(1);

/// The oldest call comes first. There is at most one for each thread that evaluates scripts.
static CALLS: Mutex<Vec<Arc<Began>>> = Mutex::new(Vec::new());

struct Began {
    at: Instant,
    function: Bytes,
    keys: Vec<Bytes>,
    arguments: Vec<Bytes>,
}

/// The call is listed until this is dropped.
pub(super) struct Running(Arc<Began>);

impl Running {
    /// None if the call is that of a script.
    pub(super) fn begin(call: &Call) -> Option<Running> {
        let function = call.function.clone()?;
        let (keys, arguments) = (call.keys.clone(), call.arguments.clone());
        let began = Arc::new(Began { at: Instant::now(), function, keys, arguments });
        lock(&CALLS).push(began.clone());
        Some(Running(began))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        lock(&CALLS).retain(|other| !Arc::ptr_eq(other, &self.0));
    }
}

/// Describes the call that has run for longest, or is null.
pub(super) fn longest() -> Value {
    let oldest = lock(&CALLS).first().cloned();
    let Some(call) = oldest.filter(|call| call.at.elapsed() >= REPORTED_AFTER) else {
        return Value::Null;
    };
    let head = ["fcall".into(), call.function.clone(), call.keys.len().to_string().into()];
    let words = head.iter().chain(&call.keys).chain(&call.arguments).cloned();
    Value::Map(vec![
        (Value::bulk("name"), Value::Bulk(call.function.clone())),
        (Value::bulk("command"), Value::Array(words.map(Value::Bulk).collect())),
        (Value::bulk("duration_ms"), Value::Integer(call.at.elapsed().as_millis() as i64)),
    ])
}

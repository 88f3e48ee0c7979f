//! `WAIT` and `WAITAOF`. An acknowledged write is durable already, so only `WAIT` may wait, for [replicas](crate::replicas).

use super::words::{Parsed, Request, integer, positive, timeout_ms};
use crate::operation::{Local, Operation, Wait};

/// `WAIT replicas timeout`
pub(crate) fn wait(request: &Request) -> Parsed<Operation> {
    integer(&request[1])?;
    timeout_ms(&request[2])?;
    Ok(Operation::Local(Local::Wait(Wait::Replicated)))
}

/// `WAITAOF local replicas timeout`
pub(crate) fn waitaof(request: &Request) -> Parsed<Operation> {
    if !(0..=1).contains(&integer(&request[1])?) {
        return Err("ERR value is out of range, value must between 0 and 1".into());
    }
    positive(&request[2])?;
    timeout_ms(&request[3])?;
    Ok(Operation::Local(Local::Wait(Wait::Synced)))
}

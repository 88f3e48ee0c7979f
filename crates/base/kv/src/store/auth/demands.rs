//! The permissions that a request demands of its user.
//!
//! For a transaction, both blocks count, whichever is carried out. Otherwise a refusal would tell how the conditions came out.

use quorate_core::Mutants;

use super::table::only;
use crate::error::Error;
use crate::request::{
    Command, DeleteRangeRequest, KeyRange, LeaseId, Operation, PutRequest, TxnRequest,
};

/// One thing that the user must be permitted.
#[derive(Clone, Copy)]
pub(super) enum Demand<'a> {
    Read(&'a KeyRange),
    Write(&'a KeyRange),
    /// To write all keys that are bound to a lease.
    Unbind(LeaseId),
}

/// Gives each demand of a command to `meet`, until that fails.
pub(super) fn of_command(
    command: &Command,
    mutants: Mutants,
    meet: &mut impl FnMut(Demand<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    match command {
        Command::Put(put) => of_put(put, mutants, meet),
        Command::DeleteRange(delete) => of_delete(delete, mutants, meet),
        Command::Txn(txn) => of_txn(txn, mutants, meet),
        Command::LeaseRevoke(id) => meet(Demand::Unbind(*id)),
        Command::LeaseGrant(_)
        | Command::LeaseRenew(_)
        | Command::Compact(_)
        | Command::CompactPrefix(_)
        | Command::Auth(_)
        | Command::Tick(_)
        | Command::RaiseLevel(_)
        | Command::RecordPoints(_)
        | Command::SetDirectory(_)
        | Command::Ledger(_) => Ok(()),
    }
}

/// The same for a transaction.
pub(super) fn of_txn(
    txn: &TxnRequest,
    mutants: Mutants,
    meet: &mut impl FnMut(Demand<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    if !mutants.has("auth_ignores_conditions") {
        for compare in &txn.compare {
            meet(Demand::Read(&compare.range))?;
        }
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(range) => meet(Demand::Read(&range.range))?,
            Operation::Put(put) => of_put(put, mutants, meet)?,
            Operation::DeleteRange(delete) => of_delete(delete, mutants, meet)?,
            Operation::Txn(_) if mutants.has("auth_ignores_nested_operations") => {}
            Operation::Txn(nested) => of_txn(nested, mutants, meet)?,
        }
    }
    Ok(())
}

fn of_put(
    put: &PutRequest,
    mutants: Mutants,
    meet: &mut impl FnMut(Demand<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let key = only(&put.key);
    meet(Demand::Write(&key))?;
    if put.prev_kv && !mutants.has("auth_ignores_prev_kv") {
        meet(Demand::Read(&key))?;
    }
    if put.lease != LeaseId(0) {
        // Its end would delete what this one may not write, and could not be brought about.
        meet(Demand::Unbind(put.lease))?;
    }
    Ok(())
}

fn of_delete(
    delete: &DeleteRangeRequest,
    mutants: Mutants,
    meet: &mut impl FnMut(Demand<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    meet(Demand::Write(&delete.range))?;
    if delete.prev_kv && !mutants.has("auth_ignores_prev_kv") {
        meet(Demand::Read(&delete.range))?;
    }
    Ok(())
}

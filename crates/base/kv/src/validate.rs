//! Checks a request without looking at the store. A node checks a command before it proposes it, so that a malformed one never
//! reaches the log. The rules are etcd's, and so is their order: the first one that is broken gives the error.
//!
//! Limits on what may be written are checked only here. An entry in the log was let in by this version or by an earlier one.
//! Every replica carries it out in the same way, however long it is.
//!
//! Not here: sort options outside the closed set. [`crate::request::SortTarget`] and [`crate::request::SortOrder`] cannot
//! hold one, so the API refuses them where it reads its wire format.

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};

use crate::auth::acl::{AccessChange, Acl};
use crate::auth::quota::Quota;
use crate::auth::roles::BATCH_COMMANDS_MAX;
use crate::auth::scram::Verifier;
use crate::auth::{AuthCommand, PasswordHash, TokenKey};
use crate::error::Error;
use crate::request::{
    Command, DeleteRangeRequest, KEY_BYTES_MAX, KeyRange, LEASE_TTL_SECONDS_MAX, LeaseId,
    NAME_BYTES_MAX, Operation, PutRequest, Query, RangeEnd, SECRET_BYTES_MAX, TXN_DEPTH_MAX,
    TxnRequest,
};
use crate::reserved;

/// A request of either kind, by reference.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// One that goes through the log.
    Command(&'a Command),
    /// One that does not.
    Query(&'a Query),
}

impl<'a> From<&'a Command> for Request<'a> {
    fn from(command: &'a Command) -> Self {
        Self::Command(command)
    }
}

impl<'a> From<&'a Query> for Request<'a> {
    fn from(query: &'a Query) -> Self {
        Self::Query(query)
    }
}

/// Checks a request. A block of a transaction may have up to `operations_max` operations.
///
/// # Errors
/// `EmptyKey`, `KeyTooLong`, `NameTooLong`, `ValueProvided`, `LeaseProvided`, `LeaseTtlTooLarge`, `TooManyOperations` (for a
/// transaction nested too deep as well), `DuplicateKey`, and `Unsupported` for what no API asks for.
pub fn validate<'a>(request: impl Into<Request<'a>>, operations_max: usize) -> Result<(), Error> {
    match request.into() {
        Request::Command(Command::Put(put)) => check_put(put),
        Request::Command(Command::DeleteRange(delete)) => check_range(&delete.range),
        Request::Command(Command::Txn(txn)) | Request::Query(Query::Txn(txn)) => {
            check_txn(txn, operations_max)
        }
        Request::Command(Command::LeaseGrant(grant)) => match grant.ttl_seconds {
            ttl if ttl > LEASE_TTL_SECONDS_MAX => Err(Error::LeaseTtlTooLarge),
            _ if grant.id == LeaseId(0) => Err(Error::Unsupported("a lease without an id")),
            _ => Ok(()),
        },
        Request::Command(
            Command::Compact(_)
            | Command::CompactPrefix(_)
            | Command::LeaseRevoke(_)
            | Command::LeaseRenew(_)
            | Command::Tick(_)
            | Command::RaiseLevel(_)
            | Command::RecordPoints(_)
            | Command::SetDirectory(_)
            | Command::Ledger(_),
        )
        | Request::Query(Query::LeaseStatus { .. } | Query::Leases | Query::Auth(_)) => Ok(()),
        Request::Command(Command::Auth(command)) => check_auth(command),
        Request::Query(Query::Range(range)) => check_range(&range.range),
    }
}

/// Whether neither block of a transaction can write, so that it may be asked as a query.
pub fn is_read_only(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match operation {
        Operation::Range(_) => true,
        Operation::Put(_) | Operation::DeleteRange(_) => false,
        Operation::Txn(nested) => is_read_only(nested),
    })
}

fn check_key(key: &Bytes) -> Result<(), Error> {
    match key.len() {
        0 => Err(Error::EmptyKey),
        _ if is_too_long(key) => Err(Error::KeyTooLong),
        _ => Ok(()),
    }
}

fn is_too_long(key: &Bytes) -> bool {
    let zeros = || key.iter().filter(|byte| **byte == 0).count();
    key.len() > KEY_BYTES_MAX / 2 && key.len() + zeros() > KEY_BYTES_MAX
}

fn check_range(range: &KeyRange) -> Result<(), Error> {
    check_key(&range.start)?;
    check_length(range)
}

fn check_length(range: &KeyRange) -> Result<(), Error> {
    match &range.end {
        _ if is_too_long(&range.start) => Err(Error::KeyTooLong),
        RangeEnd::Before(end) if is_too_long(end) => Err(Error::KeyTooLong),
        _ => Ok(()),
    }
}

/// Bounds what is made. What is there may be longer, if an earlier version has let it in, and can still be named: to be
/// changed or deleted.
fn check_auth(command: &AuthCommand) -> Result<(), Error> {
    match command {
        AuthCommand::AddUser { name, password } => {
            check_name(name)?;
            password.as_ref().map_or(Ok(()), check_password)
        }
        AuthCommand::ChangePassword { password, .. } => check_password(password),
        AuthCommand::SetPassword { name, is_new, password, verifiers } => {
            if *is_new {
                check_name(name)?;
            }
            check_password(password).and_then(|()| check_verifiers(verifiers))
        }
        AuthCommand::Access(command) => match &command.change {
            None => Err(Error::InvalidAuthMgmt),
            Some(AccessChange::CreateAcls(list)) => check_acls(&list.acls),
            Some(
                AccessChange::DeleteAcls(_) | AccessChange::Adopt(_) | AccessChange::RotateKey(_),
            ) => Ok(()),
            Some(AccessChange::Authorizers(_)) => Ok(()),
            // The store checks them, as it does those of a backup.
            Some(AccessChange::Revocations(_)) => Ok(()),
            Some(AccessChange::Quotas(change)) => check_quotas(&change.quotas),
            Some(AccessChange::Verifiers(change)) => {
                check_name(&change.user).and_then(|()| check_verifiers(&change.set))
            }
        },
        AuthCommand::Redis(change) => change.set.iter().try_for_each(|user| check_name(&user.name)),
        AuthCommand::User(change) => check_acls(&change.created_acls),
        AuthCommand::Batch(batch) if batch.commands.len() > BATCH_COMMANDS_MAX => {
            Err(Error::TooManyOperations)
        }
        AuthCommand::Batch(batch) => batch.commands.iter().try_for_each(|command| {
            if command.may_be_in_batch() {
                check_auth(command)
            } else {
                Err(Error::InvalidAuthMgmt)
            }
        }),
        AuthCommand::SetRole(role) => check_name(&role.name),
        AuthCommand::Overlap(change) => {
            check_password(&PasswordHash(change.hash.clone().unwrap_or_default()))?;
            check_verifiers(&change.verifiers)
        }
        AuthCommand::AddRole(name) => check_name(name),
        AuthCommand::GrantPermission { permission: Some(permission), .. } => {
            // That there must be a key is for the store to say, in its turn.
            check_length(&permission.range)
        }
        AuthCommand::Enable(TokenKey(key)) if key.len() > SECRET_BYTES_MAX => {
            Err(Error::Unsupported("a key for tokens of more than 1,024 bytes"))
        }
        AuthCommand::Enable(_)
        | AuthCommand::Disable
        | AuthCommand::Policies(_)
        | AuthCommand::DeleteUser(_)
        | AuthCommand::GrantRole { .. }
        | AuthCommand::RevokeRole { .. }
        | AuthCommand::DeleteRole(_)
        | AuthCommand::GrantPermission { permission: None, .. }
        | AuthCommand::RevokePermission { .. } => Ok(()),
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX { Err(Error::NameTooLong) } else { Ok(()) }
}

fn check_password(PasswordHash(hash): &PasswordHash) -> Result<(), Error> {
    match hash.len() {
        0..=SECRET_BYTES_MAX => Ok(()),
        _ => Err(Error::Unsupported("a hash of a password of more than 1,024 bytes")),
    }
}

pub(crate) fn check_verifiers(verifiers: &[Verifier]) -> Result<(), Error> {
    let is_each_once = verifiers.is_sorted_by(|one, next| one.mechanism < next.mechanism);
    match is_each_once && verifiers.iter().all(Verifier::is_valid) {
        true => Ok(()),
        false => Err(Error::Unsupported("an invalid or repeated SCRAM verifier")),
    }
}

pub(crate) fn check_quotas(quotas: &[Quota]) -> Result<(), Error> {
    quotas.iter().find_map(|it| it.key.fault()).map_or(Ok(()), |it| Err(Error::Unsupported(it)))
}

pub(crate) fn check_acls(acls: &[Acl]) -> Result<(), Error> {
    acls.iter().find_map(Acl::fault).map_or(Ok(()), |fault| Err(Error::Unsupported(fault)))
}

fn check_put(put: &PutRequest) -> Result<(), Error> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if put.ignore_lease && put.lease.0 != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

fn check_txn(txn: &TxnRequest, operations_max: usize) -> Result<(), Error> {
    let is_long = txn.compare.len().max(txn.success.len()) > operations_max;
    let operations_max =
        if is_long && is_of_registry(txn) { reserved::OPERATIONS_MAX } else { operations_max };
    check_operations(txn, operations_max, TXN_DEPTH_MAX)?;
    // Only now, since the work below is bounded by the number of operations.
    Writes::of(&txn.success)?;
    Writes::of(&txn.failure)?;
    Ok(())
}

fn is_of_registry(txn: &TxnRequest) -> bool {
    let is_within = |range: &KeyRange| {
        reserved::holds(&range.start)
            && match &range.end {
                RangeEnd::Single => true,
                RangeEnd::Before(end) => reserved::holds(end),
                RangeEnd::Unbounded => false,
            }
    };
    txn.compare.iter().all(|it| is_within(&it.range))
        && txn.success.iter().chain(&txn.failure).all(|operation| match operation {
            Operation::Put(put) => reserved::holds(&put.key),
            Operation::DeleteRange(delete) => is_within(&delete.range),
            Operation::Range(_) | Operation::Txn(_) => false,
        })
}

fn check_operations(
    txn: &TxnRequest,
    operations_max: usize,
    depth_max: usize,
) -> Result<(), Error> {
    let operations = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    if operations > operations_max || depth_max == 0 {
        return Err(Error::TooManyOperations);
    }
    for compare in &txn.compare {
        check_range(&compare.range)?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(range) => check_range(&range.range)?,
            Operation::Put(put) => check_put(put)?,
            Operation::DeleteRange(delete) => check_range(&delete.range)?,
            Operation::Txn(nested) => {
                check_operations(nested, operations_max - operations, depth_max - 1)?;
            }
        }
    }
    Ok(())
}

/// What a block of operations could write.
///
/// A key may be put once, and not if the same block deletes it: the answer would depend on the order, and a watcher
/// could see a revision that contradicts itself. The two blocks of one nested transaction exclude each other, so that
/// both may put a key, and one may delete what the other puts.
///
/// Two gaps are etcd's, and kept so that what passes there passes here: of two nested transactions side by side the
/// later may delete what the earlier puts; and a deletion of every key from some key on conflicts with nothing.
#[derive(Default)]
struct Writes<'a> {
    puts: SortedSet<&'a [u8]>,
    deleted_keys: SortedSet<&'a [u8]>,
    /// Starts with their ends. The ranges are disjoint, so that a key can only lie in the last that starts before it.
    deleted_ranges: SortedMap<&'a [u8], &'a [u8]>,
}

impl<'a> Writes<'a> {
    fn of(operations: &'a [Operation]) -> Result<Self, Error> {
        let mut writes = Self::default();
        for operation in operations {
            if let Operation::DeleteRange(delete) = operation {
                writes.delete(delete);
            }
        }
        for operation in operations {
            if let Operation::Txn(txn) = operation {
                writes.add_nested(Self::of(&txn.success)?, Self::of(&txn.failure)?)?;
            }
        }
        for operation in operations {
            if let Operation::Put(put) = operation {
                writes.put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn add_nested(&mut self, success: Self, failure: Self) -> Result<(), Error> {
        let puts: SortedSet<_> = success.puts.union(&failure.puts).copied().collect();
        for key in puts {
            self.put(key)?;
        }
        for block in [success, failure] {
            self.deleted_keys.extend(block.deleted_keys);
            for (start, end) in block.deleted_ranges {
                self.delete_between(start, end);
            }
        }
        Ok(())
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        if self.deletes(key) || !self.puts.insert(key) {
            return Err(Error::DuplicateKey);
        }
        Ok(())
    }

    fn deletes(&self, key: &[u8]) -> bool {
        self.deleted_keys.contains(key)
            || self.deleted_ranges.range(..=key).next_back().is_some_and(|(_, end)| key < *end)
    }

    fn delete(&mut self, delete: &'a DeleteRangeRequest) {
        let start = &delete.range.start[..];
        match &delete.range.end {
            RangeEnd::Single => {
                self.deleted_keys.insert(start);
            }
            RangeEnd::Before(end) => self.delete_between(start, end),
            RangeEnd::Unbounded => {}
        }
    }

    /// Adds a range, merged with those that it touches.
    fn delete_between(&mut self, mut start: &'a [u8], mut end: &'a [u8]) {
        if end <= start {
            return;
        }
        while let Some((&other_start, &other_end)) = self.deleted_ranges.range(..=end).next_back() {
            if other_end < start {
                break;
            }
            self.deleted_ranges.remove(other_start);
            start = start.min(other_start);
            end = end.max(other_end);
        }
        self.deleted_ranges.insert(start, end);
    }
}

//! Checks whether a user may make a request.
//!
//! For a transaction, both blocks are checked, whichever is carried out. Otherwise a refusal would tell how the conditions came
//! out.

use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::Engine;

use super::spans::Reach;
use super::table::{Rights, only};
use crate::auth::{Access, AuthQuery, Denial, Principal};
use crate::error::Error;
use crate::ledger::LedgerCommand;
use crate::request::{
    Command, DeleteRangeRequest, LeaseId, Operation, PutRequest, Query, TxnRequest,
};
use crate::store::layout::live_key;
use crate::store::{Allowance, AuthTable, Binding, Store};

impl Store {
    /// A store that has only these users and bound keys. It judges the requests of a sharded keyspace, whose users are in root
    /// and whose keys are in the shards.
    pub fn for_permissions(auth: Arc<AuthTable>, bindings: &[Binding]) -> Self {
        let mut store = Store { auth, ..Store::in_memory() };
        for (lease, key) in bindings {
            store.rebind(key, LeaseId(0), *lease);
            store.pending.set(live_key(key), Some(Bytes::new()));
        }
        store
    }
}

impl<E: Engine> Store<E> {
    /// Refuses a command that the user may not make; every command without a user, while authentication is enabled.
    ///
    /// # Errors
    /// `UserEmpty`, `AuthOldRevision` and `PermissionDenied`; `Storage` if the engine could not be read.
    pub fn authorize(&self, principal: Option<&Principal>, command: &Command) -> Result<(), Error> {
        if let Command::Ledger(command) = command {
            return self.authorize_ledger(principal, command);
        }
        let is_of_node =
            matches!(command, Command::Tick(_) | Command::RaiseLevel(_) | Command::SetDirectory(_));
        if !self.auth.is_enabled() || is_of_node {
            return Ok(());
        }
        let rights = self.auth.rights(principal, self.mutants)?;
        match command {
            Command::Put(put) => self.authorize_put(rights, put),
            Command::DeleteRange(delete) => self.authorize_delete(rights, delete),
            Command::Txn(txn) => self.authorize_txn(rights, txn),
            Command::LeaseRevoke(id) => self.authorize_unbinding(rights, *id),
            Command::LeaseGrant(_)
            | Command::LeaseRenew(_)
            | Command::Tick(_)
            | Command::RaiseLevel(_)
            | Command::SetDirectory(_)
            | Command::Ledger(_) => Ok(()),
            Command::Compact(_) | Command::Auth(_) => Ok(rights.require_root()?),
        }
    }

    /// A write of a sharded keyspace was judged when it was evaluated. That did not cover the keys which were bound since.
    fn authorize_ledger(
        &self,
        principal: Option<&Principal>,
        command: &LedgerCommand,
    ) -> Result<(), Error> {
        let (LedgerCommand::Commit(commit), Some(ledger)) = (command, &self.ledger) else {
            return Ok(());
        };
        if commit.judged_leases.is_empty() {
            return Ok(());
        }
        let rights = self.auth.rights(principal, self.mutants).map_err(|_| Error::Conflict)?;
        for (_, write) in ledger.writes_after(commit.seen) {
            if write.lease.is_some_and(|lease| commit.judged_leases.contains(&lease)) {
                rights
                    .require_write(&write.span.range(), self.mutants)
                    .map_err(|_| Error::Conflict)?;
            }
        }
        Ok(())
    }

    /// Refuses a query that the user may not make.
    ///
    /// # Errors
    /// As [`Store::authorize`].
    pub fn authorize_query(
        &self,
        principal: Option<&Principal>,
        query: &Query,
    ) -> Result<(), Error> {
        let is_of_face = matches!(query, Query::Auth(AuthQuery::Password(_) | AuthQuery::TokenKey));
        if !self.auth.is_enabled() || is_of_face {
            return Ok(());
        }
        let rights = self.auth.rights(principal, self.mutants)?;
        match query {
            Query::Range(range) => Ok(rights.require_read(&range.range, self.mutants)?),
            Query::Txn(txn) => self.authorize_txn(rights, txn),
            Query::LeaseStatus { id, keys: true } => {
                self.authorize_bound(rights, Access::Read, *id)
            }
            Query::LeaseStatus { id, keys: false } => self.authorize_look(rights, *id),
            Query::Leases => self.authorize_all_bound(rights),
            Query::Auth(AuthQuery::RenewLease(id)) => self.authorize_unbinding(rights, *id),
            Query::Auth(query) => Ok(self.authorize_auth_query(rights, principal, query)?),
        }
    }

    /// Every user may read their own roles, and the permissions of these.
    fn authorize_auth_query(
        &self,
        rights: Rights<'_>,
        principal: Option<&Principal>,
        query: &AuthQuery,
    ) -> Result<(), Denial> {
        let name = principal.map_or("", |principal| &principal.user);
        match query {
            AuthQuery::SomeUser => Ok(()),
            AuthQuery::User(user) if user == name => Ok(()),
            AuthQuery::Role(role)
                if self.auth.users.get(name).is_some_and(|user| user.roles.contains(role)) =>
            {
                Ok(())
            }
            _ => rights.require_root(),
        }
    }

    fn authorize_put(&self, rights: Rights<'_>, put: &PutRequest) -> Result<(), Error> {
        let key = only(&put.key);
        rights.require_write(&key, self.mutants)?;
        if put.prev_kv && !self.mutants.has("auth_ignores_prev_kv") {
            rights.require_read(&key, self.mutants)?;
        }
        if put.lease != LeaseId(0) {
            // Its end would delete what this one may not write, and could not be brought about.
            self.authorize_unbinding(rights, put.lease)?;
        }
        Ok(())
    }

    fn authorize_delete(
        &self,
        rights: Rights<'_>,
        delete: &DeleteRangeRequest,
    ) -> Result<(), Error> {
        rights.require_write(&delete.range, self.mutants)?;
        if delete.prev_kv && !self.mutants.has("auth_ignores_prev_kv") {
            rights.require_read(&delete.range, self.mutants)?;
        }
        Ok(())
    }

    fn authorize_txn(&self, rights: Rights<'_>, txn: &TxnRequest) -> Result<(), Error> {
        if !self.mutants.has("auth_ignores_conditions") {
            for compare in &txn.compare {
                rights.require_read(&compare.range, self.mutants)?;
            }
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Range(range) => rights.require_read(&range.range, self.mutants)?,
                Operation::Put(put) => self.authorize_put(rights, put)?,
                Operation::DeleteRange(delete) => self.authorize_delete(rights, delete)?,
                Operation::Txn(nested) => {
                    if !self.mutants.has("auth_ignores_nested_operations") {
                        self.authorize_txn(rights, nested)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Refuses a user that may not write all keys that are bound to a lease.
    fn authorize_unbinding(&self, rights: Rights<'_>, id: LeaseId) -> Result<(), Error> {
        if self.mutants.has("auth_ignores_bound_keys") {
            return Ok(());
        }
        self.authorize_bound(rights, Access::Write, id)
    }

    /// Refuses a user that lacks a permission for a key that is bound to a lease. They may be a million: of those that are
    /// permitted without a gap, one is looked at.
    fn authorize_bound(
        &self,
        rights: Rights<'_>,
        access: Access,
        id: LeaseId,
    ) -> Result<(), Error> {
        let mut from = Bytes::new();
        while let Some(key) = self.map().bindings(id, &from).next().transpose()? {
            match rights.reach(access, &key) {
                Reach::Nowhere if self.map().newest(&key)?.is_some() => {
                    return Err(Denial::PermissionDenied.into());
                }
                // It was deleted, and is yet to be unbound.
                Reach::Nowhere => from = [&key[..], &[0]].concat().into(),
                Reach::Before(end) => from = end.clone(),
                Reach::End => break,
            }
        }
        Ok(())
    }

    /// Checks that a user may see how long a lease lives. That says nothing about the lease's keys, so permission for one of
    /// the keys is enough.
    fn authorize_look(&self, rights: Rights<'_>, id: LeaseId) -> Result<(), Error> {
        let mut is_bare = true;
        let bound = self.map().pass_bound(id).filter_map(Result::transpose);
        for found in bound.take(Allowance::SHORT.keys) {
            let (key, _) = found?;
            let may = |access| rights.reach(access, &key) != Reach::Nowhere;
            if may(Access::Read) || may(Access::Write) {
                return Ok(());
            }
            is_bare = false;
        }
        if is_bare { Ok(()) } else { Err(Denial::PermissionDenied.into()) }
    }

    /// Refuses a user that may not read all keys that are bound to leases. Leases without keys are skipped at no cost.
    fn authorize_all_bound(&self, rights: Rights<'_>) -> Result<(), Error> {
        if rights.reach(Access::Read, &[]) == Reach::End {
            return Ok(());
        }
        let mut from = (LeaseId(0), Bytes::new());
        while let Some((lease, key)) = self.map().next_binding(from.0, &from.1)? {
            from = match rights.reach(Access::Read, &key) {
                Reach::Nowhere if self.map().newest(&key)?.is_some() => {
                    return Err(Denial::PermissionDenied.into());
                }
                Reach::Nowhere => (lease, [&key[..], &[0]].concat().into()),
                Reach::Before(end) => (lease, end.clone()),
                Reach::End => match lease.next() {
                    Some(next) => (next, Bytes::new()),
                    None => break,
                },
            };
        }
        Ok(())
    }
}

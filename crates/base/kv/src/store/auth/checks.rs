//! Checks whether a user may make a request.

use bytes::Bytes;

use super::demands::{self, Demand};
use super::spans::Reach;
use super::table::Rights;
use crate::auth::{Access, AuthCommand, AuthQuery, Denial, Principal};
use crate::error::Error;
use crate::ledger::LedgerCommand;
use crate::request::{Command, LeaseId, Query};
use crate::store::Store;

impl Store {
    /// Refuses a command that the user may not make; every command without a user, while authentication is enabled.
    ///
    /// # Errors
    /// `UserEmpty`, `AuthOldRevision` and `PermissionDenied`; `Storage` if the engine could not be read. A commit gets
    /// `Conflict` instead: its write is to be evaluated again.
    pub fn authorize(&self, principal: Option<&Principal>, command: &Command) -> Result<(), Error> {
        if let Command::Ledger(LedgerCommand::Commit(commit)) = command {
            return self.authorize_commit(principal, commit).map_err(|_| Error::Conflict);
        }
        let is_of_node = matches!(
            command,
            Command::Tick(_)
                | Command::RaiseLevel(_)
                | Command::RecordPoints(_)
                | Command::SetDirectory(_)
                | Command::Ledger(_)
                | Command::Auth(AuthCommand::Redis(_) | AuthCommand::Policies(_))
        );
        if !self.auth.is_enabled() || is_of_node {
            return Ok(());
        }
        if let Command::Auth(AuthCommand::Access(command)) = command {
            return Ok(self.auth.authorize_access(principal, command, self.meta.level)?);
        }
        let rights = self.auth.rights(principal, self.mutants)?;
        if matches!(command, Command::Compact(_) | Command::CompactPrefix(_) | Command::Auth(_)) {
            rights.require_root()?;
        }
        demands::of_command(command, self.mutants, &mut |demand| self.meet(rights, demand))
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
        // A client needs these to log in, or to find out whether it must.
        let needs_no_user = matches!(
            query,
            Query::Auth(AuthQuery::Password(_) | AuthQuery::TokenKey | AuthQuery::Status)
        );
        if !self.auth.is_enabled() || needs_no_user {
            return Ok(());
        }
        let rights = self.auth.rights(principal, self.mutants)?;
        match query {
            Query::Range(range) => Ok(rights.require_values(&range.range, self.mutants)?),
            Query::Txn(txn) => demands::of_txn(txn, self.mutants, &mut |demand| match demand {
                Demand::Read(range) => Ok(rights.require_values(range, self.mutants)?),
                other => self.meet(rights, other),
            }),
            Query::LeaseStatus { id, keys: true } => {
                self.authorize_bound(rights, Access::Read, *id)
            }
            Query::LeaseStatus { keys: false, .. } => Ok(()),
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
            AuthQuery::Role(role) if rights.has_role(role) => Ok(()),
            _ => rights.require_root(),
        }
    }

    fn meet(&self, rights: Rights<'_>, demand: Demand<'_>) -> Result<(), Error> {
        match demand {
            Demand::Read(range) => Ok(rights.require_read(range, self.mutants)?),
            Demand::Write(range) => Ok(rights.require_write(range, self.mutants)?),
            Demand::Unbind(id) => self.authorize_unbinding(rights, id),
        }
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

//! Permissions for the writes of a sharded keyspace, whose users are in root and whose keys are in the shards.
//!
//! The coordinator judges a write when it evaluates it, and root commits it later. If users or roles have changed in between,
//! root judges the commit's [`Needs`] by the present permissions. A commit without them is refused then.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::SortedSet;

use super::demands::{self, Demand};
use super::spans::Reach;
use super::table::Rights;
use crate::auth::{Access, Denial, Principal};
use crate::error::Error;
use crate::ledger::{Commit, Needs, Span};
use crate::request::{Command, KeyRange, LeaseId, RangeEnd};
use crate::store::layout::live_key;
use crate::store::{AuthTable, Binding, Store};

impl Needs {
    /// Those of a write whose user was not restricted. What is bound to its leases was not looked at, so it needs all keys.
    pub fn everything() -> Self {
        let all = vec![Span::of(&KeyRange::all())];
        Needs { readable: all.clone(), writable: all }
    }
}

impl Store {
    /// A store that has only these users and bound keys, to judge requests.
    pub fn for_permissions(auth: Arc<AuthTable>, bindings: &[Binding]) -> Self {
        let mut store = Store { auth, ..Store::in_memory() };
        for (lease, key) in bindings {
            store.rebind(key, LeaseId(0), *lease);
            store.pending.set(live_key(key), Some(Bytes::new()));
        }
        store
    }

    /// The needs of a command that a store [for permissions](Store::for_permissions) has authorized.
    ///
    /// # Errors
    /// As [`Store::authorize`].
    pub fn needs(&self, principal: Option<&Principal>, command: &Command) -> Result<Needs, Error> {
        if !self.auth.restricts(principal) {
            return Ok(Needs::everything());
        }
        let rights = self.auth.rights(principal, self.mutants)?;
        let (mut needs, mut leases) = (Needs::default(), SortedSet::new());
        demands::of_command(command, self.mutants, &mut |demand| {
            match demand {
                Demand::Read(range) => needs.readable.push(Span::of(range)),
                Demand::Write(range) => needs.writable.push(Span::of(range)),
                Demand::Unbind(id) if leases.insert(id) => {
                    needs.writable.extend(self.around_bound(rights, id)?);
                }
                Demand::Unbind(_) => {}
            }
            Ok(())
        })?;
        Ok(needs)
    }

    /// Spans that the user may write, and that hold all keys of a lease. Of keys that are permitted without a gap, this store
    /// may have only the first. It has none if the user may write all keys.
    fn around_bound(&self, rights: Rights<'_>, id: LeaseId) -> Result<Vec<Span>, Error> {
        let rest = |start| Span::of(&KeyRange { start, end: RangeEnd::Unbounded });
        let first = Bytes::from_static(&[0]);
        if rights.reach(Access::Write, &first) == Reach::End {
            return Ok(vec![rest(first)]);
        }
        let span = |start: Bytes| match rights.reach(Access::Write, &start) {
            Reach::Nowhere => Err(Denial::PermissionDenied.into()),
            Reach::End => Ok(rest(start)),
            Reach::Before(end) => {
                Ok(Span::of(&KeyRange { start, end: RangeEnd::Before(end.clone()) }))
            }
        };
        self.map().bindings(id, &Bytes::new()).map(|key| span(key?)).collect()
    }
}

impl Store {
    /// Judges what may have changed since a write was evaluated: the user's permissions, and the keys of its leases.
    pub(in crate::store) fn authorize_commit(
        &self,
        principal: Option<&Principal>,
        commit: &Commit,
    ) -> Result<(), Denial> {
        let Some(ledger) = &self.ledger else { return Ok(()) };
        let is_expiry = commit.ending.as_ref().is_some_and(|ending| ending.is_expiry);
        if is_expiry || !self.auth.is_enabled() {
            return Ok(());
        }
        let needs = commit.needs.as_ref().filter(|_| commit.auth_version != self.auth.version());
        if needs.is_none() && commit.judged_leases.is_empty() {
            return Ok(());
        }
        let rights = self.auth.rights(principal, self.mutants)?;
        let may_read = |span: &Span| rights.require_read(&span.range(), self.mutants);
        let may_write = |span: &Span| rights.require_write(&span.range(), self.mutants);
        if let Some(needs) = needs {
            needs.readable.iter().try_for_each(may_read)?;
            needs.writable.iter().try_for_each(may_write)?;
        }
        let leases = commit.judged_leases.iter();
        let mut bound = leases.flat_map(|lease| ledger.bindings_after(*lease, commit.seen));
        bound.try_for_each(|write| may_write(&write.span))
    }
}

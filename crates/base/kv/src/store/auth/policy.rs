//! Applies the changes of the registry's policies and tokens.

use std::sync::Arc;

use prost::Message;

use super::records::{policy_key, token_key};
use super::table::AuthTable;
use crate::auth::policy::{Policies, PolicyChange};
use crate::error::Error;
use crate::store::Store;

impl AuthTable {
    /// The policies and tokens of the service registry.
    pub fn policies(&self) -> &Policies {
        &self.policies
    }
}

impl Store {
    pub(super) fn change_policies(&mut self, change: &PolicyChange) -> Result<(), Error> {
        if change.version != self.auth.version() {
            return Err(Error::Conflict);
        }
        let mut owners = change.set_tokens.iter().filter_map(|token| token.user.as_ref());
        if !owners.all(|user| self.auth.has_user(user)) {
            return Err(Error::UserNotFound);
        }
        self.set_policies(change)?;
        self.count_change();
        Ok(())
    }

    /// Checks and stores a change. The caller writes the settings, which hold the index of the bootstrap.
    pub(super) fn set_policies(&mut self, change: &PolicyChange) -> Result<(), Error> {
        let mut next = Policies::clone(&self.auth.policies);
        next.apply(change);
        if let Some(fault) = next.fault(change) {
            return Err(Error::Unsupported(fault));
        }
        let mut records = Vec::new();
        for id in change.set_policies.iter().map(|it| &it.id).chain(&change.deleted_policies) {
            records.push((policy_key(id), next.policies.get(id).map(|it| it.encode_to_vec())));
        }
        for id in change.set_tokens.iter().map(|it| &it.accessor).chain(&change.deleted_tokens) {
            records.push((token_key(id), next.tokens.get(id).map(|it| it.encode_to_vec())));
        }
        records.iter().try_for_each(|(key, _)| self.check_fits(key))?;
        for (key, record) in records {
            self.pending.set(key, record.map(Into::into));
        }
        Arc::make_mut(&mut self.auth).policies = Arc::new(next);
        Ok(())
    }

    pub(super) fn remove_tokens_of(&mut self, user: &str) {
        let deleted_tokens =
            Vec::from_iter(self.auth.policies.tokens_of(user).map(|it| it.accessor.clone()));
        if deleted_tokens.is_empty() {
            return;
        }
        for accessor in &deleted_tokens {
            self.pending.set(token_key(accessor), None);
        }
        let policies = Arc::make_mut(&mut Arc::make_mut(&mut self.auth).policies);
        policies.apply(&PolicyChange { deleted_tokens, ..PolicyChange::default() });
    }
}

//! Looks up direct grants and login names, and applies the change of a user on all APIs.

use std::sync::Arc;

use super::ended_names;
use super::roles::Role;
use super::table::AuthTable;
use crate::auth::grants::{BYTES_MAX, Grants, KeyGrant, LoginKind, LoginName, UserChange};
use crate::auth::roles::RoleGrants;
use crate::auth::{ROOT, User, certificates};
use crate::error::Error;
use crate::store::Store;

impl AuthTable {
    /// Whether the cluster has this user. A user that only Redis has does not count.
    pub fn has_user(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// A user's direct grants and login names; none if it has neither, or does not exist.
    pub fn grants(&self, user: &str) -> Option<&Grants> {
        self.users.get(user)?.grants.as_deref()
    }

    /// The user that a certificate's name or a token's subject is attached to.
    pub fn user_of_login_name(&self, kind: LoginKind, name: &str) -> Option<&str> {
        // Each request with a certificate asks, and the key below allocates.
        if self.login_names.is_empty() {
            return None;
        }
        self.login_names
            .get(&LoginName { kind: kind.into(), name: name.into() })
            .map(String::as_str)
    }

    /// Adds, replaces or removes a user, with the indexes of its grants.
    pub(super) fn set_user(&mut self, name: &str, user: Option<User>) {
        if let Some(old) = self.users.get(name).and_then(|user| user.grants.clone()) {
            self.grants_bytes -= old.bytes();
            self.direct_roles.remove(name);
            self.index_ended_names(&old, false);
            for login_name in &old.login_names {
                self.login_names.remove(login_name);
            }
        }
        let Some(user) = user else {
            self.users.remove(name);
            return;
        };
        if let Some(grants) = &user.grants {
            self.grants_bytes += grants.bytes();
            let permissions = grants.keys.iter().map(KeyGrant::permission).collect();
            let role = Role::new(permissions, RoleGrants::default());
            self.direct_roles.insert(name.to_owned(), Arc::new(role));
            self.index_ended_names(grants, true);
            for login_name in &grants.login_names {
                self.login_names.insert(login_name.clone(), name.to_owned());
            }
        }
        self.users.insert(name.to_owned(), user);
    }

    /// Refuses grants that cannot be stored for a user.
    pub(super) fn check_grants(&self, user: &str, grants: &Grants) -> Result<(), Error> {
        let is_taken =
            |name: &LoginName| self.login_names.get(name).is_some_and(|owner| owner != user);
        let taken =
            grants.login_names.iter().any(is_taken).then_some("one login name for two users");
        taken.or(grants.fault()).map_or(Ok(()), |fault| Err(Error::Unsupported(fault)))
    }
}

impl Store {
    pub(super) fn change_user(&mut self, change: &UserChange) -> Result<(), Error> {
        self.check_user_change(change)?;
        // Only this step can still refuse, so it comes first.
        if let Some(redis) = &change.redis {
            self.change_redis_users(redis)?;
        }
        self.delete_acls(&change.deleted_acls);
        self.add_acls(&change.created_acls);
        let (name, revision) = (change.user.as_str(), self.count_change());
        let Ok(mut user) = self.user(name) else {
            if change.deletes_user {
                self.remove_orphaned_quotas(name);
            }
            return Ok(());
        };
        if let Some(grants) = &change.grants {
            let mut had = user.grants.iter().flat_map(|old| &old.login_names);
            if had.any(|name| !grants.login_names.contains(name)) {
                user.since = revision;
            }
            let mut grants = grants.clone();
            if self.meta.level >= certificates::LEVEL {
                let before = user.grants.unwrap_or_default();
                grants.ended_names = ended_names::after_change(name, &before, &grants);
            }
            user.grants = (grants != Grants::default()).then(|| Arc::new(grants));
        }
        if change.revokes_roles_and_tokens {
            user.roles.clear();
            self.remove_tokens_of(name);
        }
        self.set_user(name, (!change.deletes_user).then_some(user));
        Ok(())
    }

    fn check_user_change(&self, change: &UserChange) -> Result<(), Error> {
        if change.version != self.auth.version() {
            return Err(Error::Conflict);
        }
        if self.auth.is_enabled()
            && change.user == ROOT
            && (change.deletes_user || change.revokes_roles_and_tokens)
        {
            return Err(Error::InvalidAuthMgmt);
        }
        if let Some(grants) = &change.grants {
            self.user(&change.user)?;
            self.auth.check_grants(&change.user, grants)?;
            let replaced = self.auth.grants(&change.user).map_or(0, Grants::bytes);
            if self.auth.grants_bytes - replaced + grants.bytes() > BYTES_MAX {
                return Err(Error::Unsupported("more than 8 MiB of grants; use prefixes"));
            }
        }
        self.new_acls(&change.created_acls).map(drop)
    }
}

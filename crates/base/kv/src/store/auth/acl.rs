//! Applies the changes of ACLs, and of the verifiers of users.

use std::sync::Arc;

use quorate_core::{Mutants, SortedSet, StableSort};

use super::records;
use super::table::AuthTable;
use crate::auth::acl::{ACLS_MAX, AccessChange, AccessCommand, Acl, Operation, VerifierChange};
use crate::auth::{Denial, PasswordHash, Principal, User, grants};
use crate::behaviours::Behaviours;
use crate::error::Error;
use crate::request::Level;
use crate::store::Store;

impl AuthTable {
    /// Refuses a user that may not make a change, while authentication is enabled.
    pub(super) fn authorize_access(
        &self,
        principal: Option<&Principal>,
        command: &AccessCommand,
        level: Level,
    ) -> Result<(), Denial> {
        if self.rights(principal, Mutants::NONE)?.require_root().is_ok() {
            return Ok(());
        }
        let (operation, needs_root) = self.needs_of(command, level);
        let may_alter = principal
            .zip(command.host.parse().ok())
            .is_some_and(|(it, address)| self.acls.permit_on_cluster(operation, &it.user, address));
        if may_alter && !needs_root { Ok(()) } else { Err(Denial::PermissionDenied) }
    }

    /// The operation on the cluster that a change needs, and whether only the role root may make the change.
    pub fn needs_of(&self, command: &AccessCommand, level: Level) -> (Operation, bool) {
        match &command.change {
            Some(AccessChange::Verifiers(it)) => {
                (Operation::Alter, self.has_rights_beyond_acls(&it.user, level))
            }
            Some(AccessChange::Quotas(it)) => {
                (Operation::AlterConfigs, it.quotas.iter().any(|it| !it.key.kind().is_for_topics()))
            }
            Some(AccessChange::Adopt(_) | AccessChange::RotateKey(_)) => (Operation::Alter, true),
            Some(AccessChange::Revocations(_) | AccessChange::Authorizers(_)) => {
                (Operation::Alter, true)
            }
            _ => (Operation::Alter, false),
        }
    }

    /// Whether a user has rights that no ACL can give. No ACL lets a client take over or log out such a user.
    fn has_rights_beyond_acls(&self, name: &str, level: Level) -> bool {
        let has_redis_rules =
            self.redis.users.get(name).is_some_and(|it| it.takes_cluster_password);
        self.users.get(name).is_some_and(|it| !it.roles.is_empty() || it.grants.is_some())
            || self.policies.tokens_of(name).next().is_some()
            || (level >= grants::LEVEL && has_redis_rules)
    }
}

impl Store {
    pub(super) fn change_access(&mut self, command: &AccessCommand) -> Result<(), Error> {
        match command.change.as_ref().ok_or(Error::InvalidAuthMgmt)? {
            AccessChange::CreateAcls(list) => self.create_acls(&list.acls),
            AccessChange::DeleteAcls(list) => {
                self.delete_acls(&list.acls);
                Ok(())
            }
            AccessChange::Authorizers(change) => {
                self.change_authorizers(change);
                Ok(())
            }
            AccessChange::Verifiers(change) => self.change_verifiers(change),
            AccessChange::Quotas(change) => self.change_quotas(&change.quotas),
            AccessChange::Revocations(change) => self.change_revocations(change),
            AccessChange::RotateKey(rotation) => self.rotate_token_key(rotation),
            AccessChange::Adopt(ended) => {
                self.keep_behaviours(self.auth.kept.without(Behaviours(*ended)));
                Ok(())
            }
        }
    }

    /// The ACLs that do not exist yet, if the store has room for them.
    pub(super) fn new_acls<'a>(&self, acls: &'a [Acl]) -> Result<SortedSet<&'a Acl>, Error> {
        let new: SortedSet<&Acl> = acls.iter().filter(|it| !self.auth.acls.contains(it)).collect();
        if self.auth.acls.count() + new.len() > ACLS_MAX {
            return Err(Error::Unsupported("more than 16,384 ACLs; use prefixes"));
        }
        new.iter().try_for_each(|acl| self.check_fits(&records::acl_key(acl)))?;
        Ok(new)
    }

    fn create_acls(&mut self, acls: &[Acl]) -> Result<(), Error> {
        let new = self.new_acls(acls)?;
        if !new.is_empty() {
            self.count_change();
        }
        self.add_acls(&Vec::from_iter(new.into_iter().cloned()));
        Ok(())
    }

    pub(super) fn add_acls(&mut self, acls: &[Acl]) {
        for acl in acls {
            self.pending.set(records::acl_key(acl), Some(records::acl_record(acl)));
        }
        Arc::make_mut(&mut self.auth).acls.set(acls, true);
    }

    pub(super) fn delete_acls(&mut self, acls: &[Acl]) {
        let present: Vec<&Acl> = acls.iter().filter(|it| self.auth.acls.contains(it)).collect();
        if !present.is_empty() {
            self.count_change();
        }
        for acl in present {
            self.pending.set(records::acl_key(acl), None);
        }
        Arc::make_mut(&mut self.auth).acls.set(acls, false);
    }

    fn change_verifiers(&mut self, change: &VerifierChange) -> Result<(), Error> {
        let VerifierChange { user: name, deleted, set } = change;
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        self.check_fits(&records::user_key(name))?;
        let known = self.auth.users.get(name).cloned();
        let is_new = known.is_none();
        // No password matches an empty hash. Unlike a user without a password, this one can be given one later.
        let unset = Some(PasswordHash(String::new()));
        let mut user = known.unwrap_or_else(|| User { password: unset.clone(), ..User::default() });
        let had = |mechanism: &i32| user.verifiers.iter().any(|it| it.mechanism == *mechanism);
        if !deleted.iter().all(had) {
            return Err(Error::UserNotFound);
        }
        let changed: Vec<i32> = set.iter().map(|it| it.mechanism).chain(deleted.clone()).collect();
        let ends_logins = is_new || changed.iter().any(had);
        let revision = self.count_change();
        if ends_logins {
            user.since = revision;
            if let Some(old) = &mut user.old_password {
                Arc::make_mut(old).verifiers.retain(|it| !changed.contains(&it.mechanism));
            }
        }
        user.verifiers.retain(|it| !changed.contains(&it.mechanism));
        user.verifiers.extend_from_slice(set);
        user.verifiers.stable_sort_by_key(|it| it.mechanism);
        // A user that is nothing but its verifiers ends with the last one.
        let is_left = !user.verifiers.is_empty()
            || user.password != unset
            || self.auth.has_rights_beyond_acls(name, self.meta.level);
        self.set_user(name, is_left.then_some(user));
        Ok(())
    }
}

//! Finds the roles of a login, and applies batches, whole roles and second passwords.

use std::sync::Arc;

use quorate_core::{Mutants, StableSort};

use super::records;
use super::spans::Spans;
use super::table::AuthTable;
use crate::auth::acl::{PrincipalAcls, index_acl};
use crate::auth::grants::{BYTES_MAX, KeyGrant};
use crate::auth::policy::{PolicyChange, Token};
use crate::auth::roles::{AuthBatch, OldPassword, PasswordOverlap, RoleDefinition, RoleGrants};
use crate::auth::{Access, PasswordHash, Permission, Principal, User};
use crate::error::Error;
use crate::store::Store;

/// What a role permits. Its users look it up here: a copy for each of thousands would take the memory of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// Its permissions on etcd's keys, in the order of those keys.
    pub permissions: Vec<Permission>,
    /// Its groups, and its grants on the other APIs.
    pub grants: RoleGrants,
    /// The ACLs of `grants` in the form for checks; none without ACLs.
    pub acls: Option<Arc<PrincipalAcls>>,
    pub(super) readable: Spans,
    pub(super) writable: Spans,
}

impl Role {
    pub(super) fn new(permissions: Vec<Permission>, grants: RoleGrants) -> Self {
        let spans = |access| {
            let granted = permissions.iter().filter(move |other| other.access.includes(access));
            Spans::of(granted.map(|permission| &permission.range))
        };
        let (readable, writable) = (spans(Access::Read), spans(Access::Write));
        let mut acls = PrincipalAcls::new();
        for acl in &grants.acls {
            index_acl(&mut acls, acl.clone());
        }
        let acls = (!acls.is_empty()).then(|| Arc::new(acls));
        Role { permissions, grants, acls, readable, writable }
    }

    /// The role in the form in which it is edited.
    pub fn definition(&self, name: &str) -> RoleDefinition {
        let keys = self.permissions.iter().map(KeyGrant::new).collect();
        RoleDefinition { name: name.into(), keys, grants: self.grants.clone() }
    }
}

impl AuthTable {
    /// All roles, in the order of their names.
    pub fn roles(&self) -> impl Iterator<Item = (&String, &Arc<Role>)> {
        self.roles.iter()
    }

    /// The role with a name. The role `root` may be granted without being here.
    pub fn role(&self, name: &str) -> Option<&Arc<Role>> {
        self.roles.get(name)
    }

    /// The names of a user's own roles, in order.
    pub fn role_names_of(&self, user: &str) -> impl Iterator<Item = &String> + use<'_> {
        self.users.get(user).into_iter().flat_map(|user| &user.roles)
    }

    /// The roles of a login: those of its user, and those of its groups. A login that is no longer valid has none.
    pub fn roles_of(&self, principal: &Principal) -> Vec<(&String, &Arc<Role>)> {
        let Ok(rights) = self.rights(Some(principal), Mutants::NONE) else { return Vec::new() };
        let mut names = Vec::from_iter(rights.role_names());
        names.sort_unstable();
        names.dedup();
        names.into_iter().filter_map(|name| self.roles.get_key_value(name)).collect()
    }

    /// Those of a token's groups that give a role.
    pub fn attached_groups(&self, groups: &[String]) -> Vec<String> {
        groups.iter().filter(|it| self.group_roles.get(it).next().is_some()).cloned().collect()
    }

    /// A user's old password, and the [revision](Principal::checked_at) of a login with it.
    ///
    /// That is the oldest revision that the login can have. So the end of the old password can spare the logins with the new one.
    pub fn old_password(&self, user: &str) -> Option<(&OldPassword, u64)> {
        let user = self.users.get(user)?;
        let enabled_at = self.settings.enabled.as_ref().map_or(0, |(_, since)| *since);
        let old = user.old_password.as_deref()?;
        Some((old, old.until.max(user.since).max(enabled_at)))
    }

    /// Adds, replaces or removes a role, with the index of its groups.
    pub(super) fn set_role(&mut self, name: &str, role: Option<Role>) {
        if let Some(old) = self.roles.get(name) {
            self.grants_bytes -= old.grants.bytes();
            old.grants.groups.iter().for_each(|group| self.group_roles.set(group, name, false));
        }
        let Some(role) = role else {
            self.roles.remove(name);
            return;
        };
        self.grants_bytes += role.grants.bytes();
        role.grants.groups.iter().for_each(|group| self.group_roles.set(group, name, true));
        self.roles.insert(name.to_owned(), Arc::new(role));
    }
}

impl Store {
    /// After a refusal, the caller takes back the pending records.
    pub(super) fn change_in_batch(&mut self, batch: &AuthBatch) -> Result<(), Error> {
        if batch.version != self.auth.version() {
            return Err(Error::Conflict);
        }
        let before = self.auth.clone();
        let outcome = batch.commands.iter().try_for_each(|it| self.change_auth(it).map(drop));
        outcome.inspect_err(|_| self.auth = before)
    }

    pub(super) fn define_role(&mut self, role: &RoleDefinition) -> Result<(), Error> {
        let RoleDefinition { name, keys, grants } = role;
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        self.check_fits(&records::role_key(name))?;
        if let Some(fault) = keys.iter().find_map(KeyGrant::fault).or(grants.fault()) {
            return Err(Error::Unsupported(fault));
        }
        let replaced = self.auth.roles.get(name).map_or(0, |old| old.grants.bytes());
        if self.auth.grants_bytes - replaced + grants.bytes() > BYTES_MAX {
            return Err(Error::Unsupported("more than 8 MiB of grants; use prefixes"));
        }
        let mut permissions = Vec::from_iter(keys.iter().map(KeyGrant::permission));
        permissions.stable_sort_by_key(|it| it.range.start.clone());
        self.count_change();
        self.set_role(name, Some(Role::new(permissions, grants.clone())));
        Ok(())
    }

    /// Tokens name their roles, so a later role with the same name would otherwise be theirs.
    pub(super) fn unlink_tokens_from(&mut self, role: &str) -> Result<(), Error> {
        let mut change = PolicyChange::default();
        for token in self.auth.policies.tokens_with_role(role) {
            let roles = token.roles.iter().filter(|it| *it != role).cloned().collect();
            change.set_tokens.push(Token { roles, ..Token::clone(token) });
        }
        if change.set_tokens.is_empty() { Ok(()) } else { self.set_policies(&change) }
    }

    pub(super) fn overlap_passwords(&mut self, change: &PasswordOverlap) -> Result<(), Error> {
        let user = self.user(&change.user)?;
        let old_login = self.auth.old_password(&change.user).map(|(_, revision)| revision);
        let user = match (&change.hash, old_login, user.password.clone()) {
            (None, Some(revision), _) => User { since: revision + 1, old_password: None, ..user },
            (Some(new), None, Some(PasswordHash(hash))) => {
                let (verifiers, until) = (user.verifiers.clone(), self.auth.revision());
                User {
                    password: Some(PasswordHash(new.clone())),
                    verifiers: change.verifiers.clone(),
                    old_password: Some(Arc::new(OldPassword { hash, verifiers, until })),
                    ..user
                }
            }
            _ => return Err(Error::InvalidAuthMgmt),
        };
        self.count_change();
        self.set_user(&change.user, Some(user));
        Ok(())
    }
}

//! Users, roles and permissions, which are part of the store: every replica has the same, and decides the same.
//!
//! *Life of a permission.* It is granted to a role, and the role to a user. It is valid from the log entry that grants it to
//! the entry that revokes it. A command after the revocation in the log is refused, even if it was sent before. A query is
//! judged by the entries that the replica has applied.
//!
//! *Life of a password.* The store has only its hash. The API layer reads that ([`AuthQuery::Password`]) and compares it with
//! the password, since the comparison is slow by design. A login counts from the revision at which the password was checked
//! ([`Principal::checked_at`]). It ends when the password is changed, the user is deleted, authentication is enabled again,
//! or an operator rotates the key for tokens.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `a` | the revision, and what tokens are signed with; since level 11, whether Redis users guard the data; since level 21, the kept behaviours, the past of the key, and authorizers | |
//! | `e` ACL | the same | a grant or denial on named resources; since level 9 |
//! | `p` name | permissions; since level 21, groups and grants on the other APIs | a role |
//! | `u` name | password, since when, roles; since level 9, verifiers; since level 18, grants; since level 21, an old password | a user |
//! | `v` name | rules, since when | a Redis user; since level 11 |
//! | `w` user, client id, kind | the same, and a rate | a quota; since level 17 |
//! | `x` id | name, rules | a policy of the registry; since level 18 |
//! | `y` accessor | hash of the secret, policies | a token of the registry; since level 18 |
//! | `z` serial number, issuer | the same, and a name | a revoked certificate; since level 21 |
//!
//! All of it is in memory too, for checks, and as an immutable table for watches.
//!
//! `demands.rs` finds the permissions that a request needs; the rules are etcd's. Departures, where etcd 3.5 checks too
//! little: nested transactions, `prev_kv` of puts in transactions, and leases that are attached there are checked;
//! a compaction needs the role `root`; only a user may grant a lease; to renew one, the user must be allowed to write its keys,
//! and to list all leases, to read the keys of all.

mod acl;
mod authorizer;
mod behaviours;
mod catalog;
mod certificates;
mod checks;
mod demands;
mod dump;
mod ended_names;
mod grants;
mod policy;
mod quota;
mod records;
mod redis;
mod roles;
mod rotation;
mod sharded;
mod spans;
mod table;

use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::{EngineError, KEY_BYTES_MAX};

use super::Store;
use super::map::Map;
use crate::auth::scram::Verifier;
use crate::auth::{
    AuthAnswer, AuthCommand, AuthQuery, AuthResponse, PasswordHash, Permission, ROOT, TokenKey,
    User,
};
use crate::error::Error;
use crate::request::KeyRange;
pub use dump::{AuthDump, UserDump};
pub(super) use records::holds;
pub use roles::Role;
pub use table::AuthTable;

/// The users and roles in a map.
pub(super) fn read(map: Map<'_>) -> Result<Arc<AuthTable>, EngineError> {
    records::read(map).map(Arc::new)
}

impl Store {
    /// All users and roles, as they are now.
    pub fn auth(&self) -> &Arc<AuthTable> {
        &self.auth
    }

    /// Carries out a change of users and roles. Nothing has changed if it is refused.
    pub(super) fn change_auth(&mut self, command: &AuthCommand) -> Result<AuthResponse, Error> {
        match command {
            AuthCommand::Enable(key) => self.enable_auth(key)?,
            AuthCommand::Disable => self.disable_auth(),
            AuthCommand::AddUser { name, password } => {
                self.add_user(name, password.clone(), &[])?
            }
            AuthCommand::DeleteUser(name) => self.delete_user(name)?,
            AuthCommand::ChangePassword { name, password } => {
                self.change_password(name, password, &[])?;
            }
            AuthCommand::SetPassword { name, is_new: true, password, verifiers } => {
                self.add_user(name, Some(password.clone()), verifiers)?;
            }
            AuthCommand::SetPassword { name, is_new: false, password, verifiers } => {
                self.change_password(name, password, verifiers)?;
            }
            AuthCommand::Access(command) => self.change_access(command)?,
            AuthCommand::Redis(change) => self.change_redis_users(change)?,
            AuthCommand::User(change) => self.change_user(change)?,
            AuthCommand::Policies(change) => self.change_policies(change)?,
            AuthCommand::Batch(batch) => self.change_in_batch(batch)?,
            AuthCommand::SetRole(role) => self.define_role(role)?,
            AuthCommand::Overlap(change) => self.overlap_passwords(change)?,
            AuthCommand::GrantRole { user, role } => self.grant_role(user, role)?,
            AuthCommand::RevokeRole { user, role } => self.revoke_role(user, role)?,
            AuthCommand::AddRole(name) => self.add_role(name)?,
            AuthCommand::DeleteRole(name) => self.delete_role(name)?,
            AuthCommand::GrantPermission { role, permission } => {
                self.grant_permission(role, permission.as_ref())?;
            }
            AuthCommand::RevokePermission { role, range } => self.revoke_permission(role, range)?,
        }
        Ok(self.auth_response(AuthAnswer::Done))
    }

    /// Answers a question after users and roles.
    pub(super) fn query_auth(&self, query: &AuthQuery) -> Result<AuthResponse, Error> {
        let AuthTable { users, roles, .. } = &*self.auth;
        let answer = match query {
            AuthQuery::Status => AuthAnswer::Status { is_enabled: self.auth.is_enabled() },
            AuthQuery::Users => AuthAnswer::Names(users.keys().cloned().collect()),
            AuthQuery::User(name) => {
                let user = users.get(name).ok_or(Error::UserNotFound)?;
                AuthAnswer::Names(user.roles.iter().cloned().collect())
            }
            AuthQuery::Roles => AuthAnswer::Names(roles.keys().cloned().collect()),
            AuthQuery::Role(name) => {
                let role = roles.get(name).ok_or(Error::RoleNotFound)?;
                AuthAnswer::Permissions(role.permissions.clone())
            }
            AuthQuery::Root | AuthQuery::SomeUser | AuthQuery::RenewLease(_) => AuthAnswer::Done,
            AuthQuery::Password(_) if !self.auth.is_enabled() => return Err(Error::AuthNotEnabled),
            AuthQuery::Password(name) => {
                AuthAnswer::Password(users.get(name).and_then(|user| user.password.clone()))
            }
            AuthQuery::TokenKey => AuthAnswer::TokenKey(self.auth.token_key().cloned()),
        };
        Ok(self.auth_response(answer))
    }

    fn auth_response(&self, answer: AuthAnswer) -> AuthResponse {
        let auth_revision = self.auth.settings.revision;
        AuthResponse { revision: self.meta.revision, auth_revision, answer }
    }

    fn enable_auth(&mut self, key: &TokenKey) -> Result<(), Error> {
        if self.auth.is_enabled() {
            return Ok(());
        }
        let root = self.auth.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
        if !root.roles.contains(ROOT) {
            return Err(Error::RootRoleNotExist);
        }
        let AuthTable { settings, redis, .. } = Arc::make_mut(&mut self.auth);
        settings.enabled = Some((key.clone(), settings.revision));
        redis.ignores_roles = redis.is_guarded;
        self.keep_settings();
        Ok(())
    }

    fn disable_auth(&mut self) {
        if self.auth.is_enabled() {
            let settings = &mut Arc::make_mut(&mut self.auth).settings;
            (settings.enabled, settings.is_key_archived) = (None, false);
            self.count_change();
        }
    }

    fn add_user(
        &mut self,
        name: &str,
        password: Option<PasswordHash>,
        verifiers: &[Verifier],
    ) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.auth.users.contains_key(name) {
            return Err(Error::UserExists);
        }
        self.check_fits(&records::user_key(name))?;
        let since = self.count_change();
        self.set_user(
            name,
            Some(User { password, verifiers: verifiers.to_vec(), since, ..User::default() }),
        );
        Ok(())
    }

    fn delete_user(&mut self, name: &str) -> Result<(), Error> {
        if self.auth.is_enabled() && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.user(name)?;
        self.count_change();
        self.set_user(name, None);
        Ok(())
    }

    fn change_password(
        &mut self,
        name: &str,
        password: &PasswordHash,
        verifiers: &[Verifier],
    ) -> Result<(), Error> {
        let mut user = self.user(name)?;
        user.since = self.count_change();
        user.verifiers.clear();
        user.old_password = None;
        if user.password.is_some() {
            (user.password, user.verifiers) = (Some(password.clone()), verifiers.to_vec());
        }
        self.set_user(name, Some(user));
        Ok(())
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<(), Error> {
        let mut user = self.user(name)?;
        // The role that may do everything needs no permissions, and so need not be made.
        if role != ROOT && !self.auth.roles.contains_key(role) {
            return Err(Error::RoleNotFound);
        }
        if user.roles.insert(role.to_owned()) {
            self.count_change();
            self.set_user(name, Some(user));
        }
        Ok(())
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<(), Error> {
        if self.auth.is_enabled() && name == ROOT && role == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut user = self.user(name)?;
        if !user.roles.remove(role) {
            return Err(Error::RoleNotGranted);
        }
        self.count_change();
        self.set_user(name, Some(user));
        Ok(())
    }

    fn add_role(&mut self, name: &str) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.auth.roles.contains_key(name) {
            return Err(Error::RoleExists);
        }
        self.check_fits(&records::role_key(name))?;
        self.count_change();
        self.set_permissions(name, Vec::new());
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), Error> {
        if self.auth.is_enabled() && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.role(name)?;
        self.unlink_tokens_from(name)?;
        self.count_change();
        for holder in self.auth.users_of(name) {
            let mut user = self.user(&holder)?;
            user.roles.remove(name);
            self.set_user(&holder, Some(user));
        }
        self.set_role(name, None);
        Ok(())
    }

    fn grant_permission(
        &mut self,
        role: &str,
        permission: Option<&Permission>,
    ) -> Result<(), Error> {
        let permission = permission.ok_or(Error::PermissionNotGiven)?;
        if permission.range.start.is_empty() || permission.range.is_empty() {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut permissions = self.role(role)?;
        match permissions.iter_mut().find(|other| other.range == permission.range) {
            Some(other) => other.access = permission.access,
            None => {
                let behind = |other: &Permission| other.range.start <= permission.range.start;
                let at = permissions.partition_point(behind);
                permissions.insert(at, permission.clone());
            }
        }
        self.count_change();
        self.set_permissions(role, permissions);
        Ok(())
    }

    fn revoke_permission(&mut self, role: &str, range: &KeyRange) -> Result<(), Error> {
        let mut permissions = self.role(role)?;
        let before = permissions.len();
        permissions.retain(|permission| permission.range != *range);
        if permissions.len() == before {
            return Err(Error::PermissionNotGranted);
        }
        self.count_change();
        self.set_permissions(role, permissions);
        Ok(())
    }

    fn user(&self, name: &str) -> Result<User, Error> {
        self.auth.users.get(name).cloned().ok_or(Error::UserNotFound)
    }

    /// What a role permits.
    fn role(&self, name: &str) -> Result<Vec<Permission>, Error> {
        let role = self.auth.roles.get(name).ok_or(Error::RoleNotFound)?;
        Ok(role.permissions.clone())
    }

    /// Refuses a name that no engine can keep, before there is any trace of it in memory.
    fn check_fits(&self, key: &[u8]) -> Result<(), Error> {
        let is_fit = key.len() <= KEY_BYTES_MAX || self.mutants.has("refusal_leaves_traces");
        if is_fit { Ok(()) } else { Err(Error::KeyTooLong) }
    }

    /// Counts a change, and returns its revision.
    fn count_change(&mut self) -> u64 {
        let settings = &mut Arc::make_mut(&mut self.auth).settings;
        settings.revision += 1;
        let revision = settings.revision;
        self.keep_settings();
        revision
    }

    fn keep_settings(&mut self) {
        let record = records::settings_record(&self.auth, self.auth.token_key());
        self.pending.set(Bytes::from_static(records::SETTINGS_KEY), Some(record));
    }

    fn set_user(&mut self, name: &str, user: Option<User>) {
        self.pending.set(records::user_key(name), user.as_ref().map(records::user_record));
        if user.is_none() {
            self.remove_tokens_of(name);
            self.detach_redis_user(name);
        }
        Arc::make_mut(&mut self.auth).set_user(name, user);
        self.remove_orphaned_quotas(name);
    }

    /// Replaces a role's permissions on etcd's keys. The role keeps its other grants.
    fn set_permissions(&mut self, name: &str, permissions: Vec<Permission>) {
        let grants = self.auth.roles.get(name).map(|it| it.grants.clone());
        self.set_role(name, Some(Role::new(permissions, grants.unwrap_or_default())));
    }

    fn set_role(&mut self, name: &str, role: Option<Role>) {
        self.pending.set(records::role_key(name), role.as_ref().map(records::role_record));
        Arc::make_mut(&mut self.auth).set_role(name, role);
    }

    /// Whether the users and roles in memory are those in the engine, for tests.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn auth_is_as_kept(&mut self) -> Result<bool, EngineError> {
        self.commit();
        Ok(records::read(self.map())? == *self.auth)
    }
}

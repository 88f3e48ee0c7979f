//! Copies users and roles from one store to another.

use std::sync::Arc;

use quorate_core::SortedSet;

use super::records;
use super::roles::Role;
use super::table::AuthTable;
use crate::auth::acl::{self, Acl};
use crate::auth::certificates::{self, RevokedCertificate};
use crate::auth::grants::{self, Grants};
use crate::auth::policy::PolicyChange;
use crate::auth::quota::{self, Quota};
use crate::auth::redis::{self, RedisUser, RedisUsers};
use crate::auth::roles::{self, OldPassword, RoleGrants};
use crate::auth::scram::Verifier;
use crate::auth::{PasswordHash, Permission, TokenKey, User};
use crate::behaviours::{self, Behaviours};
use crate::error::Error;
use crate::store::Store;
use crate::validate::{check_acls, check_quotas, check_verifiers};

/// All users and roles, without tokens: the users log in again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthDump {
    /// The revision of the users and roles.
    pub revision: u64,
    /// The key that signs tokens; none while authentication is disabled.
    pub enabled: Option<TokenKey>,
    /// In the order of their names.
    pub users: Vec<UserDump>,
    /// Each role's name, permissions and further grants, in the order of the names.
    pub roles: Vec<(String, Vec<Permission>, RoleGrants)>,
    /// The grants and denials on named resources.
    pub acls: Vec<Acl>,
    /// The users that Redis clients manage.
    pub redis: RedisUsers,
    /// The quotas of users and clients.
    pub quotas: Vec<Quota>,
    /// The change that creates the registry's policies and tokens.
    pub policies: PolicyChange,
    /// The earlier behaviours that the cluster keeps.
    pub kept: Behaviours,
    /// The revoked certificates.
    pub revoked: Vec<RevokedCertificate>,
}

/// One user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserDump {
    /// Its name.
    pub name: String,
    /// None if the user has no password.
    pub password: Option<PasswordHash>,
    /// Its SCRAM verifiers.
    pub verifiers: Vec<Verifier>,
    /// The names of its roles.
    pub roles: Vec<String>,
    /// Its direct grants and login names.
    pub grants: Option<Grants>,
    /// Its second password.
    pub old_password: Option<OldPassword>,
}

impl AuthTable {
    pub(in crate::store) fn dump(&self) -> AuthDump {
        let users = self.users.iter().map(|(name, user)| UserDump {
            name: name.clone(),
            password: user.password.clone(),
            verifiers: user.verifiers.clone(),
            roles: user.roles.iter().cloned().collect(),
            grants: user.grants.as_deref().cloned(),
            old_password: user.old_password.as_deref().cloned(),
        });
        let roles = self
            .roles
            .iter()
            .map(|(name, role)| (name.clone(), role.permissions.clone(), role.grants.clone()));
        AuthDump {
            revision: self.settings.revision,
            enabled: self.token_key().cloned(),
            users: users.collect(),
            roles: roles.collect(),
            acls: self.acls.iter().cloned().collect(),
            redis: self.redis.clone(),
            policies: self.policies.dump(),
            kept: self.kept,
            revoked: self.revoked.to_vec(),
            quotas: self
                .quotas
                .iter()
                .map(|(key, rate)| Quota { key: key.clone(), per_second: *rate })
                .collect(),
        }
    }
}

impl Store {
    /// Sets the users and roles of a store that has none.
    pub(in crate::store) fn load_auth(&mut self, dump: AuthDump) -> Result<(), Error> {
        let AuthDump {
            revision,
            enabled,
            users,
            roles,
            acls,
            mut redis,
            quotas,
            policies,
            kept,
            revoked,
        } = dump;
        check_acls(&acls)?;
        check_quotas(&quotas)?;
        users.iter().try_for_each(|user| check_verifiers(&user.verifiers))?;
        let names = users.iter().map(|user| records::user_key(&user.name));
        let names = names.chain(redis.users.keys().map(|name| records::redis_user_key(name)));
        for key in names.chain(roles.iter().map(|(name, ..)| records::role_key(name))) {
            self.check_fits(&key)?;
        }
        if !acls.is_empty() || users.iter().any(|user| !user.verifiers.is_empty()) {
            self.meta.level = self.meta.level.max(acl::LEVEL);
        }
        if redis != RedisUsers::default() {
            self.meta.level = self.meta.level.max(redis::LEVEL);
        }
        if !quotas.is_empty() {
            self.meta.level = self.meta.level.max(quota::LEVEL);
        }
        if policies != PolicyChange::default()
            || !redis.revoked.is_empty()
            || redis.users.values().any(|user| user.needs_no_role)
            || users.iter().any(|user| user.grants.is_some())
        {
            self.meta.level = self.meta.level.max(grants::LEVEL);
        }
        if kept != Behaviours::NONE {
            self.meta.level = self.meta.level.max(behaviours::LEVEL);
        }
        let has_ended_names =
            |user: &UserDump| user.grants.iter().any(|it| !it.ended_names.is_empty());
        if !revoked.is_empty() || users.iter().any(has_ended_names) {
            self.meta.level = self.meta.level.max(certificates::LEVEL);
        }
        if !revoked.iter().all(RevokedCertificate::is_valid) {
            return Err(Error::InvalidAuthMgmt);
        }
        revoked.iter().for_each(|certificate| self.set_revoked(certificate, true));
        if let Some(fault) = roles.iter().find_map(|(.., grants)| grants.fault()) {
            return Err(Error::Unsupported(fault));
        }
        if policies.links_roles()
            || roles.iter().any(|(.., grants)| !grants.is_empty())
            || users.iter().any(|user| user.old_password.is_some())
        {
            self.meta.level = self.meta.level.max(roles::LEVEL);
        }
        self.keep_behaviours(kept);
        self.set_policies(&policies)?;
        quotas.iter().for_each(|quota| self.set_quota(quota));
        self.add_acls(&acls);
        let settings = &mut Arc::make_mut(&mut self.auth).settings;
        settings.revision = settings.revision.max(revision);
        let since = settings.revision;
        settings.enabled = enabled.map(|key| (key, since));
        for (name, user) in redis.users.clone().iter() {
            let user = RedisUser { since, ..RedisUser::clone(user) };
            self.pending
                .set(records::redis_user_key(name), Some(records::redis_user_record(&user)));
            redis.users.insert(name.clone(), Arc::new(user));
        }
        let table = Arc::make_mut(&mut self.auth);
        table.redis_bytes = redis.users.values().map(|user| user.bytes()).sum();
        table.redis = redis;
        self.keep_settings();
        for (name, permissions, grants) in roles {
            self.set_role(&name, Some(Role::new(permissions, grants)));
        }
        for UserDump { name, password, verifiers, roles, grants, old_password } in users {
            grants.iter().try_for_each(|grants| self.auth.check_grants(&name, grants))?;
            let grants = grants.map(Arc::new);
            let roles = roles.into_iter().collect::<SortedSet<_>>();
            old_password.iter().try_for_each(|old| check_verifiers(&old.verifiers))?;
            let old_password = old_password.map(Arc::new);
            let user = User { password, verifiers, since, roles, grants, old_password };
            self.set_user(&name, Some(user));
        }
        Ok(())
    }
}

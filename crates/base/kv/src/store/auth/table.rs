//! All users and roles, and what each user may do.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use quorate_core::Mutants;

use super::roles::Role;
use super::spans::{Reach, Spans, cover, reach};
use crate::auth::acl::Acls;
use crate::auth::authorizer::Authorizer;
use crate::auth::certificates::RevokedCertificate;
use crate::auth::grants::LoginName;
use crate::auth::policy::Policies;
use crate::auth::quota::QuotaRates;
use crate::auth::redis::RedisUsers;
use crate::auth::roles::EXTERNAL_PREFIX;
use crate::auth::scram::Verifier;
use crate::auth::shared_map::{NameIndex, SharedMap};
use crate::auth::{Access, Denial, PasswordHash, Principal, ROOT, TokenKey, User};
use crate::behaviours::Behaviours;
use crate::request::{KeyRange, RangeEnd};

/// Stands for an [external user](EXTERNAL_PREFIX), which has nothing but the roles of its groups.
static EXTERNAL_USER: LazyLock<User> = LazyLock::new(User::default);

/// All users and roles as of some entry of the log. A copy shares all records, and no change reads them all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthTable {
    pub(super) settings: Settings,
    pub(super) users: SharedMap<String, User>,
    pub(super) roles: SharedMap<String, Arc<Role>>,
    pub(super) acls: Acls,
    pub(super) authorizers: Vec<Authorizer>,
    pub(super) redis: RedisUsers,
    pub(super) quotas: Arc<QuotaRates>,
    pub(super) policies: Arc<Policies>,
    pub(super) kept: Behaviours,
    /// Each user's direct grants on keys, in the form of a role.
    pub(super) direct_roles: SharedMap<String, Arc<Role>>,
    /// The user of each login name.
    pub(super) login_names: SharedMap<LoginName, String>,
    /// The roles of each group.
    pub(super) group_roles: NameIndex,
    /// The size of the grants of all users and roles.
    pub(super) grants_bytes: usize,
    /// The size of all Redis users.
    pub(super) redis_bytes: usize,
    /// For how many users each name has ended.
    pub(super) ended_names: SharedMap<LoginName, usize>,
    pub(super) revoked: Arc<Vec<RevokedCertificate>>,
}

/// What is neither of a user nor of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    /// Counts the changes, from 1 on. That authentication is enabled is no change, as in etcd.
    pub(super) revision: u64,
    /// While authentication is enabled: what tokens are signed with, and the revision from which on they are.
    pub(super) enabled: Option<(TokenKey, u64)>,
    pub(super) has_rotated_key: bool,
    pub(super) is_key_archived: bool,
}

/// What a user may do: all that one of their roles or direct grants permits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rights<'a> {
    table: &'a AuthTable,
    user: &'a User,
    groups: &'a [String],
    direct: Option<&'a Arc<Role>>,
}

impl<'a> Rights<'a> {
    fn is_root(self) -> bool {
        self.has_role(ROOT)
    }

    pub(super) fn has_role(self, role: &str) -> bool {
        self.user.roles.contains(role) || self.roles_by_groups().any(|other| other == role)
    }

    /// A name may come more than once.
    pub(super) fn role_names(self) -> impl Iterator<Item = &'a String> + Clone {
        self.user.roles.iter().chain(self.roles_by_groups())
    }

    fn roles_by_groups(self) -> impl Iterator<Item = &'a String> + Clone {
        self.groups.iter().flat_map(move |group| self.table.group_roles.get(group))
    }

    /// Refuses what needs to be permitted everything.
    pub(super) fn require_root(self) -> Result<(), Denial> {
        if self.is_root() { Ok(()) } else { Err(Denial::PermissionDenied) }
    }

    /// Refuses to read a range of which not all may be read.
    pub(super) fn require_read(self, range: &KeyRange, mutants: Mutants) -> Result<(), Denial> {
        self.require(Access::Read, range, mutants)
    }

    /// Refuses to write a range of which not all may be written.
    pub(super) fn require_write(self, range: &KeyRange, mutants: Mutants) -> Result<(), Denial> {
        self.require(Access::Write, range, mutants)
    }

    pub(super) fn require(
        self,
        access: Access,
        range: &KeyRange,
        mutants: Mutants,
    ) -> Result<(), Denial> {
        let is_permitted = self.is_root() || cover(self.spans(access), range, mutants);
        if is_permitted { Ok(()) } else { Err(Denial::PermissionDenied) }
    }

    /// How far the keys from `key` on are permitted without a gap.
    pub(super) fn reach(self, access: Access, key: &[u8]) -> Reach<'a> {
        if self.is_root() { Reach::End } else { reach(self.spans(access), key) }
    }

    fn spans(self, access: Access) -> impl Iterator<Item = &'a Spans> + Clone {
        let roles = self.role_names().filter_map(move |role| self.table.roles.get(role));
        let roles = roles.chain(self.direct);
        roles.map(move |role| if access == Access::Read { &role.readable } else { &role.writable })
    }
}

/// A range of one key.
pub(super) fn only(key: &Bytes) -> KeyRange {
    KeyRange { start: key.clone(), end: RangeEnd::Single }
}

impl Default for AuthTable {
    fn default() -> Self {
        AuthTable {
            settings: Settings {
                revision: 1,
                enabled: None,
                has_rotated_key: false,
                is_key_archived: false,
            },
            users: SharedMap::default(),
            roles: SharedMap::default(),
            acls: Acls::default(),
            authorizers: Vec::new(),
            redis: RedisUsers::default(),
            quotas: Arc::default(),
            policies: Arc::default(),
            kept: Behaviours::NONE,
            direct_roles: SharedMap::default(),
            login_names: SharedMap::default(),
            group_roles: NameIndex::default(),
            grants_bytes: 0,
            redis_bytes: 0,
            ended_names: SharedMap::default(),
            revoked: Arc::default(),
        }
    }
}

impl AuthTable {
    /// Whether authentication is enabled.
    pub fn is_enabled(&self) -> bool {
        self.settings.enabled.is_some()
    }

    /// Counts the changes, as [`AuthResponse::auth_revision`](crate::auth::AuthResponse::auth_revision) does.
    pub fn revision(&self) -> u64 {
        self.settings.revision
    }

    /// Rises with every change, that authentication is enabled included.
    pub fn version(&self) -> u64 {
        2 * self.settings.revision + u64::from(self.is_enabled())
    }

    /// The key that signs tokens; none while authentication is disabled.
    pub fn token_key(&self) -> Option<&TokenKey> {
        self.settings.enabled.as_ref().map(|(key, _)| key)
    }

    /// The grants and denials on named resources.
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The users that Redis clients manage.
    pub fn redis(&self) -> &RedisUsers {
        &self.redis
    }

    /// The hash of a user's password; none if there is no such user, or it has no password.
    pub fn password(&self, user: &str) -> Option<&PasswordHash> {
        self.users.get(user)?.password.as_ref()
    }

    /// The names of all users, in order.
    pub fn user_names(&self) -> impl Iterator<Item = &String> {
        self.users.keys()
    }

    /// A user's SCRAM verifiers; none if there is no such user.
    pub fn verifiers(&self, user: &str) -> Option<&[Verifier]> {
        self.users.get(user).map(|user| &user.verifiers[..])
    }

    /// Whether a principal's login is still valid.
    pub fn is_valid(&self, principal: &Principal) -> bool {
        self.rights(Some(principal), Mutants::NONE).is_ok()
    }

    /// Whether a principal's login is still valid, and its user or one of its groups has a role.
    pub fn has_role(&self, principal: &Principal, role: &str) -> bool {
        self.rights(Some(principal), Mutants::NONE).is_ok_and(|it| it.has_role(role))
    }

    /// Whether a user is known, and may not do everything. Only then the keys that are bound to a lease matter.
    pub fn restricts(&self, principal: Option<&Principal>) -> bool {
        self.is_enabled() && self.rights(principal, Mutants::NONE).is_ok_and(|it| !it.is_root())
    }

    /// The first key from one on for which a user lacks a permission, or at which to ask again; none if all are permitted.
    pub fn first_denied(
        &self,
        principal: Option<&Principal>,
        access: Access,
        from: &Bytes,
    ) -> Option<Bytes> {
        match self
            .rights(principal, Mutants::NONE)
            .map_or(Reach::Nowhere, |it| it.reach(access, from))
        {
            Reach::Nowhere => Some(from.clone()),
            Reach::Before(end) => Some(end.clone()),
            Reach::End => None,
        }
    }

    /// Whether a user may read a range now.
    pub fn may_read(&self, principal: Option<&Principal>, range: &KeyRange) -> bool {
        self.require_read(principal, range, Mutants::NONE).is_ok()
    }

    /// Refuses a user that may not read a range now.
    pub(crate) fn require_read(
        &self,
        principal: Option<&Principal>,
        range: &KeyRange,
        mutants: Mutants,
    ) -> Result<(), Denial> {
        if !self.is_enabled() {
            return Ok(());
        }
        self.rights(principal, mutants)?.require_values(range, mutants)
    }

    /// What a principal may do, while authentication is enabled.
    pub(super) fn rights<'a>(
        &'a self,
        principal: Option<&'a Principal>,
        mutants: Mutants,
    ) -> Result<Rights<'a>, Denial> {
        let principal = principal.ok_or(Denial::UserEmpty)?;
        let since = self.settings.enabled.as_ref().map_or(0, |(_, since)| *since);
        let user = self.users.get(&principal.user).or_else(|| {
            let is_external = principal.user.starts_with(EXTERNAL_PREFIX)
                && !self.attached_groups(&principal.groups).is_empty();
            is_external.then(|| &*EXTERNAL_USER)
        });
        if let Some(checked_at) = principal.checked_at {
            // A user that is gone may be there again, and would be another one.
            let holds = user.is_some_and(|user| checked_at >= user.since.max(since));
            if !(holds || user.is_some() && mutants.has("auth_uses_old_revision")) {
                return Err(Denial::OldRevision);
            }
        }
        let user = user.ok_or(Denial::PermissionDenied)?;
        let direct = user.grants.as_ref().and_then(|_| self.direct_roles.get(&principal.user));
        Ok(Rights { table: self, user, groups: &principal.groups, direct })
    }

    /// The users of a role.
    pub fn users_of(&self, role: &str) -> Vec<String> {
        let users = self.users.iter().filter(|(_, user)| user.roles.contains(role));
        users.map(|(name, _)| name.clone()).collect()
    }
}

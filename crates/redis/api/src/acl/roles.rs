//! The rights that a login has through its roles. They add to those of its Redis user.

use std::collections::HashMap;
use std::sync::Arc;

use quorate_core::lock;
use quorate_kv::auth::ROOT;
use quorate_kv::auth::roles::{REDIS_ROLE, RoleGrants};
use quorate_kv::store::AuthTable;

use super::accounts::{Acl, roles_apply};
use super::rights::Rights;
use super::selector::Source;
use super::user::User;
use super::{DEFAULT, grant_rules};
use crate::keyspace::{Credential, VerifiedLogin};

/// The most logins whose rights are remembered.
const REMEMBERED_MAX: usize = 4096;

/// The rights of each user with each list of groups, in one version of the users. All connections ask after each change.
#[derive(Default)]
pub(super) struct RoleRights {
    version: u64,
    by_login: HashMap<(String, Vec<String>), Option<Arc<Rights>>>,
}

/// What the roles of a login give it.
#[derive(PartialEq)]
pub(super) enum ByRoles {
    Nothing,
    Grants,
    Everything,
}

impl Acl {
    pub(super) fn by_roles(&self, table: &AuthTable, login: &VerifiedLogin) -> ByRoles {
        if login.credential != Credential::Cluster || !table.is_enabled() {
            return ByRoles::Nothing;
        }
        let principal = login.principal();
        let has = |role| roles_apply(table) && table.has_role(&principal, role);
        let is_stored = table.redis().users.contains_key(&login.user);
        let is_off =
            || is_stored && self.account(table, &login.user).is_some_and(|it| !it.user.is_on);
        if has(ROOT) {
            ByRoles::Everything
        } else if login.user == DEFAULT || is_off() {
            ByRoles::Nothing
        } else if has(REDIS_ROLE) && !is_stored {
            ByRoles::Everything
        } else if table.roles_of(&principal).iter().any(|(_, it)| !it.grants.redis_rules.is_empty())
        {
            ByRoles::Grants
        } else {
            ByRoles::Nothing
        }
    }

    /// The rights of a login whose roles have [grants](ByRoles::Grants). None if it may do everything.
    pub(super) fn rights_with_roles(
        &self,
        table: &AuthTable,
        login: &VerifiedLogin,
    ) -> Option<Arc<Rights>> {
        let (key, mut known) =
            ((login.user.clone(), login.groups.clone()), lock(&self.role_rights));
        if known.version != table.version() || known.by_login.len() >= REMEMBERED_MAX {
            *known = RoleRights { version: table.version(), by_login: HashMap::new() };
        }
        let rights = known.by_login.entry(key).or_insert_with(|| {
            // The rules of a Redis user that only shares the name are not this login's.
            let own = self.stored_user(table, &login.user).filter(|_| self.holds_own(table, login));
            let roles = table.roles_of(&login.principal());
            let roles = Vec::from_iter(roles.iter().map(|(_, role)| as_user(&role.grants)));
            let user = grant_rules::joined(own.unwrap_or_else(|| User::new(false)), &roles);
            user.map_or_else(|_| Some(Rights::nothing()), |user| user.rights(&login.user))
        });
        rights.clone()
    }
}

/// A role's grants as the rules of a user. Rules that this version cannot read permit nothing.
pub(super) fn as_user(grants: &RoleGrants) -> User {
    let user = User::new(false).with(&grants.redis_rules, false, Source::Store);
    user.unwrap_or_else(|_| User::new(false))
}

//! Stores the [authorizers](crate::auth::authorizer) of the members. They are configuration, so a dump leaves them out.

use std::sync::Arc;

use super::table::AuthTable;
use crate::auth::authorizer::{Authorizer, AuthorizerChange};
use crate::auth::quota::ANONYMOUS;
use crate::store::Store;

impl AuthTable {
    /// The authorizer of each member that has one.
    pub fn authorizers(&self) -> &[Authorizer] {
        &self.authorizers
    }

    /// The authorizer in force: it allows only what all stored ones allow, and a node's `own`, which may not be stored yet.
    pub fn authorizer(&self, own: Option<&Authorizer>) -> Option<Authorizer> {
        let mut strictest = own.or(self.authorizers.first())?.clone();
        for other in &self.authorizers {
            strictest.super_users.retain(|name| other.is_super_user(name));
            strictest.allows_without_acl &= other.allows_without_acl;
        }
        Some(strictest)
    }

    /// Whether an authorizer restricts clients without a login, on the ports where no client can log in yet.
    pub fn restricts_anonymous(&self) -> bool {
        !self.is_enabled() && self.authorizers.iter().any(|it| !it.is_super_user(ANONYMOUS))
    }
}

impl Store {
    pub(super) fn change_authorizers(&mut self, change: &AuthorizerChange) {
        let replaced = change.set.as_ref().map(|it| it.member);
        let all = &mut Arc::make_mut(&mut self.auth).authorizers;
        all.retain(|it| Some(it.member) != replaced && !change.withdrawn.contains(&it.member));
        all.extend(change.set.clone());
        self.count_change();
    }
}

//! The names that no longer log in: the login names that were revoked, and the own name of a user that has had a login name.
//!
//! A certificate has several names, and the rules that derive them are settings of each port. So the store cannot tell as which
//! user a certificate would log in without its login name. It remembers the revoked name instead.

use super::table::AuthTable;
use crate::auth::ROOT;
use crate::auth::grants::{Grants, LoginKind, LoginName};

/// How many ended names a user keeps. Beyond them, the oldest that is not its own name is forgotten.
const ENDED_MAX: usize = 1024;

impl AuthTable {
    /// Whether a name has ended for some user. It may be another user's login name by now.
    pub fn has_ended(&self, kind: LoginKind, name: &str) -> bool {
        !self.ended_names.is_empty()
            && self.ended_names.contains_key(&LoginName { kind: kind.into(), name: name.into() })
    }

    /// Whether a credential that has only the user's own name, and no login name, logs in as that user.
    pub fn takes_own_name(&self, kind: LoginKind, user: &str) -> bool {
        // Some providers let people choose their names.
        let is_guarded = kind == LoginKind::Subject && self.is_administrator(user);
        self.has_user(user) && !is_guarded && !self.has_ended(kind, user)
    }

    fn is_administrator(&self, user: &str) -> bool {
        user == ROOT
            || self.users.get(user).is_some_and(|it| it.roles.contains(ROOT))
            || self.authorizers.iter().any(|it| it.is_super_user(user))
    }

    /// Adds a user's ended names to the index, or removes them.
    pub(super) fn index_ended_names(&mut self, grants: &Grants, adds: bool) {
        for name in &grants.ended_names {
            let users = self.ended_names.get(name).copied().unwrap_or(0);
            if adds || users > 1 {
                self.ended_names.insert(name.clone(), if adds { users + 1 } else { users - 1 });
            } else {
                self.ended_names.remove(name);
            }
        }
    }
}

/// The ended names of a user whose grants change. No change can drop one, except by making it a login name.
pub(super) fn after_change(user: &str, before: &Grants, after: &Grants) -> Vec<LoginName> {
    let own = |it: &LoginName| LoginName { kind: it.kind, name: user.into() };
    let earlier = before.ended_names.iter().chain(&after.ended_names).chain(&before.login_names);
    let own_names = before.login_names.iter().chain(&after.login_names).map(own);
    let mut ended = Vec::new();
    for name in earlier.cloned().chain(own_names) {
        if !ended.contains(&name) && !after.login_names.contains(&name) {
            ended.push(name);
        }
    }
    while ended.len() > ENDED_MAX
        && let Some(oldest) = ended.iter().position(|it| it.name != user)
    {
        ended.remove(oldest);
    }
    ended
}

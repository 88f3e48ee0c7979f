//! The groups of an OpenID token, and the roles that they give.
//!
//! A group gives only the roles that an operator has attached to it. Its name alone means nothing.

use std::sync::Arc;

use quorate_kv::auth::roles::EXTERNAL_PREFIX;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::store::AuthTable;
use serde_json::Value;

use super::Identity;

impl Identity {
    /// The identity's user, with its groups. A token without a user is an [external user](EXTERNAL_PREFIX) if a group has a role.
    pub fn principal(&self, table: &AuthTable) -> Option<Principal> {
        let Identity::Token { name, groups, .. } = self else { return self.user(table) };
        let groups = table.attached_groups(groups);
        let user = self.user(table).map(|user| Principal { groups: groups.clone(), ..user });
        // Only a bare name has no revision. An administrator must not act as a user whose name it may have chosen.
        user.filter(|it| it.checked_at.is_some() || !table.has_role(it, ROOT)).or_else(|| {
            let name = format!("{EXTERNAL_PREFIX}{name}");
            // The revision keeps the login from passing to a user that gets this name later.
            let is_external =
                !groups.is_empty() && !table.has_user(&name) && !self.has_ended_name(table);
            is_external.then(|| Principal {
                user: name,
                checked_at: Some(table.revision()),
                groups,
            })
        })
    }

    pub(super) fn has_groups(&self) -> bool {
        matches!(self, Identity::Token { groups, .. } if !groups.is_empty())
    }
}

/// The texts in a claim, which is one text or a list.
pub(super) fn in_claim(claims: &Value, name: &str) -> Arc<[String]> {
    let claim = nested(claims, name).unwrap_or(&Value::Null);
    let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    let mut groups = Vec::from_iter(values.iter().filter_map(Value::as_str).map(String::from));
    groups.sort_unstable();
    groups.dedup();
    groups.into()
}

/// A dot is part of a key, as in a client's id or a URL, or else it leads into a nested object.
fn nested<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    let below = |(at, _)| nested(object.get(&path[..at])?, &path[at + 1..]);
    object.get(path).or_else(|| path.match_indices('.').find_map(below))
}

//! The Redis user's part in `quorate grant`, `revoke` and `user`. All Redis clients share `default`, so it takes no part.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_admin::command::CommandError;
use quorate_admin::users::{
    GrantEdit, GrantLanguage, ReadWrite, RolePlan, UserPlan, UserView, listed, verdict,
};
use quorate_admin::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse, Grant};
use quorate_kv::auth::roles::RoleDefinition;
use quorate_kv::store::AuthTable;
use quorate_redis::database::Database;
use quorate_redis::pattern;

use super::DEFAULT;
use super::accounts::{Acl, REDIS_ROLE, Role, enters_by_role, role_of, roles_apply};
use super::changes::Edit;
use super::grant_rules::{self, CHANNELS, KEYS, grants_of, is_handmade, selectors};
use super::roles::{ByRoles, as_user};
use super::selector::{Selector, Source};
use super::user::{User, valid_name};
use crate::commands::spec::Spec;
use crate::commands::table;
use crate::keyspace::{Credential, VerifiedLogin};

/// A grant never opens earlier rules that permit one of these commands to the cluster's password.
const DESTRUCTIVE: [&[&[u8]]; 5] = [
    &[b"flushall"],
    &[b"flushdb"],
    &[b"shutdown"],
    &[b"config", b"set", b"name", b"value"],
    &[b"acl", b"setuser", b"default"],
];

const NO_PREFIX: &str = "a Redis pattern without a final * is no prefix";

/// The Redis rules as grants.
pub(crate) struct RedisGrants(pub(crate) Arc<Acl>);

impl RedisGrants {
    fn stored(&self, UserView { table, name }: UserView<'_>) -> Option<User> {
        self.0.stored_user(table, name).filter(|_| name != DEFAULT)
    }

    /// The user after the edits that a plan has so far.
    fn planned(&self, plan: &UserPlan<'_>) -> Option<User> {
        let Some(record) = plan.change.redis.as_ref().and_then(|it| it.set.first()) else {
            return self.stored(plan.user);
        };
        let mut user = User::new(false).with(&record.rules, false, Source::Store).ok()?;
        (user.takes_cluster_password, user.needs_no_role) =
            (record.takes_cluster_password, record.needs_no_role);
        Some(user)
    }

    fn store(&self, plan: &mut UserPlan<'_>, user: Option<User>) {
        let UserView { table, name } = plan.user;
        let is_configured = table.redis().users.get(name).is_some_and(|it| it.is_configured);
        if is_configured && user.is_none() {
            plan.note(
                "the Redis user is also in a configuration or an ACL file; remove it there too",
            );
        }
        let mut edit = Edit::default();
        edit.users.insert(name.to_owned(), user);
        plan.change.redis = Some(self.0.change_of(table, &edit));
    }

    /// The user that a grant is added to. If the name is one of the cluster's users, it logs in as that user.
    fn grantee(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<User, CommandError> {
        let UserView { table, name } = plan.user;
        let mut user = match self.planned(plan) {
            Some(user) if !table.has_user(name) || has_login(plan.user, &user) => user,
            unused => {
                // Only one of the cluster's users could log in.
                plan.grants()?;
                if unused.is_some() {
                    plan.note(
                        "the name had Redis rules without a login; this grant has replaced them",
                    );
                } else if plan.user.has_role(REDIS_ROLE) {
                    plan.note("the role redis permitted everything; on Redis, the user now has only its grants");
                }
                let mut user = User::new(false);
                user.is_on = true;
                user
            }
        };
        if table.has_user(name) && !user.needs_no_role {
            if user
                .rights(name)
                .is_none_or(|rights| DESTRUCTIVE.iter().any(|words| rights.permits(words)))
            {
                return Err(edit.invalid("its Redis rules permit FLUSHALL or the like; run `ACL SETUSER NAME -@dangerous` first"));
            }
            (user.takes_cluster_password, user.needs_no_role) = (true, true);
        }
        if selectors(&user).any(is_handmade) {
            plan.note("the user keeps its rules from ACL SETUSER; see `quorate user get`");
        }
        if !user.is_on {
            plan.note("the Redis user is off; `ACL SETUSER NAME on` lets it log in");
        }
        Ok(user)
    }
}

impl GrantLanguage for RedisGrants {
    fn kinds(&self) -> &'static [&'static str] {
        &[KEYS, CHANNELS]
    }

    fn describe(&self, view: UserView<'_>, found: &mut DescribeUserResponse) {
        let Some(user) = self.stored(view) else {
            if view.has_role(REDIS_ROLE)
                && enters_by_role(view.table, view.name)
                && view.name != DEFAULT
            {
                found.grants.push(listed(KEYS, "*", "all", "role redis"));
            }
            return;
        };
        let follows_cluster = roles_apply(view.table) && view.table.password(view.name).is_some();
        found.has_other_records = true;
        found.has_separate_password =
            !found.is_cluster_user || (has_own_password(&user) && !follows_cluster);
        found.grants.extend(selectors(&user).flat_map(|it| grants_of(it, &|_, _| true)));
        let login = if !user.is_on || !has_login(view, &user) {
            "cannot log in"
        } else if user.is_nopass {
            "log in with any password"
        } else if has_own_password(&user) {
            "log in with a password of its own"
        } else {
            return;
        };
        found.grants.push(listed("redis-login", view.name, login, "ACL SETUSER"));
    }

    fn separate_users(&self, table: &AuthTable) -> Vec<String> {
        let names = table.redis().users.values().map(|it| it.name.clone());
        names.filter(|name| name != DEFAULT && !table.has_user(name)).collect()
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        if valid_name(plan.user.name.as_bytes()).map_err(|why| edit.invalid(why))? == DEFAULT {
            return Err(edit.invalid(
                "all Redis clients share the user default, so only ACL SETUSER changes its rules",
            ));
        }
        let user = if edit.revokes { self.planned(plan) } else { Some(self.grantee(plan, edit)?) };
        let Some(mut user) = user else { return Ok(false) };
        let is_changed = grant_rules::apply(&mut user, edit).map_err(|why| edit.invalid(why))?;
        if !edit.revokes && edit.name.ends_with(':') {
            plan.note(NO_PREFIX);
        }
        // Rules beyond a user's limits could not be read back.
        User::new(false)
            .with(&user.rules(), false, Source::Store)
            .map_err(|error| edit.invalid(&error.for_log()))?;
        self.store(plan, Some(user));
        Ok(is_changed)
    }

    fn describe_role(&self, _: &AuthTable, role: &RoleDefinition, source: &str) -> Vec<Grant> {
        let user = as_user(&role.grants);
        let grants = selectors(&user).flat_map(|it| grants_of(it, &|_, _| true));
        grants.map(|it| Grant { source: source.into(), ..it }).collect()
    }

    fn edit_role(&self, plan: &mut RolePlan, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        if plan.role.name == REDIS_ROLE {
            return Err(
                edit.invalid("the role redis permits everything on Redis; use another role")
            );
        }
        let mut user = as_user(&plan.role.grants);
        let is_changed = grant_rules::apply(&mut user, edit).map_err(|why| edit.invalid(why))?;
        if !edit.revokes && edit.name.ends_with(':') {
            plan.note(NO_PREFIX);
        }
        let rules = if user.selectors.is_empty() { Vec::new() } else { user.rules() };
        User::new(false)
            .with(&rules, false, Source::Store)
            .map_err(|error| edit.invalid(&error.for_log()))?;
        plan.role.grants.redis_rules = rules;
        Ok(is_changed)
    }

    fn end_own_passwords(&self, plan: &mut UserPlan<'_>) -> bool {
        let has_own = |user: &User| has_own_password(user) && roles_apply(plan.user.table);
        let Some(mut user) = self.planned(plan).filter(has_own) else { return false };
        (user.is_nopass, user.passwords) = (false, Vec::new());
        self.store(plan, Some(user));
        true
    }

    fn revoke_all(&self, plan: &mut UserPlan<'_>) {
        let Some(mut user) = self.stored(plan.user) else { return };
        (user.root, user.selectors) = (Selector::new(false), Vec::new());
        let is_kept = !plan.change.deletes_user && has_own_password(&user);
        self.store(plan, is_kept.then_some(user));
    }

    fn set_password(&self, plan: &mut UserPlan<'_>, password: &str) -> bool {
        let Some(mut user) = self.stored(plan.user).filter(|_| !password.is_empty()) else {
            return false;
        };
        let cluster_login = (user.takes_cluster_password, user.needs_no_role);
        user.set_password(password.as_bytes());
        (user.takes_cluster_password, user.needs_no_role) = cluster_login;
        self.store(plan, Some(user));
        true
    }

    fn check(
        &self,
        view: UserView<'_>,
        request: &CheckUserRequest,
    ) -> Result<CheckUserResponse, CommandError> {
        let (UserView { table, name }, (command, words)) = (view, command_of(request)?);
        let because = |is_allowed: bool, reason: &str| CheckUserResponse {
            is_allowed,
            reason: reason.into(),
            grants: Vec::new(),
        };
        if role_of(table, name, None) == Some(Role::Root) {
            return Ok(because(true, "the role root permits everything"));
        }
        let login = VerifiedLogin {
            user: name.to_owned(),
            revision: table.revision(),
            credential: Credential::Cluster,
            groups: Vec::new(),
        };
        let is_used = |kind: &str, granted: &[u8]| match command.channels_in(&words) {
            Some(channels) => {
                kind == CHANNELS && channels.names.iter().any(|it| pattern::matches(granted, it))
            }
            None => {
                kind == KEYS
                    && command.key_uses(&words).iter().any(|it| pattern::matches(granted, it.key))
            }
        };
        if self.0.by_roles(table, &login) == ByRoles::Grants {
            let rights = self.0.rights_with_roles(table, &login);
            if let Some(Err(refusal)) =
                rights.as_ref().map(|it| it.check(command, &words, Database::FIRST))
            {
                return Ok(because(false, &refusal.detailed()));
            }
            let mut found = DescribeUserResponse::default();
            self.describe(view, &mut found);
            view.describe_roles(self, &mut found);
            found.grants.retain(|it| is_used(&it.kind, it.name.as_bytes()));
            return Ok(CheckUserResponse {
                grants: found.grants,
                ..because(true, "its grants on Redis include this command")
            });
        }
        let enters = table.is_enabled() && self.0.holds(table, &login);
        let account = self
            .0
            .account(table, name)
            .filter(|it| enters || (it.user.is_on && has_own_password(&it.user)));
        let Some(account) = account else {
            let when = if table.is_enabled() { "" } else { " before `quorate auth enable`" };
            return Ok(because(false, &format!("the user cannot log in to Redis{when}")));
        };
        if let Some(Err(refusal)) =
            account.rights.as_ref().map(|it| it.check(command, &words, Database::FIRST))
        {
            return Ok(because(false, &refusal.detailed()));
        }
        if !table.redis().users.contains_key(name) {
            return Ok(verdict(true, vec![listed(KEYS, "*", "all", "role redis")]));
        }
        let deciding =
            selectors(&account.user).find(|it| it.check(command, &words, Database::FIRST).is_ok());
        let grants = deciding.map(|it| grants_of(it, &is_used)).unwrap_or_default();
        Ok(if grants.is_empty() {
            because(true, "every grant on Redis includes this command")
        } else {
            verdict(true, grants)
        })
    }
}

impl fmt::Debug for RedisGrants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RedisGrants")
    }
}

fn has_own_password(user: &User) -> bool {
    user.is_nopass || !user.passwords.is_empty()
}

/// Whether some password opens a Redis user that is on.
fn has_login(view: UserView<'_>, user: &User) -> bool {
    has_own_password(user)
        || user.needs_no_role
        || (user.takes_cluster_password && enters_by_role(view.table, view.name))
}

/// The command that a check asks about. `read NAME` and `write NAME` stand for the simplest such command.
fn command_of(request: &CheckUserRequest) -> Result<(&'static Spec, Vec<Bytes>), CommandError> {
    let words = match (ReadWrite::of_check(request), request.kind == KEYS) {
        (Ok((rights, key)), true) => vec![if rights.reads { "get" } else { "del" }, key],
        (Ok((rights, channel)), false) if rights.reads => vec!["subscribe", channel],
        (Ok((_, channel)), false) => vec!["publish", channel, ""],
        (Err(_), true) => request.words.iter().map(String::as_str).collect(),
        (Err(error), false) => return Err(error),
    };
    let words: Vec<Bytes> =
        words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    match words.first().and_then(|name| table::find(name)) {
        Some(command)
            if command.takes(words.len()) && command.resolve(&words).takes(words.len()) =>
        {
            Ok((command, words))
        }
        _ => Err(CommandError::Invalid(
            "write a Redis command with all its arguments as separate words".into(),
        )),
    }
}

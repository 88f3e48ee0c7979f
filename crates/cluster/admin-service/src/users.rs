//! The commands that show, change and test one user on all APIs.
//!
//! Each API keeps its own records of rights, and translates between them and a list of grants as a [`GrantLanguage`]. A change
//! is planned here, and [`UsersChange`] commits it.

pub(crate) mod apply;
mod effective;
pub(crate) mod login_names;
pub(crate) mod passwords;
pub(crate) mod roles;

use std::sync::Arc;

use quorate_access::UsersBarrier;
use quorate_access::changes::{UsersChange, UsersEdit, newest_users};
use quorate_access::level::{await_level, demand};
use quorate_admin::audit::part;
use quorate_admin::command::{CommandCall, CommandError};
use quorate_admin::consent::check_change_of_users;
use quorate_admin::users::{
    DIRECT, GrantEdit, GrantLanguage, ReadWrite, UserPlan, UserView, listed,
};
use quorate_admin::wire::{self, UserAction};
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::grants::{LEVEL, UserChange};
use quorate_kv::auth::quota::label;
use quorate_kv::auth::{AuthQuery, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Query;
use quorate_kv::store::AuthTable;
use quorate_root::error::Error;

use login_names::LoginNames;
use roles::Groups;

/// The most grants in one request.
const GRANTS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 1024;
const OVERTAKEN: &str =
    "the user was not changed, because other changes of users came first; try again";
const NO_LEVEL: &str = "the user was not changed: grants need all members to run, with feature level 18; see `quorate status`. \
    The members keep asking for that level. Once it is reached, they cannot go back to an earlier version";

pub(crate) async fn describe(
    call: &CommandCall<'_>,
    request: wire::DescribeUserRequest,
) -> Result<wire::DescribeUserResponse, CommandError> {
    if request.lists_separate_users {
        // This query refuses a client that may not list the cluster's users.
        call.node.query(Query::Auth(AuthQuery::Users), false).await?;
        let table = call.node.history(None).await?.auth;
        let separate_users = languages(call).flat_map(|it| it.separate_users(&table)).collect();
        return Ok(wire::DescribeUserResponse { separate_users, ..Default::default() });
    }
    let table = newest_users(call.node, Some(&request.user)).await?;
    let has_level = call.node.status().await?.level >= LEVEL;
    let user = UserView { table: &table, name: &request.user };
    let found = description(call, user)?;
    Ok(wire::DescribeUserResponse {
        has_level,
        effective_rights: effective::rights(call, user, &found.grants),
        has_old_password: table.old_password(user.name).is_some(),
        ..found
    })
}

pub(crate) async fn check(
    call: &CommandCall<'_>,
    request: wire::CheckUserRequest,
) -> Result<wire::CheckUserResponse, CommandError> {
    let table = newest_users(call.node, Some(&request.user)).await?;
    let user = UserView { table: &table, name: &request.user };
    description(call, user)?;
    language_of(call, &request.kind)?.check(user, &request)
}

pub(crate) async fn change(
    call: &CommandCall<'_>,
    leader: &NodeClient,
    barrier: Option<&UsersBarrier>,
    request: wire::ChangeUserRequest,
) -> Result<wire::ChangeUserResponse, CommandError> {
    let request = &request;
    let change = UsersChange { node: call.node, barrier, user: Some(&request.user), is_missing };
    let notes = match request.action() {
        UserAction::KeepOldPassword | UserAction::DropOldPassword => {
            let notes =
                change.run(&|table| Box::pin(passwords::plan(call, table, request))).await?;
            notes.ok_or_else(roles::overtaken)?
        }
        _ => {
            let notes =
                change.run(&|table| Box::pin(prepare(call, leader, table, request))).await?;
            notes.ok_or_else(|| CommandError::Refused(OVERTAKEN.into()))?
        }
    };
    Ok(wire::ChangeUserResponse { notes })
}

fn is_missing(error: &CommandError) -> bool {
    matches!(
        error,
        CommandError::Missing(_) | CommandError::Node(Error::Store(StoreError::UserNotFound))
    )
}

/// The subject of a change in the audit log. It never has the password.
pub(crate) fn subject(request: &wire::ChangeUserRequest) -> String {
    let mut words = vec![request.action().as_str_name().to_lowercase(), part(&request.user)];
    for grant in request.grants.iter().take(GRANTS_MAX) {
        words.extend(
            [&grant.kind, &grant.name, &grant.rights]
                .into_iter()
                .filter(|it| !it.is_empty())
                .map(part),
        );
    }
    words.join(" ")
}

/// Plans a change, and raises the feature level for it.
async fn prepare(
    call: &CommandCall<'_>,
    leader: &NodeClient,
    table: Arc<AuthTable>,
    request: &wire::ChangeUserRequest,
) -> Result<(UsersEdit, Vec<String>), CommandError> {
    let node = call.node;
    check_change_of_users(node, &table)?;
    let mut plan = plan(call, UserView { table: &table, name: &request.user }, request)?;
    if node.status().await?.level < LEVEL {
        leader.change_members(demand(node)).await?;
        if !await_level(node, LEVEL).await? {
            return Err(CommandError::Refused(NO_LEVEL.into()));
        }
    }
    if matches!(request.action(), UserAction::Grant | UserAction::Revoke | UserAction::RevokeAll) {
        login_names::review(&mut plan, &node.state(), node.status().await?.level)?;
    }
    Ok((UsersEdit::User(Box::new(plan.change)), plan.notes))
}

fn plan<'a>(
    call: &CommandCall<'_>,
    user: UserView<'a>,
    request: &wire::ChangeUserRequest,
) -> Result<UserPlan<'a>, CommandError> {
    let (action, UserView { table, name }) = (request.action(), user);
    let takes_grants = matches!(action, UserAction::Grant | UserAction::Revoke);
    if action == UserAction::NoAction
        || takes_grants == request.grants.is_empty()
        || request.grants.len() > GRANTS_MAX
    {
        return Err(CommandError::Invalid(
            "a change needs an action; only GRANT and REVOKE take grants, from 1 to 256".into(),
        ));
    }
    description(call, user)?;
    let change =
        UserChange { version: table.version(), user: name.into(), ..UserChange::default() };
    let mut plan = UserPlan { user, change, notes: Vec::new() };
    for (at, grant) in request.grants.iter().enumerate() {
        if !request.grants[..at].contains(grant) {
            edit(call, &mut plan, grant, action == UserAction::Revoke)?;
        }
    }
    match action {
        UserAction::RevokeAll | UserAction::Delete => {
            revoke_all(&mut plan, action == UserAction::Delete, &call.endpoints.grant_languages);
        }
        UserAction::SetSeparatePassword => {
            let is_set = languages(call).any(|it| it.set_password(&mut plan, &request.password));
            if !is_set {
                return Err(CommandError::Refused(
                    "the password is empty, or the user has no separate one".into(),
                ));
            }
        }
        _ if !table.is_enabled() && table.has_user(name) => plan.note(match table.authorizers() {
            [] => "grants have no effect until `quorate auth enable`",
            _ => "only ACLs have an effect until `quorate auth enable`",
        }),
        _ if user.has_role(ROOT) => {
            plan.note("the user has the role root, which permits everything")
        }
        _ => {}
    }
    Ok(plan)
}

fn revoke_all(plan: &mut UserPlan<'_>, deletes_user: bool, languages: &[Arc<dyn GrantLanguage>]) {
    plan.change.revokes_roles_and_tokens = true;
    plan.change.deletes_user = deletes_user;
    if let Ok(grants) = plan.grants() {
        (grants.keys, grants.rules) = (Vec::new(), Vec::new());
    }
    languages.iter().for_each(|language| language.revoke_all(plan));
}

/// Checks the name and the rights of a grant in a request.
fn edit_of(grant: &wire::Grant, revokes: bool) -> Result<GrantEdit<'_>, CommandError> {
    let wire::Grant { kind, name, rights, .. } = grant;
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(CommandError::Invalid(format!("--{kind} needs a name of 1 to 1,024 bytes")));
    }
    let rights = if rights.is_empty() { ReadWrite::BOTH } else { ReadWrite::parse(rights)? };
    Ok(GrantEdit { kind, name, rights, revokes })
}

fn edit(
    call: &CommandCall<'_>,
    plan: &mut UserPlan<'_>,
    grant: &wire::Grant,
    revokes: bool,
) -> Result<(), CommandError> {
    let language = language_of(call, &grant.kind)?;
    let edit @ GrantEdit { kind, name, rights, .. } = edit_of(grant, revokes)?;
    let is_changed = language.edit(plan, edit)?;
    if !is_changed && !revokes && rights != ReadWrite::BOTH {
        plan.note("the user had such a grant already, and keeps all its rights; `quorate revoke` takes rights away");
    }
    if !is_changed && revokes {
        let advice = "nothing was revoked. `quorate user get` lists its grants and their sources";
        return Err(CommandError::Missing(format!(
            "the user itself has no such grant on {kind} {}; {advice}",
            part(name)
        )));
    }
    Ok(())
}

/// All that the cluster stores about a user. It fails if no API knows the name.
fn description(
    call: &CommandCall<'_>,
    user: UserView<'_>,
) -> Result<wire::DescribeUserResponse, Error> {
    let mut found = wire::DescribeUserResponse {
        is_cluster_user: user.table.has_user(user.name),
        ..Default::default()
    };
    if user.has_role(ROOT) {
        found.grants.push(listed("all", "*", "all", "role root"));
    }
    for language in languages(call) {
        language.describe(user, &mut found);
        if language.kinds() != Groups.kinds() {
            user.describe_roles(language, &mut found);
        }
    }
    for (key, rate) in user.table.quotas_of(user.name) {
        let client = key.client_id.as_deref().map(|id| format!("client id {}", label(Some(id))));
        found.grants.push(listed(
            "quota",
            key.kind().name(),
            &format!("{rate} a second"),
            client.as_deref().unwrap_or(DIRECT),
        ));
    }
    if found.is_cluster_user || found.has_other_records {
        Ok(found)
    } else {
        Err(Error::Store(StoreError::UserNotFound))
    }
}

fn languages<'a>(call: &CommandCall<'a>) -> impl Iterator<Item = &'a dyn GrantLanguage> + use<'a> {
    let login_names: &'a dyn GrantLanguage = &LoginNames;
    call.endpoints
        .grant_languages
        .iter()
        .map(|it| -> &'a dyn GrantLanguage { &**it })
        .chain([login_names, &Groups])
}

fn language_of<'a>(
    call: &CommandCall<'a>,
    kind: &str,
) -> Result<&'a dyn GrantLanguage, CommandError> {
    languages(call).find(|it| it.kinds().contains(&kind)).ok_or_else(|| {
        let known: Vec<&str> = languages(call).flat_map(|it| it.kinds()).copied().collect();
        CommandError::Invalid(format!(
            "{} is no kind of resource; write one of {}",
            part(kind),
            known.join(", ")
        ))
    })
}

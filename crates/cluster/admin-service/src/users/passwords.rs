//! Lets a user have two passwords while its clients change from one to the other.

use std::sync::Arc;

use quorate_access::changes::UsersEdit;
use quorate_access::password::Passwords;
use quorate_admin::audit::part;
use quorate_admin::command::{CommandCall, CommandError};
use quorate_admin::users::{UserPlan, UserView};
use quorate_admin::wire::{ChangeUserRequest, Finding, UserAction};
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::AuthCommand;
use quorate_kv::auth::roles::PasswordOverlap;
use quorate_kv::store::AuthTable;

use super::roles::batch;
use super::{description, languages};

/// Plans to keep or drop a user's old password.
pub(super) async fn plan(
    call: &CommandCall<'_>,
    table: Arc<AuthTable>,
    request: &ChangeUserRequest,
) -> Result<(UsersEdit, Vec<String>), CommandError> {
    let user = UserView { table: &table, name: &request.user };
    let has_separate_password = description(call, user)?.has_separate_password;
    let change = if request.action() == UserAction::KeepOldPassword {
        if let Some(why) = objection(call, user, has_separate_password, &request.password) {
            return Err(CommandError::Refused(format!("the password was not changed: {why}")));
        }
        let hashed = Passwords::overlap(&table, user.name, request.password.clone()).await;
        hashed
            .map_err(|error| CommandError::Refused(error.to_string()))?
            .ok_or_else(|| CommandError::Invalid("the user has this password already".into()))?
    } else if table.old_password(user.name).is_some() {
        PasswordOverlap { user: user.name.into(), ..PasswordOverlap::default() }
    } else {
        return Err(CommandError::Missing("the user has no old password".into()));
    };
    Ok((batch(call.node, &table, vec![AuthCommand::Overlap(Box::new(change))]).await?, Vec::new()))
}

/// The finding of `quorate doctor` about old passwords, which never expire. Only root learns the names of their users.
pub(crate) async fn finding(node: &NodeClient) -> Option<Finding> {
    let table = node.history(None).await.ok()?.auth;
    let users = table.user_names().filter(|name| table.old_password(name).is_some());
    let names = Vec::from_iter(users.map(part)).join(" ");
    if names.is_empty() {
        return None;
    }
    let details = if OpenTo::Root.check(node).await.is_ok() { vec![names] } else { Vec::new() };
    let problem = "some users have two passwords, and the old one still logs in";
    let fix =
        "when all clients of a user have the new one, run `quorate user passwd NAME --drop-old`";
    Some(Finding { details, ..Finding::warning("old-password", problem, fix) })
}

/// Why a user cannot get a second password.
fn objection(
    call: &CommandCall<'_>,
    user: UserView<'_>,
    has_separate_password: bool,
    password: &str,
) -> Option<&'static str> {
    let mut trial = UserPlan { user, change: Default::default(), notes: Vec::new() };
    if has_separate_password || languages(call).any(|it| it.end_own_passwords(&mut trial)) {
        Some("the user has Redis passwords of its own; `ACL SETUSER` adds and removes those")
    } else if user.table.old_password(user.name).is_some() {
        Some(
            "the user has two passwords already; end the old one with `quorate user passwd --drop-old`",
        )
    } else if user.table.password(user.name).is_none() {
        Some("the user logs in without a password")
    } else {
        password.is_empty().then_some("the new password is empty")
    }
}

//! Attaches the names in certificates and the subjects of tokens to a user.
//!
//! From [`LEVEL`] on, the store ends a revoked login name for good, and a user's own name with its first login name.

use std::sync::Arc;

use quorate_access::logins::NodeLogins;
use quorate_admin::audit::part;
use quorate_admin::command::CommandError;
use quorate_admin::users::{DIRECT, GrantEdit, GrantLanguage, UserPlan, UserView, listed};
use quorate_admin::wire::{
    CheckUserRequest, CheckUserResponse, DescribeUserResponse, Finding, Grant,
};
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::certificates::LEVEL;
use quorate_kv::auth::grants::{Grants, LoginKind, LoginName};
use quorate_kv::request::Level;
use quorate_kv::store::AuthTable;
use quorate_quoting::shell_word;

/// Stands in the access file in place of the rights of a name that no longer logs in.
pub(super) const ENDED: &str = "ended";
const CERTIFICATE: &str = "certificate";
const SUBJECT: &str = "subject";
const UPGRADE: &str = "upgrade all members, and end a hold with `quorate upgrade finalize`";

#[derive(Debug)]
pub(super) struct LoginNames;

impl GrantLanguage for LoginNames {
    fn kinds(&self) -> &'static [&'static str] {
        &[CERTIFICATE, SUBJECT]
    }

    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse) {
        for login in user.table.grants(user.name).into_iter().flat_map(|it| &it.login_names) {
            found.grants.push(listed(flag(login.kind()), &login.name, "log in", DIRECT));
        }
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        let kind = kind_of(edit.kind);
        if let Some(owner) =
            plan.user.table.user_of_login_name(kind, edit.name).filter(|it| *it != plan.user.name)
        {
            return Err(edit.invalid(&format!("the name belongs to the user {}", part(owner))));
        }
        let login = LoginName { kind: kind.into(), name: edit.name.into() };
        let ends_own_name =
            edit.revokes && edit.name == plan.user.name && goes_by_own_name(plan.user, kind);
        if ends_own_name {
            plan.grants()?.ended_names.push(login);
            return Ok(true);
        }
        let names = &mut plan.grants()?.login_names;
        let before = names.len();
        names.retain(|known| *known != login);
        names.extend((!edit.revokes).then_some(login));
        Ok(names.len() != before)
    }

    fn check(
        &self,
        _: UserView<'_>,
        _: &CheckUserRequest,
    ) -> Result<CheckUserResponse, CommandError> {
        Err(CommandError::Invalid(
            "a login name is no resource; `quorate user get` lists a user's login names".into(),
        ))
    }
}

/// Completes the plan of a grant or a revocation, and returns the names that it revokes. It refuses to revoke a name whose
/// certificate or token would still log in.
pub(super) fn complete(
    plan: &mut UserPlan<'_>,
    logins: &NodeLogins,
    level: Level,
) -> Result<Vec<LoginName>, CommandError> {
    let user = plan.user;
    let before = user.table.grants(user.name).cloned().unwrap_or_default();
    if before.login_names.is_empty() && plan.change.grants.is_none() {
        return Ok(Vec::new());
    }
    // The store ends names only in a change that has the user's grants.
    let after = plan.grants()?.clone();
    let removed = before.login_names.iter().filter(|it| !after.login_names.contains(it));
    let revoked = Vec::from_iter(
        removed.chain(after.ended_names.iter().filter(|it| !before.ended_names.contains(it))),
    );
    for login in &revoked {
        let fault = remaining_subject(login, &after, logins).or_else(|| {
            (level < LEVEL).then(|| fault_below_level(user, login, &after, logins)).flatten()
        });
        if let Some(fault) = fault {
            let (flag, name) = (flag(login.kind()), part(&login.name));
            return Err(CommandError::Refused(format!(
                "--{flag} {name}: nothing was revoked, because {fault}"
            )));
        }
    }
    // A URI counts first, and does not tell the other names of its certificate.
    if revoked.iter().any(|it| it.kind() == LoginKind::Certificate && !is_uri(it))
        && after.login_names.iter().any(is_uri)
    {
        plan.note("a certificate with one of the user's URIs still logs in; revoke that URI too, or run `quorate cert revoke`");
    }
    Ok(revoked.into_iter().cloned().collect())
}

/// [Completes](complete) a plan, and tells the operator what becomes of the user's bare name.
pub(super) fn review(
    plan: &mut UserPlan<'_>,
    logins: &NodeLogins,
    level: Level,
) -> Result<(), CommandError> {
    let (user, revoked) = (plan.user, complete(plan, logins, level)?);
    let Some(after) = plan.change.grants.clone() else { return Ok(()) };
    for kind in [LoginKind::Certificate, LoginKind::Subject] {
        let own = LoginName { kind: kind.into(), name: user.name.into() };
        let has_names = revoked.iter().chain(&after.login_names).any(|it| it.kind() == kind);
        if has_names
            && goes_by_own_name(user, kind)
            && !after.login_names.contains(&own)
            && !revoked.contains(&own)
        {
            let (what, name) = (credential(kind), shell_word(user.name));
            plan.note(&match level < LEVEL {
                true => format!("below feature level 21, a {what} with the name {name} logs in as this user too"),
                false => format!("a {what} now needs a login name to log in as this user; to keep its own name, grant --{} {name}", flag(kind)),
            });
        }
    }
    Ok(())
}

/// The notes about the users that stop taking a certificate or token by their own name.
pub(super) fn bare_name_notes(before: &Arc<AuthTable>, after: &AuthTable) -> Vec<String> {
    let mut notes = Vec::new();
    for kind in [LoginKind::Certificate, LoginKind::Subject] {
        let loses_name = |name: &&String| {
            goes_by_own_name(UserView { table: before, name }, kind)
                && !after.takes_own_name(kind, name)
                && after.user_of_login_name(kind, name) != Some(name.as_str())
        };
        let names = Vec::from_iter(after.user_names().filter(loses_name).map(part));
        if !names.is_empty() {
            notes.push(format!(
                "a {} no longer logs in by the bare name of these users: {}; to keep such a name, list it under `{}`",
                credential(kind),
                names.join(" "),
                flag(kind)
            ));
        }
    }
    notes
}

/// A user's ended names for the access file, except those that its login names imply.
pub(super) fn export_ended(user: UserView<'_>) -> Vec<Grant> {
    let Some(grants) = user.table.grants(user.name) else { return Vec::new() };
    let is_implied = |ended: &LoginName| {
        ended.name == user.name && grants.login_names.iter().any(|it| it.kind == ended.kind)
    };
    let ended = grants.ended_names.iter().filter(|it| !is_implied(it));
    ended.map(|it| listed(flag(it.kind()), &it.name, ENDED, "")).collect()
}

/// The name that a line of the access file ends, unless it has ended for this user already.
pub(super) fn newly_ended(user: UserView<'_>, grant: &Grant) -> Option<LoginName> {
    let login = LoginName { kind: kind_of(&grant.kind).into(), name: grant.name.clone() };
    let has_ended = user.table.grants(user.name).is_some_and(|it| it.ended_names.contains(&login));
    (grant.rights == ENDED && !has_ended).then_some(login)
}

/// The finding of `quorate doctor` about the users that got their login names below [`LEVEL`]. Only root learns their names.
pub(crate) async fn finding(node: &NodeClient, level: Level) -> Option<Finding> {
    let table = node.history(None).await.ok()?.auth;
    let mut details = Vec::new();
    for kind in [LoginKind::Certificate, LoginKind::Subject] {
        let has_both = |name: &&String| {
            table.grants(name).is_some_and(|it| it.login_names.iter().any(|it| it.kind() == kind))
                && goes_by_own_name(UserView { table: &table, name }, kind)
        };
        let names = Vec::from_iter(table.user_names().filter(has_both).map(part));
        details.extend(
            (!names.is_empty()).then(|| format!("by {}: {}", credential(kind), names.join(" "))),
        );
    }
    if details.is_empty() {
        return None;
    }
    let problem =
        "some users have a login name, and still take a certificate or token by their own name";
    let repeat = "repeat one `quorate grant` of each user; to keep its own name, grant that with --certificate or --subject";
    let fix = if level < LEVEL { format!("{UPGRADE}; then {repeat}") } else { repeat.into() };
    let details = if OpenTo::Root.check(node).await.is_ok() { details } else { Vec::new() };
    Some(Finding { details, ..Finding::warning("bare-names", problem, &fix) })
}

/// Whether a user takes a credential by its own name, although that is no login name.
fn goes_by_own_name(UserView { table, name }: UserView<'_>, kind: LoginKind) -> bool {
    table.takes_own_name(kind, name) && table.user_of_login_name(kind, name).is_none()
}

/// A subject counts before its mapped name, so the end of the mapped name would not end that certificate's login.
fn remaining_subject(revoked: &LoginName, after: &Grants, logins: &NodeLogins) -> Option<String> {
    let subject = after
        .login_names
        .iter()
        .find(|it| it.kind == revoked.kind && mapped_names(it, logins).contains(&revoked.name))?;
    Some(format!(
        "a certificate with that name would still log in as {}; revoke both names",
        part(&subject.name)
    ))
}

/// Below [`LEVEL`] no name can end, so a credential goes on to its next name.
fn fault_below_level(
    user: UserView<'_>,
    revoked: &LoginName,
    after: &Grants,
    logins: &NodeLogins,
) -> Option<String> {
    let (table, kind) = (user.table, revoked.kind());
    let has_user = |name: &String| {
        let is_kept =
            after.login_names.contains(&LoginName { kind: revoked.kind, name: name.clone() });
        is_kept
            || table.user_of_login_name(kind, name).is_some_and(|it| it != user.name)
            || table.takes_own_name(kind, name)
    };
    let next =
        mapped_names(revoked, logins).into_iter().chain([revoked.name.clone()]).find(has_user);
    // A URI does not tell the other names of its certificate.
    let by = next
        .map(|name| format!("the name {}", part(name)))
        .or_else(|| is_uri(revoked).then(|| "another name".into()))?;
    Some(format!(
        "below feature level 21 the {} could still log in by {by}; {UPGRADE}, or delete the user",
        credential(kind)
    ))
}

/// The names that a port may derive from a login name, if that is a subject: its common name, and the result of the rules.
fn mapped_names(login: &LoginName, logins: &NodeLogins) -> Vec<String> {
    if login.kind() != LoginKind::Certificate || !login.name.contains(['=', ':']) {
        return Vec::new();
    }
    let common_name = common_name(&login.name);
    logins.mapped_name(&login.name, common_name.as_deref()).into_iter().chain(common_name).collect()
}

/// The first common name in a subject that is written as in RFC 2253.
fn common_name(subject: &str) -> Option<String> {
    let (mut attribute, mut rest) = (String::new(), subject.chars());
    loop {
        match rest.next() {
            Some('\\') => attribute.extend(rest.next()),
            Some(',' | '+') if !attribute.starts_with("CN=") => attribute.clear(),
            Some(',' | '+') | None => return attribute.strip_prefix("CN=").map(String::from),
            Some(other) => attribute.push(other),
        }
    }
}

fn is_uri(login: &LoginName) -> bool {
    login.kind() == LoginKind::Certificate && login.name.contains("://")
}

fn kind_of(flag: &str) -> LoginKind {
    if flag == CERTIFICATE { LoginKind::Certificate } else { LoginKind::Subject }
}

fn flag(kind: LoginKind) -> &'static str {
    if kind == LoginKind::Certificate { CERTIFICATE } else { SUBJECT }
}

fn credential(kind: LoginKind) -> &'static str {
    if kind == LoginKind::Certificate { CERTIFICATE } else { "token" }
}

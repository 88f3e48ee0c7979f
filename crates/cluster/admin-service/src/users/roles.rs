//! The commands that show and change one role on all APIs, and the groups that give a role.

use std::sync::Arc;

use quorate_access::UsersBarrier;
use quorate_access::changes::{UsersChange, UsersEdit};
use quorate_access::level::await_level;
use quorate_admin::audit::part;
use quorate_admin::command::{CommandCall, CommandError};
use quorate_admin::consent::check_change_of_users;
use quorate_admin::users::{
    GrantEdit, GrantLanguage, ReadWrite, RolePlan, UserPlan, UserView, listed,
};
use quorate_admin::wire::{self, Grant, UserAction};
use quorate_frontend::node_client::NodeClient;
use quorate_kv::auth::roles::{LEVEL, RoleDefinition};
use quorate_kv::auth::{AuthCommand, AuthQuery, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Query;
use quorate_kv::store::AuthTable;
use quorate_root::error::Error;

use super::{GRANTS_MAX, edit_of, is_missing, language_of, languages};

const GROUP: &str = "oidc-group";
const NO_LEVEL: &str = "nothing was changed: this needs feature level 21. Upgrade and start all members, and end a hold with \
    `quorate upgrade finalize`; see `quorate status`";

/// Attaches the groups of the OpenID provider to roles.
#[derive(Debug)]
pub(super) struct Groups;

impl GrantLanguage for Groups {
    fn kinds(&self) -> &'static [&'static str] {
        &[GROUP]
    }

    fn describe(&self, _: UserView<'_>, _: &mut wire::DescribeUserResponse) {}

    fn edit(&self, _: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        Err(edit.invalid("only a role can have this; see `quorate role grant`"))
    }

    fn describe_role(&self, _: &AuthTable, role: &RoleDefinition, source: &str) -> Vec<Grant> {
        role.grants
            .groups
            .iter()
            .map(|group| listed(GROUP, group, "has the role", source))
            .collect()
    }

    fn edit_role(&self, plan: &mut RolePlan, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        if edit.rights != ReadWrite::BOTH {
            return Err(
                edit.invalid("a group gets the whole role, and cannot be read-only or write-only")
            );
        }
        if plan.role.name == ROOT && !edit.revokes {
            plan.note("the members of a group with the role root may do everything");
        }
        let groups = &mut plan.role.grants.groups;
        let before = groups.len();
        groups.retain(|known| known != edit.name);
        groups.extend((!edit.revokes).then(|| edit.name.into()));
        groups.sort_unstable();
        Ok(groups.len() != before)
    }

    fn check(
        &self,
        _: UserView<'_>,
        _: &wire::CheckUserRequest,
    ) -> Result<wire::CheckUserResponse, CommandError> {
        Err(CommandError::Invalid(
            "a group is no resource; `quorate role get` lists a role's groups".into(),
        ))
    }
}

pub(crate) async fn describe(
    call: &CommandCall<'_>,
    request: wire::DescribeRoleRequest,
) -> Result<wire::DescribeRoleResponse, CommandError> {
    // This query refuses a client that has neither this role nor the role root.
    call.node.query(Query::Auth(AuthQuery::Role(request.role.clone())), false).await?;
    let table = call.node.history(None).await?.auth;
    let (role, source) = (definition(&table, &request.role)?, format!("role {}", request.role));
    let grants = languages(call).flat_map(|it| it.describe_role(&table, &role, &source)).collect();
    Ok(wire::DescribeRoleResponse { grants })
}

pub(crate) async fn change(
    call: &CommandCall<'_>,
    barrier: Option<&UsersBarrier>,
    request: wire::ChangeRoleRequest,
) -> Result<wire::ChangeUserResponse, CommandError> {
    let request = &request;
    let change = UsersChange { node: call.node, barrier, user: None, is_missing };
    let notes = change.run(&|table| Box::pin(prepare(call, table, request))).await?;
    Ok(wire::ChangeUserResponse { notes: notes.ok_or_else(overtaken)? })
}

/// The subject of a change in the audit log.
pub(crate) fn subject(request: wire::ChangeRoleRequest) -> String {
    let wire::ChangeRoleRequest { role: user, action, grants } = request;
    super::subject(&wire::ChangeUserRequest { user, action, grants, ..Default::default() })
}

/// The edit for commands that were made from `table`, if the client and the feature level allow a batch.
pub(super) async fn batch(
    node: &NodeClient,
    table: &AuthTable,
    commands: Vec<AuthCommand>,
) -> Result<UsersEdit, CommandError> {
    check_change_of_users(node, table)?;
    if !await_level(node, LEVEL).await? {
        return Err(CommandError::Refused(NO_LEVEL.into()));
    }
    Ok(UsersEdit::Batch(commands))
}

pub(super) fn overtaken() -> CommandError {
    CommandError::Refused(
        "nothing was changed, because other changes of users came first; try again".into(),
    )
}

/// A role as it is stored. The role `root` need not have been added.
pub(super) fn definition(table: &AuthTable, name: &str) -> Result<RoleDefinition, Error> {
    match table.role(name) {
        Some(role) => Ok(role.definition(name)),
        None if name == ROOT => {
            Ok(RoleDefinition { name: name.into(), ..RoleDefinition::default() })
        }
        None => Err(Error::Store(StoreError::RoleNotFound)),
    }
}

async fn prepare(
    call: &CommandCall<'_>,
    table: Arc<AuthTable>,
    request: &wire::ChangeRoleRequest,
) -> Result<(UsersEdit, Vec<String>), CommandError> {
    let RolePlan { role, notes } = plan(call, &table, request)?;
    let edit = batch(call.node, &table, vec![AuthCommand::SetRole(Box::new(role))]).await?;
    Ok((edit, notes))
}

fn plan(
    call: &CommandCall<'_>,
    table: &AuthTable,
    request: &wire::ChangeRoleRequest,
) -> Result<RolePlan, CommandError> {
    let (revokes, grants) = (request.action() == UserAction::Revoke, &request.grants);
    if !(revokes || request.action() == UserAction::Grant)
        || !(1..=GRANTS_MAX).contains(&grants.len())
    {
        return Err(CommandError::Invalid(
            "a change of a role is a GRANT or REVOKE of 1 to 256 grants".into(),
        ));
    }
    let mut plan = RolePlan { role: definition(table, &request.role)?, notes: Vec::new() };
    for (_, grant) in grants.iter().enumerate().filter(|(at, it)| !grants[..*at].contains(it)) {
        let (language, edit) = (language_of(call, &grant.kind)?, edit_of(grant, revokes)?);
        let is_changed = language.edit_role(&mut plan, edit)?;
        if !is_changed && revokes {
            return Err(CommandError::Missing(format!(
                "the role has no such grant on {} {}; nothing was revoked. `quorate role get` lists its grants",
                grant.kind,
                part(&grant.name)
            )));
        }
        if !is_changed && edit.rights != ReadWrite::BOTH {
            plan.note("the role had such a grant already, and keeps all its rights; `quorate role revoke` takes rights away");
        }
        if request.role == ROOT && grant.kind != GROUP {
            plan.note("the role root permits everything");
        }
    }
    if !table.is_enabled() {
        plan.note("grants have no effect until `quorate auth enable`");
    }
    Ok(plan)
}

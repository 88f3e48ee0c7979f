//! The rights of users and roles as sets of lines, in which two ways to write one grant are equal.

use std::sync::Arc;

use quorate_admin::audit::part;
use quorate_admin::command::{CommandCall, CommandError};
use quorate_admin::users::{DIRECT, GrantLanguage, RolePlan, UserView, listed};
use quorate_admin::wire::{
    AccessDifference, AccessHolder, DescribeUserResponse, ExportAccessResponse, Grant,
};
use quorate_core::SortedSet;
use quorate_kv::auth::ROOT;
use quorate_kv::auth::roles::RoleDefinition;
use quorate_kv::store::AuthTable;

use crate::users::edit_of;
use crate::users::login_names::{LoginNames, export_ended};
use crate::users::roles::Groups;

/// The kind of a line that gives a user a role.
pub(super) const ROLE: &str = "role";

/// One line of `quorate user get` or `quorate role get`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Line {
    pub(super) kind: String,
    pub(super) name: String,
    rights: String,
    source: String,
}

pub(super) type Lines = SortedSet<Line>;

/// All languages of a node, for another thread.
pub(super) struct Languages(pub(super) Vec<Arc<dyn GrantLanguage>>);

impl Line {
    pub(super) fn of(Grant { kind, name, rights, source }: Grant) -> Self {
        Line { kind, name, rights, source }
    }

    /// The line of a grant that has no rights to choose from: a user's role, or a login name.
    pub(super) fn without_rights(kind: &str, name: &str) -> Option<Self> {
        let rights = match kind {
            ROLE => "",
            _ if LoginNames.kinds().contains(&kind) => "log in",
            _ => return None,
        };
        Some(Line::of(listed(kind, name, rights, DIRECT)))
    }

    /// Whether `quorate grant` edits the record that the line comes from.
    pub(super) fn is_direct(&self) -> bool {
        self.source == DIRECT
    }

    pub(super) fn difference(&self, action: &str, is_role: bool, name: &str) -> AccessDifference {
        let source = if self.is_direct() { "" } else { &self.source };
        let grant = Some(listed(&self.kind, &self.name, &self.rights, source));
        AccessDifference { action: action.into(), is_role, name: name.into(), grant }
    }
}

impl Languages {
    pub(super) fn of(call: &CommandCall<'_>) -> Self {
        let mut all = call.endpoints.grant_languages.clone();
        all.push(Arc::new(LoginNames));
        all.push(Arc::new(Groups));
        Languages(all)
    }

    pub(super) fn find(&self, kind: &str) -> Result<&dyn GrantLanguage, CommandError> {
        let found = self.0.iter().find(|it| it.kinds().contains(&kind)).map(|it| &**it);
        found.ok_or_else(|| CommandError::Invalid(format!("{} is no kind of resource", part(kind))))
    }

    /// The lines that a user or role has itself; none if it does not exist. The role `root` always exists.
    pub(super) fn held(&self, table: &Arc<AuthTable>, is_role: bool, name: &str) -> Option<Lines> {
        if is_role {
            let role = crate::users::roles::definition(table, name).ok()?;
            return Some(self.of_role(table, &role));
        }
        if !table.has_user(name) {
            return None;
        }
        let mut found = DescribeUserResponse::default();
        self.0.iter().for_each(|it| it.describe(UserView { table, name }, &mut found));
        let own = found.grants.into_iter().filter(|it| !it.source.starts_with("role "));
        let roles = table.role_names_of(name).filter_map(|role| Line::without_rights(ROLE, role));
        Some(own.map(Line::of).chain(roles).collect())
    }

    pub(super) fn of_role(&self, table: &AuthTable, role: &RoleDefinition) -> Lines {
        self.0.iter().flat_map(|it| it.describe_role(table, role, DIRECT)).map(Line::of).collect()
    }

    /// Gives a role a grant, or revokes it.
    pub(super) fn edit_role(
        &self,
        plan: &mut RolePlan,
        grant: &Grant,
        revokes: bool,
    ) -> Result<(), CommandError> {
        self.find(&grant.kind)?.edit_role(plan, edit_of(grant, revokes)?).map(drop)
    }

    /// The grant that gives exactly this line, if there is one.
    pub(super) fn grant_for(&self, table: &AuthTable, line: &Line) -> Option<Grant> {
        let grant = |rights| listed(&line.kind, &line.name, rights, "");
        if let Some(plain) = Line::without_rights(&line.kind, &line.name) {
            return (plain == *line).then(|| grant(""));
        }
        // Such a name may stand for bytes that are no text.
        if !line.is_direct() || line.name.contains(char::REPLACEMENT_CHARACTER) {
            return None;
        }
        ["", "read", "write"].into_iter().map(grant).find(|grant| {
            let mut plan = RolePlan::default();
            self.edit_role(&mut plan, grant, false).is_ok()
                && self.of_role(table, &plan.role).iter().eq([line])
        })
    }

    pub(super) fn export(&self, table: &Arc<AuthTable>) -> ExportAccessResponse {
        let mut response = ExportAccessResponse::default();
        for (is_role, name) in holders(table) {
            let mut holder =
                AccessHolder { is_role, name: name.clone(), ..AccessHolder::default() };
            for line in &self.held(table, is_role, name).unwrap_or_default() {
                let Some(grant) = self.grant_for(table, line) else {
                    response.kept.push(line.difference("keep", is_role, name));
                    continue;
                };
                // A channel has one line for each right.
                match holder
                    .grants
                    .last_mut()
                    .filter(|it| it.kind == grant.kind && it.name == grant.name)
                {
                    Some(same) => same.rights.clear(),
                    None => holder.grants.push(grant),
                }
            }
            if !is_role {
                holder.grants.extend(export_ended(UserView { table, name }));
            }
            if !(is_role && name == ROOT && holder.grants.is_empty()) {
                response.holders.push(holder);
            }
        }
        response
    }
}

/// The names of all roles, and then of all users, each with whether it is a role's.
pub(super) fn holders(table: &AuthTable) -> Vec<(bool, &String)> {
    let roles = table.roles().map(|(name, _)| (true, name));
    roles.chain(table.user_names().map(|name| (false, name))).collect()
}

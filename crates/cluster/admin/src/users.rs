//! The trait by which an API translates between its records of rights and a user's list of grants.

use std::fmt;
use std::sync::Arc;

use quorate_kv::auth::grants::{Grants, UserChange};
use quorate_kv::auth::roles::RoleDefinition;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::store::AuthTable;

use crate::audit::part;
use crate::command::CommandError;
use crate::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse, Grant};

/// The source of a grant that the user holds itself.
pub const DIRECT: &str = "user";

/// One API's language of permissions. No method changes the cluster.
pub trait GrantLanguage: fmt::Debug + Send + Sync + 'static {
    /// The API's kinds of resources. Each is a flag of `quorate grant`.
    fn kinds(&self) -> &'static [&'static str];

    /// Adds the user's own rights on this API to a description.
    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse);

    /// The names of the users that only this API has.
    fn separate_users(&self, _: &AuthTable) -> Vec<String> {
        Vec::new()
    }

    /// Adds one grant or revocation to a plan. Returns whether that changes the user's records.
    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError>;

    /// A role's rights on this API. A grant has the same lines for a role as for a user, except for their source.
    fn describe_role(&self, _: &AuthTable, _: &RoleDefinition, _source: &str) -> Vec<Grant> {
        Vec::new()
    }

    /// As [`GrantLanguage::edit`], for a role.
    fn edit_role(&self, _: &mut RolePlan, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        Err(edit.invalid("only a user can have this"))
    }

    /// The rights on this API that a user has without a grant that names them.
    fn implied_rights(&self, _: UserView<'_>) -> Vec<Grant> {
        Vec::new()
    }

    /// Ends the passwords that the API keeps for a user beside the cluster's. Returns whether there were any.
    fn end_own_passwords(&self, _: &mut UserPlan<'_>) -> bool {
        false
    }

    /// Revokes the rights in the API's own records, and removes those records if the plan deletes the user.
    fn revoke_all(&self, _: &mut UserPlan<'_>) {}

    /// Replaces a password that the API keeps apart from the cluster's. Returns whether it does.
    fn set_password(&self, _: &mut UserPlan<'_>, _password: &str) -> bool {
        false
    }

    /// Evaluates a request with the code that checks the API's clients.
    fn check(
        &self,
        user: UserView<'_>,
        request: &CheckUserRequest,
    ) -> Result<CheckUserResponse, CommandError>;
}

/// One user in one version of the users.
#[derive(Clone, Copy, Debug)]
pub struct UserView<'a> {
    /// All users.
    pub table: &'a Arc<AuthTable>,
    /// The user's name.
    pub name: &'a str,
}

/// A change of a user while the APIs add their parts.
#[derive(Debug)]
pub struct UserPlan<'a> {
    /// The user before the change.
    pub user: UserView<'a>,
    /// The command for root.
    pub change: UserChange,
    /// The notes for the operator.
    pub notes: Vec<String>,
}

/// A role while the APIs edit their parts.
#[derive(Debug, Default)]
pub struct RolePlan {
    /// The role after the edits so far.
    pub role: RoleDefinition,
    /// The notes for the operator.
    pub notes: Vec<String>,
}

/// One grant that is given or revoked.
#[derive(Clone, Copy, Debug)]
pub struct GrantEdit<'a> {
    /// One of [`GrantLanguage::kinds`].
    pub kind: &'a str,
    /// The resources as the operator has named them; never empty.
    pub name: &'a str,
    /// At least one right.
    pub rights: ReadWrite,
    /// Whether the rights are taken away.
    pub revokes: bool,
}

/// The rights of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadWrite {
    /// To read, consume, subscribe or discover.
    pub reads: bool,
    /// To write, produce, publish or register.
    pub writes: bool,
}

impl UserView<'_> {
    /// The user after a login that is valid now.
    pub fn principal(self) -> Principal {
        Principal::new(self.name.into(), None)
    }

    /// Whether the user has a role, also while authentication is off.
    pub fn has_role(self, role: &str) -> bool {
        self.table.has_role(&self.principal(), role)
    }

    /// Adds what the user's roles permit on one API to a description.
    pub fn describe_roles(self, language: &dyn GrantLanguage, found: &mut DescribeUserResponse) {
        for (name, role) in self.table.roles_of(&self.principal()) {
            let (role, source) = (role.definition(name), format!("role {name}"));
            found.grants.extend(language.describe_role(self.table, &role, &source));
        }
    }

    /// The answer to every check, if no grant matters: without authentication, for root, and for a name that is no user.
    pub fn general_verdict(self) -> Option<CheckUserResponse> {
        let (is_allowed, reason) = if !self.table.is_enabled() {
            (true, "authentication is off; `quorate auth enable` switches it on")
        } else if !self.table.has_user(self.name) {
            (false, "the name has no login on this API; `quorate user add` creates one")
        } else if self.has_role(ROOT) {
            (true, "the role root permits everything")
        } else {
            return None;
        };
        Some(CheckUserResponse { is_allowed, reason: reason.into(), grants: Vec::new() })
    }
}

impl UserPlan<'_> {
    /// The user's direct grants after the change. It fails if the name is not one of the cluster's users.
    pub fn grants(&mut self) -> Result<&mut Grants, CommandError> {
        let UserView { table, name } = self.user;
        if !table.has_user(name) {
            return Err(CommandError::Refused(format!(
                "{} is no user of the cluster; run `quorate user add` first",
                part(name)
            )));
        }
        Ok(self
            .change
            .grants
            .get_or_insert_with(|| table.grants(name).cloned().unwrap_or_default()))
    }

    /// Tells the operator about an effect that may be unexpected.
    pub fn note(&mut self, text: &str) {
        add_note(&mut self.notes, text);
    }
}

impl RolePlan {
    /// See [`UserPlan::note`].
    pub fn note(&mut self, text: &str) {
        add_note(&mut self.notes, text);
    }
}

/// Adds a note, unless the list has it.
pub fn add_note(notes: &mut Vec<String>, text: &str) {
    if !notes.iter().any(|known| known == text) {
        notes.push(text.into());
    }
}

impl<'a> GrantEdit<'a> {
    /// The rights after the edit.
    pub fn applied_to(self, had: ReadWrite) -> ReadWrite {
        let after = |had, is_named| if is_named { !self.revokes } else { had };
        ReadWrite {
            reads: after(had.reads, self.rights.reads),
            writes: after(had.writes, self.rights.writes),
        }
    }

    /// The name without a final `*`, and whether it had one. A new grant may have no other `*`, which would be no wildcard.
    pub fn name_or_prefix(self) -> Result<(&'a str, bool), CommandError> {
        let (name, is_prefix) =
            self.name.strip_suffix('*').map_or((self.name, false), |prefix| (prefix, true));
        if name.contains('*') && !self.revokes {
            return Err(self.invalid("a * may stand only at the end"));
        }
        Ok((name, is_prefix))
    }

    /// Refuses the edit, and with it the whole change.
    pub fn invalid(self, why: &str) -> CommandError {
        CommandError::Invalid(format!(
            "--{} {}: {why}; nothing was changed",
            self.kind,
            part(self.name)
        ))
    }
}

impl ReadWrite {
    /// No right.
    pub const NONE: Self = ReadWrite { reads: false, writes: false };
    /// Both rights.
    pub const BOTH: Self = ReadWrite { reads: true, writes: true };

    /// The operation and the resource's name in a check such as `read NAME`.
    pub fn of_check(request: &CheckUserRequest) -> Result<(Self, &str), CommandError> {
        match &request.words[..] {
            [operation, name] => Ok((ReadWrite::parse(operation)?, name.as_str())),
            _ => Err(CommandError::Invalid(format!(
                "write `{0} read NAME` or `{0} write NAME`",
                request.kind
            ))),
        }
    }

    /// Reads the rights of a grant. The error lists the valid words.
    pub fn parse(word: &str) -> Result<Self, CommandError> {
        match word {
            "read" | "write" => Ok(ReadWrite { reads: word == "read", writes: word == "write" }),
            _ => Err(CommandError::Invalid(format!(
                "{} is no right; write `read` or `write`",
                part(word)
            ))),
        }
    }

    /// The rights in a list of grants.
    pub fn words(self) -> &'static str {
        match (self.reads, self.writes) {
            (true, true) => "read, write",
            (true, false) => "read",
            (false, true) => "write",
            (false, false) => "none",
        }
    }
}

/// One line in a list of grants.
pub fn listed(kind: &str, name: &str, rights: &str, source: &str) -> Grant {
    Grant { kind: kind.into(), name: name.into(), rights: rights.into(), source: source.into() }
}

/// The answer to a check, with the grants or denials that decide it.
pub fn verdict(is_allowed: bool, grants: Vec<Grant>) -> CheckUserResponse {
    let reason = if !is_allowed && grants.is_empty() { "no grant permits it" } else { "" };
    CheckUserResponse { is_allowed, reason: reason.into(), grants }
}

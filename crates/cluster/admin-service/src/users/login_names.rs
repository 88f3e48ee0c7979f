//! Attaches the names in certificates and the subjects of tokens to a user.

use quorate_admin::audit::part;
use quorate_admin::command::CommandError;
use quorate_admin::users::{DIRECT, GrantEdit, GrantLanguage, UserPlan, UserView, listed};
use quorate_admin::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse};
use quorate_kv::auth::grants::{LoginKind, LoginName};

const CERTIFICATE: &str = "certificate";
const SUBJECT: &str = "subject";

#[derive(Debug)]
pub(super) struct LoginNames;

impl GrantLanguage for LoginNames {
    fn kinds(&self) -> &'static [&'static str] {
        &[CERTIFICATE, SUBJECT]
    }

    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse) {
        for login in user.table.grants(user.name).into_iter().flat_map(|it| &it.login_names) {
            let kind = if login.kind() == LoginKind::Certificate { CERTIFICATE } else { SUBJECT };
            found.grants.push(listed(kind, &login.name, "log in", DIRECT));
        }
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        let kind =
            if edit.kind == CERTIFICATE { LoginKind::Certificate } else { LoginKind::Subject };
        if let Some(owner) =
            plan.user.table.user_of_login_name(kind, edit.name).filter(|it| *it != plan.user.name)
        {
            return Err(edit.invalid(&format!("the name belongs to the user {}", part(owner))));
        }
        let login = LoginName { kind: kind.into(), name: edit.name.into() };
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

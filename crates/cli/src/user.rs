//! `quorate user`: users and their roles, which have an effect when authentication is on.

mod quota;

use std::io::BufRead;

use clap::{Args, Subcommand};
use quorate_client::proto::authpb::UserAddOptions;
use quorate_client::proto::etcdserverpb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};
use serde_json::json;

use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::{password, role};

/// Add and remove users, and give them roles
#[derive(Debug, Args)]
#[command(after_help = "Users have an effect after `quorate auth enable`.\n\n\
Example:\n  quorate user add ann\n  quorate role add shop\n  quorate role grant-permission shop readwrite shop/ --prefix\n  \
quorate user grant-role ann shop")]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user
    Add {
        /// The name, and the password after a colon; without one, the command asks for it
        #[arg(value_name = "NAME[:PASSWORD]")]
        name: String,

        /// The password
        #[arg(long, value_name = "PASSWORD", conflicts_with = "no_password")]
        new_user_password: Option<String>,

        /// The user has no password, and logs in with a certificate
        #[arg(long)]
        no_password: bool,

        #[command(flatten)]
        typed: Typed,

        #[command(flatten)]
        flags: CallArgs,
    },
    /// Remove a user
    Delete(Named),
    /// Show the roles of a user
    Get {
        /// Also print what the roles permit
        #[arg(long)]
        detail: bool,

        #[command(flatten)]
        user: Named,
    },
    /// List the users
    List(CallArgs),
    /// Change the password of a user
    Passwd {
        #[command(flatten)]
        user: Named,

        #[command(flatten)]
        typed: Typed,
    },
    /// Give a user a role
    GrantRole(WithRole),
    /// Take a role from a user
    RevokeRole(WithRole),
    /// Limit the requests and bytes a second of users
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
}

#[derive(Debug, Args)]
struct Typed {
    /// false: read the password as a line of the standard input
    #[arg(long, value_name = "BOOL", action = clap::ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: bool,
}

#[derive(Debug, Args)]
struct Named {
    /// The user
    name: String,

    #[command(flatten)]
    flags: CallArgs,
}

#[derive(Debug, Args)]
struct WithRole {
    /// The user
    name: String,

    /// The role
    role: String,

    #[command(flatten)]
    flags: CallArgs,
}

/// `quorate user`
pub(crate) fn run(args: UserArgs) -> Result<(), CliError> {
    match args.command {
        UserCommand::Add { name, new_user_password, no_password, typed, flags } => {
            let (name, written) = match name.split_once(':') {
                Some((name, password)) => (name.to_string(), Some(password.to_string())),
                None => (name, None),
            };
            let password = match new_user_password.or(written) {
                _ if no_password => String::new(),
                Some(password) => password,
                None => typed.new_password(&name)?,
            };
            let options = Some(UserAddOptions { no_password });
            let request = AuthUserAddRequest { name: name.clone(), password, options };
            let answer = flags.endpoints.call(async |client| client.user_add(request).await)?;
            flags.done(answer.header, || format!("User {} created", printable(&name)))
        }
        UserCommand::Delete(Named { name, flags }) => {
            let request = AuthUserDeleteRequest { name: name.clone() };
            let answer = flags.endpoints.call(async |client| client.user_delete(request).await)?;
            flags.done(answer.header, || format!("User {} deleted", printable(&name)))
        }
        UserCommand::Get { detail, user } => get(detail, &user),
        UserCommand::Quota(command) => quota::run(command),
        UserCommand::List(flags) => {
            let request = AuthUserListRequest {};
            let answer = flags.endpoints.call(async |client| client.user_list(request).await)?;
            let users = &answer.users;
            flags.output.show(answer.header, json!({ "users": users }), || {
                users.iter().map(|name| printable(name) + "\n").collect()
            })
        }
        UserCommand::Passwd { user: Named { name, flags }, typed } => {
            let password = typed.new_password(&name)?;
            let request = AuthUserChangePasswordRequest { name, password };
            let answer =
                flags.endpoints.call(async |client| client.user_change_password(request).await)?;
            flags.done(answer.header, || "Password updated".into())
        }
        UserCommand::GrantRole(WithRole { name: user, role, flags }) => {
            let words =
                format!("Role {} is granted to user {}", printable(&role), printable(&user));
            let request = AuthUserGrantRoleRequest { user, role };
            let answer =
                flags.endpoints.call(async |client| client.user_grant_role(request).await)?;
            flags.done(answer.header, || words)
        }
        UserCommand::RevokeRole(WithRole { name, role, flags }) => {
            let words =
                format!("Role {} is revoked from user {}", printable(&role), printable(&name));
            let request = AuthUserRevokeRoleRequest { name, role };
            let answer =
                flags.endpoints.call(async |client| client.user_revoke_role(request).await)?;
            flags.done(answer.header, || words)
        }
    }
}

fn get(has_detail: bool, Named { name, flags }: &Named) -> Result<(), CliError> {
    let request = AuthUserGetRequest { name: name.clone() };
    let (answer, permitted) = flags.endpoints.ask(async |nodes| {
        let client = nodes.client()?;
        let user = client.user_get(request).await?;
        let mut permitted = String::new();
        for role in user.roles.iter().filter(|_| has_detail) {
            let answer = client.role_get(AuthRoleGetRequest { role: role.clone() }).await?;
            permitted.push_str(&format!("\n{}", role::in_words(role, &answer.perm)));
        }
        Ok((user, permitted))
    })?;
    flags.output.show(answer.header, json!({ "roles": answer.roles }), || {
        let name = printable(name);
        if has_detail {
            return format!("User: {name}\n{permitted}");
        }
        let roles: Vec<String> = answer.roles.iter().map(|role| printable(role)).collect();
        format!("User: {name}\nRoles: {}\n", roles.join(" "))
    })
}

impl Typed {
    /// Asks twice at a terminal, or reads a line.
    fn new_password(&self, name: &str) -> Result<String, CliError> {
        if !self.interactive {
            let mut line = String::new();
            std::io::stdin().lock().read_line(&mut line).map_err(CliError::Input)?;
            return Ok(password::of_line(&line).to_string());
        }
        let otherwise = "pipe the password in, with --interactive=false";
        let password = password::ask(&format!("Password of {name}"), otherwise)?;
        if password::ask("The same again", otherwise)? != password {
            return Err(CliError::NotDone("the passwords differ; nothing was changed".into()));
        }
        Ok(password)
    }
}

//! `quorate user`: users and their roles, which have an effect when authentication is on.

mod connections;
pub(crate) mod grants;
mod quota;

use std::io::BufRead;

use clap::{Args, Subcommand};
use quorate_client::proto::authpb::UserAddOptions;
use quorate_client::proto::etcdserverpb::{
    AuthRoleGetRequest, AuthStatusRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest,
    AuthUserListRequest, AuthUserRevokeRoleRequest, ResponseHeader,
};
use quorate_client::proto::shards::{ChangeUserRequest, DescribeUserRequest, Grant, UserAction};
use quorate_client::{Client, ClientError};
use serde_json::json;

use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::{complain, password, role};

/// Add and remove users, and give them roles
#[derive(Debug, Args)]
#[command(after_help = "Users have an effect after `quorate auth enable`.\n\n\
Example:\n  quorate user add ann\n  quorate grant ann --etcd shop/ --redis 'shop:*'\n  quorate user get ann")]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user
    #[command(
        after_help = "Examples:\n  quorate user add ann\n  quorate user add shop --interactive=false < shop.password"
    )]
    Add {
        /// The name, and the password after a colon; without one, the command asks for it
        #[arg(value_name = "NAME[:PASSWORD]")]
        name: String,

        /// The password; a colon is then part of the name
        #[arg(long, value_name = "PASSWORD", conflicts_with = "no_password")]
        new_user_password: Option<String>,

        /// The user has no password, and logs in with a certificate; a colon is then part of the name
        #[arg(long)]
        no_password: bool,

        #[command(flatten)]
        typed: Typed,

        #[command(flatten)]
        flags: CallArgs,
    },
    /// Remove a user from all APIs, with its grants, ACLs, quotas and tokens
    #[command(after_help = "Example:\n  quorate user delete ann")]
    Delete(Named),
    /// Show the roles of a user, and its grants on all APIs
    #[command(after_help = "Example:\n  quorate user get ann")]
    Get {
        /// Also print what the roles permit
        #[arg(long)]
        detail: bool,

        #[command(flatten)]
        user: Named,
    },
    /// Say whether a user's request would be allowed, and by which grant; the exit code is 1 if not
    #[command(
        after_help = "Example:\n  quorate user can shop topic write orders\n  quorate user can shop redis GET shop:1"
    )]
    Can(grants::CanArgs),
    /// List a user's open connections on all members and APIs; the exit code is 1 if a member does not answer
    #[command(after_help = "Example:\n  quorate user connections ann --json")]
    Connections(Named),
    /// List the users
    #[command(after_help = "Example:\n  quorate user list --json")]
    List(CallArgs),
    /// Change the password of a user
    #[command(
        after_help = "Examples:\n  quorate user passwd ann\n  quorate user passwd shop --keep-old\n  quorate user passwd shop --drop-old"
    )]
    Passwd {
        /// The present password goes on working beside the new one, until --drop-old
        #[arg(long)]
        keep_old: bool,

        /// Set no password, but end the old one and the logins with it
        #[arg(long, conflicts_with = "keep_old")]
        drop_old: bool,

        #[command(flatten)]
        user: Named,

        #[command(flatten)]
        typed: Typed,
    },
    /// Give a user a role
    #[command(after_help = "Example:\n  quorate user grant-role ann shop")]
    GrantRole(WithRole),
    /// Take a role from a user
    #[command(after_help = "Example:\n  quorate user revoke-role ann shop")]
    RevokeRole(WithRole),
    /// Limit the requests and bytes a second of users
    #[command(subcommand)]
    #[command(
        after_help = "Examples:\n  quorate user quota set shop --requests 1000\n  quorate user quota list"
    )]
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
            // As in etcdctl, a colon is part of the name if a flag decides the password.
            let is_whole =
                no_password || new_user_password.as_ref().is_some_and(|it| !it.is_empty());
            let (name, written) = match name.split_once(':').filter(|_| !is_whole) {
                Some((name, password)) => (name.to_string(), Some(password.to_string())),
                None => (name, None),
            };
            let password = match written.or(new_user_password) {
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
            let header = flags.endpoints.call(async |client| delete(client, &name).await)?;
            flags.done(header, || format!("User {} deleted", printable(&name)))
        }
        UserCommand::Get { detail, user } => get(detail, &user),
        UserCommand::Can(args) => grants::can(args),
        UserCommand::Quota(command) => quota::run(command),
        UserCommand::Connections(Named { name, flags }) => connections::run(&name, &flags),
        UserCommand::List(flags) => list(&flags),
        UserCommand::Passwd { drop_old: true, user, .. } => {
            overlap(&user, UserAction::DropOldPassword, String::new())
        }
        UserCommand::Passwd { keep_old: true, user, typed, .. } => {
            overlap(&user, UserAction::KeepOldPassword, typed.new_password(&user.name)?)
        }
        UserCommand::Passwd { user: Named { name, flags }, typed, .. } => {
            let password = typed.new_password(&name)?;
            let header =
                flags.endpoints.call(async |client| set_password(client, name, password).await)?;
            flags.done(header, || "Password updated".into())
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
            let header = flags.endpoints.call(async |client| revoke_role(client, request).await)?;
            flags.done(header, || words)
        }
    }
}

/// Begins or ends the time in which a user has two passwords.
fn overlap(
    Named { name, flags }: &Named,
    action: UserAction,
    password: String,
) -> Result<(), CliError> {
    let request = ChangeUserRequest { password, ..grants::request(name, action) };
    flags.endpoints.call(async |client| grants::change(client, request).await)?;
    let keeps = action == UserAction::KeepOldPassword;
    flags.output.show(None, json!({ "user": name, "has_old_password": keeps }), || match keeps {
        true => {
            "Password updated; the old one works until `quorate user passwd --drop-old`\n".into()
        }
        false => "The old password has ended\n".into(),
    })
}

/// Scripts pass the listed names to etcd's calls, so the users that only Redis has are in a note.
fn list(flags: &CallArgs) -> Result<(), CliError> {
    let (answer, separate) = flags.endpoints.call(async |client| {
        let answer = client.user_list(AuthUserListRequest {}).await?;
        Ok::<_, ClientError>((answer, grants::separate_users(client).await))
    })?;
    let users = &answer.users;
    flags.output.show(answer.header, json!({ "users": users }), || {
        users.iter().map(|name| printable(name) + "\n").collect()
    })?;
    if !separate.is_empty() {
        let names = Vec::from_iter(separate.iter().map(|name| printable(name)));
        complain(&format!("note: only Redis has these further users: {}", names.join(" ")));
    }
    Ok(())
}

fn get(has_detail: bool, Named { name, flags }: &Named) -> Result<(), CliError> {
    let request = AuthUserGetRequest { name: name.clone() };
    let lists_grants = flags.output.write_out()?.is_none();
    let (answer, permitted, described) = flags.endpoints.ask(async |nodes| {
        let client = nodes.client()?;
        let described = if lists_grants { grants::describe(&client, name).await? } else { None };
        let user = match described.as_ref().is_none_or(|it| it.is_cluster_user) {
            true => client.user_get(request).await?,
            false => AuthUserGetResponse { header: header(&client).await?, roles: Vec::new() },
        };
        let mut permitted = String::new();
        for role in user.roles.iter().filter(|_| has_detail) {
            let answer = client.role_get(AuthRoleGetRequest { role: role.clone() }).await?;
            permitted.push_str(&format!("\n{}", role::in_words(role, &answer.perm)));
        }
        Ok((user, permitted, described))
    })?;
    let listed = described.as_ref().map(|it| &it.grants[..]);
    let mut fields = json!({ "roles": answer.roles, "grants": listed.map(grants::as_json) });
    let mut further = String::new();
    if let Some(user) = &described {
        fields["effective_rights"] = grants::as_json(&user.effective_rights);
        fields["has_old_password"] = user.has_old_password.into();
        let is_listed = |it: &Grant| {
            let is_same = |other: &Grant| other.kind == it.kind && other.name == it.name;
            it.source.split(", ").all(|source| {
                user.grants.iter().any(|other| is_same(other) && other.source.contains(source))
            })
        };
        if !user.effective_rights.iter().all(is_listed) {
            further = format!("\nEffective rights:\n{}", grants::as_table(&user.effective_rights));
        }
        if user.has_old_password {
            further +=
                "\nThe old password still logs in; `quorate user passwd --drop-old` ends it.\n";
        }
    }
    flags.output.show(answer.header, fields, || {
        let roles: Vec<String> = answer.roles.iter().map(|role| printable(role)).collect();
        let roles = if has_detail { permitted } else { format!("Roles: {}\n", roles.join(" ")) };
        let table =
            listed.filter(|it| !it.is_empty()).map(|it| format!("\n{}", grants::as_table(it)));
        format!("User: {}\n{roles}{}{further}", printable(name), table.unwrap_or_default())
    })
}

/// Uses etcd's call where that is enough, so that a deletion needs no feature level.
async fn delete(client: &Client, name: &str) -> Result<Option<ResponseHeader>, ClientError> {
    let user = grants::describe(client, name).await?.unwrap_or_default();
    if user.has_other_records && (user.has_level || !user.is_cluster_user) {
        let header = header(client).await?;
        return grants::change(client, grants::request(name, UserAction::Delete))
            .await
            .map(|()| header);
    }
    let answer = client.user_delete(AuthUserDeleteRequest { name: name.into() }).await?;
    if user.has_other_records {
        complain(
            "note: the user's ACLs and Redis rules stay; delete it again when all members are upgraded",
        );
    }
    Ok(answer.header)
}

/// Applications may depend on the Consul tokens that an administrator has made, so the tokens outlast the role `root`.
async fn revoke_role(
    client: &Client,
    request: AuthUserRevokeRoleRequest,
) -> Result<Option<ResponseHeader>, ClientError> {
    let mut keeps_tokens = false;
    if request.role == "root" {
        let named = DescribeUserRequest { user: request.name.clone(), ..Default::default() };
        let user = client.describe_user(named).await;
        keeps_tokens = user.is_ok_and(|it| it.grants.iter().any(|it| it.kind == "consul-token"));
    }
    let answer = client.user_revoke_role(request).await?;
    if keeps_tokens {
        complain(
            "note: the user keeps its Consul tokens; `quorate user get` lists them, and \
             `quorate revoke --all` deletes them",
        );
    }
    Ok(answer.header)
}

/// The cluster's password changes last, because that may end the login of this command.
async fn set_password(
    client: &Client,
    name: String,
    password: String,
) -> Result<Option<ResponseHeader>, ClientError> {
    let user = grants::describe(client, &name).await?.unwrap_or_default();
    if user.has_separate_password && (user.has_level || !user.is_cluster_user) {
        let (header, request) =
            (header(client).await?, grants::request(&name, UserAction::SetSeparatePassword));
        grants::change(client, ChangeUserRequest { password: password.clone(), ..request }).await?;
        if !user.is_cluster_user {
            return Ok(header);
        }
    } else if user.has_separate_password {
        complain("note: the Redis user keeps its own passwords; change them with ACL SETUSER");
    }
    Ok(client.user_change_password(AuthUserChangePasswordRequest { name, password }).await?.header)
}

/// The header for the JSON of a command that makes no other call of etcd's.
async fn header(client: &Client) -> Result<Option<ResponseHeader>, ClientError> {
    Ok(client.auth_status(AuthStatusRequest {}).await?.header)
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

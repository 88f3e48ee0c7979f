//! `quorate role`: what users may do.

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, Subcommand, ValueEnum};
use quorate_client::proto::authpb::{Permission, permission::Type};
use quorate_client::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};
use quorate_client::proto::shards::{ChangeRoleRequest, DescribeRoleRequest, Grant, UserAction};
use quorate_client::{Client, ClientError};
use quorate_kv::reserved;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::fields::Fields;
use crate::kv_commands::request::{BEYOND_EVERY_KEY, KeyRange, after_prefix};
use crate::output::{CallArgs, WriteOut};
use crate::quoting::printable;
use crate::user::grants::{self, GrantFlags};
use crate::{complain, is_etcdctl};

/// Add and remove roles, and set what they permit on all APIs
#[derive(Debug, Args)]
#[command(after_help = "The role root permits everything.\n\n\
Example:\n  quorate role add shop\n  quorate role grant shop --etcd shop/ --topic orders\n  quorate role get shop")]
pub(crate) struct RoleArgs {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Add a role
    #[command(after_help = "Example:\n  quorate role add shop")]
    Add(Named),
    /// Remove a role
    #[command(after_help = "Example:\n  quorate role delete shop")]
    Delete(Named),
    /// Show what a role permits
    #[command(after_help = "Example:\n  quorate role get shop")]
    Get(Named),
    /// List the roles
    #[command(after_help = "Example:\n  quorate role list --json")]
    List(CallArgs),
    /// Give a role rights on all APIs, or give it to a group of the OpenID provider
    #[command(
        after_help = "Each flag may be repeated.\n\nExample:\n  quorate role grant shop --redis 'shop:*' --topic orders --oidc-group shop-team"
    )]
    Grant(WithGrants),
    /// Take rights or groups from a role
    #[command(after_help = "Example:\n  quorate role revoke shop --topic orders")]
    Revoke(WithGrants),
    /// Let a role read or write etcd keys
    #[command(
        after_help = "Example:\n  quorate role grant-permission shop readwrite shop/ --prefix"
    )]
    GrantPermission {
        /// The role
        role: String,

        /// What it permits
        #[arg(ignore_case = true)]
        permission: Permitted,

        #[command(flatten)]
        keys: KeyRange,

        #[command(flatten)]
        flags: CallArgs,
    },
    /// Take a permission from a role, named by the same keys
    #[command(after_help = "Example:\n  quorate role revoke-permission shop shop/ --prefix")]
    RevokePermission {
        /// The role
        role: String,

        #[command(flatten)]
        keys: KeyRange,

        #[command(flatten)]
        flags: CallArgs,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Permitted {
    Read,
    Write,
    Readwrite,
}

#[derive(Debug, Args)]
struct Named {
    /// The role
    role: String,

    #[command(flatten)]
    flags: CallArgs,
}

#[derive(Debug, Args)]
struct WithGrants {
    #[command(flatten)]
    grants: GrantFlags<true>,

    #[command(flatten)]
    role: Named,
}

/// `quorate role`
pub(crate) fn run(args: RoleArgs) -> Result<(), CliError> {
    match args.command {
        RoleCommand::Add(Named { role, flags }) => {
            let request = AuthRoleAddRequest { name: role.clone() };
            let answer = flags.endpoints.call(async |client| client.role_add(request).await)?;
            flags.done(answer.header, || format!("Role {} created", printable(&role)))
        }
        RoleCommand::Delete(Named { role, flags }) => {
            let request = AuthRoleDeleteRequest { role: role.clone() };
            let answer = flags.endpoints.call(async |client| client.role_delete(request).await)?;
            flags.done(answer.header, || format!("Role {} deleted", printable(&role)))
        }
        RoleCommand::Get(role) => get(&role),
        RoleCommand::Grant(args) => change(args, UserAction::Grant, "granted to"),
        RoleCommand::Revoke(args) => change(args, UserAction::Revoke, "revoked from"),
        RoleCommand::List(flags) => {
            let request = AuthRoleListRequest {};
            let answer = flags.endpoints.call(async |client| client.role_list(request).await)?;
            let roles = &answer.roles;
            flags.output.show(answer.header, json!({ "roles": roles }), || {
                roles.iter().map(|name| printable(name) + "\n").collect()
            })
        }
        RoleCommand::GrantPermission { role, permission, keys, flags } => {
            let (key, range_end) = keys.bounds();
            let reaches_registry = reaches_registry(&key, &range_end);
            let perm_type = match permission {
                Permitted::Read => Type::Read,
                Permitted::Write => Type::Write,
                Permitted::Readwrite => Type::Readwrite,
            };
            let (key, range_end) = (key.into(), range_end.into());
            let perm = Some(Permission { perm_type: perm_type.into(), key, range_end });
            let request = AuthRoleGrantPermissionRequest { name: role.clone(), perm };
            let answer =
                flags.endpoints.call(async |client| client.role_grant_permission(request).await)?;
            if reaches_registry && !is_etcdctl() {
                complain(
                    "note: the service registry keeps its records below /quorate/registry/, so this also gives rights there",
                );
            }
            flags.done(answer.header, || format!("Role {} updated", printable(&role)))
        }
        RoleCommand::RevokePermission { role, keys, flags } => revoke(role, keys, &flags),
    }
}

fn get(Named { role, flags }: &Named) -> Result<(), CliError> {
    let write_out = flags.output.write_out()?;
    let (answer, listed) = flags.endpoints.call(async |client| {
        let answer = client.role_get(AuthRoleGetRequest { role: role.clone() }).await?;
        let lists_grants = write_out.is_none() && !is_etcdctl();
        Ok((answer, if lists_grants { describe(client, role).await? } else { None }))
    })?;
    if write_out == Some(WriteOut::Fields) {
        return as_fields(&answer).print();
    }
    let mut fields = json!({ "perm": Value::from_iter(answer.perm.iter().map(as_json)) });
    if let Some(listed) = &listed {
        fields["grants"] = grants::as_json(listed);
    }
    flags.output.show(answer.header, fields, || {
        // A role with only etcd's permissions is shown as etcdctl shows it.
        let further = listed.filter(|it| it.len() > answer.perm.len());
        let table = further.map(|it| format!("\n{}", grants::as_table(&it)));
        in_words(role, &answer.perm) + &table.unwrap_or_default()
    })
}

/// A role's grants on all APIs; none from an etcd or an earlier version.
async fn describe(client: &Client, role: &str) -> Result<Option<Vec<Grant>>, ClientError> {
    match client.describe_role(DescribeRoleRequest { role: role.into() }).await {
        Err(ClientError::Refused { message, .. }) if message.starts_with("unknown ") => Ok(None),
        Err(ClientError::Refused { message, .. }) if !message.starts_with("etcdserver:") => {
            complain(&format!("this leaves out the role's grants on other APIs: {message}"));
            Ok(None)
        }
        described => described.map(|it| Some(it.grants)),
    }
}

fn change(
    WithGrants { grants, role }: WithGrants,
    action: UserAction,
    done: &str,
) -> Result<(), CliError> {
    let Named { role, flags } = role;
    let request = ChangeRoleRequest { role: role.clone(), action: action.into(), grants: grants.0 };
    for note in flags.endpoints.call(async |client| client.change_role(request).await)?.notes {
        complain(&format!("note: {note}"));
    }
    flags.output.show(None, json!({ "role": role }), || {
        format!("Rights {done} role {}\n", printable(&role))
    })
}

fn reaches_registry(key: &[u8], range_end: &[u8]) -> bool {
    match range_end {
        [] => reserved::holds(key),
        end => {
            key < reserved::END.as_bytes()
                && (end == BEYOND_EVERY_KEY || end > reserved::PREFIX.as_bytes())
        }
    }
}

fn revoke(role: String, keys: KeyRange, flags: &CallArgs) -> Result<(), CliError> {
    let (key, range_end) = keys.bounds();
    let what = match &*range_end {
        [] => format!("key {}", text(&key)),
        _ => format!("range {}", range(&key, &range_end)),
    };
    let words = format!("Permission of {what} is revoked from role {}", printable(&role));
    let request =
        AuthRoleRevokePermissionRequest { role, key: key.into(), range_end: range_end.into() };
    let answer =
        flags.endpoints.call(async |client| client.role_revoke_permission(request).await)?;
    flags.done(answer.header, || words)
}

/// What a role permits, as etcdctl lists it.
pub(crate) fn in_words(role: &str, permissions: &[Permission]) -> String {
    let keys = |other: Type| {
        let permitted = permissions.iter().filter(move |one| one.perm_type() != other);
        permitted.map(|one| match &*one.range_end {
            [] => format!("\t{}\n", text(&one.key)),
            end if after_prefix(&one.key).is_some_and(|next| next == end) => {
                format!("\t{} (prefix {})\n", range(&one.key, end), text(&one.key))
            }
            end => format!("\t{}\n", range(&one.key, end)),
        })
    };
    let (read, written): (String, String) =
        (keys(Type::Write).collect(), keys(Type::Read).collect());
    format!("Role {}\nKV Read:\n{read}KV Write:\n{written}", printable(role))
}

fn as_fields(answer: &AuthRoleGetResponse) -> Fields {
    let mut fields = Fields::of(answer.header);
    for permission in &answer.perm {
        fields.add("PermType", permission.perm_type().as_str_name());
        fields.add_text("Key", &permission.key);
        fields.add_text("RangeEnd", &permission.range_end);
    }
    fields
}

fn text(key: &[u8]) -> String {
    printable(&String::from_utf8_lossy(key))
}

fn range(key: &[u8], range_end: &[u8]) -> String {
    if range_end == BEYOND_EVERY_KEY {
        format!("[{}, <open ended>", text(key))
    } else {
        format!("[{}, {})", text(key), text(range_end))
    }
}

fn as_json(permission: &Permission) -> Value {
    json!({
        "permType": permission.perm_type,
        "key": BASE64_STANDARD.encode(&permission.key),
        "range_end": BASE64_STANDARD.encode(&permission.range_end),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_listed_by_what_they_permit() {
        let one = |perm_type: Type, key: &str, end: &str| Permission {
            perm_type: perm_type.into(),
            key: key.to_string().into(),
            range_end: end.to_string().into(),
        };
        let all = [
            one(Type::Readwrite, "a/", "a0"),
            one(Type::Read, "b", "d"),
            one(Type::Write, "x", "\0"),
            one(Type::Read, "one\x1b[2J", ""),
        ];
        let expected = "Role r\nKV Read:\n\t[a/, a0) (prefix a/)\n\t[b, d)\n\tone\\u001b[2J\nKV Write:\n\
                        \t[a/, a0) (prefix a/)\n\t[x, <open ended>\n";
        assert_eq!(in_words("r", &all), expected);
    }
}

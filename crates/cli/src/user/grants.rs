//! `quorate grant`, `quorate revoke` and `quorate user can`: one user's rights on all APIs.

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args, Command, FromArgMatches};
use quorate_client::proto::shards::{
    ChangeUserRequest, CheckUserRequest, DescribeUserRequest, DescribeUserResponse, Grant,
    UserAction,
};
use quorate_client::{Client, ClientError};
use serde_json::{Value, json};

use super::Named;
use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::table::{self, Align};
use crate::{complain, is_etcdctl};

/// The kind of opening that a node reports while it has ACLs and does not enforce them.
pub(crate) const IDLE_ACLS: &str = "acls-not-enforced";

/// The kinds of grants: each one's flag, value and help.
const KINDS: [(&str, &str, &str); 13] = [
    ("etcd", "PREFIX", "The etcd keys with this prefix; * for all"),
    ("etcd-key", "KEY", "One etcd key"),
    ("redis", "PATTERN", "The Redis keys that match, also as task queues, event logs and locks"),
    ("channel", "PATTERN", "The Pub/Sub channels that match"),
    ("topic", "NAME[*]", "A topic, or the topics with a prefix"),
    ("group", "NAME[*]", "A consumer group"),
    ("transactional-id", "NAME[*]", "The id of a transactional producer"),
    ("service", "NAME[*]", "A service in the registry"),
    ("node", "NAME[*]", "A node in the registry, with its checks"),
    ("consul-key", "KEY[*]", "A key in Consul's key-value store"),
    ("session", "NODE[*]", "Consul's sessions on a node; * for all"),
    (
        "certificate",
        "NAME",
        "A client certificate with this subject, name or URI logs in as the user",
    ),
    ("subject", "SUBJECT", "An OpenID token with this subject logs in as the user"),
];
/// The kinds that only a user has, and the kind that only a role has.
const LOGIN_KINDS: [&str; 2] = ["certificate", "subject"];
const OIDC_GROUP: (&str, &str, &str) =
    ("oidc-group", "GROUP", "An OpenID token with this group has the role");
const RESOURCES: &str = "resources";

/// Give a user rights on all APIs, in one step
#[derive(Debug, Args)]
#[command(after_help = "Each flag may be repeated. Grants need feature level 18.\n\n\
Example:\n  quorate grant shop --redis 'shop:*' --topic orders --group 'shop-*' --service web --etcd /shop/")]
pub(crate) struct GrantArgs {
    #[command(flatten)]
    grants: GrantFlags,

    #[command(flatten)]
    user: Named,
}

/// Take rights from a user on all APIs, in one step
#[derive(Debug, Args)]
#[command(
    after_help = "Name a grant as `quorate user get` lists it.\n\nExample:\n  quorate revoke shop --topic orders"
)]
pub(crate) struct RevokeArgs {
    /// All grants, roles and tokens; the user keeps its password and login names
    #[arg(long, group = RESOURCES, conflicts_with_all = ["read-only", "write-only"])]
    all: bool,

    #[command(flatten)]
    grants: GrantFlags,

    #[command(flatten)]
    user: Named,
}

#[derive(Debug, Args)]
pub(super) struct CanArgs {
    /// The user
    name: String,

    /// A flag of `quorate grant` without its dashes, such as topic or redis
    kind: String,

    /// An operation and a name, such as `write orders`; for redis, a whole command
    #[arg(required = true, allow_negative_numbers = true)]
    request: Vec<String>,

    /// The client's address, for ACLs that name a host
    #[arg(long, value_name = "IP")]
    from: Option<String>,

    #[command(flatten)]
    flags: CallArgs,
}

/// The grants that the flags of a user or a role name.
#[derive(Debug)]
pub(crate) struct GrantFlags<const OF_ROLE: bool = false>(pub(crate) Vec<Grant>);

/// The kinds of grants of a user or a role.
pub(crate) fn kinds(of_role: bool) -> Vec<(&'static str, &'static str, &'static str)> {
    let common = KINDS.into_iter().filter(|(kind, ..)| !(of_role && LOGIN_KINDS.contains(kind)));
    common.chain(of_role.then_some(OIDC_GROUP)).collect()
}

impl<const OF_ROLE: bool> Args for GrantFlags<OF_ROLE> {
    fn augment_args(mut command: Command) -> Command {
        for (kind, value, help) in kinds(OF_ROLE) {
            let flag = Arg::new(kind).long(kind).value_name(value).help(help);
            command = command.arg(flag.action(ArgAction::Append).group(RESOURCES));
        }
        let switch = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
        command
            .group(ArgGroup::new(RESOURCES).required(true).multiple(true))
            .arg(switch("read-only").help("Only the right to read, consume, subscribe or discover"))
            .arg(
                switch("write-only")
                    .help("Only the right to write, produce or publish")
                    .conflicts_with("read-only"),
            )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const OF_ROLE: bool> FromArgMatches for GrantFlags<OF_ROLE> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let rights = ["read", "write"]
            .into_iter()
            .find(|it| matches.get_flag(&format!("{it}-only")))
            .unwrap_or_default();
        let mut grants = Vec::new();
        for (kind, ..) in kinds(OF_ROLE) {
            for name in matches.get_many::<String>(kind).into_iter().flatten() {
                grants.push(Grant {
                    kind: kind.into(),
                    name: name.clone(),
                    rights: rights.into(),
                    source: String::new(),
                });
            }
        }
        Ok(GrantFlags(grants))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// `quorate grant`
pub(crate) fn grant(GrantArgs { grants, user }: GrantArgs) -> Result<(), CliError> {
    for Grant { name, .. } in grants.0.iter().filter(|it| it.kind == "certificate") {
        if is_mistaken_certificate_name(name) {
            return Err(CliError::Misuse(format!(
                "--certificate {}: give the certificate's subject, as in CN=web,O=Example; \
                 `openssl x509 -in FILE -noout -subject -nameopt RFC2253` prints it after subject=",
                printable(name)
            )));
        }
    }
    edit(&user, UserAction::Grant, grants.0, "granted to")
}

/// Says so if the cluster has ACLs that nothing enforces. A node that cannot tell does not fail the command.
pub(crate) async fn report_idle_acls(client: &Client) {
    let openings = client.openings().await;
    if let Some(idle) = openings.iter().flatten().find(|it| it.kind == IDLE_ACLS) {
        complain(&format!("{}; {}", printable(&idle.risk), printable(&idle.fix)));
    }
}

/// Whether a name is that of a file, or a subject in a form that would never match.
pub(crate) fn is_mistaken_certificate_name(name: &str) -> bool {
    if name.contains("://") {
        return false;
    }
    let Some((attribute, rest)) = name.split_once('=') else {
        return matches!(name.rsplit_once('.'), Some((_, "pem" | "crt")));
    };
    attribute == "subject"
        || attribute.contains(['/', ' '])
        || rest.replace("\\,", "_").contains(", ")
}

/// `quorate revoke`
pub(crate) fn revoke(RevokeArgs { all, grants, user }: RevokeArgs) -> Result<(), CliError> {
    if all && !grants.0.is_empty() {
        return Err(CliError::Misuse("give either --all or single grants".into()));
    }
    edit(
        &user,
        if all { UserAction::RevokeAll } else { UserAction::Revoke },
        grants.0,
        "revoked from",
    )
}

/// `quorate user can`
pub(super) fn can(CanArgs { name, kind, request, from, flags }: CanArgs) -> Result<(), CliError> {
    let request =
        CheckUserRequest { user: name, kind, words: request, host: from.unwrap_or_default() };
    let answer = flags.endpoints.call(async |client| client.check_user(request).await)?;
    let fields = json!({ "allowed": answer.is_allowed, "reason": answer.reason, "grants": as_json(&answer.grants) });
    flags.output.show(None, fields, || {
        let verdict = if answer.is_allowed { "yes" } else { "no" };
        match answer.grants.is_empty() {
            true => format!("{verdict}: {}\n", printable(&answer.reason)),
            false => format!("{verdict}, by:\n{}", as_table(&answer.grants)),
        }
    })?;
    if answer.is_allowed {
        Ok(())
    } else {
        Err(CliError::NotDone("the request would be refused".into()))
    }
}

/// The users that only Redis has; none if the node does not tell.
pub(super) async fn separate_users(client: &Client) -> Vec<String> {
    if is_etcdctl() {
        return Vec::new();
    }
    let request = DescribeUserRequest { lists_separate_users: true, ..Default::default() };
    client.describe_user(request).await.map(|it| it.separate_users).unwrap_or_default()
}

/// A user on all APIs. Without a description, the caller uses etcd's call, which every version knows.
pub(super) async fn describe(
    client: &Client,
    name: &str,
) -> Result<Option<DescribeUserResponse>, ClientError> {
    if is_etcdctl() {
        return Ok(None);
    }
    match client
        .describe_user(DescribeUserRequest { user: name.into(), ..Default::default() })
        .await
    {
        Err(ClientError::Refused { message, .. })
            if message.starts_with("unknown ") || message.ends_with("user name not found") =>
        {
            Ok(None)
        }
        Err(ClientError::Refused { message, .. }) if !message.starts_with("etcdserver:") => {
            complain(&format!("this leaves out the user's ACLs and its Redis user: {message}"));
            Ok(None)
        }
        described => described.map(Some),
    }
}

/// Changes a user, and prints the node's notes.
pub(super) async fn change(client: &Client, request: ChangeUserRequest) -> Result<(), ClientError> {
    for note in client.change_user(request).await?.notes {
        complain(&format!("note: {note}"));
    }
    Ok(())
}

pub(super) fn request(name: &str, action: UserAction) -> ChangeUserRequest {
    ChangeUserRequest { user: name.into(), action: action.into(), ..ChangeUserRequest::default() }
}

pub(crate) fn as_json(grants: &[Grant]) -> Value {
    let fields = |it: &Grant| json!({ "kind": it.kind, "name": it.name, "rights": it.rights, "source": it.source });
    grants.iter().map(fields).collect()
}

pub(crate) fn as_table(grants: &[Grant]) -> String {
    let row =
        |it: &Grant| vec![it.kind.clone(), it.name.clone(), it.source.clone(), it.rights.clone()];
    let header = ["kind", "name", "source", "rights"].map(|title| (title, Align::Left));
    table::render(&header, &grants.iter().map(row).collect::<Vec<_>>())
}

fn edit(
    Named { name, flags }: &Named,
    action: UserAction,
    grants: Vec<Grant>,
    done: &str,
) -> Result<(), CliError> {
    let request = ChangeUserRequest { grants, ..request(name, action) };
    flags.endpoints.call(async |client| {
        change(client, request).await?;
        if action == UserAction::Grant {
            report_idle_acls(client).await;
        }
        Ok(())
    })?;
    flags
        .output
        .show(None, json!({ "user": name }), || format!("Rights {done} user {}\n", printable(name)))
}

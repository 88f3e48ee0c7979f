//! `quorate eventual`: declares, changes and lists the prefixes of eventual keys. It calls the Redis API.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::eventual::{Prefix, Quorums};
use quorate_command::error::CliError;
use quorate_command::output::print_json;
use quorate_command::{print, wait_for};
use quorate_quoting as quoting;
use quorate_terminal::ProgressTimer;
use quorate_terminal::table::{self, Align};
use serde_json::{Map, Value};

use crate::login::LoginArgs;
use crate::task::show::add_bytes;

/// How long a node may take. A declaration looks at the names of all keys twice.
const DECLARED_WITHIN: Duration = Duration::from_secs(600);

/// Declare and list prefixes of Redis keys that stay writable without a majority
#[derive(Debug, Args)]
#[command(
    after_help = "The cluster must serve the Redis API.\n\nExamples:\n  quorate eventual declare cart: -n 3 -r 1 -w 1\n  \
quorate eventual list"
)]
pub struct EventualArgs {
    #[command(subcommand)]
    command: EventualCommand,
}

#[derive(Debug, Subcommand)]
enum EventualCommand {
    /// Make the keys of an empty prefix eventual
    ///
    /// Without --timeout, the command waits ten minutes for a node.
    #[command(after_help = "Example:\n  quorate eventual declare cart: -n 3 -r 1 -w 1")]
    Declare(DeclareArgs),
    /// Let the keys of an eventual prefix expire
    #[command(after_help = "Example:\n  quorate eventual alter cart: --expiry")]
    Alter {
        /// Allow EXPIRE and SET with a time; this cannot be taken back
        #[arg(long, required = true)]
        expiry: bool,

        #[command(flatten)]
        target: PrefixArgs,
    },
    /// Make an empty eventual prefix linearizable again; all members must run
    #[command(after_help = "Example:\n  quorate eventual undeclare cart:")]
    Undeclare(PrefixArgs),
    /// List the eventual prefixes
    #[command(after_help = "Example:\n  quorate eventual list --json")]
    List(ClusterArgs),
}

#[derive(Debug, Args)]
struct DeclareArgs {
    /// The literal prefix of the keys, without wildcards
    prefix: OsString,

    /// How many nodes keep a key
    #[arg(short, long, value_name = "COUNT", default_value_t = 3)]
    n: u32,

    /// How many nodes a read waits for [default: a majority of N]
    #[arg(short, long, value_name = "COUNT")]
    r: Option<u32>,

    /// How many disks a write waits for [default: a majority of N]
    #[arg(short, long, value_name = "COUNT")]
    w: Option<u32>,

    /// Allow EXPIRE and SET with a time
    #[arg(long)]
    expiry: bool,

    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
struct PrefixArgs {
    /// The prefix, as it was declared
    prefix: OsString,

    #[command(flatten)]
    login: LoginArgs,
}

#[derive(Debug, Args)]
struct ClusterArgs {
    /// Print JSON; bytes that are not UTF-8 are also given in base64
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    login: LoginArgs,
}

/// `quorate eventual`
pub fn run(args: EventualArgs) -> Result<(), CliError> {
    match args.command {
        EventualCommand::Declare(args) => declare(args),
        EventualCommand::Alter { expiry, target } => alter(target, expiry),
        EventualCommand::Undeclare(target) => undeclare(target),
        EventualCommand::List(args) => list(args),
    }
}

fn declare(DeclareArgs { prefix, n, r, w, expiry, cluster }: DeclareArgs) -> Result<(), CliError> {
    let [r, w] = [r, w].map(|it| it.unwrap_or(n / 2 + 1));
    let (prefix, quorums) = (prefix.as_bytes(), Quorums { n, r, w });
    let client = cluster.login.client(Some(DECLARED_WITHIN))?;
    wait_for(async {
        let _timer = ProgressTimer::begin("checking that the prefix is empty");
        match expiry {
            true => Ok(client.declare_eventual_with_expiry(prefix, quorums).await?),
            false => Ok(client.declare_eventual(prefix, quorums).await?),
        }
    })?;
    match cluster.json {
        true => print_json(fields(prefix, quorums, "active", expiry)),
        false => print(&format!(
            "the keys that begin with {} are eventual: N {n}, R {r}, W {w}\n",
            quoting::bytes(prefix)
        )),
    }
}

fn alter(PrefixArgs { prefix, login }: PrefixArgs, expiry: bool) -> Result<(), CliError> {
    assert!(expiry, "the only change is a required flag");
    let (prefix, client) = (prefix.as_bytes(), login.client(Some(DECLARED_WITHIN))?);
    wait_for(async { Ok(client.allow_eventual_expiry(prefix).await?) })?;
    print(&format!("the keys that begin with {} may expire\n", quoting::bytes(prefix)))
}

fn undeclare(PrefixArgs { prefix, login }: PrefixArgs) -> Result<(), CliError> {
    let (prefix, client) = (prefix.as_bytes(), login.client(Some(DECLARED_WITHIN))?);
    let was_declared = wait_for(async {
        let _timer = ProgressTimer::begin("checking that the prefix is empty");
        // The list only chooses the message, so a user needs no right to read it.
        let before = client.eventual_prefixes().await.ok();
        client.undeclare_eventual(prefix).await?;
        Ok(before.is_none_or(|all| all.iter().any(|it| it.prefix[..] == *prefix)))
    })?;
    let prefix = quoting::bytes(prefix);
    print(&match was_declared {
        true => format!("the keys that begin with {prefix} are linearizable\n"),
        false => format!("{prefix} is not declared; `quorate eventual list` shows the prefixes\n"),
    })
}

fn list(cluster: ClusterArgs) -> Result<(), CliError> {
    let client = cluster.login.client(None)?;
    let prefixes = wait_for(async { Ok(client.eventual_prefixes().await?) })?;
    if cluster.json {
        return print_json(
            prefixes
                .iter()
                .map(|it| fields(&it.prefix, it.quorums, &it.state, it.allows_expiry))
                .collect(),
        );
    }
    let row =
        |Prefix { prefix, quorums: Quorums { n, r, w }, state, allows_expiry, .. }: &Prefix| {
            vec![
                quoting::bytes(prefix),
                n.to_string(),
                r.to_string(),
                w.to_string(),
                quoting::bytes(state.as_bytes()),
                String::from(if *allows_expiry { "allowed" } else { "refused" }),
            ]
        };
    let header = ["prefix", "N", "R", "W", "state", "expiry"].map(|title| (title, Align::Left));
    print(&table::render(&header, &Vec::from_iter(prefixes.iter().map(row))))
}

fn fields(prefix: &[u8], Quorums { n, r, w }: Quorums, state: &str, expiry: bool) -> Value {
    let mut fields = Map::from_iter(
        [("n", n), ("r", r), ("w", w)].map(|(name, count)| (name.to_owned(), count.into())),
    );
    add_bytes(&mut fields, "prefix", Some(prefix));
    fields.insert("state".into(), state.into());
    if expiry {
        fields.insert("expiry".into(), true.into());
    }
    fields.into()
}

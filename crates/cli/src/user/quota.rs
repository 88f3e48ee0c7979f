//! `quorate user quota`: limits the requests and bytes a second of users.

use clap::{ArgGroup, Args, Subcommand, value_parser};
use quorate_client::proto::shards::{ClientQuota, SetQuotaRequest};
use quorate_frontend::memory_size;
use quorate_kv::auth::quota::DEFAULT_LABEL;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::table::{self, Align};

#[derive(Debug, Subcommand)]
pub(super) enum QuotaCommand {
    /// Replace the quota of a user; for a rate that is left out, the default quota applies
    ///
    /// During an upgrade, the first quota makes all members ask for feature level 18, even if the command then fails. Once the
    /// cluster has that level, its members cannot go back to a version that does not know it.
    #[command(group = ArgGroup::new("rates").required(true).multiple(true))]
    #[command(after_help = "Example:\n  quorate user quota set shop --requests 1000 --bytes 10MiB")]
    Set {
        /// Requests a second on each node
        #[arg(long, value_name = "COUNT", group = "rates", value_parser = value_parser!(u64).range(1..))]
        requests: Option<u64>,

        /// Bytes of requests and replies a second on each node, such as 500KiB or 10MiB
        #[arg(long, value_name = "SIZE", group = "rates", value_parser = byte_rate)]
        bytes: Option<u64>,

        #[command(flatten)]
        holder: QuotaHolder,
    },
    /// List the quotas of all users and client ids
    #[command(after_help = "Example:\n  quorate user quota list")]
    List(CallArgs),
    /// Remove the quota of a user
    #[command(after_help = "Example:\n  quorate user quota remove shop")]
    Remove(QuotaHolder),
}

#[derive(Debug, Args)]
pub(super) struct QuotaHolder {
    /// The user; a client without a login is ANONYMOUS, or `default` on the Redis API
    #[arg(required_unless_present = "each_user")]
    name: Option<String>,

    /// The default for each user that has no quota of its own
    #[arg(long, conflicts_with = "name")]
    each_user: bool,

    #[command(flatten)]
    flags: CallArgs,
}

pub(super) fn run(command: QuotaCommand) -> Result<(), CliError> {
    match command {
        QuotaCommand::Set { requests, bytes, holder } => replace(holder, requests, bytes),
        QuotaCommand::List(flags) => list(&flags),
        QuotaCommand::Remove(holder) => replace(holder, None, None),
    }
}

fn byte_rate(text: &str) -> Result<u64, &'static str> {
    match memory_size::parse(text) {
        Some(0) => Err("the least rate is 1 byte; `quorate user quota remove` lifts a quota"),
        Some(bytes) => Ok(bytes as u64),
        None => Err("write a size such as 500KiB or 1.5MiB"),
    }
}

fn replace(
    QuotaHolder { name, each_user, flags }: QuotaHolder,
    requests: Option<u64>,
    bytes: Option<u64>,
) -> Result<(), CliError> {
    let user = if each_user { DEFAULT_LABEL.into() } else { name.unwrap_or_default() };
    let request = SetQuotaRequest {
        user: user.clone(),
        requests_per_second: requests.unwrap_or(0),
        bytes_per_second: bytes.unwrap_or(0),
    };
    flags.endpoints.call(async |client| client.set_quota(request).await)?;
    let outcome = if requests.or(bytes).is_some() { "set" } else { "removed" };
    let fields = json!({ "user": user, "requests": requests, "bytes": bytes });
    flags.output.show(None, fields, || format!("Quota of user {} {outcome}\n", printable(&user)))
}

fn list(flags: &CallArgs) -> Result<(), CliError> {
    let quotas = flags.endpoints.call(async |client| client.quotas().await)?;
    let as_json = |ClientQuota { user, client_id, kind, per_second }: &ClientQuota| json!({ "user": user, "client_id": client_id, "kind": kind, "per_second": per_second });
    flags.output.show(
        None,
        json!({ "quotas": quotas.iter().map(as_json).collect::<Value>() }),
        || {
            let or_dash = |name: &str| if name.is_empty() { "-".into() } else { name.to_owned() };
            let row = |it: &ClientQuota| {
                vec![
                    or_dash(&it.user),
                    or_dash(&it.client_id),
                    it.kind.clone(),
                    it.per_second.to_string(),
                ]
            };
            let header = [
                ("user", Align::Left),
                ("client id", Align::Left),
                ("kind", Align::Left),
                ("per second", Align::Right),
            ];
            table::render(&header, &quotas.iter().map(row).collect::<Vec<_>>())
        },
    )
}

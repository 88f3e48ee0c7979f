//! `quorate doctor`: names what is wrong with a cluster, and says what to do.
//!
//! [`facts`] asks the members, [`checks`] turns the answers into findings, and [`bundle`] writes both into a bug report. Each
//! node checks its own disk, clock and certificates, in `checkup.rs` of `cluster/admin-service`.

mod bundle;
mod checks;
mod facts;
mod lost_votes;

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use quorate_client::proto::shards::Finding;
use serde_json::{Value, json};

use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::output::print_json;
use crate::quoting::{self, printable};
use crate::{counted, print};
use facts::Facts;

/// The kinds of findings, of this command and of the nodes.
const KINDS: &str = "acls-not-enforced backup-diverged backup-late backup-trouble bare-names bootstrapping \
    catching-up certificate-expired \
    certificate-expires client-as-peer clock-wrong clocks-disagree compaction-behind compaction-stuck corrupt \
    damage damage-repaired disk-error disk-full disk-hung disk-low disk-slow dns feed-stopped fenced few-replicas \
    few-voters files-low foreign-disk hot-key hot-partition inodes-full inodes-low large-packets-lost learner \
    link-down link-slow \
    log-disk-full log-dropped lost-state member-down member-pauses memory-low mixed-versions no-answer \
    no-backup no-client-tls no-leader no-login no-majority no-peer-authentication no-redis-password \
    no-redis-tls not-checked old-password packets-lost quota-full quota-low settings-refused settings-wait \
    shards-unavailable standby-late \
    time-held token-key-exposed under-replicated unreachable upgrade-held votes-lost zone-down zone-risk";

/// Check members, versions, clocks, disks, certificates, replicas, zones, backups and open ports, and say what to do
#[derive(Debug, Args)]
#[command(
    after_help = "The command changes nothing, and needs no majority. The exit code is 1 if it finds a problem.\n\n\
Example:\n  quorate doctor\n  quorate doctor --ignore no-backup --bundle report.json"
)]
pub(crate) struct DoctorArgs {
    /// Also write one file for a bug report, without secrets or data [default: quorate-bundle.json]
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "quorate-bundle.json")]
    bundle: Option<PathBuf>,

    /// Leave out these kinds of findings; the output has each kind in brackets
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = known_kind)]
    ignore: Vec<String>,

    /// Demand backups, three voters, logins and TLS also of a cluster on loopback addresses
    #[arg(long)]
    strict: bool,

    /// Print a JSON array
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// `quorate doctor`
pub(crate) fn run(args: &DoctorArgs) -> Result<(), CliError> {
    let facts =
        args.endpoints.inspect(async |nodes| Facts::gather(nodes, args.bundle.is_some()).await)?;
    let all = checks::findings(&facts, args.strict);
    // A reader that closes the output must not prevent the bundle, and a bad path must not hide the findings.
    let written = args.bundle.as_ref().map(|path| bundle::write(path, &facts, &all).map(|()| path));
    let shown = Vec::from_iter(all.iter().filter(|it| !args.ignore.contains(&it.kind)));
    if args.json {
        print_json(shown.iter().map(|it| as_json(it, &it.details)).collect())?;
    } else {
        shown.iter().try_for_each(|it| print(&as_text(it)))?;
    }
    if let Some(path) = written.transpose()? {
        eprintln!(
            "Wrote {}. It has the members' names and addresses, and no secrets or data.",
            quoting::path(path)
        );
    }
    if !shown.is_empty() {
        return Err(CliError::NotDone(format!("found {}", counted(shown.len() as u64, "problem"))));
    }
    if !args.json && std::io::stdout().is_terminal() {
        print(&format!("Found no problem on {}.\n", counted(facts.nodes.len() as u64, "member")))?;
    }
    Ok(())
}

fn known_kind(kind: &str) -> Result<String, String> {
    if KINDS.split(' ').any(|known| known == kind) {
        return Ok(kind.into());
    }
    Err(format!("no finding has this kind; use one of: {KINDS}"))
}

fn severity(finding: &Finding) -> &'static str {
    if finding.is_error { "error" } else { "warning" }
}

fn as_text(finding: &Finding) -> String {
    let Finding { kind, members, problem, details, fix, .. } = finding;
    let place =
        if members.is_empty() { String::new() } else { format!(" on {}", members.join(", ")) };
    let mut lines = vec![format!("{}{place}: {problem} [{kind}]", severity(finding))];
    lines.extend(details.iter().map(|it| format!("  {it}")));
    lines.push(format!("  to do: {fix}"));
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn as_json(finding: &Finding, details: &[String]) -> Value {
    json!({
        "kind": finding.kind,
        "severity": severity(finding),
        "names": finding.members,
        "problem": finding.problem,
        "details": details,
        "fix": finding.fix,
    })
}

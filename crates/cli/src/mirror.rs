//! `quorate make-mirror`: copies the keys of a cluster to another one, and then each change.
//!
//! 1. Copy all keys as they were at one revision ([`Mirror::copy_all`]).
//! 2. Follow the changes after that revision, a transaction for each revision ([`Mirror::follow`]).
//! 3. If the history was compacted before its changes were copied, begin again with 1. Only what has changed is copied again, and
//!    the keys that are gone are deleted.

mod target;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{ArgAction, Args};
use quorate_client::proto::etcdserverpb::{
    MemberListRequest, RangeRequest, WatchCreateRequest, WatchResponse,
};
use quorate_client::proto::mvccpb::event::EventType;
use quorate_client::{Client, ClientError};
use quorate_kv::reserved;
use quorate_terminal::Progress;

use crate::endpoints::{EndpointArgs, Nodes, TlsChoice, credentials, typed_password};
use crate::error::CliError;
use crate::kv_commands::request::{Span, bounds};
use crate::{complain, diagnosis};
use target::{Change, Target};

/// How often the number of copied changes is printed, as etcdctl does.
const REPORT_EVERY: Duration = Duration::from_secs(30);
/// How long to wait before another node is asked.
const PAUSE: Duration = Duration::from_millis(200);
/// How many keys are read at a time.
const PAGE_KEYS: i64 = 1000;
/// What a node says of a revision that is gone.
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Copy all keys to another cluster, and then each change
#[derive(Debug, Args)]
#[command(after_help = "\
Runs until it is interrupted, and prints every 30 seconds how many changes it has copied. Each transaction is copied as one, in \
the same order. Leases, users and revisions are not copied.\n\n\
Example:\n  quorate make-mirror --endpoints 10.0.0.1:2379 10.0.1.1:2379")]
pub(crate) struct MirrorArgs {
    /// The nodes of the other cluster, HOST:PORT,…
    destination: String,

    /// Copy only keys that begin with this
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: OsString,

    /// What they begin with in the other cluster [default: the same]
    #[arg(long, value_name = "PREFIX", default_value = "")]
    dest_prefix: OsString,

    /// Leave the prefix out in the other cluster
    #[arg(long)]
    no_dest_prefix: bool,

    /// Copy only changes from this revision on; 0 is all keys first
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    rev: i64,

    /// Split larger transactions; see --max-txn-ops of the other cluster's nodes
    #[arg(long, value_name = "N", default_value_t = 128)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    max_txn_ops: u32,

    #[command(flatten)]
    login: DestinationArgs,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// How the other cluster is spoken to.
#[derive(Debug, Args)]
struct DestinationArgs {
    /// Its user; without a password, the command asks for it
    #[arg(long, value_name = "NAME[:PASSWORD]", help_heading = HEADING)]
    dest_user: Option<String>,

    /// The password of --dest-user
    #[arg(long, value_name = "PASSWORD", help_heading = HEADING)]
    #[arg(env = "QUORATE_DEST_PASSWORD", hide_env_values = true)]
    dest_password: Option<String>,

    /// A file with that password, which then does not show in `ps`
    #[arg(long, value_name = "FILE", value_parser = quorate_command::password::from_file)]
    #[arg(help_heading = HEADING)]
    dest_password_file: Option<String>,

    /// Trust certificates that an authority in this file has signed, in TLS [default: this machine's]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    dest_cacert: Option<PathBuf>,

    /// The client certificate for TLS
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    dest_cert: Option<PathBuf>,

    /// The key of --dest-cert
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    dest_key: Option<PathBuf>,

    /// Connect to the destination without TLS, unless it has https:// or a TLS file is given
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = HEADING)]
    dest_insecure_transport: bool,
}

/// The heading above these flags in the help.
const HEADING: &str = "The other cluster";

/// `quorate make-mirror`
pub(crate) fn run(args: MirrorArgs) -> Result<(), CliError> {
    let MirrorArgs { destination, prefix, dest_prefix, no_dest_prefix, login, .. } = args;
    let (prefix, dest_prefix) = (prefix.into_vec(), dest_prefix.into_vec());
    let named_prefix = match (no_dest_prefix, dest_prefix.is_empty()) {
        (true, false) => {
            let both = "--dest-prefix and --no-dest-prefix cannot be used together: give one";
            return Err(CliError::Misuse(both.into()));
        }
        (true, true) => Vec::new(),
        (false, true) => prefix.clone(),
        (false, false) => dest_prefix,
    };
    let user = login.dest_user.clone().map(|user| {
        let advice = "give the password with --dest-user NAME:PASSWORD or --dest-password";
        let password = login.dest_password_file.as_ref().or(login.dest_password.as_ref());
        let typed = typed_password(password.map(String::as_str), "QUORATE_DEST_PASSWORD");
        credentials(user, typed, || password.cloned(), advice)
    });
    let user = user.transpose()?;
    args.endpoints.ask(async |nodes| {
        let there = Nodes::elsewhere(&destination, &login.tls(), user, nodes.options)?;
        let operations_max = args.max_txn_ops as usize;
        let target = match Target::open(&there, operations_max).await {
            Err(CliError::Client(error)) => return Err(diagnosis::explain(error, &there).await),
            target => target?,
        };
        let copied = target.copied.clone();
        let mirror = Mirror { source: nodes.client()?, prefix, named_prefix, target };
        tokio::select! {
            outcome = mirror.run(args.rev) => outcome,
            error = report(&copied) => Err(error),
        }
    })
}

impl DestinationArgs {
    fn tls(&self) -> TlsChoice {
        TlsChoice {
            cacert: self.dest_cacert.clone(),
            cert: self.dest_cert.clone(),
            key: self.dest_key.clone(),
            trusts_anyone: false,
            is_plain: self.dest_insecure_transport,
            flags: "--dest-",
        }
    }
}

/// The ranges of the keys with a prefix; the last is copied first. That is the registry's, whose history lasts only for seconds.
fn ranges_to_copy(prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (start, end) = bounds(prefix.to_vec(), Span::Prefix);
    if reserved::holds(prefix) || !reserved::meets_prefix(prefix) {
        return vec![(start, end)];
    }
    let (first, after) = (reserved::PREFIX.as_bytes().to_vec(), reserved::END.as_bytes().to_vec());
    vec![(after.clone(), end), (start, first.clone()), (first, after)]
}

/// Prints the number of copied changes from time to time. Returns only if it cannot.
async fn report(copied: &Arc<AtomicU64>) -> CliError {
    loop {
        tokio::time::sleep(REPORT_EVERY).await;
        if let Err(error) = crate::print(&format!("{}\n", copied.load(Ordering::Relaxed))) {
            return error;
        }
    }
}

struct Mirror {
    source: Client,
    /// What the keys begin with that are copied.
    prefix: Vec<u8>,
    /// What they begin with in the other cluster.
    named_prefix: Vec<u8>,
    target: Target,
}

impl Mirror {
    /// Refuses to copy a cluster's keys over themselves: each copy would be a change that is copied again.
    async fn check(&self) -> Result<(), CliError> {
        let is_within = self.prefix.starts_with(&self.named_prefix)
            || self.named_prefix.starts_with(&self.prefix);
        if !is_within {
            return Ok(());
        }
        let list = self.source.member_list(MemberListRequest { linearizable: false }).await?;
        match list.header {
            Some(header) if header.cluster_id == self.target.cluster => {
                let advice = "the copies would overwrite the keys, in the same cluster; name another cluster, or give \
                              --prefix and --dest-prefix";
                Err(CliError::NotDone(advice.into()))
            }
            _ => Ok(()),
        }
    }

    /// Copies until it fails.
    async fn run(mut self, from: i64) -> Result<(), CliError> {
        self.check().await?;
        let mut next = from;
        if next == 0 {
            next = self.copy_all(0).await? + 1;
            eprintln!("All keys are copied. Each change is copied from now on.");
        }
        loop {
            next = self.follow(next).await?;
            complain(&format!(
                "the changes from revision {next} on were compacted before they were copied; comparing all keys"
            ));
            next = self.copy_all(next - 1).await? + 1;
        }
    }

    /// Copies all keys as they are at one revision, and returns that. Keys that have not changed since `known` are there already,
    /// and those that are gone are deleted.
    async fn copy_all(&mut self, known: i64) -> Result<i64, CliError> {
        loop {
            self.target.begin_copy();
            if let Some(revision) = self.copy_pages(known).await? {
                self.target.end_copy().await?;
                return Ok(revision);
            }
            complain("the keys were compacted while they were copied; beginning again");
        }
    }

    /// Copies all keys, page by page; returns none if their revision was compacted meanwhile.
    async fn copy_pages(&mut self, known: i64) -> Result<Option<i64>, CliError> {
        let (mut progress, mut copied, mut revision) = (Progress::begin(), 0, 0);
        let mut rest = ranges_to_copy(&self.prefix);
        while let Some((key, range_end)) = rest.pop() {
            let request = RangeRequest {
                key: key.into(),
                range_end: range_end.clone().into(),
                limit: PAGE_KEYS,
                revision,
                ..RangeRequest::default()
            };
            let page = match self.source.range(request).await {
                Err(ClientError::Refused { message, .. }) if message == COMPACTED => {
                    return Ok(None);
                }
                page => page?,
            };
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }
            let mut changes = Vec::new();
            for kv in &page.kvs {
                let key = self.renamed(&kv.key)?;
                if kv.mod_revision > known {
                    changes.push(Change { key, value: Some(kv.value.clone()) });
                } else {
                    self.target.keep(&key);
                }
            }
            self.target.put_all(changes).await?;
            copied += page.kvs.len();
            progress.show(|| format!("{copied} keys copied"));
            if let Some(last) = page.kvs.last().filter(|_| page.more) {
                // The least key behind it.
                rest.push(([&last.key[..], &[0]].concat(), range_end));
            }
        }
        Ok(Some(revision))
    }

    /// Copies each change from revision `next` on. Returns the first revision that was not copied, once that is compacted.
    async fn follow(&mut self, mut next: i64) -> Result<i64, CliError> {
        let (key, range_end) = bounds(self.prefix.clone(), Span::Prefix);
        let mut has_begun = false;
        loop {
            let request = WatchCreateRequest {
                key: key.clone().into(),
                range_end: range_end.clone().into(),
                start_revision: next,
                progress_notify: true,
                ..WatchCreateRequest::default()
            };
            let broken = match self.source.watch(request).await {
                Ok(mut watch) => loop {
                    has_begun = true;
                    match watch.next().await {
                        Ok(Some(response)) if response.canceled => {
                            if response.compact_revision != 0 {
                                return Ok(next);
                            }
                            let reason = response.cancel_reason;
                            return Err(CliError::NotDone(format!(
                                "watch was canceled ({reason})"
                            )));
                        }
                        Ok(Some(response)) => next = self.copy(response, next).await?,
                        Ok(None) => break "the node has ended the stream".to_owned(),
                        Err(error @ ClientError::Refused { .. }) => return Err(error.into()),
                        Err(error) => break error.to_string(),
                    }
                },
                Err(error) if !has_begun || matches!(error, ClientError::Refused { .. }) => {
                    return Err(error.into());
                }
                Err(_) => {
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            complain(&format!("watching through another node: {broken}"));
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Copies the changes of a response, a transaction for each revision. Returns the revision that comes next.
    async fn copy(&mut self, response: WatchResponse, next: i64) -> Result<i64, CliError> {
        let told = response.header.map_or(0, |header| header.revision);
        if response.events.is_empty() {
            // All changes up to there were sent. The first response says only that the watch is there.
            return Ok(if response.created { next } else { next.max(told + 1) });
        }
        let mut at = 0;
        let mut changes = Vec::new();
        for event in response.events {
            let is_deletion = event.r#type() == EventType::Delete;
            let Some(kv) = event.kv else { continue };
            if kv.mod_revision != at {
                self.target.apply(std::mem::take(&mut changes)).await?;
                at = kv.mod_revision;
            }
            let value = (!is_deletion).then_some(kv.value);
            changes.push(Change { key: self.renamed(&kv.key)?, value });
        }
        self.target.apply(changes).await?;
        Ok(at + 1)
    }

    /// The name of a key in the other cluster.
    fn renamed(&self, key: &[u8]) -> Result<Vec<u8>, CliError> {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        let name = [&self.named_prefix[..], rest].concat();
        if name.is_empty() {
            let key = String::from_utf8_lossy(key);
            return Err(CliError::NotDone(format!(
                "the key {key:?} would have no name without its prefix; give --dest-prefix"
            )));
        }
        Ok(name)
    }
}

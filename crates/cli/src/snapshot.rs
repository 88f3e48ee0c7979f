//! `quorate snapshot`: saves a backup of the cluster in one file, shows its status, and restores it as a new cluster.
//!
//! A file is written under a temporary name, checked against its digest, made durable, and only then renamed.

pub(crate) mod contents;
mod file;
mod part;
mod plaintext;
mod restore;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_backup::parse_omissions;
use quorate_client::proto::backup::SelectiveSaveRequest;
use quorate_client::{Client, ClientError, Snapshot};
use quorate_node::NO_OTHER_COPY;
use quorate_server::restore::{UnpackedPart, WantedPart};
use quorate_terminal::Progress;

use crate::encryption::{self, IdentityArgs, RecipientArgs};
use crate::endpoints::{EndpointArgs, Nodes};
use crate::error::CliError;
use crate::output::{OutputArgs, WriteOut};
use crate::print;
use crate::quoting::printable;
use file::{BackupFile, DigestCheck};
pub(crate) use part::scratch_folder;
use plaintext::{Plaintext, PlaintextWriter};
pub(crate) use restore::NewNodeArgs;
use restore::RestoreArgs;

/// The words of a node's errors for a replica that is damaged, or whose member has stopped.
const UNREADABLE: [&str; 2] = [DAMAGED, "cannot be read from"];
const DAMAGED: &str = "is damaged";
const ATTEMPTS_MAX: u32 = 8;
/// These outlast an election. Without a leader, no replica takes the place of a damaged one.
const LEADERLESS_ATTEMPTS_MAX: u32 = 4;
/// The pause grows by so much with each attempt.
const ATTEMPT_PAUSE: Duration = Duration::from_secs(1);

/// Save a backup of the cluster, look at one, or begin a new cluster with one
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  quorate snapshot save backup.db\n  quorate snapshot status backup.db"
)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Write the keys of all APIs, the leases, the users and the settings to a file
    ///
    /// The file has the data of one moment. If no endpoint has a leader, it has the newest replicas, as with --salvage; but
    /// without that flag, a shard without any replica is an error.
    #[command(after_help = "Example:\n  quorate snapshot save backup.db")]
    Save(Box<SaveArgs>),
    /// Check a file, and say what it holds
    #[command(after_help = "Example:\n  quorate snapshot status backup.db")]
    Status(StatusArgs),
    Restore(Box<RestoreArgs>),
    /// Write a new private key for encrypted backups, and print its public key
    #[command(after_help = "Example:\n  quorate snapshot keygen backup.key")]
    Keygen {
        /// The file for the private key, which must not exist
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
struct SaveArgs {
    /// Where to write it; a file that is there is replaced once the new one is whole
    file: PathBuf,

    /// Save the newest replicas in reach, also of shards without a majority or with damage; it says what may be missing
    #[arg(long)]
    salvage: bool,

    /// Leave out these keyspaces or topics, such as redis,topic/scratch-*
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    exclude: Vec<String>,

    #[command(flatten)]
    recipients: RecipientArgs,

    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Debug, Args)]
struct StatusArgs {
    /// The file
    file: PathBuf,

    #[command(flatten)]
    identities: IdentityArgs,

    #[command(flatten)]
    output: OutputArgs,
}

/// `quorate snapshot`
pub(crate) fn run(args: SnapshotArgs) -> Result<(), CliError> {
    match args.command {
        SnapshotCommand::Save(args) => {
            check_destination(&args.file)?;
            args.endpoints.inspect(async |nodes| save(nodes, &args).await)
        }
        SnapshotCommand::Status(args) => {
            let plaintext = Plaintext::open(&args.file, &args.identities.keys()?)?;
            let found = BackupFile::check(&args.file, plaintext, DigestCheck::IfThere)?;
            found.warn();
            match args.output.write_out()? {
                Some(WriteOut::Json) => print(&found.shown(&args.file, true)),
                Some(format) => print(&found.as_etcds(format == WriteOut::Table)),
                None => print(&found.shown(&args.file, args.output.is_json()?)),
            }
        }
        SnapshotCommand::Restore(args) => restore::run(*args),
        SnapshotCommand::Keygen { file } => encryption::generate_key(&file),
    }
}

/// Checks a file, and unpacks one part of it into a scratch folder.
pub(crate) fn unpack(
    path: &Path,
    identities: &IdentityArgs,
    wanted: &WantedPart,
    scratch: &Path,
) -> Result<UnpackedPart, CliError> {
    let backup =
        BackupFile::check(path, Plaintext::open(path, &identities.keys()?)?, DigestCheck::IfThere)?;
    backup.warn();
    backup.unpack(wanted, scratch)
}

/// Refuses a name that stands for no regular file. The rename would replace a device or a pipe instead of writing to it.
fn check_destination(path: &Path) -> Result<(), CliError> {
    let is_special = std::fs::metadata(path).is_ok_and(|it| !it.is_file());
    // `/dev/stdout` is such a link, and leads to a regular file if the output is redirected.
    let is_descriptor = std::fs::read_link(path).is_ok_and(|it| it.starts_with("/proc"));
    if is_special || is_descriptor || path == Path::new("-") {
        return Err(CliError::misuse(format!(
            "{}: a backup needs a regular file, not a folder, a device, a pipe or the standard output",
            crate::quoting::path(path)
        )));
    }
    Ok(())
}

/// A client of the endpoints that have a leader, or else of all. A node that is cut off would give stale data.
async fn with_a_leader(nodes: &Nodes) -> Result<Client, CliError> {
    let all = nodes.client()?;
    if nodes.endpoints.len() == 1 {
        return Ok(all);
    }
    let led = all
        .statuses()
        .await
        .into_iter()
        .filter(|(_, status)| status.as_ref().is_ok_and(|it| it.leader != 0));
    let led: Vec<_> = led.map(|(endpoint, _)| endpoint).collect();
    Ok(if led.is_empty() { all } else { nodes.client_of(&led, nodes.options)? })
}

/// Begins again if a replica cannot be read. A damaged one has noticed that by then, and another replica takes its place.
/// If the sending node stops, another endpoint takes over.
async fn save(nodes: &Nodes, args: &SaveArgs) -> Result<(), CliError> {
    let (part, mut attempts) = (part::path_for(&args.file), 1);
    loop {
        let mut received = 0;
        let Err(error) = receive(&with_a_leader(nodes).await?, args, &part, &mut received).await
        else {
            return Ok(());
        };
        part::remove_abandoned(&part);
        let said = error.to_string();
        let is_of_replica = matches!(error, CliError::Client(_))
            && !said.contains(NO_OTHER_COPY)
            && UNREADABLE.iter().any(|words| said.contains(words))
            && !(said.contains(DAMAGED)
                && nodes.client()?.members().await.is_ok_and(|it| it.len() == 1));
        let has_broken_off =
            received > 0 && matches!(error, CliError::Client(ClientError::Uncertain { .. }));
        let may_succeed = is_of_replica || (has_broken_off && nodes.endpoints.len() > 1);
        if !may_succeed || attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        if attempts >= LEADERLESS_ATTEMPTS_MAX {
            let statuses = nodes.client()?.statuses().await;
            if !statuses.iter().any(|(_, status)| status.as_ref().is_ok_and(|it| it.leader != 0)) {
                return Err(error);
            }
        }
        eprintln!("warning: the backup begins again after this error: {}", printable(&said));
        tokio::time::sleep(ATTEMPT_PAUSE * attempts).await;
        attempts += 1;
    }
}

/// Asks for all keyspaces, or for the only one that an etcd or an earlier version gives.
async fn begin(client: &Client, args: &SaveArgs) -> Result<Snapshot, CliError> {
    let (redis_user, redis_password) =
        args.endpoints.redis_login().map(|it| (it.name, it.password)).unwrap_or_default();
    let request = SelectiveSaveRequest {
        salvage: args.salvage,
        redis_user,
        redis_password,
        excluded: args.exclude.clone(),
    };
    if let Some(snapshot) = client.selective_backup(request).await? {
        return Ok(snapshot);
    }
    // A standby refuses both requests.
    let snapshot = client.snapshot().await?;
    if client.shards().await.is_ok_and(|shards| !shards.is_empty()) {
        eprintln!(
            "warning: this node's version saves no Redis keys; save them with `redis-cli --rdb FILE`"
        );
    }
    Ok(snapshot)
}

async fn receive(
    client: &Client,
    args: &SaveArgs,
    part: &Path,
    received: &mut u64,
) -> Result<(), CliError> {
    let recipients = args.recipients.keys()?;
    let left_out = parse_omissions(&args.exclude).map_err(CliError::Misuse)?;
    let mut snapshot = begin(client, args).await?;
    let failed = |action| move |error| CliError::File { action, path: part.into(), error };
    let mut file =
        PlaintextWriter::new(part::create(part).map_err(failed("create"))?, &recipients)?;
    let mut progress = Progress::begin();
    while let Some(piece) = snapshot.next().await? {
        file.append(&piece.blob).map_err(failed("write"))?;
        *received += piece.blob.len() as u64;
        let share = 100 * *received / piece.remaining_bytes.saturating_add(*received).max(1);
        progress.show(|| format!("{} MiB, about {share} %", *received >> 20));
    }
    progress.clear();
    let plaintext = file.finish().map_err(failed("sync"))?;
    let found = BackupFile::check(part, plaintext, DigestCheck::Required)?;
    if found.contents.manifest.left_out != left_out && !found.contents.manifest.states.is_empty() {
        return Err(CliError::not_done(
            "nothing was saved, because this node's version ignores --exclude; ask an upgraded node",
        ));
    }
    std::fs::rename(part, &args.file).map_err(failed("rename"))?;
    let dir =
        args.file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|error| CliError::File {
        action: "sync",
        path: dir.into(),
        error,
    })?;
    found.warn();
    print(&found.shown(&args.file, args.json))
}

//! `quorate snapshot restore`: the data directory of one node of a new cluster, from a backup.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use quorate_server::config::Beginning;
use quorate_server::restore::{Restored, TOKEN_MARGIN};
use quorate_server::{Config, Settings};
use serde_json::json;

use super::contents;
use super::file::{BackupFile, DigestCheck};
use super::plaintext::Plaintext;
use crate::encryption::IdentityArgs;
use crate::error::CliError;
use crate::print;
use crate::quoting::{self, printable};

/// Make the data directory of one node of a new cluster from a backup
///
/// Run it once for each node, with the same file, and flags that differ in --name, --data-dir and
/// --initial-advertise-peer-urls only; then start the nodes as usual. No node runs meanwhile, and none is asked. The
/// cluster has an id of its own, so that its nodes and those of the old one never take each other for peers.
#[derive(Debug, Args)]
#[command(after_help = "Example, the first of three nodes:\n  \
quorate snapshot restore backup --name n1 --data-dir n1 --initial-cluster-token after-the-fire \\\n    \
--initial-advertise-peer-urls http://10.0.0.1:2380 \\\n    \
--initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380\n\n\
The file may come from `quorate snapshot save` or `etcdctl snapshot save`, and from a node of quorate or of etcd.")]
pub(super) struct RestoreArgs {
    /// The backup
    file: PathBuf,

    #[command(flatten)]
    node: NewNodeArgs,

    /// Accept a file without a checksum, or with a wrong one: a copy of etcd's member/snap/db
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = false, default_missing_value = "true", value_name = "BOOL")]
    skip_hash_check: bool,

    #[command(flatten)]
    identities: IdentityArgs,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

// The flags that all restores of a whole cluster share.
#[derive(Debug, Args)]
pub(crate) struct NewNodeArgs {
    /// This node's name, one of those in --initial-cluster
    #[arg(long, default_value_t = Settings::default().name)]
    name: String,

    /// The directory to make, which must be empty or missing [default: NAME.quorate]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// All members of the new cluster, this one included: NAME=URL,NAME=URL,… [default: this node alone]
    #[arg(long, value_name = "MEMBERS", value_delimiter = ',')]
    initial_cluster: Vec<String>,

    /// Tells clusters apart: the same on all members, another for each cluster
    #[arg(long, value_name = "TOKEN")]
    #[arg(default_value_t = Settings::default().initial_cluster_token)]
    initial_cluster_token: String,

    /// Where the other members will reach this node
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    #[arg(default_values_t = Settings::default().listen_peer_urls)]
    initial_advertise_peer_urls: Vec<String>,

    /// Add N to the revision, so that the new cluster reuses no revision of the old one
    #[arg(long, value_name = "N", requires = "mark_compacted")]
    bump_revision: Option<u64>,

    /// Mark all history before the raised revision as compacted; use it with --bump-revision
    #[arg(long, requires = "bump_revision")]
    mark_compacted: bool,

    /// Raise the fencing tokens of the Redis API by so many, so that none of the old cluster is given out again
    #[arg(long, value_name = "N", default_value_t = TOKEN_MARGIN)]
    pub(crate) bump_tokens: u64,

    /// Let nothing expire, and run no retention, task or feed, until `quorate backup release-time`
    #[arg(long)]
    pub(crate) hold_time: bool,
}

impl NewNodeArgs {
    pub(crate) fn config(&self) -> Result<Config, CliError> {
        Config::from_settings(Settings {
            name: self.name.clone(),
            data_dir: self.data_dir.clone(),
            initial_cluster: self.initial_cluster.clone(),
            initial_cluster_token: self.initial_cluster_token.clone(),
            initial_advertise_peer_urls: self.initial_advertise_peer_urls.clone(),
            ..Settings::default()
        })
        .map_err(CliError::misuse)
    }

    /// The beginning of the new cluster with the backup that has this digest.
    pub(crate) fn beginning(&self, backup: [u8; 32]) -> Beginning {
        Beginning { backup, raised_by: self.bump_revision, holds_time: self.hold_time }
    }

    /// The line that tells of the hold, if there is one.
    pub(crate) fn hold_line(&self) -> &'static str {
        if self.hold_time {
            "the new cluster holds time until `quorate backup release-time`\n"
        } else {
            ""
        }
    }
}

/// `quorate snapshot restore`
pub(super) fn run(args: RestoreArgs) -> Result<(), CliError> {
    let config = args.node.config()?;
    let check = if args.skip_hash_check { DigestCheck::Skipped } else { DigestCheck::Required };
    let plaintext = Plaintext::open(&args.file, &args.identities.keys()?)?;
    let backup = BackupFile::check(&args.file, plaintext, check)?;
    backup.warn();
    let Restored { config, info } = backup.restore(config, &args.node)?;
    contents::warn_of_cluster_size(&backup.contents, config.members.len());
    let (cluster, node) = (config.cluster, config.node.0);
    let data_dir = &config.data_dir;
    if args.json {
        let mut restored = json!({
            "data_dir": data_dir.display().to_string(),
            "cluster_id": cluster.0,
            "member_id": node,
            "revision": info.revision.0,
            "compact_revision": info.compact_revision.0,
            "totalKey": backup.live_keys(),
            "holds_time": args.node.hold_time,
        });
        contents::add_to(&mut restored, &backup.contents);
        return print(&format!("{restored}\n"));
    }
    let data_dir = quoting::path(data_dir);
    let (name, revision, keys) = (printable(&config.name), info.revision.0, backup.live_keys());
    let mut keyspaces = contents::keyspaces(&backup.contents);
    if !backup.contents.manifest.keyspaces().is_empty() {
        keyspaces.push(format!("fencing tokens are raised by {}", args.node.bump_tokens));
    }
    let keyspaces: String = keyspaces.into_iter().map(|line| line + "\n").collect();
    print(&format!(
        "restored into the directory {data_dir}: member {name}, node {node:x} of the new cluster {cluster}; revision {revision}, {keys} keys\n{keyspaces}{}",
        args.node.hold_line()
    ))
}

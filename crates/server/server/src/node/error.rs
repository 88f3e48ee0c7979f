//! Why a node has stopped, or has not started.

use std::io;

use quorate_api_etcd::plugin::TokenFlagError;
use quorate_frontend::ports::PortError;
use quorate_loops::engines::EnginesError;
use quorate_loops::recovery::RecoveryError;
use quorate_members::cluster_identity::Refusal;
use quorate_quoting::shell_word;
use quorate_runtime::DriverError;
use quorate_storage::data_dir::DataDirError;
use quorate_storage::log::LogError;
use thiserror::Error;

use crate::config::Config;
use crate::event_loops::EventLoopError;
use crate::member_dir;
use crate::node_identity::{FindError, JoinError};
use crate::wal_dir::WalDirError;

/// Why a node stopped, or did not start.
#[derive(Debug, Error)]
pub enum ServerError {
    /// A port could not be opened.
    #[error(transparent)]
    Port(#[from] PortError),
    /// Users could not be given tokens.
    #[error(transparent)]
    Token(#[from] TokenFlagError),
    /// The data directory could not be taken.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log can't be used at its place.
    #[error(transparent)]
    WalDir(#[from] WalDirError),
    /// The file that notes the promises of `--lease-reads` cannot be used.
    #[error("cannot read or write {0}: {1}; check its permissions and the free space")]
    LeaseFile(String, io::Error),
    /// The data directory belongs to an etcd.
    #[error(
        "{0} holds the data of an etcd, which is not read as it is; save it with etcdctl snapshot save FILE, make a directory of \
         that with quorate snapshot restore FILE, and start with it"
    )]
    DataOfEtcd(String),
    /// The data directory is neither that of the old cluster nor that of the new one.
    #[error("a recovery of {0} was interrupted; finish it: quorate recover --data-dir {0} --yes")]
    RecoveryUnfinished(String),
    /// `quorate recover --with` has taken the replicas in the data directory.
    #[error(
        "the data in {0} has gone into the recovery of another node; add this node to that cluster with an empty directory"
    )]
    Superseded(String),
    /// The folder `member` was moved here from another data directory.
    #[error(
        "{0}/member comes from another data directory, and unlike etcd's it holds no data; to use a restored backup, move its \
         whole directory here; otherwise remove {0}/member"
    )]
    ForeignMemberDir(String),
    /// The engines could not be opened.
    #[error(transparent)]
    Engines(#[from] EnginesError),
    /// An engine cannot be used, and no other node has the data.
    #[error(
        "the data of {name} is damaged or missing ({why}), and the cluster has no other member to fetch it from; restore a backup into an empty directory (what is left is in {data_dir})"
    )]
    Unservable {
        /// The node.
        name: String,
        /// What is wrong.
        why: String,
        /// Where its data is.
        data_dir: String,
    },
    /// A `redis-server` without a port for peers has the data of a member of a larger cluster.
    #[error(
        "{0} belongs to a cluster with other members; set QUORATE_LISTEN_PEER_URLS to this node's peer URL"
    )]
    NoPeerPort(String),
    /// The cluster could not be joined.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The data directory is of an earlier version, and neither it nor the flags name the founding members.
    #[error(
        "{data_dir} does not say yet who founded its cluster; start this node once with the --initial-cluster and \
         --initial-cluster-token that it was founded with"
    )]
    UnknownFounders {
        /// The data directory.
        data_dir: String,
    },
    /// The node is no member of its cluster.
    #[error(
        "{name} was removed from its cluster for good, and its data in {data_dir} is of no use any more; to join \
         again, remove that directory, run quorate member add {} --peer-urls {peer_url}, and start this node with \
         --initial-cluster-state existing; a data node is added with --data-node",
        shell_word(name)
    )]
    Removed {
        /// The node's name.
        name: String,
        /// Where its data is.
        data_dir: String,
        /// Where the others reached it.
        peer_url: String,
    },
    /// The data directory is not of the cluster that the other members form.
    #[error(
        "{data_dir} holds the data of another cluster that was set up with the same flags: {why}. Give this node its right \
         volume, or move this directory away and start the node with --initial-cluster-state existing, so that it gets a copy \
         from the others. If the others have the wrong disks, stop them instead"
    )]
    ForeignDisk {
        /// Where the node's data is.
        data_dir: String,
        /// What the members have answered.
        why: String,
    },
    /// The data directory is that of a cluster of one node, and the flags are those of a member of another cluster.
    #[error(
        "{data_dir} holds the data of another cluster, which has only this node, but a majority of --initial-cluster ({members}) \
         lists this node as its member. Give this node its right volume, or move this directory away and start the node with \
         --initial-cluster-state existing, so that it gets a copy from the others. If this data is the right one, name only this \
         node in --initial-cluster"
    )]
    LoneVolume {
        /// Where the node's data is.
        data_dir: String,
        /// The members that have answered so.
        members: String,
    },
    /// The log has failed, or has invalid contents.
    #[error(transparent)]
    Driver(#[from] DriverError),
    /// The log is damaged, and no other node has a copy.
    #[error(
        "{damage}. No other node has this data: `quorate salvage --data-dir {}` says what is lost, and can save the rest",
        shell_word(data_dir)
    )]
    OnlyLogDamaged {
        /// What was found.
        damage: LogError,
        /// The data directory.
        data_dir: String,
    },
    /// An event loop beside the first could not start.
    #[error(transparent)]
    EventLoop(#[from] EventLoopError),
    /// The system has refused the thread that sends spans.
    #[error("cannot start the thread that sends traces: {0}")]
    Exporter(io::Error),
    /// The node has learned which behaviours its cluster keeps, and has not started with those.
    #[error(
        "this node has learned which behaviours of an earlier release its cluster keeps, and needs another start to apply them"
    )]
    MustStartAgain,
    /// The node's place in a standby has changed, as the text says. Its configuration and its data depend on that.
    #[error("this node {0}, and needs another start for that")]
    RoleChanged(&'static str),
    /// The node cannot be a member of a standby.
    #[error(transparent)]
    Standby(#[from] crate::standby::StandbyError),
    /// The settings of the node contradict its cluster.
    #[error(transparent)]
    Unfit(quorate_plugin::UnfitSettings),
    /// A client port was lost.
    #[error(transparent)]
    PortLost(quorate_api_etcd::Error),
}

impl ServerError {
    pub(super) fn refused(config: &Config, refusal: Refusal) -> Self {
        let why = match refusal {
            Refusal::OtherIdentity(members) => {
                format!("a majority of the voters does not have its identity ({members})")
            }
            Refusal::Superseded(members) => {
                format!("other voters have worked with a later disk of this member ({members})")
            }
            Refusal::OtherHistory(members) => {
                format!("it remembers starts that the working members never had ({members})")
            }
        };
        ServerError::ForeignDisk { data_dir: config.data_dir.display().to_string(), why }
    }
}

impl From<RecoveryError> for ServerError {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Driver(error) => error.into(),
            RecoveryError::OnlyCopy { damage, data_dir } => {
                ServerError::OnlyLogDamaged { damage, data_dir: data_dir.display().to_string() }
            }
            RecoveryError::Engines(error) => error.into(),
            RecoveryError::DataDir(error) => error.into(),
        }
    }
}

impl From<FindError> for ServerError {
    fn from(error: FindError) -> Self {
        match error {
            // etcd keeps its data in a directory of this name.
            FindError::DataDir(DataDirError::NotADataDir { path, found }) if found == "member" => {
                let shown = path.display().to_string();
                match member_dir::is_only_a_sign(&path) {
                    true => ServerError::ForeignMemberDir(shown),
                    false => ServerError::DataOfEtcd(shown),
                }
            }
            FindError::DataDir(error) => error.into(),
            FindError::Join(error) => error.into(),
        }
    }
}

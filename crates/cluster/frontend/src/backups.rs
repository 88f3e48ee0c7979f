//! How an API gets a backup of the whole cluster from the server.

use bytes::Bytes;
use quorate_node::backup::Backup;
use quorate_runtime::Handle;
use tokio::sync::mpsc::Receiver;

/// Takes cuts. An error says why there is none, and what to do.
pub type Backups = Handle<Scope, Result<Cut, String>>;

/// What a backup is to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The keys, leases and users of the etcd API.
    Etcd,
    /// All keyspaces and settings at one moment. It is [`Scope::Salvage`] if the cluster has no leader.
    All,
    /// The newest replicas that can be reached, each as it is.
    Salvage,
}

/// The data of a backup. The nodes keep it for as long as `appendix` exists.
#[derive(Debug)]
pub struct Cut {
    /// The keys, leases and users of the etcd API.
    pub root: Backup,
    /// About how long the appendix is; none if the backup has none.
    pub appendix_bytes: Option<u64>,
    /// All other data, as the bytes that follow etcd's in the file. An `Ok(None)` ends it.
    pub appendix: Receiver<Result<Option<Bytes>, String>>,
}

//! How an API gets a backup of the whole cluster from the server.

use bytes::Bytes;
use quorate_node::backup::Backup;
use quorate_runtime::Handle;
use tokio::sync::mpsc::Receiver;

/// Takes cuts. An error says why there is none, and what to do.
pub type Backups = Handle<Order, Result<Cut, String>>;

/// A client's request for a backup. A text that the client has not given is empty.
pub struct Order {
    /// What the backup is to hold.
    pub scope: Scope,
    /// The Redis user that vouches for the client; `default` if empty.
    pub redis_user: String,
    /// That user's password.
    pub redis_password: String,
    /// Shows that the client can read the node's data directory.
    pub node_key: String,
}

impl Order {
    /// A request with no other proof than the client's login to the etcd API.
    pub fn anonymous(scope: Scope) -> Self {
        Order {
            scope,
            redis_user: String::new(),
            redis_password: String::new(),
            node_key: String::new(),
        }
    }
}

impl std::fmt::Debug for Order {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Order").field("scope", &self.scope).finish_non_exhaustive()
    }
}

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

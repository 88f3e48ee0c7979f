//! How an API gets a backup of the whole cluster from the server.

use bytes::Bytes;
pub use quorate_backup::BackupScope;
use quorate_root::backup::Backup;
use quorate_runtime::Handle;
use tokio::sync::mpsc::Receiver;

use crate::access::RedisLogin;
use crate::origin::ClientOrigin;

/// Takes cuts. An error says why there is none, and what to do.
pub type Backups = Handle<Order, Result<Cut, String>>;

/// A client's request for a backup.
#[derive(Debug)]
pub struct Order {
    /// What the backup is to hold.
    pub scope: BackupScope,
    /// The names of the keyspaces and topics to leave out.
    pub excluded: Vec<String>,
    /// Needed if a Redis password guards the data.
    pub redis_login: RedisLogin,
    /// The client, for the log of denials.
    pub origin: ClientOrigin,
}

impl Order {
    /// A request with no other proof than the client's login to the etcd API.
    pub fn anonymous(scope: BackupScope) -> Self {
        Order {
            scope,
            excluded: Vec::new(),
            redis_login: RedisLogin::default(),
            origin: ClientOrigin::default(),
        }
    }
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

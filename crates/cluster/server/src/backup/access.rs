//! Who may have a backup, beyond what the etcd API has checked by this node's copy of the users.
//!
//! - A Redis password guards the Redis data in it, also while etcd's authentication is off.
//! - Without a majority, the node cannot tell whether a password was revoked. It then asks for a key that it puts into its data
//!   directory. A client that can read that directory has the data anyway.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_api_redis::acl::Acl;
use quorate_frontend::backups::{Order, Scope};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::scram;
use quorate_kv::store::AuthTable;
use quorate_tls::LogThrottle;

use super::{finds_leader, text};

/// The name of the key's file.
const KEY_FILE: &str = "backup-key";
const NO_MAJORITY: &str = "this node has no majority, so it cannot tell whether the password was revoked; ask another node";
const NOT_STORED: &str =
    "the Redis users of this node's configuration are not stored yet; try again";
const NEEDS_PASSWORD: &str = "a Redis password guards the data; give --redis-password, and with --redis-user a user that may run \
    SYNC and ACL LIST, and read all keys";

/// See the module.
pub(crate) struct Guard {
    acl: Arc<Acl>,
    key_path: PathBuf,
    /// The hash of the key, from the first refusal on. A key holds for one run of the node.
    key_hash: Mutex<Option<[u8; 32]>>,
    log_throttle: LogThrottle,
}

impl Guard {
    pub(crate) fn new(acl: Arc<Acl>, data_dir: &std::path::Path) -> Self {
        Guard {
            acl,
            key_path: data_dir.join(KEY_FILE),
            key_hash: Mutex::new(None),
            log_throttle: LogThrottle::default(),
        }
    }

    /// Refuses a client by the newest users. To be called before the data is chosen, and again after.
    pub(super) async fn admit(&self, node: &NodeClient, order: &Order) -> Result<(), String> {
        if *self.key_hash.lock().unwrap_or_else(PoisonError::into_inner)
            == Some(hash(&order.node_key))
        {
            return Ok(());
        }
        let has_redis = order.scope != Scope::Etcd;
        let is_pending = has_redis && !self.acl.is_ready();
        let needs_password = |table: &AuthTable| has_redis && Acl::guards_backups(table);
        let own = node.history(None).await.map_err(text)?.auth;
        if !(own.is_enabled() || needs_password(&own) || is_pending) {
            return Ok(());
        }
        let has_leader = node.status().await.map_err(text)?.leader.is_some();
        let is_current = match order.scope {
            Scope::All => finds_leader(node).await,
            Scope::Etcd | Scope::Salvage => has_leader && node.members(true).await.is_ok(),
        };
        if !is_current {
            return Err(match self.write_key() {
                Ok(()) => format!(
                    "{NO_MAJORITY}, or give `quorate snapshot save` the file `--node-key DATA_DIR/{KEY_FILE}`"
                ),
                Err(error) => format!(
                    "{NO_MAJORITY}, or use `quorate recover` (cannot write {KEY_FILE}: {error})"
                ),
            });
        }
        if has_redis && !self.acl.is_ready() {
            return Err(NOT_STORED.into());
        }
        let table = node.history(None).await.map_err(text)?.auth;
        if needs_password(&table)
            && !self.acl.admits_backup(&table, &order.redis_user, order.redis_password.as_bytes())
        {
            let user: String = order.redis_user.chars().take(128).collect();
            if self.log_throttle.is_news(&user) {
                tracing::warn!(?user, "a backup without the Redis password was refused");
            }
            return Err(NEEDS_PASSWORD.into());
        }
        Ok(())
    }

    fn write_key(&self) -> io::Result<()> {
        let mut key_hash = self.key_hash.lock().unwrap_or_else(PoisonError::into_inner);
        if key_hash.is_some() && self.key_path.exists() {
            return Ok(());
        }
        let random = scram::random().ok_or_else(|| io::Error::other("no random bytes"))?;
        let key: String = random
            .iter()
            .flat_map(|byte| [byte >> 4, byte & 15])
            .map(|it| char::from(b'a' + it))
            .collect();
        let mut options = std::fs::OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        writeln!(options.write(true).create(true).truncate(true).open(&self.key_path)?, "{key}")?;
        *key_hash = Some(hash(&key));
        Ok(())
    }
}

/// Keys are compared by their hashes, so the time taken tells nothing about the key.
fn hash(key: &str) -> [u8; 32] {
    quorate_api_redis::acl::sha256(key.trim().as_bytes())
}

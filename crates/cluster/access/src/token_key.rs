//! Draws new keys for tokens: the first one of a restored cluster, and those that an operator asks for.
//!
//! All nodes of a restore must write the same store without talking, so its key is *provisional*: a reader of the backup can
//! compute it. It is useless in any other cluster. From level 21 on, no token counts until a random key has replaced it.
//! Below that level no entry can replace a key without opening the cluster, so the provisional key has to serve.
//!
//! A standby's store has the key from the archive, and cannot change it. So its tokens depend on a secret in its own log too.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_duties::standby::{GetOwnRecords, OwnRecord, ProposeOwn};
use quorate_duties::{BoxFuture, LocalNode};
use quorate_kv::auth::acl::{AccessChange, AccessCommand};
use quorate_kv::auth::rotation::{KeyRotation, LEVEL};
use quorate_kv::auth::{AuthCommand, Principal, ROOT, TokenKey};
use quorate_kv::request::Command;
use quorate_root::error::Error;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom, SystemRandom};

const KEY_BYTES: usize = 32;
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// How long a login waits for the first key, and how often it checks.
const DRAWN_WITHIN: Duration = Duration::from_secs(4);
const DRAWN_CHECK_EVERY: Duration = Duration::from_millis(10);

/// Fills a new key with random bytes. The server uses [`system_key`].
pub type DrawKey = fn(&LocalNode, &mut [u8]) -> Result<(), Error>;

/// What a node knows of the provisional key of its restore.
#[derive(Debug, Default)]
pub struct RestoredKey {
    is_provisional: AtomicBool,
    /// Whether a login has waited in vain for the feature level.
    is_level_late: AtomicBool,
    replaced: OnceLock<TokenKey>,
}

impl RestoredKey {
    /// Whether the node was restored, and has not yet seen its cluster draw a key.
    pub fn is_provisional(&self) -> bool {
        self.is_provisional.load(Ordering::Acquire)
    }

    /// Whether this is the provisional key, and its tokens no longer count.
    pub fn has_replaced(&self, key: &TokenKey) -> bool {
        self.replaced.get() == Some(key)
    }
}

/// Has the cluster of a restored node draw its first key, unless it has one.
pub fn replace_restored_key(node: &LocalNode, draw: DrawKey) {
    node.state::<RestoredKey>().is_provisional.store(true, Ordering::Release);
    let root = node.on_behalf_of(Principal::new(ROOT.into(), None));
    node.spawn("first key for tokens", draw_first_key(root, draw));
}

/// Has a standby draw its secret, unless it has one.
pub fn draw_standby_secret(node: &LocalNode) {
    let node = node.clone();
    node.clone().spawn("secret for tokens", async move {
        while let Ok(records) = node.call(GetOwnRecords).await
            && records.secret.is_none()
        {
            let mut secret = vec![0; KEY_BYTES];
            if node.members(true).await.is_ok() && system_key(&node, &mut secret).is_ok() {
                let record = OwnRecord { secret: Some(secret.into()), ..OwnRecord::default() };
                node.call(ProposeOwn(record)).await.ok();
            }
            node.next_round(CHECK_EVERY).await;
        }
    });
}

/// The key that signs a standby's tokens, for the key in its store.
pub fn standby_key<'a>(
    node: &'a LocalNode,
    stored: &'a TokenKey,
) -> BoxFuture<'a, Result<TokenKey, Error>> {
    Box::pin(async move {
        let secret = node.call(GetOwnRecords).await?.secret.ok_or(Error::NoLeader)?;
        let key = digest(&SHA256, &[&secret.0[..], &stored.0].concat());
        Ok(TokenKey(key.as_ref().to_vec().into()))
    })
}

/// Waits until the node's store has a key that may be used.
pub fn await_usable_key(node: &LocalNode) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let (state, deadline) = (node.state::<RestoredKey>(), node.uptime() + DRAWN_WITHIN);
        while state.is_provisional() {
            let (users, status) = (node.history(None).await?.auth, node.status().await?);
            let is_level_far = status.holds_level
                || status.leader.is_none()
                || state.is_level_late.load(Ordering::Relaxed);
            if !users.is_enabled()
                || users.has_rotated_key()
                || (status.level < LEVEL && is_level_far)
            {
                break;
            }
            match node.uptime() < deadline {
                true => node.sleep(DRAWN_CHECK_EVERY).await,
                false if status.level < LEVEL => state.is_level_late.store(true, Ordering::Relaxed),
                false => return Err(Error::NoLeader),
            }
        }
        Ok(())
    })
}

/// Replaces the key, and ends all logins. The node's user needs the role root.
pub fn rotate_key(node: &LocalNode) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(propose_key(node, system_key, false))
}

/// Fills a key with the system's random numbers.
///
/// # Errors
/// If the system has none.
pub fn system_key(_: &LocalNode, key: &mut [u8]) -> Result<(), Error> {
    let drawn = SystemRandom::new().fill(key);
    drawn.map_err(|_| Error::Refused("a new key on a system without random numbers"))
}

/// Each restored node proposes a key, because the leader may have joined later. The store takes only the first.
async fn draw_first_key(node: LocalNode, draw: DrawKey) {
    let (state, mut provisional) = (node.state::<RestoredKey>(), None);
    while let Ok(status) = node.status().await {
        if let Ok(history) = node.history(None).await {
            if history.auth.has_rotated_key() {
                if let Some(key) = provisional {
                    state.replaced.get_or_init(|| key);
                    tracing::info!("the restored cluster has drawn its own key for tokens");
                }
                return state.is_provisional.store(false, Ordering::Release);
            }
            provisional = history.auth.token_key().cloned();
            let is_due = status.level >= LEVEL && status.leader.is_some();
            if is_due && propose_key(&node, draw, true).await.is_ok() {
                continue;
            }
        }
        node.next_round(CHECK_EVERY).await;
    }
}

async fn propose_key(node: &LocalNode, draw: DrawKey, is_first: bool) -> Result<(), Error> {
    let mut key = vec![0; KEY_BYTES];
    draw(node, &mut key)?;
    let change = AccessChange::RotateKey(KeyRotation { key: key.into(), is_first });
    let command = AccessCommand { host: String::new(), change: Some(change) };
    node.command(Command::Auth(AuthCommand::Access(Box::new(command)))).await.map(drop)
}

//! The OpenID provider: its current keys, and the tokens that they have verified.
//!
//! One task reads the keys. A token that no key verifies waits for the next read, because the provider may have a new key.
//! All such tokens share that read, and reads have a pause between them. So clients cannot flood the provider through a node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{SortedMap, UnixMillis, lock};
use quorate_frontend::clock;
use quorate_root::error::Error;
use quorate_tls::LogThrottle;
use ring::digest::{SHA256, digest};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::flags::ProviderConfig;
use super::jwt::{Jwt, PublicKey, TOKEN_BYTES_MAX};
use super::{Identity, fetch, has_passed};

const READ_WITHIN: Duration = Duration::from_secs(5);
const READ_PAUSE: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_secs(10);
const VERIFIED_MAX: usize = 4096;

pub(super) struct OpenIdProvider {
    config: ProviderConfig,
    last_read: watch::Sender<KeyRead>,
    reads_begun: AtomicU64,
    reads_failed: AtomicU64,
    read_wanted: Notify,
    log_throttle: LogThrottle,
}

#[derive(Clone, Default)]
struct KeyRead {
    number: u64,
    has_failed: bool,
    /// After a failure, the earlier keys stay in use.
    keys: Arc<KeySet>,
}

#[derive(Default)]
struct KeySet {
    keys: Vec<PublicKey>,
    /// The tokens by their SHA-256. They are dropped with the keys, so the tokens of a withdrawn key stop working.
    verified: Mutex<SortedMap<Vec<u8>, Identity>>,
}

#[derive(PartialEq)]
enum TokenFault {
    NoToken,
    Claims(&'static str),
    Signature,
}

impl OpenIdProvider {
    pub(super) fn new(config: ProviderConfig) -> Self {
        OpenIdProvider {
            config,
            last_read: watch::Sender::default(),
            reads_begun: AtomicU64::new(0),
            reads_failed: AtomicU64::new(0),
            read_wanted: Notify::new(),
            log_throttle: LogThrottle::default(),
        }
    }

    pub(super) fn key_failures(&self) -> u64 {
        self.reads_failed.load(Ordering::Relaxed)
    }

    pub(super) fn expiry_of(&self, text: &str) -> Option<UnixMillis> {
        Jwt::parse(text).filter(|it| it.is_from(&self.config.issuer))?.expiry()
    }

    pub(super) fn claimed_by(&self, text: &str) -> Option<Identity> {
        Jwt::parse(text)?.check_claims(&self.config, clock::now()).ok()
    }

    pub(super) async fn verify(&self, text: &str) -> Result<Option<Identity>, Error> {
        if text.len() > TOKEN_BYTES_MAX {
            return Ok(self.refuse("it is longer than 16 KiB"));
        }
        let hash = digest(&SHA256, text.as_bytes());
        let mut keys = self.last_read.borrow().keys.clone();
        let known = lock(&keys.verified).get(hash.as_ref()).cloned();
        if let Some(identity) = known.filter(|it| !it.expiry().is_some_and(has_passed)) {
            return Ok(Some(identity));
        }
        // The token is parsed again after the wait, because parsed JSON can take far more memory than its text.
        let mut outcome = self.check(text, &keys);
        if outcome == Err(TokenFault::Signature) {
            keys = self.next_keys().await?;
            outcome = self.check(text, &keys);
        }
        Ok(match outcome {
            Ok(identity) => {
                let mut verified = lock(&keys.verified);
                if verified.len() >= VERIFIED_MAX {
                    verified.clear();
                }
                verified.insert(hash.as_ref().to_vec(), identity.clone());
                Some(identity)
            }
            Err(TokenFault::NoToken) => None,
            Err(TokenFault::Claims(why)) => self.refuse(why),
            Err(TokenFault::Signature) => {
                self.refuse("no key of the provider verifies its signature")
            }
        })
    }

    pub(super) async fn keep_keys_fresh(self: Arc<Self>) {
        loop {
            let number = self.reads_begun.fetch_add(1, Ordering::SeqCst) + 1;
            let outcome = timeout(READ_WITHIN, fetch::keys(&self.config))
                .await
                .unwrap_or_else(|late| Err(late.into()));
            let (has_failed, mut period) = (outcome.is_err(), self.config.refresh_every);
            let keys = match outcome {
                Ok(keys) => Arc::new(KeySet { keys, verified: Mutex::default() }),
                Err(error) => {
                    self.reads_failed.fetch_add(1, Ordering::Relaxed);
                    if self.log_throttle.is_news("keys") {
                        tracing::warn!(%error, "cannot read the keys of the OpenID provider; the known keys stay in use");
                    }
                    period = period.min(RETRY_EVERY);
                    self.last_read.borrow().keys.clone()
                }
            };
            self.last_read.send_replace(KeyRead { number, has_failed, keys });
            sleep(READ_PAUSE).await;
            // The next read is due in both cases.
            let _ = timeout(period.saturating_sub(READ_PAUSE), self.read_wanted.notified()).await;
        }
    }

    fn check(&self, text: &str, keys: &KeySet) -> Result<Identity, TokenFault> {
        let token = Jwt::parse(text).ok_or(TokenFault::NoToken)?;
        let identity =
            token.check_claims(&self.config, clock::now()).map_err(TokenFault::Claims)?;
        if keys.keys.iter().any(|key| token.is_signed_by(key)) {
            Ok(identity)
        } else {
            Err(TokenFault::Signature)
        }
    }

    /// The keys of a read that begins after this call.
    async fn next_keys(&self) -> Result<Arc<KeySet>, Error> {
        let (begun, mut reads) =
            (self.reads_begun.load(Ordering::SeqCst), self.last_read.subscribe());
        self.read_wanted.notify_one();
        let read =
            reads.wait_for(|it| it.number > begun).await.map_err(|_| Error::Stopped)?.clone();
        // Clients take a refusal for final, and try again after this error.
        if read.has_failed { Err(Error::TooManyRequests) } else { Ok(read.keys) }
    }

    pub(super) fn refuse(&self, why: &str) -> Option<Identity> {
        if self.log_throttle.is_news(why) {
            tracing::warn!(why, "refused an OpenID token");
        }
        None
    }
}

//! Passwords: hashed by bcrypt and for SCRAM, on threads of their own, a few at a time.
//!
//! Hashing takes long on purpose, so that stolen hashes are of little use for guessing passwords. Neither the event loop nor
//! other calls wait for it.
//!
//! The runtime's threads for blocking work are not used, because they have a low priority. On a busy machine a login would
//! take seconds there, and etcdctl gives up after two.
//!
//! A password that was found right is remembered until a wrong one is shown for its user. Otherwise a client could guess at the
//! speed of the network, because a right guess would be answered without bcrypt. Checks that need a hash wait in
//! three queues: of the client's address and the user, of the user, and of the node. A flood of wrong passwords thus takes
//! one place in the queues of others.

mod memory;
mod overlap;
mod queues;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_kv::auth::PasswordHash;
use ring::digest;
use tokio::sync::{Semaphore, oneshot};

use crate::scram::{self, ITERATIONS_MIN, Mechanism, ScramKeys, Verifier};
use memory::HashingMemory;
use queues::Queues;

/// bcrypt's cost unless the node is told otherwise: as in etcd.
pub const BCRYPT_COST: u32 = 10;
/// How many bytes of a password bcrypt looks at.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// Precedes the hash of a longer password, which is made of the password's SHA-256.
const LONG: &str = "$sha256";
/// How many passwords are hashed at one time.
const UNDER_WAY_MAX: usize = 2;

/// Why a password was not hashed or checked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// bcrypt failed, or the system gave no thread for it.
    #[error("cannot hash: {0}")]
    Hash(String),
    /// The process is ending.
    #[error("the node has stopped")]
    Stopped,
}

/// Hashes and checks passwords.
#[derive(Debug)]
pub struct Passwords {
    cost: u32,
    turns: Arc<Semaphore>,
    memory: HashingMemory,
    by_source: Queues<(String, String)>,
    by_hash: Queues<String>,
    /// How long the last check with bcrypt took; 0 before the first.
    last_check_us: AtomicU64,
    has_cheap_refusals: bool,
}

impl Passwords {
    /// Hashes with this cost. Each step doubles the work.
    pub fn new(cost: u32) -> Self {
        Passwords {
            cost,
            turns: Arc::new(Semaphore::new(UNDER_WAY_MAX)),
            memory: HashingMemory::new(),
            by_source: Queues::default(),
            by_hash: Queues::default(),
            last_check_us: AtomicU64::new(0),
            has_cheap_refusals: false,
        }
    }

    /// The same, but a wrong password leaves the right one remembered. Guesses then neither delay a login nor cost a hash.
    pub fn with_cheap_refusals(self) -> Self {
        Passwords { has_cheap_refusals: true, ..self }
    }

    /// The hash of a password, as the store keeps it.
    ///
    /// # Errors
    /// See [`PasswordError`].
    pub async fn hash(&self, password: String) -> Result<PasswordHash, PasswordError> {
        let (cost, prefix) =
            (self.cost, if password.len() > PASSWORD_BYTES_MAX { LONG } else { "" });
        let input = input(&password, prefix);
        let hashed = self.on_thread(move || bcrypt::hash(input, cost)).await?;
        let hash = hashed.map_err(|error| PasswordError::Hash(error.to_string()))?;
        Ok(PasswordHash(format!("{prefix}{hash}")))
    }

    /// The SCRAM verifiers of a password, one for each mechanism. Clients repeat the iterations for each connection.
    ///
    /// # Errors
    /// See [`PasswordError`].
    pub async fn verifiers(&self, password: String) -> Result<Vec<Verifier>, PasswordError> {
        let verifier = move |mechanism| {
            let salt = scram::random().ok_or(PasswordError::Hash("no random bytes".into()))?;
            let keys = ScramKeys::of_password(mechanism, &password, &salt, ITERATIONS_MIN);
            Ok(keys.verifier(&salt, ITERATIONS_MIN))
        };
        self.on_thread(move || Mechanism::ALL.into_iter().map(verifier).collect()).await?
    }

    /// Whether a password is the one that the hash was made of. Without a hash, the answer is no, and takes as long: otherwise
    /// a client could measure which users have a password. `source` is the client's host, or empty.
    ///
    /// # Errors
    /// See [`PasswordError`].
    pub async fn check(
        &self,
        password: String,
        hash: Option<PasswordHash>,
        source: &str,
    ) -> Result<bool, PasswordError> {
        let hash = hash.map(|PasswordHash(hash)| hash).unwrap_or_default();
        let input = input(&password, &hash);
        let began = tokio::time::Instant::now();
        let mut known = self.recall(&hash, &input);
        if known.is_none() {
            let _of_source = self.by_source.enter((source.to_owned(), hash.clone())).await;
            let _of_hash = self.by_hash.enter(hash.clone()).await;
            known = self.recall(&hash, &input);
            if known.is_none() {
                return self.verify(&input, &hash).await;
            }
        }
        let is_right = known == Some(true);
        if !is_right {
            let usual = Duration::from_micros(self.last_check_us.load(Ordering::Relaxed));
            tokio::time::sleep_until(began + usual).await;
        }
        Ok(is_right)
    }

    /// Whether an earlier check has found this password right for this hash.
    pub fn remembers(&self, password: &str, PasswordHash(hash): &PasswordHash) -> bool {
        self.memory.recall(hash, &input(password, hash)) == Some(true)
    }

    /// Whether a password is right; none if bcrypt must decide.
    fn recall(&self, hash: &str, input: &[u8]) -> Option<bool> {
        let known = match hash.is_empty() {
            true => (self.last_check_us.load(Ordering::Relaxed) > 0).then_some(false),
            false => self.memory.recall(hash, input),
        };
        if known == Some(false) && !self.has_cheap_refusals {
            self.memory.forget(hash);
            return None;
        }
        known
    }

    async fn verify(&self, input: &[u8], hash: &str) -> Result<bool, PasswordError> {
        let (cost, copy) = (self.cost, input.to_vec());
        let of_bcrypt = hash.strip_prefix(LONG).unwrap_or(hash).to_owned();
        let timed = move || {
            let began = Instant::now();
            let is_right = if of_bcrypt.is_empty() {
                let _ = std::hint::black_box(bcrypt::hash(copy, cost));
                false
            } else {
                // No password matches a hash that can't be read.
                bcrypt::verify(copy, &of_bcrypt).unwrap_or(false)
            };
            (is_right, began.elapsed())
        };
        let (is_right, took) = self.on_thread(timed).await?;
        self.last_check_us.store(took.as_micros() as u64, Ordering::Relaxed);
        if is_right {
            self.memory.keep(hash, input);
        }
        Ok(is_right)
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PasswordError> {
        let turn = self.turns.clone().acquire_owned().await.map_err(|_| PasswordError::Stopped)?;
        let (answer, answered) = oneshot::channel();
        // The thread holds the turn, because it goes on when the client hangs up.
        let work = move || {
            let _turn = turn;
            let _ = answer.send(work());
        };
        let thread = std::thread::Builder::new().name("password".into());
        thread.spawn(work).map_err(|error| PasswordError::Hash(error.to_string()))?;
        answered.await.map_err(|_| PasswordError::Stopped)
    }
}

/// What bcrypt reads of a password, for a hash of this kind.
fn input(password: &str, hash: &str) -> Vec<u8> {
    if !hash.starts_with(LONG) {
        return password.bytes().take(PASSWORD_BYTES_MAX).collect();
    }
    let digest = digest::digest(&digest::SHA256, password.as_bytes());
    digest.as_ref().iter().flat_map(|byte| format!("{byte:02x}").into_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The least that bcrypt knows.
    const CHEAP: u32 = 4;

    #[tokio::test]
    async fn a_password_is_that_of_its_own_hash_alone() {
        let passwords = Passwords::new(CHEAP);
        let hash = passwords.hash("right".into()).await.unwrap();
        assert!(passwords.check("right".into(), Some(hash.clone()), "").await.unwrap());
        assert!(!passwords.check("wrong".into(), Some(hash.clone()), "").await.unwrap());
        assert!(!passwords.check("right".into(), None, "").await.unwrap());
        let again = passwords.hash("right".into()).await.unwrap();
        assert_ne!(hash, again, "two users with one password have one hash");
    }

    #[tokio::test]
    async fn no_password_opens_a_user_without_one_even_if_bcrypt_fails() {
        let failing = Passwords::new(CHEAP - 1);
        assert!(matches!(failing.hash("any".into()).await, Err(PasswordError::Hash(_))));
        assert_eq!(failing.check("any".into(), None, "").await, Ok(false));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn hashing_has_the_priority_of_the_event_loop() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.on_thread_start(|| _ = rustix::process::nice(10));
        let passwords = Passwords::new(CHEAP);
        let found = runtime.build().unwrap().block_on(passwords.on_thread(niceness));
        assert_eq!(found, Ok(niceness()));
    }

    #[tokio::test]
    async fn a_client_that_hangs_up_holds_its_turn_until_the_hash_is_done() {
        let passwords = Passwords::new(CHEAP);
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let call = passwords.on_thread(move || finished.recv());
        assert!(tokio::time::timeout(std::time::Duration::ZERO, call).await.is_err());
        assert_eq!(passwords.turns.available_permits(), UNDER_WAY_MAX - 1);
        drop(finish);
        assert!(passwords.turns.acquire_many(UNDER_WAY_MAX as u32).await.is_ok());
    }

    #[tokio::test]
    async fn every_byte_of_a_long_password_counts() {
        for length in [PASSWORD_BYTES_MAX, PASSWORD_BYTES_MAX + 1, 1000] {
            let passwords = Passwords::new(CHEAP);
            let right = "x".repeat(length);
            let hash = passwords.hash(right.clone()).await.unwrap();
            let wrong = format!("{}y", &right[1..]);
            for password in [&wrong, &right, &wrong] {
                let checked = passwords.check(password.clone(), Some(hash.clone()), "").await;
                assert_eq!(checked, Ok(*password == right), "{length}");
            }
        }
    }

    #[tokio::test]
    async fn after_a_wrong_guess_the_next_one_waits_for_bcrypt() {
        let passwords = Passwords::new(CHEAP);
        let hash = passwords.hash("right".into()).await.unwrap();
        let check = |password: &str| passwords.check(password.into(), Some(hash.clone()), "");
        assert_eq!(check("right").await, Ok(true));
        passwords.turns.close();
        assert_eq!(check("right").await, Ok(true));
        assert_eq!(check("wrong").await, Err(PasswordError::Stopped));
        assert_eq!(check("right").await, Err(PasswordError::Stopped));
    }

    #[tokio::test]
    async fn after_one_login_no_cheap_refusal_of_that_user_or_of_a_stranger_needs_bcrypt() {
        let passwords = Passwords::new(CHEAP).with_cheap_refusals();
        let hash = passwords.hash("right".into()).await.unwrap();
        let changed = passwords.hash("other".into()).await.unwrap();
        assert!(!passwords.remembers("right", &hash));
        assert_eq!(passwords.check("right".into(), Some(hash.clone()), "").await, Ok(true));
        passwords.turns.close();
        assert_eq!(passwords.check("right".into(), Some(hash.clone()), "").await, Ok(true));
        assert_eq!(passwords.check("wrong".into(), Some(hash), "").await, Ok(false));
        assert_eq!(passwords.check("right".into(), None, "").await, Ok(false));
        assert!(!passwords.remembers("right", &changed));
    }
}

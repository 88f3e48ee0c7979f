//! Passwords: hashed by bcrypt and for SCRAM, on threads of their own, a few at a time.
//!
//! Hashing takes long on purpose, so that stolen hashes are of little use for guessing passwords. Neither the event loop nor
//! other calls wait for it.
//!
//! The runtime's threads for blocking work are not used, because they have a low priority. On a busy machine a login would
//! take seconds there, and etcdctl gives up after two.

use std::sync::Arc;

use quorate_kv::auth::PasswordHash;
use tokio::sync::{Semaphore, oneshot};

use crate::scram::{self, ITERATIONS_MIN, Keys, Mechanism, Verifier};

/// bcrypt's cost unless the node is told otherwise: as in etcd.
pub const BCRYPT_COST: u32 = 10;
/// How many bytes of a password bcrypt looks at.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// How many passwords are hashed at one time.
const UNDER_WAY_MAX: usize = 2;

/// Why a password was not hashed or checked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// It is longer than [`PASSWORD_BYTES_MAX`]. bcrypt would ignore the rest.
    #[error("a password has at most {PASSWORD_BYTES_MAX} bytes")]
    TooLong,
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
}

impl Passwords {
    /// Hashes with this cost. Each step doubles the work.
    pub fn new(cost: u32) -> Self {
        Passwords { cost, turns: Arc::new(Semaphore::new(UNDER_WAY_MAX)) }
    }

    /// The hash of a password, as the store keeps it.
    ///
    /// # Errors
    /// See [`PasswordError`].
    pub async fn hash(&self, password: String) -> Result<PasswordHash, PasswordError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(PasswordError::TooLong);
        }
        let cost = self.cost;
        let hashed = self.on_thread(move || bcrypt::hash(password, cost)).await?;
        hashed.map(PasswordHash).map_err(|error| PasswordError::Hash(error.to_string()))
    }

    /// The SCRAM verifiers of a password, one for each mechanism. Clients repeat the iterations for each connection.
    ///
    /// # Errors
    /// See [`PasswordError`].
    pub async fn verifiers(&self, password: String) -> Result<Vec<Verifier>, PasswordError> {
        let verifier = move |mechanism| {
            let salt = scram::random().ok_or(PasswordError::Hash("no random bytes".into()))?;
            let keys = Keys::of_password(mechanism, &password, &salt, ITERATIONS_MIN);
            Ok(keys.verifier(&salt, ITERATIONS_MIN))
        };
        self.on_thread(move || Mechanism::ALL.into_iter().map(verifier).collect()).await?
    }

    /// Whether a password is the one that the hash was made of. Without a hash, the answer is no, and takes as long: otherwise
    /// a client could measure which users have a password.
    ///
    /// # Errors
    /// See [`PasswordError`]. A password that is too long is no error here.
    pub async fn check(
        &self,
        password: String,
        hash: Option<PasswordHash>,
    ) -> Result<bool, PasswordError> {
        let cost = self.cost;
        self.on_thread(move || match hash.filter(|PasswordHash(hash)| !hash.is_empty()) {
            // No password matches a hash that can't be read.
            Some(PasswordHash(hash)) => bcrypt::verify(password, &hash).unwrap_or(false),
            None => {
                let _ = std::hint::black_box(bcrypt::hash(password, cost));
                false
            }
        })
        .await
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The least that bcrypt knows.
    const CHEAP: u32 = 4;

    #[tokio::test]
    async fn a_password_is_that_of_its_own_hash_alone() {
        let passwords = Passwords::new(CHEAP);
        let hash = passwords.hash("right".into()).await.unwrap();
        assert!(passwords.check("right".into(), Some(hash.clone())).await.unwrap());
        assert!(!passwords.check("wrong".into(), Some(hash.clone())).await.unwrap());
        assert!(!passwords.check("right".into(), None).await.unwrap());
        let again = passwords.hash("right".into()).await.unwrap();
        assert_ne!(hash, again, "two users with one password have one hash");
    }

    #[tokio::test]
    async fn no_password_opens_a_user_without_one_even_if_bcrypt_fails() {
        let failing = Passwords::new(CHEAP - 1);
        assert!(matches!(failing.hash("any".into()).await, Err(PasswordError::Hash(_))));
        assert_eq!(failing.check("any".into(), None).await, Ok(false));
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
    async fn a_password_of_which_a_part_would_not_count_is_refused() {
        let passwords = Passwords::new(CHEAP);
        let longest = "x".repeat(PASSWORD_BYTES_MAX);
        let hash = passwords.hash(longest.clone()).await.unwrap();
        assert!(passwords.check(longest.clone(), Some(hash.clone())).await.unwrap());
        assert!(!passwords.check(longest[1..].into(), Some(hash)).await.unwrap());
        let refused = passwords.hash(longest + "x").await;
        assert!(matches!(refused, Err(PasswordError::TooLong)), "{refused:?}");
    }
}

//! The passwords that were found right, as HMACs under a key that only this process has.
//!
//! An entry belongs to a stored hash, not to a user. A new password has a new hash, so no entry needs to be revoked.

use std::collections::HashMap;
use std::sync::Mutex;

use quorate_core::lock;
use ring::hmac;
use ring::rand::SystemRandom;

/// The most entries. Each has about 200 bytes.
const ENTRIES_MAX: usize = 16_384;

pub(super) struct HashingMemory {
    /// None if the system gives no random numbers. Nothing is remembered then.
    key: Option<hmac::Key>,
    by_hash: Mutex<HashMap<String, hmac::Tag>>,
}

impl HashingMemory {
    pub(super) fn new() -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok();
        HashingMemory { key, by_hash: Mutex::default() }
    }

    /// Whether this is the password of a hash; none if that password is not remembered.
    pub(super) fn recall(&self, hash: &str, password: &[u8]) -> Option<bool> {
        let tag = *lock(&self.by_hash).get(hash)?;
        Some(hmac::verify(self.key.as_ref()?, &salted(hash, password), tag.as_ref()).is_ok())
    }

    pub(super) fn forget(&self, hash: &str) {
        lock(&self.by_hash).remove(hash);
    }

    pub(super) fn keep(&self, hash: &str, password: &[u8]) {
        let Some(key) = &self.key else { return };
        let tag = hmac::sign(key, &salted(hash, password));
        let mut by_hash = lock(&self.by_hash);
        if by_hash.len() >= ENTRIES_MAX
            && let Some(any) = by_hash.keys().next().cloned()
        {
            by_hash.remove(&any);
        }
        by_hash.insert(hash.to_owned(), tag);
    }
}

impl std::fmt::Debug for HashingMemory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HashingMemory").finish_non_exhaustive()
    }
}

fn salted(hash: &str, password: &[u8]) -> Vec<u8> {
    [hash.as_bytes(), password].concat()
}

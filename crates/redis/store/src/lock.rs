//! Commands on locks and leases, and writes that depend on the value of a string.
//!
//! A *token* is a number that is greater than all tokens that were given for its key before.

use bytes::Bytes;

use crate::command::Expiry;
use crate::extended::Family;

/// The longest name of a lock's owner, in bytes.
pub const OWNER_BYTES_MAX: usize = 1024;
/// The length of the digest of a string.
pub const DIGEST_BYTES: usize = 16;

/// A command on locks and leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lock {
    /// Takes a lock and answers its token, or `Missing` if another owner holds it. An owner that holds it already gets the same
    /// token again, and the lock is extended.
    Acquire {
        /// The key of the lock.
        key: Bytes,
        /// A name that no other client uses.
        owner: Bytes,
        /// For how many milliseconds it is held at least.
        ms: u32,
    },
    /// Holds a lock for longer. Answers 1, or 0 if the lock is not held with this token. It never shortens the time, so that a
    /// command that arrives late does no harm.
    Extend {
        /// The key of the lock.
        key: Bytes,
        /// What `Acquire` has answered.
        token: u64,
        /// For how many milliseconds from now it is held at least.
        ms: u32,
    },
    /// Frees a lock. Answers 1, or 0 if the lock is not held with this token.
    Release {
        /// The key of the lock.
        key: Bytes,
        /// What `Acquire` has answered.
        token: u64,
    },
    /// Answers a list of a lock's owner, its token and the milliseconds that are left; or `Missing` if it is free.
    Holder {
        /// The key of the lock.
        key: Bytes,
    },
    /// Sets a string. Answers 1, or 0 if a lock is not held with this token, and nothing was set.
    SetFenced {
        /// The key of the lock.
        lock: Bytes,
        /// What `Acquire` has answered.
        token: u64,
        /// The key of the string.
        key: Bytes,
        /// Its new value.
        value: Bytes,
        /// When it expires.
        expiry: Expiry,
    },
    /// Reads a string. If there is none, answers the milliseconds that its lease has left, or `Missing` if there is no lease.
    Peek {
        /// The key of the string.
        key: Bytes,
    },
    /// As `Peek`, but instead of `Missing` it grants a lease, and answers a list with the token.
    Lease {
        /// The key of the string.
        key: Bytes,
        /// After how many milliseconds the lease ends. Any write of the key ends it earlier.
        ms: u32,
    },
    /// Sets a string. Answers 1, or 0 if its key has no lease with this token, and nothing was set.
    Fill {
        /// The key of the string.
        key: Bytes,
        /// What `Lease` has answered.
        token: u64,
        /// Its value.
        value: Bytes,
        /// When it expires.
        expiry: Expiry,
    },
    /// As [`Command::Set`](crate::Command::Set), if the string has some value.
    SetIfEqual {
        /// The key of the string.
        key: Bytes,
        /// The value that it must have.
        expected: Bytes,
        /// Its new value.
        value: Bytes,
        /// When it expires.
        expiry: Expiry,
        /// Whether to answer the string that was there.
        gives_old: bool,
    },
    /// Deletes a string if it has some value. Answers 1 if it did, and else 0.
    DeleteIfEqual {
        /// The key of the string.
        key: Bytes,
        /// The value that it must have.
        expected: Bytes,
    },
    /// As `SetIfEqual`, with any comparison.
    SetIf {
        /// The key of the string.
        key: Bytes,
        /// What must hold for it.
        comparison: Comparison,
        /// Its new value.
        value: Bytes,
        /// When it expires.
        expiry: Expiry,
        /// Whether to answer the string that was there.
        gives_old: bool,
    },
    /// As `DeleteIfEqual`, with any comparison.
    DeleteIf {
        /// The key of the string.
        key: Bytes,
        /// What must hold for it.
        comparison: Comparison,
    },
    /// Answers the digest of a string, or `Missing`.
    Digest {
        /// The key of the string.
        key: Bytes,
    },
}

/// A condition on a string. A missing string equals nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// What the string is compared with.
    pub expected: Bytes,
    /// Whether its digest is compared instead. Capitals do not matter then.
    pub is_digest: bool,
    /// Whether the condition holds if they differ.
    pub is_negated: bool,
}

impl Comparison {
    pub(crate) fn equal_to(expected: &Bytes) -> Self {
        Comparison { expected: expected.clone(), is_digest: false, is_negated: false }
    }

    pub(crate) fn holds_for(&self, string: Option<&Bytes>) -> bool {
        let is_equal = string.is_some_and(|string| match self.is_digest {
            true => digest(string).eq_ignore_ascii_case(&self.expected),
            false => *string == self.expected,
        });
        is_equal != self.is_negated
    }
}

/// The digest that Redis has for a string: XXH3 with 64 bits, in hexadecimal.
pub(crate) fn digest(string: &[u8]) -> Bytes {
    format!("{:0DIGEST_BYTES$x}", xxhash_rust::xxh3::xxh3_64(string)).into()
}

impl Family for Lock {
    fn is_read(&self) -> bool {
        matches!(self, Lock::Holder { .. } | Lock::Peek { .. } | Lock::Digest { .. })
    }

    fn gives_values(&self) -> bool {
        matches!(
            self,
            Lock::Holder { .. }
                | Lock::Peek { .. }
                | Lock::Lease { .. }
                | Lock::SetIfEqual { gives_old: true, .. }
                | Lock::SetIf { gives_old: true, .. }
        )
    }

    fn takes_room(&self) -> bool {
        matches!(
            self,
            Lock::Acquire { .. }
                | Lock::SetFenced { .. }
                | Lock::Lease { .. }
                | Lock::Fill { .. }
                | Lock::SetIfEqual { .. }
                | Lock::SetIf { .. }
        )
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Lock::SetFenced { lock, key, .. } => {
                visit(lock);
                visit(key);
            }
            Lock::Acquire { key, .. }
            | Lock::Extend { key, .. }
            | Lock::Release { key, .. }
            | Lock::Holder { key }
            | Lock::Peek { key }
            | Lock::Lease { key, .. }
            | Lock::Fill { key, .. }
            | Lock::SetIfEqual { key, .. }
            | Lock::DeleteIfEqual { key, .. }
            | Lock::SetIf { key, .. }
            | Lock::DeleteIf { key, .. }
            | Lock::Digest { key } => visit(key),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Lock::Acquire { owner, .. } => owner.len(),
            Lock::SetFenced { value, .. } | Lock::Fill { value, .. } => value.len(),
            Lock::SetIfEqual { expected, value, .. } => expected.len() + value.len(),
            Lock::DeleteIfEqual { expected, .. } => expected.len(),
            Lock::SetIf { comparison, value, .. } => comparison.expected.len() + value.len(),
            Lock::DeleteIf { comparison, .. } => comparison.expected.len(),
            _ => 0,
        }
    }
}

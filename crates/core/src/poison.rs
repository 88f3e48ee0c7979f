//! Locks that outlast a panic.
//!
//! The standard library *poisons* a lock whose holder panics, so that `unwrap` passes the panic on to each later user. Quorate
//! ignores the poison. The panic of a background task ends the process anyway, and the panic of one connection must not end all
//! others that share a lock with it. In return, code that holds a lock must not panic between two changes that belong together.

#![allow(
    clippy::disallowed_types,
    reason = "the hosts of state machines share data between threads"
)]

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

/// Locks a mutex, also if an earlier holder has panicked.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The same rule as [`lock`], for the result of an `RwLock`, a `Condvar` or `Mutex::into_inner`.
pub fn ignore_poison<T>(result: LockResult<T>) -> T {
    result.unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mutex_keeps_its_data_after_a_holder_has_panicked() {
        let mutex = Mutex::new(1);
        let panicked = std::panic::catch_unwind(|| {
            let mut held = lock(&mutex);
            *held = 2;
            panic!("with the lock");
        });
        assert!(panicked.is_err() && mutex.is_poisoned());
        assert_eq!(*lock(&mutex), 2);
    }
}

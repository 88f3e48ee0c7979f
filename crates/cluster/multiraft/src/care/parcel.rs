//! Hands work from an event loop to the process.

#![allow(
    clippy::disallowed_types,
    reason = "a replica only fills a parcel, and never looks at it again"
)]

use std::fmt;
use std::sync::{Arc, Mutex};

use quorate_core::lock;

/// Carries work that cannot be cloned or compared in an answer. Only the first [`Parcel::take`] gets it.
pub struct Parcel<T>(Arc<Mutex<Option<T>>>);

impl<T> Parcel<T> {
    /// Wraps the work.
    pub fn new(work: T) -> Self {
        Parcel(Arc::new(Mutex::new(Some(work))))
    }

    /// Looks at the work, unless it was taken out.
    pub fn inspect(&self, look: impl FnOnce(&T)) {
        if let Some(work) = lock(&self.0).as_ref() {
            look(work);
        }
    }

    /// Takes the work out.
    pub fn take(&self) -> Option<T> {
        lock(&self.0).take()
    }
}

impl<T> Clone for Parcel<T> {
    fn clone(&self) -> Self {
        Parcel(self.0.clone())
    }
}

impl<T> PartialEq for Parcel<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> Eq for Parcel<T> {}

impl<T> fmt::Debug for Parcel<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Parcel")
    }
}

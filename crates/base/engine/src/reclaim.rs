//! Requests to give the space of deleted and overwritten values back now.

use std::sync::{Arc, OnceLock};

use crate::{EngineError, Result};

/// How much work a [`Reclaim`] may cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// Rewrite the files if they may hold any garbage.
    Full,
    /// Rewrite them only if that is likely to free a few percent.
    IfWorthwhile,
}

/// A request of [`Engine::reclaim`](crate::Engine::reclaim). A clone is a handle on the same, for any thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reclaim(Arc<OnceLock<Result<()>>>);

/// The engine's side of a [`Reclaim`]. Dropping it reports success: an engine that is replaced or removed has no garbage left.
pub(crate) struct Completion(Reclaim);

impl Reclaim {
    /// A request that had nothing to do.
    pub fn done() -> Self {
        Reclaim::begin().0
    }

    pub(crate) fn begin() -> (Self, Completion) {
        let reclaim = Reclaim(Arc::default());
        (reclaim.clone(), Completion(reclaim))
    }

    /// None while it is in flight. [`EngineError::Full`] says that the remaining data does not fit into the free space.
    pub fn outcome(&self) -> Option<Result<()>> {
        self.0.get().cloned()
    }
}

impl Completion {
    pub(crate) fn fail(self, error: &EngineError) {
        self.0.0.get_or_init(|| Err(error.clone()));
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        self.0.0.get_or_init(|| Ok(()));
    }
}

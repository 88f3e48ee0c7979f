//! A connection's right to use the keyspace.
//!
//! The right is checked when a command arrives, and again for each request to a shard and each push. A pipeline, a blocked
//! command or an export may run for long after it has arrived.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_frontend::users::Admission;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::ScriptSite;

use crate::keyspace::{Asking, Keyspace, Topology, Unavailable, Users};
use crate::no_touch;

pub(crate) const NO_AUTH: &str = "NOAUTH Authentication required.";
pub(crate) const REVOKED: &str = "the connection's access was revoked";
const BROKEN: &str = "an earlier write of this pipeline has failed";

/// The keyspace as one connection may use it.
pub(crate) struct Access {
    keyspace: Arc<dyn Keyspace>,
    admission: Admission,
    /// See [`Keyspace::break_pipeline`].
    is_broken: AtomicBool,
    /// `CLIENT NO-TOUCH`
    no_touch: AtomicBool,
}

impl Access {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>, users: Option<Arc<dyn Users>>) -> Self {
        Access {
            keyspace,
            admission: Admission::new(users),
            is_broken: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
        }
    }

    /// Whether the connection may read and write data now.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.admission.is_confirmed() && !self.is_broken()
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Relaxed)
    }

    pub(crate) fn is_no_touch(&self) -> bool {
        self.no_touch.load(Ordering::Relaxed)
    }

    pub(crate) fn set_no_touch(&self, no_touch: bool) {
        self.no_touch.store(no_touch, Ordering::Relaxed);
    }

    fn ask_shard(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        match self.is_no_touch() {
            true => no_touch::ask(&*self.keyspace, slot, command),
            false => self.keyspace.ask(slot, command),
        }
    }

    /// All requests that have arrived are answered.
    pub(crate) fn end_pipeline(&self) {
        self.is_broken.store(false, Ordering::Relaxed);
    }

    async fn admit(&self, request: &Command) -> Result<(), Unavailable> {
        self.confirm().await?;
        if self.is_broken() && !request.is_read() {
            Err(Unavailable::NotDone(BROKEN.into()))
        } else {
            Ok(())
        }
    }

    /// Fails unless the connection may read and write data. Waits for the node's lease if that has expired.
    pub(crate) async fn confirm(&self) -> Result<(), Unavailable> {
        self.admission.confirm().await.map_err(|denial| Unavailable::NotDone(denial.to_string()))
    }
}

impl Deref for Access {
    type Target = Admission;

    fn deref(&self) -> &Admission {
        &self.admission
    }
}

impl Keyspace for Access {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        if self.is_confirmed() {
            return self.ask_shard(slot, command);
        }
        Box::pin(async move {
            self.admit(&command).await?;
            self.ask_shard(slot, command).await
        })
    }

    fn transact(&self, request: Command, site: ScriptSite) -> Asking<'_, Reply> {
        Box::pin(async move {
            self.admit(&request).await?;
            self.keyspace.transact(request, site).await
        })
    }

    fn transact_unless(&self, request: Command, cancellation: Cancellation) -> Asking<'_, Reply> {
        Box::pin(async move {
            self.admit(&request).await?;
            self.keyspace.transact_unless(request, cancellation).await
        })
    }

    fn break_pipeline(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }

    fn topology(&self) -> Arc<Topology> {
        self.keyspace.topology()
    }
}

//! A connection's right to use the keyspace.
//!
//! The right is checked when a command arrives, and again for each request to a shard and each push. A pipeline, a blocked
//! command or an export may run for long after it has arrived.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_access::logins::Identity;
use quorate_access::users::AccessGrant;
use quorate_core::lock;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_transaction::{Patience, ScriptSite, Wait};

use crate::acl::Acl;
use crate::acl::rights::{Rights, are_reduced};
use crate::keyspace::{
    Asking, Keyspace, REDUCED, Topology, Unavailable, UserSource, VerifiedLogin, uptime_at,
};
use crate::no_touch;

pub(crate) const NO_AUTH: &str = "NOAUTH Authentication required.";
pub(crate) const REVOKED: &str = "the connection's access was revoked";
/// Differs from every version of the users.
pub(crate) const UNCHECKED: u64 = u64::MAX;
const BROKEN: &str = "an earlier write of this pipeline has failed";

/// The keyspace as one connection may use it.
pub(crate) struct Access {
    keyspace: Arc<dyn Keyspace>,
    admission: AccessGrant,
    acl: Option<Arc<Acl>>,
    /// The rights that the requests in flight were checked against; none if the user could do everything.
    rights: Mutex<Option<Arc<Rights>>>,
    /// The version of the users that last permitted the login, and had those rights.
    valid_at: AtomicU64,
    /// See [`Keyspace::break_pipeline`].
    is_broken: AtomicBool,
    /// Whether a write to an eventual key has broken the pipeline. Other keys may fail without stopping eventual ones.
    is_eventual_broken: AtomicBool,
    /// `CLIENT NO-TOUCH`
    no_touch: AtomicBool,
    patience: Arc<Patience>,
}

impl Access {
    pub(crate) fn new(
        keyspace: Arc<dyn Keyspace>,
        users: Option<Arc<dyn UserSource>>,
        acl: Option<Arc<Acl>>,
    ) -> Self {
        Access {
            keyspace,
            admission: AccessGrant::new(users),
            acl,
            rights: Mutex::new(None),
            valid_at: AtomicU64::new(UNCHECKED),
            is_broken: AtomicBool::new(false),
            is_eventual_broken: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            patience: Arc::default(),
        }
    }

    /// The same, with the node's `busy-reply-threshold`.
    pub(crate) fn with_threshold(self, busy_after_ms: Arc<AtomicU64>) -> Self {
        Access { patience: Arc::new(Patience::new(busy_after_ms)), ..self }
    }

    pub(crate) fn admission(&self) -> &AccessGrant {
        &self.admission
    }

    /// Cancelled when the connection's input has ended.
    pub(crate) fn departure(&self) -> &Cancellation {
        &self.patience.departure
    }

    /// Fails if an earlier command was abandoned, or if the next is after so long a delay.
    pub(crate) fn check_delay(&self, delay: Duration) -> Result<(), Unavailable> {
        self.patience.check_delay(delay)
    }

    /// Whether the connection may read and write data now.
    pub(crate) fn is_confirmed(&self) -> bool {
        // The lease comes first: a renewal between the two checks may bring other users.
        self.admission.has_lease()
            && self.is_valid()
            && !self.is_broken()
            && !self.patience.is_abandoned()
    }

    /// Whether the users that this node knows still permit the requests in flight.
    pub(crate) fn is_valid(&self) -> bool {
        let version = self.admission.version();
        if self.valid_at.load(Ordering::Relaxed) == version {
            return !self.admission.has_expired();
        }
        let now = self.present_rights();
        let is_valid = self.admission.is_permitted()
            && !are_reduced(lock(&self.rights).as_deref(), now.as_deref());
        if is_valid {
            self.valid_at.store(version, Ordering::Relaxed);
        }
        is_valid
    }

    fn present_rights(&self) -> Option<Arc<Rights>> {
        // This check finds the user of a certificate.
        self.admission.is_permitted();
        self.acl.as_ref()?.rights(self.admission.login().as_ref())
    }

    /// The rights that the next requests are checked against; none if the user may do everything.
    pub(crate) fn take_up_rights(&self) -> Option<Arc<Rights>> {
        let rights = self.present_rights();
        lock(&self.rights).clone_from(&rights);
        self.valid_at.store(UNCHECKED, Ordering::Relaxed);
        rights
    }

    /// Replaces the login.
    pub(crate) fn set_login(&self, login: Option<VerifiedLogin>) {
        self.set_login_by(login, None);
    }

    /// Replaces the login, and the identity that it rests on.
    pub(crate) fn set_login_by(&self, login: Option<VerifiedLogin>, identity: Option<Identity>) {
        self.admission.set_login_by(login, identity);
        self.valid_at.store(UNCHECKED, Ordering::Relaxed);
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
        let send = |command| self.keyspace.ask_unless(slot, command, self.departure().clone());
        if self.is_no_touch() { no_touch::ask(command, send) } else { send(command) }
    }

    /// All requests that have arrived are answered.
    pub(crate) fn end_pipeline(&self) {
        self.is_broken.store(false, Ordering::Relaxed);
        self.is_eventual_broken.store(false, Ordering::Relaxed);
    }

    /// As [`Keyspace::break_pipeline`], and also for the writes to eventual keys.
    pub(crate) fn break_eventual_pipeline(&self) {
        self.break_pipeline();
        self.is_eventual_broken.store(true, Ordering::Relaxed);
    }

    async fn admit(&self, request: &Command) -> Result<(), Unavailable> {
        let began = Instant::now();
        self.check_delay(Duration::ZERO)?;
        self.confirm().await?;
        self.check_delay(began.elapsed())?;
        if self.is_broken() && !request.is_read() {
            Err(Unavailable::NotDone(BROKEN.into()))
        } else {
            Ok(())
        }
    }

    /// Fails unless the users that this node knows permit a command on eventual keys. That needs no lease.
    pub(crate) fn admit_eventual(&self, is_write: bool) -> Result<(), Unavailable> {
        self.check_delay(Duration::ZERO)?;
        let why = match self.is_valid() {
            true if !is_write || !self.is_eventual_broken.load(Ordering::Relaxed) => return Ok(()),
            true => BROKEN,
            false if self.admission.is_permitted() => REDUCED,
            false => REVOKED,
        };
        Err(Unavailable::NotDone(why.into()))
    }

    /// Fails unless the connection may read and write data. Waits for an expired lease, unless the majority is gone.
    pub(crate) async fn confirm(&self) -> Result<(), Unavailable> {
        self.admission
            .confirm_unless_cut_off()
            .await
            .map_err(|denial| Unavailable::NotDone(denial.to_string()))?;
        if self.is_valid() { Ok(()) } else { Err(Unavailable::NotDone(REDUCED.into())) }
    }
}

impl Deref for Access {
    type Target = AccessGrant;

    fn deref(&self) -> &AccessGrant {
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
        let wait = Wait::new(self.patience.clone(), uptime_at(Instant::now()));
        self.transact_within(request, site, wait)
    }

    fn transact_within(
        &self,
        request: Command,
        site: ScriptSite,
        wait: Arc<Wait>,
    ) -> Asking<'_, Reply> {
        Box::pin(async move {
            self.admit(&request).await?;
            let send = |request| self.keyspace.transact_within(request, site, wait);
            if self.is_no_touch() {
                no_touch::ask(request, send).await
            } else {
                send(request).await
            }
        })
    }

    fn transact_unless(&self, request: Command, cancellation: Cancellation) -> Asking<'_, Reply> {
        Box::pin(async move {
            self.admit(&request).await?;
            self.keyspace.transact_unless(request, cancellation).await
        })
    }

    fn patience(&self) -> Option<&Arc<Patience>> {
        Some(&self.patience)
    }

    fn break_pipeline(&self) {
        self.is_broken.store(true, Ordering::Relaxed);
    }

    fn topology(&self) -> Arc<Topology> {
        self.keyspace.topology()
    }
}

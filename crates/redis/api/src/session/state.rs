//! One connection's state.

use std::sync::Arc;
use std::time::Duration;

use quorate_frontend::certificate_names::CertificateNames;
use quorate_redis::SlotRange;
use quorate_redis::database::Database;
use quorate_redis_duties::waiting::{BlockedClient, Reservation};
use quorate_root::behaviours::FLUSHES_OWN_SHARDS;
use tokio::time::Instant;

use super::attempt;
use super::audit::Trail;
use super::eventual::Eventual;
use super::observer::Observer;
use super::queue::Transaction;
use crate::access::{Access, UNCHECKED};
use crate::acl::rights::Rights;
use crate::batcher::Batcher;
use crate::clients::Client;
use crate::commands::selection::Selection;
use crate::keyspace::Keyspace;
use crate::loads::Waiter;
use crate::messages::subscriber::Subscriber;
use crate::operation::{Blocking, Keyed, Walk};
use crate::port::Port;
use crate::resp::value::{ErrorText, Resp, Value};
use crate::service::Service;
use crate::walk;

const NOT_JOINED: &str = "CLUSTERDOWN this node has yet to hear from its cluster";
/// The nodes learn of a new leader up to a second apart. The rest is the time that a client has to ask them all.
const COUNTED_AFTER_LEADING: Duration = Duration::from_secs(3);

/// The state of a connection.
pub(crate) struct Session {
    pub(crate) service: Arc<Service>,
    pub(crate) port: Port,
    pub(crate) client: Arc<Client>,
    pub(crate) resp: Resp,
    pub(crate) access: Arc<Access>,
    /// What the user may do, as of that version of the users; none if it may do everything.
    pub(super) rights: Option<Arc<Rights>>,
    pub(super) rights_version: u64,
    /// The certificate that logs the client in, also after `RESET`.
    pub(super) certificate: Option<Arc<CertificateNames>>,
    pub(crate) selection: Selection,
    pub(crate) wishes: Wishes,
    pub(crate) replies: Replies,
    pub(crate) subscriber: Subscriber,
    /// Whether the connection ends when the replies are sent.
    pub(crate) is_over: bool,
    pub(crate) observer: Observer,
    pub(crate) batcher: Arc<Batcher>,
    pub(super) transaction: Transaction,
    pub(super) trail: Trail,
    pub(super) eventual: Eventual,
    /// What the client waits for.
    pub(crate) blocked: Option<Blocked>,
    /// Whether its last blocking command has got more than a timeout. Then the next joins no crowd of idle workers.
    pub(super) was_served: bool,
}

/// Which replies a client wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Replies {
    #[default]
    All,
    /// None until it says otherwise.
    None,
    /// Not that of the next command.
    NotNext,
    /// Not that of the present command.
    NotThis,
}

/// What a client waits for.
pub(crate) struct Blocked {
    pub(crate) blocking: Blocking,
    pub(crate) wait: Arc<BlockedClient>,
    /// An attempt that its shard has put off.
    pub(crate) postponed: Option<Chance>,
    /// The transaction of that attempt, if it is still under way.
    pub(super) transaction: Option<attempt::Transaction>,
    pub(crate) until: Instant,
    /// Whether the client wants no reply.
    pub(crate) is_silent: bool,
    /// Its place among the clients that wait for a key to be loaded.
    pub(crate) waiter: Option<Arc<Waiter>>,
}

/// Why a blocked client stops waiting.
pub(crate) enum Chance {
    /// Its command may find something.
    Attempt,
    Reserved(Box<Reservation>),
    /// Its time is over, and its shards had nothing.
    TimedOut,
}

/// What a client has said with `REPLCONF`.
#[derive(Debug, Default)]
pub(crate) struct Wishes {
    /// Whether it wants a file without keys.
    pub(crate) wants_only_functions: bool,
    /// Whether it takes a file that ends with a mark.
    pub(crate) takes_mark: bool,
    /// Whether it wants the file alone. A replica would wait for the changes that follow.
    pub(crate) is_file_only: bool,
    /// Where a replica serves its own clients. Without a host, it is that of the connection.
    pub(crate) host: Option<String>,
    pub(crate) port: u16,
    /// The major version of a Valkey. Redis tells none.
    pub(crate) valkey_version: Option<u32>,
    /// Whether its `PSYNC` or `SYNC` was accepted, so that the connection becomes a [link](crate::replicas::link).
    pub(crate) is_replica: bool,
    /// Whether that was `SYNC`. Such a client knows no offsets, and does not acknowledge changes.
    pub(crate) is_sync: bool,
}

impl Replies {
    /// The state when the next command begins.
    pub(super) fn advance(self) -> Self {
        match self {
            Replies::NotNext => Replies::NotThis,
            Replies::NotThis => Replies::All,
            other => other,
        }
    }
}

impl Session {
    pub(crate) fn new(service: Arc<Service>, port: Port, client: Arc<Client>) -> Self {
        let access =
            Access::new(service.keyspace.clone(), service.users.clone(), service.acl.clone());
        let access = Arc::new(access.with_threshold(service.scripts.time_limit_ms.clone()));
        client.about().access = Arc::downgrade(&access);
        Session {
            subscriber: Subscriber::new(service.hub.clone(), client.clone()),
            access,
            rights: None,
            rights_version: UNCHECKED,
            certificate: None,
            batcher: service.batchers.of_this_thread(&service.keyspace, &service.reply_memory),
            transaction: Transaction::new(service.request_memory.reservation()),
            trail: Trail::default(),
            eventual: Eventual::default(),
            service,
            port,
            client,
            resp: Resp::V2,
            selection: Selection::new(Database::FIRST, port.scope()),
            wishes: Wishes::default(),
            replies: Replies::All,
            is_over: false,
            observer: Observer::new(),
            blocked: None,
            was_served: false,
        }
    }

    /// Whether the client may send commands.
    pub(crate) fn may_ask(&self) -> bool {
        self.access.is_permitted()
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.transaction.queue.is_some()
    }

    /// Whether queued commands or watched keys take memory of the pool for requests.
    pub(crate) fn holds_request_memory(&self) -> bool {
        self.transaction.size.is_reserved()
    }

    /// Whether the client can't tell replies from messages, and so may send only a few commands.
    pub(crate) fn is_in_subscriber_mode(&self) -> bool {
        let Subscriber { topics, sharded, .. } = &self.subscriber;
        self.resp == Resp::V2 && !(topics.is_empty() && sharded.is_empty())
    }

    /// The keyspace that this client's commands go to.
    pub(crate) fn keyspace(&self) -> &dyn Keyspace {
        match self.subscriber.tracking.as_ref().and_then(|tracking| tracking.signed.as_ref()) {
            Some(signed) => &**signed,
            None => &*self.access,
        }
    }

    /// Whether this client's writes say who made them.
    pub(crate) fn signs(&self) -> bool {
        self.subscriber.tracking.as_ref().is_some_and(|tracking| tracking.signed.is_some())
    }

    /// Refuses a command whose keys this port does not serve together.
    pub(super) fn check_keys(&self, keyed: &Keyed) -> Result<(), ErrorText> {
        self.port.check(&*self.access, keyed).inspect_err(|error| {
            if error.starts_with("MOVED") {
                self.service.redirects.notify_one();
            }
        })
    }

    /// The selection for the next request. In a transaction, a queued `SELECT` counts already.
    pub(super) fn next_selection(&self) -> Selection {
        self.transaction.selection.unwrap_or(self.selection)
    }

    /// The slots that a command on all keys covers at this port.
    ///
    /// A cluster client asks the nodes one by one, and a leadership may move to a node that it has asked already. So these
    /// commands cover more than the shards that this node leads. An overlap shows in the results of `KEYS` and `DBSIZE`, so
    /// theirs is short.
    pub(super) fn slots(&self, walk: &Walk) -> Vec<SlotRange> {
        let topology = self.access.topology();
        match (self.port, walk) {
            (Port::Any, _) | (_, Walk::Clear | Walk::ClearAll | Walk::Queues(_)) => {
                vec![SlotRange::ALL]
            }
            (_, Walk::Scan { .. } | Walk::ScanEventual { .. }) => {
                topology.led_within(Duration::MAX)
            }
            (_, Walk::Keys(_) | Walk::Count) => topology.led_within(COUNTED_AFTER_LEADING),
            _ => topology.led_by(topology.me()),
        }
    }

    /// Executes a command on all keys of a database in those slots.
    pub(crate) async fn walk(&self, database: Database, walk: Walk) -> Value {
        if self.port == Port::Cluster && matches!(walk, Walk::Clear | Walk::ClearAll) {
            match self.service.behaviours.kept() {
                None => return Value::Error(NOT_JOINED.into()),
                Some(kept) if kept.has(FLUSHES_OWN_SHARDS) => {
                    return Box::pin(self.flush_own_shards(database, walk)).await;
                }
                Some(_) => {}
            }
        }
        let walk = match Box::pin(self.walk_with_eventual(database, walk)).await {
            Ok(reply) => return reply,
            Err(walk) => walk,
        };
        if let Some(reply) = walk::flush_atomically(&*self.access, database, &walk).await {
            return reply;
        }
        let (slots, bytes_max) = (self.slots(&walk), self.service.reply_bytes_max());
        walk::run_within(&*self.access, &slots, database, walk, bytes_max).await
    }
}

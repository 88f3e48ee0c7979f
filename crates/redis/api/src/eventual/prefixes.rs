//! Declares, alters and lists the prefixes of eventual keys.
//!
//! A prefix must be empty, and stay so, although some node may send a linearizable write before it knows of the prefix. So all
//! shards are first told to refuse its keys, and only then is it searched. The directory has the state of each declaration, and
//! any node completes one whose client or node has gone.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_redis::all_keys::AllKeys;
use quorate_redis::{Reply, SlotRange};
use quorate_redis_eventual::{
    DeclarationStep, Directory, EventualClient, EventualPrefix, PrefixChangeError, PrefixDirectory,
    PrefixState, check_prefix,
};
use quorate_redis_transaction::ScriptSite;
use tokio::time::sleep;

use crate::access::Access;
use crate::answer::{self, Form};
use crate::keyspace::{Keyspace, Unavailable};
use crate::parse::words::{Parsed, SYNTAX, integer};
use crate::resp::value::Value;
use crate::service::Service;
use crate::walk;

const NOT_EMPTY: &str =
    "ERR the prefix has keys in some database; only an empty prefix can be declared eventual";
const PATTERN: &str = "ERR a prefix is no pattern; leave out the * at its end";
const NOT_DECLARED: &str = "ERR no such eventual prefix; see EVENTUAL.LIST";
const NOT_SERVED: &str = "ERR this server has no eventual keys";
/// How long the first member leaves a declaration to the node that began it. Each further member waits so much longer.
const TAKEN_OVER_AFTER: Duration = Duration::from_secs(5);

/// Takes declarations through their steps.
pub(super) struct Declarations<'a> {
    pub(super) client: &'a EventualClient,
    shards: &'a dyn Keyspace,
}

/// What a client asks for a prefix.
enum Change {
    Declare(EventualPrefix),
    AllowExpiry,
    Undeclare,
}

/// `EVENTUAL.DECLARE prefix [N n] [R r] [W w] [EXPIRY]`, `EVENTUAL.ALTER prefix EXPIRY` and `EVENTUAL.UNDECLARE prefix`
pub(crate) async fn change(
    service: &Service,
    access: &Access,
    name: &str,
    request: &[Bytes],
) -> Value {
    let Some(client) = &service.eventual else { return Value::error(NOT_SERVED) };
    let declared = async {
        let change = match name {
            "eventual.declare" => Change::Declare(parse(request).map_err(Value::Error)?),
            "eventual.undeclare" => Change::Undeclare,
            _ if request[2].eq_ignore_ascii_case(b"expiry") => Change::AllowExpiry,
            _ => return Err(Value::Error(SYNTAX)),
        };
        access.confirm().await.map_err(|error| answer::unavailable(&error))?;
        let declarations = Declarations { client, shards: &*service.keyspace };
        match change {
            Change::Declare(prefix) => declarations.declare(&prefix).await?,
            Change::AllowExpiry => declarations.allow_expiry(&request[1]).await?,
            Change::Undeclare => declarations.undeclare(&request[1]).await?,
        }
        // Each node that can be reached applies root's log up to here.
        if let Some(acl) = &service.acl {
            acl.await_all_nodes().await.map_err(unfinished)?;
        }
        Ok(Value::OK)
    };
    declared.await.unwrap_or_else(|error| error)
}

/// `EVENTUAL.LIST`
pub(crate) fn list(service: &Service) -> Value {
    let directory = service.eventual.as_ref().map(|client| client.directory()).unwrap_or_default();
    let describe = |it: &EventualPrefix| {
        let state = match it.state() {
            PrefixState::Pending => "pending",
            PrefixState::Active if it.is_closed => "closed",
            PrefixState::Active => "active",
            PrefixState::Withdrawn => "withdrawn",
        };
        let numbers = [("n", it.n), ("r", it.r), ("w", it.w)]
            .map(|(name, count)| (name, Value::Integer(count.into())));
        let fields = [("prefix", Value::Bulk(it.prefix.clone()))]
            .into_iter()
            .chain(numbers)
            .chain([("state", Value::bulk(state))])
            .chain(it.allows_expiry.then_some(("expiry", Value::Integer(1))));
        Value::Map(fields.map(|(name, value)| (Value::bulk(name), value)).collect())
    };
    Value::Array(directory.eventual().iter().flat_map(|it| &it.prefixes).map(describe).collect())
}

impl Service {
    /// Completes the declarations that others have left, and tells recovered shards the prefixes. It never ends.
    pub async fn complete_declarations(self: Arc<Self>) {
        let Some(client) = &self.eventual else { return };
        loop {
            client.await_directory(is_unsettled).await;
            let topology = self.keyspace.topology();
            let place = topology.members().iter().position(|it| it.id == topology.me());
            sleep(TAKEN_OVER_AFTER * (1 + place.unwrap_or(0) as u32)).await;
            // The wait for a shard without a leader would keep the others locked.
            let topology = self.keyspace.topology();
            if topology.shards().iter().all(|it| topology.is_available(it))
                && let Err(Value::Error(error)) =
                    (Declarations { client, shards: &*self.keyspace }).settle().await
                && self.log_throttle.is_news("declaration")
            {
                tracing::warn!(%error, "cannot complete the declaration of an eventual prefix yet");
            }
        }
    }
}

impl Declarations<'_> {
    async fn declare(&self, prefix: &EventualPrefix) -> Result<(), Value> {
        let directory = self.client.newest_directory().await.map_err(not_done)?;
        // A prefix that is in use by mistake must not have its keys refused, not even for a moment.
        if directory.eventual_overlap(&prefix.prefix).is_none()
            && self.has_keys(&prefix.prefix).await.map_err(not_done)?
        {
            return Err(Value::error(NOT_EMPTY));
        }
        self.change(DeclarationStep::Declare(prefix.clone())).await?;
        let directory = self.settle().await?;
        let is_active =
            directory.eventual().is_some_and(|it| it.active().any(|it| it.is_like(prefix)));
        match is_active {
            // An earlier declaration may have been without it.
            true if prefix.allows_expiry => self.allow_expiry(&prefix.prefix).await,
            true => Ok(()),
            false => Err(Value::error(NOT_EMPTY)),
        }
    }

    async fn allow_expiry(&self, name: &[u8]) -> Result<(), Value> {
        let Some(prefix) = self.declared(name).await? else {
            return Err(Value::error(NOT_DECLARED));
        };
        self.change(DeclarationStep::AllowExpiry(prefix.id())).await?;
        self.settle().await.map(drop)
    }

    /// The active prefix with this name, once no change is in flight. A name that only overlaps a prefix is an error.
    pub(super) async fn declared(&self, name: &[u8]) -> Result<Option<EventualPrefix>, Value> {
        let directory = self.settle().await?;
        match directory.eventual_overlap(name) {
            Some(other) if other.prefix != name => Err(Value::error(NOT_DECLARED)),
            found => Ok(found.cloned()),
        }
    }

    /// Takes steps until no declaration is in flight, and returns that directory.
    pub(super) async fn settle(&self) -> Result<Arc<Directory>, Value> {
        loop {
            let directory = self.client.newest_directory().await.map_err(unfinished)?;
            let Some(keys) = directory.eventual().filter(|_| is_unsettled(&directory)) else {
                return Ok(directory);
            };
            let reserve = AllKeys::Reserve { version: keys.version, prefixes: keys.reserved() };
            match self
                .shards
                .transact(reserve.into(), ScriptSite::Coordinator)
                .await
                .map_err(unfinished)?
            {
                Reply::Done => {}
                refused => return Err(answer::value(refused, Form::Plain)),
            }
            if directory.is_eventual_unconfirmed() {
                self.change(DeclarationStep::Confirm(directory.last_raised_token())).await?;
            }
            for prefix in &keys.prefixes {
                match prefix.state() {
                    PrefixState::Pending => {
                        let is_empty = !self.has_keys(&prefix.prefix).await.map_err(unfinished)?;
                        self.change(DeclarationStep::Decide(prefix.clone(), is_empty)).await?;
                    }
                    PrefixState::Withdrawn => {
                        self.change(DeclarationStep::Drop(prefix.clone())).await?
                    }
                    PrefixState::Active if prefix.is_closed => {
                        self.decide_closed(prefix, keys.version).await?
                    }
                    PrefixState::Active => {}
                }
            }
        }
    }

    pub(super) async fn change(&self, change: DeclarationStep) -> Result<(), Value> {
        self.client.change(change).await.map_err(|error| match error {
            PrefixChangeError::Node(error @ quorate_redis_eventual::Error::Fenced) => {
                answer::unavailable(&Unavailable::from(error))
            }
            PrefixChangeError::Node(error) => unfinished(error),
            refusal => Value::error(format!("ERR {refusal}")),
        })
    }

    async fn has_keys(&self, prefix: &[u8]) -> Result<bool, Unavailable> {
        let pattern: Bytes = prefix.iter().flat_map(|byte| [b'\\', *byte]).chain([b'*']).collect();
        for database in walk::database_sizes(self.shards, &[SlotRange::ALL]).await?.into_keys() {
            if walk::has_match(self.shards, database, pattern.clone()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn is_unsettled(directory: &Directory) -> bool {
    directory.is_eventual_unconfirmed()
        || directory
            .eventual()
            .is_some_and(|it| it.active().filter(|it| !it.is_closed).count() < it.prefixes.len())
}

pub(super) fn not_done(error: impl ToString) -> Value {
    answer::unavailable(&Unavailable::NotDone(error.to_string()))
}

/// The error for a declaration that the cluster may yet complete.
fn unfinished(error: impl ToString) -> Value {
    answer::unavailable(&Unavailable::Unknown(error.to_string()))
}

/// N is 3 by default, and R and W are a majority of N.
fn parse(request: &[Bytes]) -> Parsed<EventualPrefix> {
    let mut words = request[2..].to_vec();
    words.retain(|word| !word.eq_ignore_ascii_case(b"expiry"));
    let (options, []) = words.as_chunks::<2>() else { return Err(SYNTAX) };
    // `cart:*` would have none of the keys that were meant.
    if request[1].ends_with(b"*") {
        return Err(PATTERN.into());
    }
    let mut numbers = [None; 3];
    for [name, number] in options {
        let place = [b"n", b"r", b"w"].iter().position(|known| name.eq_ignore_ascii_case(*known));
        numbers[place.ok_or(SYNTAX)?] = Some(u32::try_from(integer(number)?).unwrap_or(0));
    }
    let n = numbers[0].unwrap_or(3);
    let [r, w] = [numbers[1], numbers[2]].map(|it| it.unwrap_or(n / 2 + 1));
    let mut prefix = EventualPrefix::new(Bytes::copy_from_slice(&request[1]), [n, r, w]);
    prefix.allows_expiry = words.len() < request[2..].len();
    check_prefix(&prefix).map_err(|refusal| format!("ERR {refusal}"))?;
    Ok(prefix)
}

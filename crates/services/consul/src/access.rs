//! Tokens and permissions.
//!
//! A token is `user:password`. A call needs permissions on the etcd keys of the records that it names. The keys under `internal/`
//! need none: the node writes them for the user.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use http::header::AUTHORIZATION;
use http::request::Parts;
use quorate_access::users::UserSource;
use quorate_kv::auth::{Access, Principal};
use quorate_kv::request::KeyRange;
use quorate_kv::store::AuthTable;
use quorate_registry::layout::{self, Section};
use quorate_registry::topic::Topic;
use quorate_registry::write::{KeyOperation, Verb, Write};
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;

use crate::answers::lock;
use crate::call::Call;
use crate::failure::ConsulError;

/// How many checked tokens are remembered.
const LOGINS_MAX: usize = 16_384;

/// A permission that a call needs.
pub(crate) type Demand = (Access, KeyRange);

/// The check of one token. All requests that bring the token meanwhile wait for it.
type Check = Arc<OnceCell<Option<Principal>>>;

/// The tokens that were checked, so that bcrypt runs once for each. A login ends when its user or password changes.
pub(crate) struct Logins {
    users: Arc<dyn UserSource>,
    salt: u128,
    /// By a salted hash, so that no password stays in memory.
    checks: Mutex<HashMap<[u8; 32], Check>>,
}

impl Logins {
    pub(crate) fn new(users: Arc<dyn UserSource>, salt: u128) -> Self {
        Logins { users, salt, checks: Mutex::default() }
    }

    /// The user of a token, if it was checked and its login is still valid.
    pub(crate) fn known(&self, token: &str, table: &AuthTable) -> Option<Principal> {
        let (mut checks, hash) = (lock(&self.checks), self.hash(token));
        let principal = checks.get(&hash)?.get()?.clone().filter(|it| table.is_valid(it));
        if principal.is_none() {
            checks.remove(&hash);
        }
        principal
    }

    /// Checks the password in a token.
    pub(crate) async fn log_in(&self, token: &str) -> Result<Principal, ConsulError> {
        let (user, password) = token.split_once(':').ok_or_else(ConsulError::no_token)?;
        let check = self.check(token);
        let checking = check.get_or_try_init(|| async {
            let login = self.users.log_in(user.into(), password.into()).await?;
            Ok::<_, ConsulError>(
                login.map(|it| Principal { user: it.user, checked_at: Some(it.revision) }),
            )
        });
        checking
            .await?
            .clone()
            .ok_or_else(|| ConsulError::denied("the token's user or password is wrong"))
    }

    fn check(&self, token: &str) -> Check {
        let mut checks = lock(&self.checks);
        if checks.len() >= LOGINS_MAX {
            // Wrong tokens go first, so that guessing does not log others out.
            checks.retain(|_, check| matches!(check.get(), Some(Some(_))));
            if checks.len() > LOGINS_MAX / 2 {
                checks.clear();
            }
        }
        checks.entry(self.hash(token)).or_default().clone()
    }

    fn hash(&self, token: &str) -> [u8; 32] {
        Sha256::new().chain_update(self.salt.to_le_bytes()).chain_update(token).finalize().into()
    }
}

/// A request's token, from the first of Consul's three places that has one.
pub(crate) fn token(head: &Parts) -> Option<String> {
    let header = |name: &str| std::str::from_utf8(head.headers.get(name)?.as_bytes()).ok();
    let mut params = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
    let param = params.find(|(name, _)| name == "token").map(|(_, token)| token);
    let bearer = header(AUTHORIZATION.as_str()).and_then(|value| value.split_once(' '));
    let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let places =
        [param.as_deref(), header("x-consul-token"), bearer.map(|(_, token)| token.trim())];
    places.into_iter().flatten().find(|token| !token.is_empty()).map(String::from)
}

/// Refuses a call that its user may not make.
pub(crate) fn authorize(
    table: &AuthTable,
    user: Option<&Principal>,
    demands: impl FnOnce() -> Vec<Demand>,
) -> Result<(), ConsulError> {
    if !table.is_enabled() {
        return Ok(());
    }
    if !table.is_valid(user.ok_or_else(ConsulError::no_token)?) {
        return Err(ConsulError::denied("the user is unknown, or its password has changed"));
    }
    for (access, range) in demands() {
        let mut from = range.start.clone();
        while let Some(denied) =
            table.first_denied(user, access, &from).filter(|it| range.holds(it))
        {
            if denied == from {
                let verb = if access == Access::Read { "read" } else { "write" };
                let key = String::from_utf8_lossy(&range.start);
                return Err(ConsulError::denied(&format!(
                    "no role of the user may {verb} {key:?}"
                )));
            }
            from = denied;
        }
    }
    Ok(())
}

/// The permissions that a call needs, beside a valid user.
pub(crate) fn demands(call: &Call) -> Vec<Demand> {
    match call {
        Call::Cluster(_) => Vec::new(),
        Call::Read(query, _) => of_read(&query.topic()),
        Call::Write(write) => of_write(write),
    }
}

pub(crate) fn of_read(topic: &Topic) -> Vec<Demand> {
    let range = match topic {
        Topic::Constant => return Vec::new(),
        Topic::Instance(id) => only(Section::Instance, id),
        Topic::Key(key) => only(Section::Value, key),
        Topic::Prefix(prefix) => Section::Value.tree(prefix),
        Topic::Session(id) => only(Section::Session, id),
        Topic::Sessions => Section::Session.tree(""),
        Topic::Instances | Topic::Catalog(_) | Topic::Health(_) | Topic::Checks => {
            layout::catalog()
        }
        Topic::Probes => layout::everything(),
    };
    vec![(Access::Read, range)]
}

fn of_write(write: &Write) -> Vec<Demand> {
    let ranges = match write {
        Write::Register { id, checks, .. } => {
            let checks = checks.iter().map(|(id, _)| only(Section::Check, id));
            checks.chain([only(Section::Instance, id)]).collect()
        }
        Write::Deregister(id) | Write::Maintenance(id, _) => vec![only(Section::Instance, id)],
        // A check of the node counts for all instances.
        Write::RegisterCheck(_, check) if check.instance.is_empty() => vec![layout::catalog()],
        Write::RegisterCheck(id, check) => {
            vec![only(Section::Check, id), only(Section::Instance, &check.instance)]
        }
        Write::DeregisterCheck(id) | Write::UpdateCheck { id, .. } => {
            vec![only(Section::Check, id)]
        }
        Write::Key(operation) => return vec![of_operation(operation)],
        Write::Transaction(operations) => return operations.iter().map(of_operation).collect(),
        Write::CreateSession(id, _) | Write::RenewSession(id) | Write::DestroySession(id) => {
            vec![only(Section::Session, id)]
        }
        _ => vec![layout::everything()],
    };
    ranges.into_iter().map(|range| (Access::Write, range)).collect()
}

fn of_operation(KeyOperation { verb, key, .. }: &KeyOperation) -> Demand {
    let range = match verb {
        Verb::GetTree | Verb::DeleteTree => Section::Value.tree(key),
        _ => only(Section::Value, key),
    };
    (if verb.writes() { Access::Write } else { Access::Read }, range)
}

fn only(section: Section, name: &str) -> KeyRange {
    KeyRange::only(&section.key(name))
}

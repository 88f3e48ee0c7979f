//! Lists the open connections of a user, on all APIs of this process.
//!
//! A connection is [registered](register) once, and is asked for its logins only when an operator wants the list. So most
//! requests cost nothing. HTTP has a login for each request, which a [`ClientConnection`] compares with the previous one.

use std::hash::{DefaultHasher, Hasher};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use quorate_core::lock;
use quorate_runtime::fair::FairConnection;

use crate::origin::{ClientOrigin, CredentialLabel};

/// How many users one HTTP connection remembers. Only a proxy has more than one.
const USERS_MAX: usize = 64;
/// The end of a token is its signature, and tells it from other tokens.
const COMPARED_BYTES: usize = 32;

/// The connections with the times of their opening. Closed ones are dropped before the list grows.
static OPEN: Mutex<Vec<(Instant, Weak<dyn LoginSource>)>> = Mutex::new(Vec::new());

/// A connection. It counts as open until it is dropped.
pub trait LoginSource: Send + Sync {
    /// The API and the origin of each login that a user has on this connection.
    fn logins_of(&self, user: &str) -> Vec<(&'static str, ClientOrigin)>;
}

/// One entry of the list.
#[derive(Debug)]
pub struct ListedConnection {
    /// The API, in lower case.
    pub api: &'static str,
    /// The client's address, and its latest credential.
    pub origin: ClientOrigin,
    /// For how long the connection has been open.
    pub age: Duration,
}

/// What the requests of one connection share.
#[derive(Debug)]
pub struct ClientConnection {
    /// The client's address.
    pub address: SocketAddr,
    /// The client's certificate, if it has shown one that may log a user in.
    pub certificate: CredentialLabel,
    /// The connection at the gate of root's event loop.
    pub requests: Arc<FairConnection>,
    /// The connection at the gate of the threads that read the store. Waiting there must not keep the socket from being read.
    pub long_answers: Arc<FairConnection>,
    /// The oldest first.
    logins: Mutex<Vec<RequestLogin>>,
}

#[derive(Debug)]
struct RequestLogin {
    api: &'static str,
    user: String,
    token_hash: u64,
    credential: CredentialLabel,
}

impl ClientConnection {
    pub(crate) fn new(address: SocketAddr, certificate: CredentialLabel) -> Arc<Self> {
        let (requests, long_answers) = (FairConnection::new(), FairConnection::new());
        Arc::new(ClientConnection {
            address,
            certificate,
            requests,
            long_answers,
            logins: Mutex::default(),
        })
    }

    /// Notes the user of a request, and returns its label. `label` is only called for a new user, or a new `token`.
    pub fn note_login(
        &self,
        api: &'static str,
        user: &str,
        token: &[u8],
        label: &dyn Fn() -> CredentialLabel,
    ) -> CredentialLabel {
        let mut hasher = DefaultHasher::new();
        hasher.write(&token[token.len().saturating_sub(COMPARED_BYTES)..]);
        let (token_hash, mut logins) = (hasher.finish(), lock(&self.logins));
        match logins.iter().position(|it| it.api == api && it.user == user) {
            Some(place) if logins[place].token_hash == token_hash => {
                return logins[place].credential.clone();
            }
            Some(place) => drop(logins.remove(place)),
            None if logins.len() == USERS_MAX => drop(logins.remove(0)),
            None => {}
        }
        let credential = label();
        logins.push(RequestLogin {
            api,
            user: user.into(),
            token_hash,
            credential: credential.clone(),
        });
        credential
    }
}

impl LoginSource for ClientConnection {
    fn logins_of(&self, user: &str) -> Vec<(&'static str, ClientOrigin)> {
        let logins = lock(&self.logins);
        let own = logins.iter().filter(|it| it.user == user);
        own.map(|it| (it.api, ClientOrigin::new(self.address, it.credential.clone()))).collect()
    }
}

/// Adds a connection that has just been opened.
pub fn register(connection: Arc<dyn LoginSource>) {
    let mut open = lock(&OPEN);
    if open.len() == open.capacity() {
        open.retain(|(_, it)| it.strong_count() > 0);
        // The next sweep comes after as many new connections as are open now.
        let count = open.len();
        open.shrink_to(2 * count);
        open.reserve(count);
    }
    open.push((Instant::now(), Arc::downgrade(&connection)));
}

/// The open connections of a user, the oldest first.
pub fn of_user(user: &str) -> Vec<ListedConnection> {
    let (open, mut listed) = (lock(&OPEN).clone(), Vec::new());
    for (opened, connection) in open {
        let logins = connection.upgrade().map(|it| it.logins_of(user)).unwrap_or_default();
        let age = opened.elapsed();
        listed.extend(logins.into_iter().map(|(api, origin)| ListedConnection {
            api,
            origin,
            age,
        }));
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::CredentialKind;

    #[test]
    fn a_connection_is_listed_with_its_latest_credential_until_it_is_dropped() {
        let connection =
            ClientConnection::new(([10, 0, 0, 1], 7).into(), CredentialLabel::default());
        register(connection.clone());
        for (user, token) in [("ann", "first"), ("bob", "other"), ("ann", "second")] {
            let label = || CredentialLabel::new(CredentialKind::Session, token);
            connection.note_login("etcd", user, token.as_bytes(), &label);
        }
        connection.note_login("etcd", "ann", b"second", &|| unreachable!("the token is known"));
        let ids = || Vec::from_iter(of_user("ann").into_iter().map(|it| it.origin.credential.id));
        assert_eq!(ids(), [Some("second".into())]);
        drop(connection);
        assert_eq!(ids(), []);
    }
}

//! `AUTH` and `HELLO`: who the client is, and how it speaks.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use quorate_access::labels;
use quorate_access::logins::Identity;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::origin::ClientOrigin;
use quorate_root::behaviours::IGNORES_CERTIFICATES;

use super::client::is_name;
use super::state::Session;
use crate::access::{NO_AUTH, REVOKED, UNCHECKED};
use crate::acl::DEFAULT;
use crate::acl::log::Reason;
use crate::answer::{self, REDIS_VERSION};
use crate::keyspace::{Unavailable, VerifiedLogin};
use crate::output::Output;
use crate::parse::words::integer;
use crate::port::Port;
use crate::resp::value::{ErrorText, Resp, Value};

const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// `AUTH [user] password`
pub(crate) async fn authenticate(session: &mut Session, request: &[Bytes]) -> Value {
    match request {
        [_, _] if !session.service.needs_login() => Value::error(
            "ERR AUTH <password> called without any password configured for the default user. \
             Are you sure your configuration is correct?",
        ),
        [_, password] => {
            log_in(session, "AUTH", DEFAULT.as_bytes(), password).await.unwrap_or(Value::OK)
        }
        [_, user, password] => log_in(session, "AUTH", user, password).await.unwrap_or(Value::OK),
        _ => Value::error("ERR syntax error"),
    }
}

/// Logs a user in. Returns what the client is told if that fails.
async fn log_in(
    session: &mut Session,
    command: &str,
    user: &[u8],
    password: &[u8],
) -> Option<Value> {
    // As with a Redis that has no password, `default` needs none. That is no login: it must not outlast a new password.
    let (login, identity) = if user == DEFAULT.as_bytes() && !session.service.needs_login() {
        (None, session.certificate.clone().map(Identity::Certificate))
    } else {
        match check(session, user, password).await {
            Ok(Some((login, identity))) => (Some(login), identity),
            Ok(None) => {
                log_failure(session, command, user, password);
                session.access.delay_refusal(user, password).await;
                return Some(Value::error(WRONG));
            }
            Err(error) => return Some(answer::unavailable(&error)),
        }
    };
    session.client.about().user = login.as_ref().map_or(DEFAULT, |login| &login.user).to_owned();
    session.access.set_login_by(login, identity);
    session.rights_version = UNCHECKED;
    None
}

/// The login that a password gives. It has an identity if the password is a token of the OpenID provider.
async fn check(
    session: &Session,
    user: &[u8],
    password: &[u8],
) -> Result<Option<(VerifiedLogin, Option<Identity>)>, Unavailable> {
    let Ok(user) = str::from_utf8(user) else { return Ok(None) };
    let by_token =
        session.access.check_token(user, str::from_utf8(password).unwrap_or_default()).await;
    if let Some((login, identity)) =
        by_token.map_err(|error| Unavailable::NotDone(error.to_string()))?
    {
        return Ok(Some((login, Some(identity))));
    }
    let checked = match (&session.service.acl, &session.service.users, str::from_utf8(password)) {
        (Some(acl), ..) => acl.authenticate(user, password, &host_of(session)).await,
        (None, Some(users), Ok(password)) => {
            let checked =
                users.log_in(user.to_owned(), password.to_owned(), host_of(session)).await;
            checked.map_err(|error| Unavailable::NotDone(error.to_string()))
        }
        _ => Ok(None),
    };
    Ok(checked?.map(|login| (login, None)))
}

/// `ACL LOG` counts each failure. The node's log has a line a minute for each user and host, so a client cannot fill the disk.
fn log_failure(session: &Session, command: &str, user: &[u8], password: &[u8]) {
    let user = session.access.admission().known_name(&String::from_utf8_lossy(user)).to_owned();
    let credential = labels::of_password(str::from_utf8(password).unwrap_or_default());
    if session.service.failed_logins.is_news(&format!("{} {user}", host_of(session))) {
        tracing::warn!(?user, address = %session.client.address(), "a client of the Redis API showed a wrong password");
    }
    session.log_refusal(
        Reason::Auth,
        command.into(),
        user,
        &ClientOrigin { credential, ..session.client.origin() },
    );
}

fn host_of(session: &Session) -> String {
    let address = session.client.address();
    address.rsplit_once(':').map_or("", |(host, _)| host).to_owned()
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`
pub(crate) async fn hello(session: &mut Session, request: &[Bytes]) -> Value {
    match greet(session, request).await {
        Ok(()) => describe(session),
        Err(error) => error,
    }
}

async fn greet(session: &mut Session, request: &[Bytes]) -> Result<(), Value> {
    let version = match request.get(1).map(|version| integer(version)) {
        None => None,
        Some(Ok(2)) => Some(Resp::V2),
        Some(Ok(3)) => Some(Resp::V3),
        Some(Ok(_)) => return Err(Value::error("NOPROTO unsupported protocol version")),
        Some(Err(_)) => {
            let text = "ERR Protocol version is not an integer or out of range";
            return Err(Value::error(text));
        }
    };
    let mut rest = request.get(2..).unwrap_or_default();
    let mut name = None;
    while let [option, behind @ ..] = rest {
        rest = match behind {
            [user, password, behind @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                if let Some(error) = log_in(session, "HELLO", user, password).await {
                    return Err(error);
                }
                behind
            }
            [chosen, behind @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                name = Some(is_name(chosen).map_err(Value::Error)?);
                behind
            }
            _ => {
                let option = String::from_utf8_lossy(option);
                let text: ErrorText = format!("ERR Syntax error in HELLO option '{option}'").into();
                return Err(Value::Error(text));
            }
        };
    }
    if !session.may_ask() {
        return Err(Value::error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> \
             option can be used to authenticate the client and select the RESP protocol version at the same time",
        ));
    }
    session.resp = version.unwrap_or(session.resp);
    let mut about = session.client.about();
    about.resp = session.resp;
    if let Some(name) = name {
        about.name = name;
    }
    Ok(())
}

/// What the server says of itself.
fn describe(session: &Session) -> Value {
    let mode = if session.port == Port::Cluster { "cluster" } else { "standalone" };
    let version = if session.resp == Resp::V2 { 2 } else { 3 };
    let role = if session.service.keyspace.is_read_only() { "replica" } else { "master" };
    let pairs = [
        ("server", Value::bulk("redis")),
        ("version", Value::bulk(REDIS_VERSION)),
        ("proto", Value::Integer(version)),
        ("id", Value::Integer(session.client.id as i64)),
        ("mode", Value::bulk(mode)),
        ("role", Value::bulk(role)),
        ("modules", Value::Array(Vec::new())),
    ];
    Value::Map(pairs.into_iter().map(|(key, value)| (Value::bulk(key), value)).collect())
}

impl Session {
    /// Logs a new session in by its client's certificate, if certificates log users in.
    pub(crate) async fn show_certificate(&mut self, names: Option<Arc<CertificateNames>>) {
        let Some(names) = names else { return };
        let facts = &self.service.settings.startup.facts;
        let is_asked_for =
            facts.iter().any(|(name, value)| *name == "tls-auth-clients-user" && value == "CN");
        if !is_asked_for && self.service.behaviours.keeps(IGNORES_CERTIFICATES) {
            return;
        }
        self.certificate = Some(names.clone());
        self.access.show_certificate(names.clone()).await;
        if is_asked_for
            && let (Some(acl), Some(name)) = (&self.service.acl, &names.mapped)
            && let Some(login) = acl.certified_login(name)
        {
            self.access.set_login(Some(login));
        }
    }

    /// Ends a session that is not permitted, as Redis does for a deleted user. A session that has not logged in, and has begun
    /// nothing, stays open so that it can log in.
    pub(crate) async fn end_access(&mut self, output: &mut Output) -> io::Result<()> {
        let was_blocked = self.blocked.take().is_some();
        let has_begun = was_blocked
            || self.is_in_transaction()
            || self.subscriber.is_active()
            || self.is_monitoring();
        if has_begun || self.access.login().is_some() {
            self.service.say_closed(&self.client, REVOKED);
            self.subscriber.leave();
            self.is_over = true;
        }
        if was_blocked { output.put(&Value::error(NO_AUTH), self.resp).await } else { Ok(()) }
    }
}

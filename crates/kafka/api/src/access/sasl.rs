//! Logs a connection in, with SASL PLAIN (RFC 4616), SCRAM or OAUTHBEARER (RFC 7628).
//!
//! After version 1 of the handshake, tokens come in SaslAuthenticate requests. After version 0 they come as bare frames.
//! A connection has one attempt. Whether a user exists or has a verifier makes no difference to the answers.
//!
//! A SASL login replaces that of a certificate. A login with an OpenID token may be renewed by the same user (KIP-368).

use std::mem::replace;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use quorate_access::labels;
use quorate_access::logins::{Identity, NodeLogins};
use quorate_access::scram::{Mechanism, decoy, random};
use quorate_access::users::{Credential, VerifiedLogin};
use quorate_frontend::clock;
use quorate_frontend::denials::log_denial;
use quorate_frontend::origin::CredentialKind;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use super::scram::{Challenge, ClientFirst};
use crate::audit::Entry;
use crate::context::{Context, Reply, Session};
use crate::errors::{Close, Refused};

const PLAIN: &str = "PLAIN";
const OAUTHBEARER: &str = "OAUTHBEARER";
const WRONG_TOKEN: &str =
    "Authentication failed: the token is invalid, has expired, or names no user";
const WRONG: &str = "Authentication failed: wrong user name or password";
const WRONG_FOR_SCRAM: &str = "Authentication failed: wrong user name or password. If the password was set before the cluster \
    served Kafka, set it again with `quorate user passwd`, or use the mechanism PLAIN";

/// How far a connection's login has come.
#[derive(Default)]
pub(crate) struct LoginState {
    step: Step,
    has_bare_tokens: bool,
}

/// What a login needs next.
#[derive(Default)]
enum Step {
    #[default]
    Handshake,
    Token(Expected),
    Done,
    Failed,
}

/// What the next token is.
enum Expected {
    Bearer,
    Password,
    ScramName(Mechanism),
    /// With the login that the proof would give.
    ScramProof(Box<Challenge>, Claim),
}

/// The user that a client claims to be.
enum Claim {
    OfCluster(VerifiedLogin),
    OfListener(String),
}

pub(crate) async fn handshake(
    cx: &Context,
    request: SaslHandshakeRequest,
) -> Result<SaslHandshakeResponse, Close> {
    let session = &cx.session;
    // Clients take the answer for final, so it must not come from an old copy of the users.
    if let Err(close @ Close::NoLease) = session.confirm().await {
        return Err(close);
    }
    let is_needless = session.users.permits(None)
        && !(request.mechanism == PLAIN && session.is_guarded_by_redis());
    let mut state = session.login_state();
    let is_renewal = matches!(state.step, Step::Done) && session.admission.expiry().is_some();
    let may_begin = matches!(state.step, Step::Handshake) || is_renewal;
    if !may_begin || is_needless {
        let error_code = ErrorCode::ILLEGAL_SASL_STATE;
        cx.count(error_code);
        return Ok(SaslHandshakeResponse { error_code, mechanisms: Vec::new() });
    }
    let bearer = session.service.node.state::<NodeLogins>().takes_tokens().then_some(OAUTHBEARER);
    let (error_code, step) = match Mechanism::ALL.iter().find(|it| it.name() == request.mechanism) {
        _ if !session.listener.allows(&request.mechanism) => {
            (ErrorCode::UNSUPPORTED_SASL_MECHANISM, Step::Failed)
        }
        Some(mechanism) => (ErrorCode::NONE, Step::Token(Expected::ScramName(*mechanism))),
        None if request.mechanism == PLAIN => (ErrorCode::NONE, Step::Token(Expected::Password)),
        None if bearer == Some(request.mechanism.as_str()) => {
            (ErrorCode::NONE, Step::Token(Expected::Bearer))
        }
        None => (ErrorCode::UNSUPPORTED_SASL_MECHANISM, Step::Failed),
    };
    *state = LoginState { step, has_bare_tokens: cx.version == 0 };
    cx.count(error_code);
    let names = [PLAIN].into_iter().chain(Mechanism::ALL.map(Mechanism::name)).chain(bearer);
    let names = names.filter(|name| session.listener.allows(name));
    Ok(SaslHandshakeResponse { error_code, mechanisms: names.map(Into::into).collect() })
}

pub(crate) async fn authenticate(
    cx: &Context,
    request: SaslAuthenticateRequest,
) -> Result<SaslAuthenticateResponse, Close> {
    let outcome = take_token(&cx.session, &request.auth_bytes).await?;
    let (error_code, error_message) = cx.report(outcome.as_ref().err().cloned());
    let auth_bytes = outcome.unwrap_or_default().into();
    let is_done = matches!(cx.session.login_state().step, Step::Done);
    let left_ms = cx
        .session
        .admission
        .expiry()
        .filter(|_| is_done)
        .map(|it| it.0.saturating_sub(clock::now().0));
    // 0 stands for a login without an end. Clients convert the lifetime to nanoseconds, which must not overflow.
    let session_lifetime_ms = left_ms.map_or(0, |it| it.clamp(1, i32::MAX as u64) as i64);
    Ok(SaslAuthenticateResponse { error_code, error_message, auth_bytes, session_lifetime_ms })
}

/// Whether the next frame is a token without a header.
pub(crate) fn awaits_bare_token(session: &Session) -> bool {
    let state = session.login_state();
    state.has_bare_tokens && matches!(state.step, Step::Token(_))
}

/// Whether the connection has used up its attempt.
pub(crate) fn has_failed(session: &Session) -> bool {
    matches!(session.login_state().step, Step::Failed)
}

/// The answer to a bare token is a bare token, or the end of the connection.
pub(crate) async fn bare_token(
    session: Arc<Session>,
    token: Bytes,
) -> Result<Option<Reply>, Close> {
    let answer = take_token(&session, &token).await?.map_err(|_| Close::LoginFailed)?;
    let frame = [&(answer.len() as u32).to_be_bytes()[..], answer.as_bytes()].concat().into();
    Ok(Some(Reply { frame, memory: session.service.reply_memory.reservation() }))
}

/// The server's answer to a token. A password that could not be checked is no wrong one: the client tries again.
async fn take_token(session: &Session, token: &[u8]) -> Result<Result<String, Refused>, Close> {
    let step = replace(&mut session.login_state().step, Step::Failed);
    let (answer, why) = match step {
        Step::Token(Expected::Bearer) => (check_bearer(session, token).await?, WRONG_TOKEN),
        Step::Token(Expected::Password) => (check_password(session, token).await?, WRONG),
        Step::Token(Expected::ScramName(mechanism)) => {
            (challenge(session, mechanism, token).await?, "Authentication failed: no SCRAM message")
        }
        Step::Token(Expected::ScramProof(challenge, Claim::OfListener(name))) => (
            conclude_for_jaas(session, &name, token, challenge.finish(token)).await?,
            WRONG_FOR_SCRAM,
        ),
        Step::Token(Expected::ScramProof(challenge, Claim::OfCluster(login))) => {
            (check_proof(session, &challenge, login, token).await?, WRONG_FOR_SCRAM)
        }
        other => {
            session.login_state().step = other;
            let why = "no handshake is in progress";
            return Ok(Err(Refused::new(ErrorCode::ILLEGAL_SASL_STATE, why)));
        }
    };
    Ok(answer.ok_or_else(|| Refused::new(ErrorCode::SASL_AUTHENTICATION_FAILED, why)))
}

async fn check_password(session: &Session, token: &[u8]) -> Result<Option<String>, Close> {
    let Some((user, password)) = credentials(token) else { return Ok(None) };
    session.show(labels::of_password(password));
    if session.listener.users.own_plain() {
        let answer = session.listener.users.admit(user, password).then(String::new);
        return conclude_for_jaas(session, user, password.as_bytes(), answer).await;
    }
    let by_token = session.admission.check_token(user, password).await;
    if let Some((login, identity)) = by_token.map_err(|_| Close::LoginUnchecked)? {
        let entry = session.audit("SaslAuthenticate", &[&login.user]);
        return conclude(session, user, entry, Some((login, String::new())), Some(identity)).await;
    }
    let entry = session.audit("SaslAuthenticate", &[user]);
    if session.is_guarded_by_redis() {
        if session.show_redis_password(user, password).await {
            entry.finish(ErrorCode::NONE);
            session.forget_rights();
            session.login_state().step = Step::Done;
            return Ok(Some(String::new()));
        } else if !session.users.always_checks_logins() {
            return conclude(session, user, entry, None, None).await;
        }
    }
    let host = session.address.ip().to_string();
    let checked = session.users.log_in(user.into(), password.into(), host).await;
    let login = checked.map_err(|_| Close::NoLease)?;
    conclude(session, user, entry, login.map(|login| (login, String::new())), None).await
}

async fn check_bearer(session: &Session, message: &[u8]) -> Result<Option<String>, Close> {
    let Some((name, token)) = bearer(message) else { return Ok(None) };
    session.show(labels::of_token(token));
    let checked = session.admission.check_token(&name, token).await;
    let (login, identity) = checked.map_err(|_| Close::LoginUnchecked)?.unzip();
    if login.is_none() {
        session.admission.delay_refusal(name.as_bytes(), token.as_bytes()).await;
    }
    let entry =
        session.audit("SaslAuthenticate", &[login.as_ref().map_or(&name, |it| &it.user).as_str()]);
    conclude(session, &name, entry, login.map(|login| (login, String::new())), identity).await
}

async fn challenge(
    session: &Session,
    mechanism: Mechanism,
    token: &[u8],
) -> Result<Option<String>, Close> {
    let Some(first) = ClientFirst::parse(token) else { return Ok(None) };
    session.show(CredentialKind::Password.into());
    // The user may be newer than this node's copy.
    session.service.table.refresh().await.map_err(|_| Close::NoLease)?;
    let table = session.service.table.current();
    // The cluster has a key only after `auth enable`.
    let own_key = session.service.decoy_key.as_ref().map(|it| &it[..]);
    let key = table.token_key().map(|it| &it.0[..]).or(own_key);
    let (key, nonce) = key.zip(random()).ok_or(Close::LoginFailed)?;
    let decoy = decoy(mechanism, &first.user, key);
    let (verifier, claim) = match session.listener.users.verifier(&first.user, &decoy) {
        Some(verifier) => (verifier, Claim::OfListener(first.user.clone())),
        None => {
            let verifiers = table.verifiers(&first.user).unwrap_or_default();
            let verifier = verifiers.iter().find(|it| it.mechanism() == mechanism).cloned();
            let login = VerifiedLogin {
                user: first.user.clone(),
                revision: table.revision(),
                credential: Credential::Cluster,
                groups: Vec::new(),
            };
            (verifier.unwrap_or(decoy), Claim::OfCluster(login))
        }
    };
    let (answer, mut challenge) = first.challenge(verifier, &BASE64.encode(nonce));
    let old = table.old_password(&first.user).filter(|_| matches!(claim, Claim::OfCluster(_)));
    challenge.old = old.and_then(|(old, revision)| {
        Some((old.verifiers.iter().find(|it| it.mechanism() == mechanism)?.clone(), revision))
    });
    session.login_state().step = Step::Token(Expected::ScramProof(Box::new(challenge), claim));
    Ok(Some(answer))
}

async fn check_proof(
    session: &Session,
    challenge: &Challenge,
    mut login: VerifiedLogin,
    token: &[u8],
) -> Result<Option<String>, Close> {
    let (service, entry) = (&session.service, session.audit("SaslAuthenticate", &[&login.user]));
    let answer = challenge.finish(token).or_else(|| {
        let (answer, revision) = challenge.finish_by_old(token)?;
        login.revision = revision;
        Some(answer)
    });
    // The password may have changed since the challenge.
    let answer = answer.filter(|_| session.users.permits(Some(&login)));
    let lacks_verifiers =
        service.table.current().verifiers(&login.user).is_some_and(<[_]>::is_empty);
    if lacks_verifiers && service.log_throttle.is_news("no verifier") {
        tracing::warn!(
            user = ?login.user,
            "a user cannot log in by SCRAM until `quorate user passwd` sets its password again"
        );
    }
    if answer.is_none() {
        session.admission.delay_refusal(login.user.as_bytes(), token).await;
    }
    conclude(session, &login.user, entry, answer.map(|answer| (login.clone(), answer)), None).await
}

/// Ends the login of a JAAS user. `answer` is the server's last token, if the `secret` was right.
async fn conclude_for_jaas(
    session: &Session,
    name: &str,
    secret: &[u8],
    answer: Option<String>,
) -> Result<Option<String>, Close> {
    let entry = session.audit("SaslAuthenticate", &[name]);
    // Only the user of a token can renew its login.
    if answer.is_none() || session.admission.expiry().is_some() {
        session.admission.delay_refusal(name.as_bytes(), secret).await;
        return conclude(session, name, entry, None, None).await;
    }
    entry.finish(ErrorCode::NONE);
    session.own_name.get_or_init(|| name.to_owned());
    session.forget_rights();
    session.login_state().step = Step::Done;
    session.confirm().await.map(|()| answer)
}

/// Ends a login. If it has succeeded, returns the server's last token.
async fn conclude(
    session: &Session,
    user: &str,
    entry: Entry,
    success: Option<(VerifiedLogin, String)>,
    identity: Option<Identity>,
) -> Result<Option<String>, Close> {
    let renewed = session.admission.expiry().and_then(|_| session.admission.login().clone());
    let success = success.filter(|(login, _)| renewed.is_none_or(|it| it.user == login.user));
    let Some((login, answer)) = success else {
        let user = session.known_name(user);
        log_denial("kafka", user, &session.origin(), "SaslAuthenticate", "cluster");
        entry.finish(ErrorCode::SASL_AUTHENTICATION_FAILED);
        return Ok(None);
    };
    entry.finish(ErrorCode::NONE);
    session.set_login_by(login, identity);
    session.login_state().step = Step::Done;
    session.confirm().await.map(|()| Some(answer))
}

/// The user and password of `[identity] NUL user NUL password`. A user cannot act as another identity.
fn credentials(token: &[u8]) -> Option<(&str, &str)> {
    let (identity, rest) = str::from_utf8(token).ok()?.split_once('\0')?;
    let (user, password) = rest.split_once('\0')?;
    let is_own = identity.is_empty() || identity == user;
    (is_own && !user.is_empty() && !password.contains('\0')).then_some((user, password))
}

/// The name and the token of `n,[a=name],^Aauth=Bearer token^A[key=value^A]^A`. The name may be empty.
fn bearer(message: &[u8]) -> Option<(String, &str)> {
    let text = str::from_utf8(message).ok()?.strip_prefix(['n', 'y'])?.strip_prefix(',')?;
    let (name, pairs) = text.strip_suffix("\x01\x01")?.split_once(",\x01")?;
    let name = if name.is_empty() { name } else { name.strip_prefix("a=")? };
    let (scheme, token) =
        pairs.split('\x01').find_map(|it| it.strip_prefix("auth="))?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| (name.replace("=2C", ",").replace("=3D", "="), token.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_message_has_a_token_and_perhaps_a_name() {
        assert_eq!(bearer(b"n,,\x01auth=Bearer t\x01\x01"), Some((String::new(), "t")));
        assert_eq!(
            bearer(b"n,a=x=2Cy,\x01k=v\x01auth=bearer t\x01\x01"),
            Some(("x,y".into(), "t"))
        );
        assert_eq!(bearer(b"n,,\x01auth=Basic t\x01\x01"), None);
    }

    #[test]
    fn a_token_names_one_user_and_its_password() {
        assert_eq!(credentials(b"\0ada\0secret"), Some(("ada", "secret")));
        assert_eq!(credentials(b"ada\0ada\0secret"), Some(("ada", "secret")));
        for token in [&b""[..], b"\0ada", b"root\0ada\0x", b"\0\0x", b"\0a\0b\0c", b"\0a\0\xff"] {
            assert_eq!(credentials(token), None, "{token:?}");
        }
    }
}

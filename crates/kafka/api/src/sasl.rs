//! Logs a connection in, with SASL PLAIN (RFC 4616).
//!
//! After version 1 of the handshake, the token comes in a SaslAuthenticate request. After version 0 it comes as a bare frame.
//! A connection has one attempt.

use std::sync::Arc;

use bytes::Bytes;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::context::{Context, LoginStep, Reply, Session};
use crate::errors::{Close, Refused};

const PLAIN: &str = "PLAIN";
const WRONG: &str =
    "Authentication failed: wrong user name or password, or the user lacks the role root";

pub(crate) async fn handshake(
    cx: &Context,
    request: SaslHandshakeRequest,
) -> Result<SaslHandshakeResponse, Close> {
    let session = &cx.session;
    // Clients take the answer for final, so it must not come from an old copy of the users.
    if let Err(close @ Close::NoLease) = session.confirm().await {
        return Err(close);
    }
    let (error_code, next) = match *session.login_step() {
        step if step != LoginStep::Handshake || session.admission.is_permitted() => {
            (ErrorCode::ILLEGAL_SASL_STATE, step)
        }
        _ if request.mechanism != PLAIN => {
            (ErrorCode::UNSUPPORTED_SASL_MECHANISM, LoginStep::Failed)
        }
        _ if cx.version == 0 => (ErrorCode::NONE, LoginStep::BareToken),
        _ => (ErrorCode::NONE, LoginStep::Token),
    };
    *session.login_step() = next;
    cx.count(error_code);
    let is_offered = error_code != ErrorCode::ILLEGAL_SASL_STATE;
    let mechanisms = Vec::from_iter(is_offered.then(|| PLAIN.into()));
    Ok(SaslHandshakeResponse { error_code, mechanisms })
}

pub(crate) async fn authenticate(
    cx: &Context,
    request: SaslAuthenticateRequest,
) -> Result<SaslAuthenticateResponse, Close> {
    let step = *cx.session.login_step();
    let outcome = match step {
        LoginStep::Token if log_in(&cx.session, &request.auth_bytes).await? => Ok(()),
        LoginStep::Token => Err(Refused::new(ErrorCode::SASL_AUTHENTICATION_FAILED, WRONG)),
        _ => Err(Refused::new(ErrorCode::ILLEGAL_SASL_STATE, "no handshake is in progress")),
    };
    let (error_code, error_message) = cx.report(outcome.err());
    Ok(SaslAuthenticateResponse { error_code, error_message, ..Default::default() })
}

/// Whether the next frame is a token without a header.
pub(crate) fn awaits_bare_token(session: &Session) -> bool {
    *session.login_step() == LoginStep::BareToken
}

/// Whether the connection has used up its attempt.
pub(crate) fn has_failed(session: &Session) -> bool {
    *session.login_step() == LoginStep::Failed
}

/// The answer to a bare token is an empty frame, or the end of the connection.
pub(crate) async fn bare_token(
    session: Arc<Session>,
    token: Bytes,
) -> Result<Option<Reply>, Close> {
    if !log_in(&session, &token).await? {
        return Err(Close::LoginFailed);
    }
    let _memory = session.service.reply_memory.reservation();
    Ok(Some(Reply { frame: Bytes::from_static(&[0; 4]), _memory }))
}

/// Whether the token has logged the connection in. A password that could not be checked is no wrong one: the client tries again.
async fn log_in(session: &Session, token: &[u8]) -> Result<bool, Close> {
    *session.login_step() = LoginStep::Failed;
    let Some((user, password)) = credentials(token) else { return Ok(false) };
    let entry = session.audit("SaslAuthenticate", user);
    let checked = session.service.users.log_in(user.into(), password.into()).await;
    let Some(login) = checked.map_err(|_| Close::NoLease)? else {
        entry.finish(ErrorCode::SASL_AUTHENTICATION_FAILED);
        return Ok(false);
    };
    entry.finish(ErrorCode::NONE);
    session.admission.set_login(Some(login));
    *session.login_step() = LoginStep::Done;
    session.confirm().await.map(|()| true)
}

/// The user and password of `[identity] NUL user NUL password`. A user cannot act as another identity.
fn credentials(token: &[u8]) -> Option<(&str, &str)> {
    let (identity, rest) = str::from_utf8(token).ok()?.split_once('\0')?;
    let (user, password) = rest.split_once('\0')?;
    let is_own = identity.is_empty() || identity == user;
    (is_own && !user.is_empty() && !password.contains('\0')).then_some((user, password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_one_user_and_its_password() {
        assert_eq!(credentials(b"\0ada\0secret"), Some(("ada", "secret")));
        assert_eq!(credentials(b"ada\0ada\0secret"), Some(("ada", "secret")));
        for token in [&b""[..], b"\0ada", b"root\0ada\0x", b"\0\0x", b"\0a\0b\0c", b"\0a\0\xff"] {
            assert_eq!(credentials(token), None, "{token:?}");
        }
    }
}

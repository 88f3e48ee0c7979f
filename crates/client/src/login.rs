//! Logs a client in: it exchanges a user's password for a token, and sends that with each later call.

use std::fmt;
use std::sync::{Arc, Mutex};

use quorate_core::lock;
use tonic::metadata::{Ascii, Binary, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{GrpcMethod, Request, Response, Status};

use crate::error::ClientError;
use crate::proto::etcdserverpb::auth_client::AuthClient;
use crate::proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};

/// The calls that a Redis password guards. No other call carries it.
const GUARDED: &[&str] = &[
    "Alarm",
    "AuthEnable",
    "UserAdd",
    "UserChangePassword",
    "UserGrantRole",
    "DeleteFeed",
    "MemberAdd",
    "MemberRemove",
    "MemberUpdate",
    "MemberPromote",
    "Create",
    "Split",
    "Move",
    "Configure",
    "SetReplicas",
    "AddDataNode",
    "GiveUpMember",
    "FinalizeUpgrade",
    "AdoptBehaviours",
    "RotateTokenKey",
    "RevokeCertificates",
    "ReleaseTime",
    "Purge",
    "Recover",
    "CreateFeed",
    "RestartFeed",
    "SetQuota",
    "SetArchive",
    "ChangeUser",
    "DescribeUser",
    "CheckUser",
    "ChangeRole",
    "DescribeRole",
    "ApplyAccess",
    "ExportAccess",
    "Connections",
];

/// The name of a Redis user, a space and its password.
pub(crate) type RedisLogin = Arc<MetadataValue<Binary>>;

/// A connection that adds the token to each call, if there is one.
pub(crate) type Connection = InterceptedService<Channel, Token>;

/// A user's name and password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user's name.
    pub name: String,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The token of a user. None if authentication is off, or the client does not log in.
#[derive(Clone, Default)]
pub(crate) struct Token(Option<MetadataValue<Ascii>>, Option<RedisLogin>);

impl Token {
    pub(crate) fn with_redis_login(self, login: Option<RedisLogin>) -> Self {
        Token(self.0, login)
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("token", token.clone());
        }
        let is_guarded = |it: &GrpcMethod<'static>| GUARDED.contains(&it.method());
        if let Some(login) = &self.1
            && request.extensions().get().is_some_and(is_guarded)
        {
            request.metadata_mut().insert_bin("quorate-redis-login-bin", (**login).clone());
        }
        Ok(request)
    }
}

/// A user, and the user's latest token.
pub(crate) struct Login {
    user: Credentials,
    /// Whether a node without a leader may check the password against its own copy of the users.
    may_be_local: bool,
    /// None before the first login.
    token: Mutex<Option<Token>>,
}

impl Login {
    pub(crate) fn new(user: Credentials) -> Self {
        Login { user, may_be_local: false, token: Mutex::new(None) }
    }

    pub(crate) fn local(user: Credentials) -> Self {
        Login { may_be_local: true, ..Login::new(user) }
    }

    pub(crate) fn token(&self) -> Option<Token> {
        lock(&self.token).clone()
    }

    /// Drops the token, so that the next operation logs in again.
    pub(crate) fn forget(&self) {
        *lock(&self.token) = None;
    }

    /// Asks for a token.
    pub(crate) fn authenticate(
        &self,
        connection: Connection,
    ) -> impl Future<Output = Result<Response<AuthenticateResponse>, Status>> + use<> {
        let Credentials { name, password } = self.user.clone();
        let mut request = Request::new(AuthenticateRequest { name, password });
        if self.may_be_local {
            request
                .metadata_mut()
                .insert("quorate-local-login", MetadataValue::from_static("true"));
        }
        async move { AuthClient::new(connection).authenticate(request).await }
    }

    /// Keeps the token from the answer to a login.
    pub(crate) fn learn(
        &self,
        answer: Result<AuthenticateResponse, ClientError>,
    ) -> Result<Token, ClientError> {
        let token = match answer {
            Ok(answer) => Token(answer.token.parse().ok(), None),
            Err(ClientError::Refused { message, .. })
                if message == "etcdserver: authentication is not enabled" =>
            {
                Token::default()
            }
            Err(error) => return Err(error),
        };
        *lock(&self.token) = Some(token.clone());
        Ok(token)
    }

    /// Whether a call was refused because its token has expired, or is older than a change of the users or of the switch for
    /// authentication.
    pub(crate) fn is_outdated(refusal: &str) -> bool {
        // The reason of a cancelled watch is `rpc error: code = CODE desc = MESSAGE`.
        let message = refusal.split_once(" desc = ").map_or(refusal, |(_, message)| message);
        [
            "etcdserver: invalid auth token",
            "etcdserver: revision of auth store is old",
            "etcdserver: user name is empty",
        ]
        .contains(&message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_token_is_recognised_in_a_call_and_in_a_watch() {
        assert!(Login::is_outdated("etcdserver: invalid auth token"));
        let of_watch = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        assert!(Login::is_outdated(of_watch));
        let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        assert!(!Login::is_outdated(denied));
    }

    #[test]
    fn a_password_is_not_shown_by_debug() {
        let user = Credentials { name: "ann".into(), password: "secret".into() };
        let shown = format!("{user:?}");
        assert!(shown.contains("ann") && !shown.contains("secret"), "{shown}");
    }
}

//! Says who has sent a call, for the audit log, the denials and the list of connections.

use bytes::Bytes;
use prost::Message;
use quorate_access::labels;
use quorate_admin::audit::part;
use quorate_admin::command::Command;
use quorate_frontend::origin::{ClientOrigin, CredentialKind, CredentialLabel, UNKNOWN_USER};

use crate::face::EtcdService;
use crate::grpc::{PREFIX_BYTES, Payload};
use crate::metadata::Metadata;
use crate::method::Method;
use crate::proto::etcdserverpb as wire;

/// The first field of a request, in each request that names a user.
#[derive(Message)]
struct UserRequest {
    #[prost(string, tag = "1")]
    user: String,
}

impl Metadata {
    /// The client, with the call's token, certificate or Redis password.
    pub(crate) fn origin(&self) -> ClientOrigin {
        self.origin_with(self.credential())
    }

    /// The same, but a login has the password in its request. After a success, the id is that of the session.
    pub(crate) fn origin_of(
        &self,
        method: Method,
        request: &Bytes,
        answer: Option<&Payload>,
    ) -> ClientOrigin {
        if method != Method::Authenticate {
            return self.origin();
        }
        let login = wire::AuthenticateRequest::decode(request.clone()).unwrap_or_default();
        let mut credential = labels::of_password(&login.password);
        if let Some(Payload::Whole { data, .. }) = answer
            && let Some(Ok(given)) =
                data.get(PREFIX_BYTES..).map(wire::AuthenticateResponse::decode)
        {
            credential.id = labels::of_token(&given.token).id;
        }
        self.origin_with(credential)
    }

    /// Adds the call's user to the connection's logins.
    pub(crate) fn note_user(&self, user: &str) {
        let token = self.token.as_ref().map_or(&[][..], |it| it.as_bytes());
        self.note(user, token, &|| self.credential());
    }

    /// The same for a login that has given this token.
    pub(crate) fn note_login(&self, user: &str, token: &str) {
        self.note(user, token.as_bytes(), &|| labels::of_token(token));
    }

    pub(crate) fn token_label(&self) -> Option<CredentialLabel> {
        self.token.as_ref().map(|it| labels::of_token(it.to_str().unwrap_or_default()))
    }

    fn note(&self, user: &str, token: &[u8], label: &dyn Fn() -> CredentialLabel) {
        if let Some(connection) = &self.connection {
            connection.note_login(
                if self.is_console { "console" } else { "etcd" },
                user,
                token,
                label,
            );
        }
    }

    fn credential(&self) -> CredentialLabel {
        self.token_label().unwrap_or_else(|| match (&self.certified_user, &self.connection) {
            (Some(_), Some(connection)) => connection.certificate.clone(),
            _ if self.redis_login.is_some() => CredentialKind::Password.into(),
            _ => CredentialLabel::default(),
        })
    }

    fn origin_with(&self, credential: CredentialLabel) -> ClientOrigin {
        match &self.connection {
            Some(connection) => ClientOrigin::new(connection.address, credential),
            None => ClientOrigin { address: String::new(), credential },
        }
    }
}

impl EtcdService {
    /// The client of a stream.
    pub(crate) fn origin(&self) -> ClientOrigin {
        self.call.as_ref().map(|it| it.origin()).unwrap_or_default()
    }

    /// The name, if this node knows a user that has it.
    pub(crate) async fn known_name<'a>(&self, name: &'a str) -> &'a str {
        if name.is_empty() {
            return name;
        }
        let history = self.node.history(None).await;
        history.map_or(UNKNOWN_USER, |it| labels::known_name(&it.auth, name))
    }

    /// The subject of a refused request, without a name that no user has.
    pub(crate) async fn without_unknown_user(
        &self,
        method: Method,
        request: &Bytes,
        subject: String,
    ) -> String {
        let Some(user) = named_user(method, request) else { return subject };
        if self.known_name(&user).await == user {
            return subject;
        }
        // The subject of this command has its action before the user.
        let (action, rest) = match method {
            Method::Admin(Command::UserChange) => {
                subject.split_at(subject.find(' ').map_or(0, |it| it + 1))
            }
            _ => ("", subject.as_str()),
        };
        format!(
            "{action}{}{}",
            part(UNKNOWN_USER),
            rest.strip_prefix(&part(&user)).unwrap_or_default()
        )
    }
}

/// The user that a request is about.
pub(crate) fn named_user(method: Method, request: &Bytes) -> Option<String> {
    let names_user = matches!(
        method,
        Method::Authenticate
            | Method::UserAdd
            | Method::UserGet
            | Method::UserDelete
            | Method::UserChangePassword
            | Method::UserGrantRole
            | Method::UserRevokeRole
            | Method::Admin(Command::UserChange | Command::QuotaSet)
    );
    Some(UserRequest::decode(names_user.then(|| request.clone())?).ok()?.user)
}

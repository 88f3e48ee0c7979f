//! The Auth service, and the identification of users.
//!
//! *Life of a login.* A client sends its password ([`EtcdService::authenticate`]). It is compared here with the hash that the
//! node returns. The client gets a token that has the revision of the users and roles at that time. Each later call has the
//! token, and its requests go to the node on behalf of that user ([`EtcdService::on_behalf_of`]). The node checks permissions
//! for commands and queries. For other calls (maintenance, members), this module asks the node and decides, as in etcd
//! ([`EtcdService::admit`]).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_access::log_the_commit;
use quorate_access::password::PASSWORD_BYTES_MAX;
use quorate_access::token_key::{await_usable_key, standby_key};
use quorate_admin::consent::check_change_of_users;
use quorate_frontend::access::OpenTo;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_kv::auth::{
    Access, AuthAnswer, AuthCommand, AuthQuery, AuthResponse, Permission, Principal, ROOT,
    TokenKey, acl,
};
use quorate_kv::error::Error as StoreError;
use quorate_multiraft::directory::Kind;
use quorate_root::error::Error as NodeError;
use quorate_root::error::WRONG_REPLY;
use quorate_root::levels::REDIS_USERS;
use tokio::time::{Instant, sleep};

use crate::convert;
use crate::error::Error;
use crate::face::EtcdService;
use crate::metadata::Metadata;
use crate::method::{Method, Shape};
use crate::proto::{authpb, etcdserverpb as wire};

/// How long the cluster's own key is, in bytes.
const TOKEN_KEY_BYTES: usize = 32;
/// How long a new password waits for the feature level of a new cluster, and how often it checks.
const LEVEL_WITHIN: Duration = Duration::from_secs(2);
const LEVEL_EVERY: Duration = Duration::from_millis(20);

/// The key that signs tokens, as one read has found it.
struct KeyRead {
    key: TokenKey,
    auth_revision: u64,
    is_linearizable: bool,
}

impl EtcdService {
    /// The face for one call, which acts as the user that sent the call.
    pub(crate) async fn on_behalf_of(
        self: &Arc<Self>,
        method: Method,
        metadata: &Metadata,
    ) -> Result<Arc<EtcdService>, Error> {
        if method == Method::Authenticate {
            let mut face = EtcdService::clone(self);
            face.accepts_local_login = metadata.accepts_local_login;
            face.call = Some(Arc::new(metadata.clone()));
            return Ok(Arc::new(face));
        }
        if method.needs_no_user() {
            return Ok(self.clone());
        }
        if let Some(token) = metadata.local_token() {
            return Box::pin(self.for_local_login(method, token)).await;
        }
        Ok(match self.principal_of(metadata).await? {
            Some(principal) if method.waits_for_turn() || matches!(method, Method::Admin(_)) => {
                self.asked_by(principal).with_identity_of(metadata)
            }
            Some(principal) => self.asked_by(principal),
            None => self.clone(),
        })
    }

    /// Whether a call can be carried out without a look at its token, which costs two requests to the node. While
    /// authentication is off, tokens count for nothing. If it was switched on since, the node refuses the call because it
    /// names no user, and the call is repeated with its user.
    pub(crate) fn needs_no_look(&self, method: Method, metadata: &Metadata) -> bool {
        let is_repeatable = method.shape() == Shape::Unary && !method.waits_for_turn();
        is_repeatable && metadata.token.is_some() && self.tokens.are_needless()
    }

    /// The user that has sent a call. If there are both a token and a certificate, the token counts.
    pub(crate) async fn principal_of(
        &self,
        metadata: &Metadata,
    ) -> Result<Option<Principal>, Error> {
        match (&metadata.token, &metadata.certified_user) {
            (Some(token), shown) => {
                // Boxed, since most calls have no token, and their futures are copied several times.
                Box::pin(self.owner(token.to_str().unwrap_or_default(), shown.as_deref())).await
            }
            (None, Some(names)) => self.owner_of_certificate(names).await,
            (None, None) => Ok(None),
        }
    }

    /// Whose a token is; none while authentication is not enabled.
    async fn owner(
        &self,
        token: &str,
        shown: Option<&CertificateNames>,
    ) -> Result<Option<Principal>, Error> {
        let token = token.strip_prefix("Bearer ").unwrap_or(token);
        if let Some(principal) = self.tokens.remembered(token) {
            return Ok(Some(principal));
        }
        let by_provider = self.owner_of_provider_token("", token, shown).await;
        if matches!(by_provider, Ok(Some(_))) && !self.tokens.are_needless() {
            return by_provider;
        }
        let Some(KeyRead { key, auth_revision, is_linearizable }) = self.token_key().await? else {
            return Ok(None);
        };
        if let Some(principal) = by_provider? {
            return Ok(Some(principal));
        }
        let is_ahead = self.tokens.is_ahead_of(auth_revision, token, &key);
        if is_ahead && is_linearizable {
            return Err(StoreError::InvalidAuthToken.into());
        }
        if let Some(node) = self.tokens.clock_to_ask(token, &key)
            && let Some(reading) = self.clock_of(node).await
        {
            self.tokens.learn_clock(node, reading);
        }
        let principal = self.tokens.look_at(token, &key).ok_or(StoreError::InvalidAuthToken)?;
        if is_ahead {
            self.tokens.forget(&principal);
        }
        Ok(Some(principal))
    }

    /// Refuses a user that may not call this method.
    pub(crate) async fn admit(&self, to: OpenTo) -> Result<(), Error> {
        self.verdict(to.check(&self.node).await)
    }

    /// What tokens are signed with; none while authentication is not enabled.
    async fn token_key(&self) -> Result<Option<KeyRead>, Error> {
        await_usable_key(&self.node).await?;
        // A replica without a leader still answers serializable reads, so it must still check tokens. Then it reads the key from
        // its own store, since a linearizable read would only time out.
        let mut is_cut_off = self.node.status().await?.leader.is_none();
        let (_, read) = match self.query(AuthQuery::TokenKey, is_cut_off).await {
            // The leader was lost since.
            Err(Error::Node(NodeError::NoLeader | NodeError::TimedOut)) => {
                is_cut_off = true;
                self.query(AuthQuery::TokenKey, true).await?
            }
            answer => answer?,
        };
        let AuthResponse { answer: AuthAnswer::TokenKey(key), auth_revision, .. } = read else {
            return Err(WRONG_REPLY.into());
        };
        let key = match key {
            Some(stored) if self.node.is_standby() => Some(standby_key(&self.node, &stored).await?),
            key => key,
        };
        self.tokens.learn_key(key.as_ref());
        Ok(key.map(|key| KeyRead { key, auth_revision, is_linearizable: !is_cut_off }))
    }

    pub(crate) async fn authenticate(
        &self,
        request: wire::AuthenticateRequest,
    ) -> Result<wire::AuthenticateResponse, Error> {
        let wire::AuthenticateRequest { name, password } = request;
        let query = || AuthQuery::Password(name.clone());
        let (is_local, answer) = tokio::select! {
            biased;
            () = self.admin.leaderless(), if self.accepts_local_login => (true, self.query(query(), true).await),
            answer = self.ask_auth(query()) => (false, answer),
        };
        let (term, asked) = answer?;
        let AuthAnswer::Password(hash) = asked.answer else { return Err(WRONG_REPLY.into()) };
        let shown = self.call.as_ref().and_then(|call| call.certified_user.as_deref());
        if let Some(owner) = self.owner_of_provider_token(&name, &password, shown).await? {
            self.call.iter().for_each(|call| call.note_login(&owner.user, &password));
            // A token of the cluster's own would outlast the provider's.
            let header = self.header(asked.revision, term);
            return Ok(wire::AuthenticateResponse { header, token: password });
        }
        // The logins of one host wait for each other.
        let connection = self.call.as_ref().and_then(|call| call.connection.as_ref());
        let host = connection.map(|it| it.address.ip().to_string()).unwrap_or_default();
        let mut revision = Some(asked.auth_revision);
        if !self.passwords.check(password.clone(), hash, &host).await? {
            let users = self.node.history(None).await?.auth;
            revision = self.passwords.check_old(&users, &name, password.clone(), &host).await?;
        }
        let Some(revision) = revision else {
            self.logins.failures.delay(name.as_bytes(), password.as_bytes()).await;
            return Err(Error::AuthFailed);
        };
        // If the password was changed meanwhile, the token is of a revision before that, and counts for nothing.
        let token = if is_local {
            self.local_tokens.give(&name, revision)
        } else {
            let key = self.token_key().await?.ok_or(StoreError::AuthNotEnabled)?.key;
            self.tokens.give(&name, revision, &key)
        };
        let token = token.ok_or(Error::CannotSign)?;
        self.call.iter().for_each(|call| call.note_login(&name, &token));
        Ok(wire::AuthenticateResponse { header: self.header(asked.revision, term), token })
    }

    pub(crate) async fn auth_enable(
        &self,
        _: wire::AuthEnableRequest,
    ) -> Result<wire::AuthEnableResponse, Error> {
        let mut key = [0; TOKEN_KEY_BYTES];
        getrandom::fill(&mut key).map_err(|error| Error::Password(error.to_string()))?;
        let command = AuthCommand::Enable(TokenKey(Bytes::copy_from_slice(&key)));
        Ok(wire::AuthEnableResponse { header: self.change_auth(command).await? })
    }

    pub(crate) async fn auth_disable(
        &self,
        _: wire::AuthDisableRequest,
    ) -> Result<wire::AuthDisableResponse, Error> {
        Ok(wire::AuthDisableResponse { header: self.change_auth(AuthCommand::Disable).await? })
    }

    pub(crate) async fn auth_status(
        &self,
        _: wire::AuthStatusRequest,
    ) -> Result<wire::AuthStatusResponse, Error> {
        let (term, status) = self.ask_auth(AuthQuery::Status).await?;
        Ok(wire::AuthStatusResponse {
            header: self.header(status.revision, term),
            enabled: status.answer == AuthAnswer::Status { is_enabled: true },
            auth_revision: status.auth_revision,
        })
    }

    pub(crate) async fn user_add(
        &self,
        request: wire::AuthUserAddRequest,
    ) -> Result<wire::AuthUserAddResponse, Error> {
        let has_none = request.options.is_some_and(|options| options.no_password);
        let command = match has_none {
            true => AuthCommand::AddUser { name: request.name, password: None },
            false => self.set_password(request.name, true, request.password).await?,
        };
        Ok(wire::AuthUserAddResponse { header: self.change_auth(command).await? })
    }

    pub(crate) async fn user_get(
        &self,
        request: wire::AuthUserGetRequest,
    ) -> Result<wire::AuthUserGetResponse, Error> {
        let (header, roles) = self.names(AuthQuery::User(request.name)).await?;
        Ok(wire::AuthUserGetResponse { header, roles })
    }

    pub(crate) async fn user_list(
        &self,
        _: wire::AuthUserListRequest,
    ) -> Result<wire::AuthUserListResponse, Error> {
        let (header, users) = self.names(AuthQuery::Users).await?;
        Ok(wire::AuthUserListResponse { header, users })
    }

    pub(crate) async fn user_delete(
        &self,
        request: wire::AuthUserDeleteRequest,
    ) -> Result<wire::AuthUserDeleteResponse, Error> {
        let command = AuthCommand::DeleteUser(request.name);
        Ok(wire::AuthUserDeleteResponse { header: self.change_auth(command).await? })
    }

    pub(crate) async fn user_change_password(
        &self,
        request: wire::AuthUserChangePasswordRequest,
    ) -> Result<wire::AuthUserChangePasswordResponse, Error> {
        let command = self.set_password(request.name, false, request.password).await?;
        Ok(wire::AuthUserChangePasswordResponse { header: self.change_auth(command).await? })
    }

    pub(crate) async fn user_grant_role(
        &self,
        request: wire::AuthUserGrantRoleRequest,
    ) -> Result<wire::AuthUserGrantRoleResponse, Error> {
        let wire::AuthUserGrantRoleRequest { user, role } = request;
        let header = self.change_auth(AuthCommand::GrantRole { user, role: role.clone() }).await?;
        // The other APIs check a role's grants by their copies of the users.
        if let Some(barrier) = &self.auth_barrier
            && self
                .node
                .history(None)
                .await?
                .auth
                .role(&role)
                .is_some_and(|it| !it.grants.is_empty())
        {
            barrier.pass().await?;
        }
        Ok(wire::AuthUserGrantRoleResponse { header })
    }

    pub(crate) async fn user_revoke_role(
        &self,
        request: wire::AuthUserRevokeRoleRequest,
    ) -> Result<wire::AuthUserRevokeRoleResponse, Error> {
        let wire::AuthUserRevokeRoleRequest { name: user, role } = request;
        let header = self.change_auth(AuthCommand::RevokeRole { user, role }).await?;
        Ok(wire::AuthUserRevokeRoleResponse { header })
    }

    pub(crate) async fn role_add(
        &self,
        request: wire::AuthRoleAddRequest,
    ) -> Result<wire::AuthRoleAddResponse, Error> {
        let header = self.change_auth(AuthCommand::AddRole(request.name)).await?;
        Ok(wire::AuthRoleAddResponse { header })
    }

    pub(crate) async fn role_get(
        &self,
        request: wire::AuthRoleGetRequest,
    ) -> Result<wire::AuthRoleGetResponse, Error> {
        let (term, role) = self.ask_auth(AuthQuery::Role(request.role)).await?;
        let header = self.header(role.revision, term);
        let AuthAnswer::Permissions(permissions) = role.answer else {
            return Err(WRONG_REPLY.into());
        };
        let perm = permissions.into_iter().map(permission_to_wire).collect();
        Ok(wire::AuthRoleGetResponse { header, perm })
    }

    pub(crate) async fn role_list(
        &self,
        _: wire::AuthRoleListRequest,
    ) -> Result<wire::AuthRoleListResponse, Error> {
        let (header, roles) = self.names(AuthQuery::Roles).await?;
        Ok(wire::AuthRoleListResponse { header, roles })
    }

    pub(crate) async fn role_delete(
        &self,
        request: wire::AuthRoleDeleteRequest,
    ) -> Result<wire::AuthRoleDeleteResponse, Error> {
        let header = self.change_auth(AuthCommand::DeleteRole(request.role)).await?;
        Ok(wire::AuthRoleDeleteResponse { header })
    }

    pub(crate) async fn role_grant_permission(
        &self,
        request: wire::AuthRoleGrantPermissionRequest,
    ) -> Result<wire::AuthRoleGrantPermissionResponse, Error> {
        let permission = request.perm.map(permission).transpose()?;
        let command = AuthCommand::GrantPermission { role: request.name, permission };
        Ok(wire::AuthRoleGrantPermissionResponse { header: self.change_auth(command).await? })
    }

    pub(crate) async fn role_revoke_permission(
        &self,
        request: wire::AuthRoleRevokePermissionRequest,
    ) -> Result<wire::AuthRoleRevokePermissionResponse, Error> {
        let wire::AuthRoleRevokePermissionRequest { role, key, range_end } = request;
        let range = convert::key_range(key, range_end);
        let header = self.change_auth(AuthCommand::RevokePermission { role, range }).await?;
        Ok(wire::AuthRoleRevokePermissionResponse { header })
    }

    /// The command that gives a password to a new user, or to one that exists.
    async fn set_password(
        &self,
        name: String,
        is_new: bool,
        text: String,
    ) -> Result<AuthCommand, Error> {
        if text.len() > PASSWORD_BYTES_MAX && !self.takes_long_passwords().await? {
            return Err(Error::PasswordTooLong);
        }
        let password = self.passwords.hash(text.clone()).await?;
        Ok(if self.stores_verifiers().await? {
            let verifiers = self.passwords.verifiers(text).await?;
            AuthCommand::SetPassword { name, is_new, password, verifiers }
        } else if is_new {
            AuthCommand::AddUser { name, password: Some(password) }
        } else {
            AuthCommand::ChangePassword { name, password }
        })
    }

    /// Whether every member can check the hash of a long password. A cluster that has just begun may soon have the level.
    async fn takes_long_passwords(&self) -> Result<bool, Error> {
        let deadline = Instant::now() + LEVEL_WITHIN;
        while self.node.status().await?.level < REDIS_USERS {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(LEVEL_EVERY).await;
        }
        Ok(true)
    }

    /// Passwords are guessed faster from verifiers than from bcrypt's hashes, so only a cluster with SCRAM logins has them.
    /// The directory has coordinators once any member has offered such logins.
    async fn stores_verifiers(&self) -> Result<bool, Error> {
        let deadline = Instant::now() + LEVEL_WITHIN;
        while self.node.status().await?.level < acl::LEVEL {
            if !self.offers_scram || Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(LEVEL_EVERY).await;
        }
        Ok(self.offers_scram
            || self
                .node
                .cluster(false)
                .await?
                .directory
                .keyspaces()
                .any(|it| it.kind == Kind::COORDINATORS))
    }

    async fn change_auth(
        &self,
        command: AuthCommand,
    ) -> Result<Option<wire::ResponseHeader>, Error> {
        let users = self.node.history(None).await?.auth;
        check_change_of_users(&self.node, &users)?;
        let barrier = self.auth_barrier.as_ref().filter(|_| affects_connections(&command));
        if barrier.is_some() && self.redis_passwords.is_some() && !command.changes_password() {
            // The store checks the caller only when it applies the change.
            self.ask_auth(AuthQuery::Root).await?;
            self.end_redis_passwords(&command).await?;
        }
        let answer = self.command(command.clone()).await;
        if answer.is_ok() && command.changes_password() {
            self.end_redis_passwords(&command).await?;
        }
        // A client that has timed out in the barrier repeats its change, and takes these errors for success.
        let is_in_effect = matches!(
            answer,
            Ok(_)
                | Err(Error::Store(
                    StoreError::UserNotFound
                        | StoreError::RoleNotFound
                        | StoreError::RoleNotGranted
                ))
        );
        if let Some(barrier) = barrier.filter(|_| is_in_effect) {
            barrier.pass().await?;
        }
        // Root checks permissions itself, so their changes need no barrier. But a grant replaces a wider one on the same keys.
        if matches!(
            command,
            AuthCommand::GrantPermission { .. } | AuthCommand::RevokePermission { .. }
        ) && answer.is_ok()
            && self.auth_barrier.is_some()
            && users.is_enabled()
        {
            log_the_commit(&self.node.local()).await;
        }
        // A new administrator no longer takes the tokens that have its own name.
        if matches!(&command, AuthCommand::GrantRole { role, .. } if role == ROOT)
            && let Some(barrier) =
                self.auth_barrier.as_ref().filter(|_| answer.is_ok() && self.logins.takes_tokens())
        {
            barrier.pass_for_names().await?;
        }
        let (term, done) = answer?;
        Ok(self.header(done.revision, term))
    }

    async fn end_redis_passwords(&self, command: &AuthCommand) -> Result<(), Error> {
        let Some(passwords) = &self.redis_passwords else { return Ok(()) };
        let ended = passwords.ask(command.clone()).await.map_err(|_| NodeError::Stopped)?;
        ended.map_err(Error::RedisPasswords)
    }

    async fn ask_auth(&self, query: AuthQuery) -> Result<(u64, AuthResponse), Error> {
        self.query(query, false).await
    }

    async fn names(
        &self,
        query: AuthQuery,
    ) -> Result<(Option<wire::ResponseHeader>, Vec<String>), Error> {
        let (term, answer) = self.ask_auth(query).await?;
        let AuthAnswer::Names(names) = answer.answer else { return Err(WRONG_REPLY.into()) };
        Ok((self.header(answer.revision, term), names))
    }
}

/// Whether a change can end a login, or decides whether connections need one.
fn affects_connections(command: &AuthCommand) -> bool {
    match command {
        AuthCommand::Enable(_)
        | AuthCommand::Disable
        | AuthCommand::DeleteUser(_)
        | AuthCommand::ChangePassword { .. }
        | AuthCommand::RevokeRole { .. }
        | AuthCommand::DeleteRole(_)
        | AuthCommand::Access(_)
        | AuthCommand::User(_)
        | AuthCommand::Policies(_)
        | AuthCommand::Batch(_)
        | AuthCommand::SetRole(_)
        | AuthCommand::Overlap(_)
        | AuthCommand::Redis(_) => true,
        AuthCommand::SetPassword { is_new, .. } => !is_new,
        AuthCommand::AddUser { .. }
        | AuthCommand::GrantRole { .. }
        | AuthCommand::AddRole(_)
        | AuthCommand::GrantPermission { .. }
        | AuthCommand::RevokePermission { .. } => false,
    }
}

pub(crate) fn permission(permission: authpb::Permission) -> Result<Permission, Error> {
    use authpb::permission::Type;
    let kind = Type::try_from(permission.perm_type).map_err(|_| StoreError::InvalidAuthMgmt)?;
    let access = match kind {
        Type::Read => Access::Read,
        Type::Write => Access::Write,
        Type::Readwrite => Access::ReadWrite,
    };
    Ok(Permission { range: convert::key_range(permission.key, permission.range_end), access })
}

pub(crate) fn permission_to_wire(permission: Permission) -> authpb::Permission {
    use authpb::permission::Type;
    let kind = match permission.access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::ReadWrite => Type::Readwrite,
    };
    let (key, range_end) = convert::key_range_to_wire(permission.range);
    authpb::Permission { perm_type: kind.into(), key, range_end }
}

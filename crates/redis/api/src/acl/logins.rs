//! Who may log in, whose login still holds, and what a login may do.

use std::sync::Arc;

use quorate_access::AuthCache;
use quorate_kv::auth::Principal;
use quorate_kv::store::AuthTable;

use super::DEFAULT;
use super::accounts::{Account, Acl, Role, role_of, roles_apply, takes_any_password};
use super::rights::Rights;
use super::roles::ByRoles;
use super::user::sha256;
use crate::keyspace::{Credential, LoggingIn, Unavailable, UserSource, VerifiedLogin};

const NOT_READY: &str = "the users of this node's configuration are not stored yet";

/// What a client of the etcd API shows a Redis password for.
#[derive(Clone, Copy, Debug)]
pub enum Purpose<'a> {
    /// Only the password is checked.
    Login,
    /// A feed's topic has the keys with this prefix.
    Feed(&'a [u8]),
    /// The cluster's users decide who gets a backup once authentication is enabled.
    Users,
    /// A backup has all keys, and the hashes of all passwords.
    Backup,
    /// A change of members or shards can do anything to the data. So can a user that may change the users.
    Administration,
}

/// The user as which a client of the etcd API reads Redis keys.
#[derive(Clone, Debug)]
pub enum Reader {
    /// One of the cluster's users.
    Cluster(String),
    /// A Redis user.
    Redis(String),
}

impl Acl {
    /// A login, if a user that is on has this name and password. `source` is the client's host.
    pub(crate) async fn authenticate(
        &self,
        name: &str,
        password: &[u8],
        source: &str,
    ) -> Result<Option<VerifiedLogin>, Unavailable> {
        if !self.is_ready() {
            return Err(Unavailable::NotDone(NOT_READY.into()));
        }
        // Such a login opens only eventual keys: all other data waits for the lease, and is checked again then.
        let is_alone = !self.store.has_lease() && self.store.admits_alone();
        if !self.store.has_lease() && !is_alone {
            self.store.refresh().await?;
        }
        let table = self.table();
        let login = redis_login(&table, name, password);
        if self.holds(&table, &login) {
            return Ok(Some(login));
        }
        let (true, Ok(password)) = (table.is_enabled(), str::from_utf8(password)) else {
            return Ok(None);
        };
        let login = self.store.check_password(name, password, source).await?;
        // A role that was granted a moment ago may be newer than the copy.
        if login.is_some() && !self.permits(login.as_ref()) && !is_alone {
            self.store.refresh().await?;
        }
        Ok(login.filter(|login| self.permits(Some(login))))
    }

    /// A login, if a Redis user that is on has the name of a verified certificate.
    pub(crate) fn certified_login(&self, name: &str) -> Option<VerifiedLogin> {
        let (table, credential) = (self.table(), Credential::RedisCertificate);
        let login = VerifiedLogin {
            user: name.to_owned(),
            revision: table.revision(),
            credential,
            groups: Vec::new(),
        };
        self.holds(&table, &login).then_some(login)
    }

    /// Whether a client that the etcd API has admitted may go on. It needs no name or password unless one guards the data.
    pub fn admits(
        &self,
        table: &AuthTable,
        name: &str,
        password: &[u8],
        purpose: Purpose<'_>,
    ) -> bool {
        let is_left_to_roles =
            table.is_enabled() && matches!(purpose, Purpose::Users | Purpose::Feed(_));
        let is_guarded =
            table.redis().is_guarded || self.unstored_account(table, DEFAULT).is_some();
        if !is_guarded || roles_apply(table) || is_left_to_roles {
            return true;
        }
        let login = redis_login(table, if name.is_empty() { DEFAULT } else { name }, password);
        let suffice = |it: Arc<Rights>| match purpose {
            Purpose::Backup => it.permits(&[b"sync"]) && it.permits(&[b"acl", b"list"]),
            Purpose::Login => true,
            Purpose::Feed(prefix) => it.may_read_prefix(prefix),
            Purpose::Administration | Purpose::Users => {
                it.permits(&[b"acl", b"setuser", b"default"])
            }
        };
        self.holds(table, &login) && self.rights_in(table, Some(&login)).is_none_or(suffice)
    }

    /// The login with which a client of the etcd API may read all keys with a prefix: as `user`, or as the Redis user that it
    /// names.
    pub fn admit_reader(
        &self,
        table: &AuthTable,
        (name, password): (&str, &[u8]),
        user: Option<&Principal>,
        prefix: &[u8],
    ) -> Option<Reader> {
        let named = redis_login(table, if name.is_empty() { DEFAULT } else { name }, password);
        let own = user.filter(|_| table.is_enabled()).map(|it| VerifiedLogin {
            user: it.user.clone(),
            revision: it.checked_at.unwrap_or(table.revision()),
            credential: Credential::Cluster,
            groups: Vec::new(),
        });
        let may_read = |login: &VerifiedLogin| {
            self.holds(table, login) && self.reads_prefix(table, login, prefix)
        };
        let own = own.filter(may_read).map(|it| Reader::Cluster(it.user));
        own.or_else(|| may_read(&named).then_some(Reader::Redis(named.user)))
    }

    /// Whether a reader that was admitted may still read all keys with a prefix. A new password changes nothing.
    pub fn keeps_reader(&self, table: &AuthTable, reader: Reader, prefix: &[u8]) -> bool {
        match reader {
            Reader::Cluster(user) => {
                let login = VerifiedLogin {
                    user,
                    revision: table.revision(),
                    credential: Credential::Cluster,
                    groups: Vec::new(),
                };
                !table.is_enabled()
                    || (self.holds(table, &login) && self.reads_prefix(table, &login, prefix))
            }
            Reader::Redis(name) => self.account(table, &name).is_some_and(|it| {
                it.user.is_on && it.rights.as_ref().is_none_or(|it| it.may_read_prefix(prefix))
            }),
        }
    }

    fn reads_prefix(&self, table: &AuthTable, login: &VerifiedLogin, prefix: &[u8]) -> bool {
        self.rights_in(table, Some(login)).is_none_or(|it| it.may_read_prefix(prefix))
    }

    /// What a connection with a valid login, or without one, may do. None if it may do everything.
    pub(crate) fn rights(&self, login: Option<&VerifiedLogin>) -> Option<Arc<Rights>> {
        self.rights_in(&self.table(), login)
    }

    fn rights_in(&self, table: &AuthTable, login: Option<&VerifiedLogin>) -> Option<Arc<Rights>> {
        match login.map(|login| (login, self.by_roles(table, login))) {
            Some((_, ByRoles::Everything)) => return None,
            Some((login, ByRoles::Grants)) => return self.rights_with_roles(table, login),
            _ => {}
        }
        let name = match login {
            Some(VerifiedLogin { credential: Credential::Cluster, .. }) if !table.is_enabled() => {
                DEFAULT
            }
            Some(VerifiedLogin { credential: Credential::Cluster, user, .. })
                if role_of(table, user, None) == Some(Role::Root) =>
            {
                return None;
            }
            Some(login) => login.user.as_str(),
            None => DEFAULT,
        };
        self.account(table, name).map_or_else(|| Some(Rights::nothing()), |it| it.rights.clone())
    }

    /// Whether a client needs no login.
    fn is_open(&self, table: &AuthTable) -> bool {
        let is_open =
            |it: Arc<Account>| it.user.is_on && takes_any_password(table, DEFAULT, &it.user);
        self.account(table, DEFAULT).is_some_and(is_open)
    }

    pub(super) fn holds(&self, table: &AuthTable, login: &VerifiedLogin) -> bool {
        self.holds_own(table, login) || self.by_roles(table, login) != ByRoles::Nothing
    }

    /// Whether a login opens the Redis user with its name.
    pub(super) fn holds_own(&self, table: &AuthTable, login: &VerifiedLogin) -> bool {
        let VerifiedLogin { user: name, revision, credential, .. } = login;
        let account = self.account(table, name);
        let same = account.as_ref().filter(|it| it.since <= *revision).map(|it| &it.user);
        match credential {
            Credential::Cluster if !table.is_enabled() => self.is_open(table),
            Credential::Cluster => match role_of(table, name, Some(*revision)) {
                Some(Role::Root) => true,
                Some(Role::Redis) => {
                    account.is_some_and(|it| it.user.is_on && it.user.takes_cluster_password)
                }
                None => {
                    account.is_some_and(|it| it.user.is_on && it.user.needs_no_role)
                        && table.is_valid(&Principal::new(name.clone(), Some(*revision)))
                }
            },
            Credential::Redis(digest) => same.is_some_and(|user| {
                user.is_on && (takes_any_password(table, name, user) || user.has_password(digest))
            }),
            Credential::RedisCertificate => {
                // These names go by the cluster's users.
                let is_reserved = table.is_enabled() && (name == DEFAULT || table.has_user(name));
                !is_reserved
                    && table.redis().users.contains_key(name)
                    && same.is_some_and(|user| user.is_on)
            }
            Credential::Author(credentials) => {
                same.is_some_and(|user| user.credentials() == *credentials)
            }
        }
    }
}

impl UserSource for Acl {
    fn log_in(&self, name: String, password: String, host: String) -> LoggingIn<'_> {
        self.store.log_in(name, password, host)
    }

    fn auth_cache(&self) -> Option<&AuthCache> {
        self.store.auth_cache()
    }

    fn permits(&self, login: Option<&VerifiedLogin>) -> bool {
        // The flag is read first: the copy has the configured users before it is set.
        self.is_ready()
            && self.store.table().is_some_and(|table| match login {
                Some(login) => self.holds(&table, login),
                None => self.is_open(&table),
            })
    }
}

/// The login that a password would give, if it is right.
fn redis_login(table: &AuthTable, name: &str, password: &[u8]) -> VerifiedLogin {
    let credential = Credential::Redis(sha256(password));
    VerifiedLogin {
        user: name.to_owned(),
        revision: table.revision(),
        credential,
        groups: Vec::new(),
    }
}

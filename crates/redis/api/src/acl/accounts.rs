//! The users of the Redis API, as this node's copy of the cluster's users has them.
//!
//! | a name has | its rules are |
//! |---|---|
//! | a stored Redis user | those of that user |
//! | else the name `default` | `on nopass ~* &* +@all` |
//! | else a user with the role `root` or `redis` | `on ~* &* +@all`, with that user's password |
//!
//! A standby or a fenced cluster cannot store the users of its configuration. They count only where the stored users would
//! leave the data open: see [`Acl::unstored_account`].

use std::collections::HashMap;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use quorate_access::quotas::NodeQuotas;
use quorate_core::{SortedSet, lock};
use quorate_kv::auth::redis::{RedisChange, RedisUser};
pub(super) use quorate_kv::auth::roles::REDIS_ROLE;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::store::AuthTable;

use super::configured::Configured;
use super::rights::Rights;
use super::roles::RoleRights;
use super::selector::Source;
use super::user::{User, sha256};
use super::{DEFAULT, log};
use crate::keyspace::{Asking, Unavailable, UserSource, VerifiedLogin};
use crate::service::Service;

/// A change that root is asked for.
pub type Changing<'a> = Pin<Box<dyn Future<Output = Result<(), ChangeError>> + Send + 'a>>;

/// The cluster's users. Their [`UserSource::permits`] is not asked.
pub trait UserStore: UserSource {
    /// This node's copy; none before the first read.
    fn table(&self) -> Option<Arc<AuthTable>>;

    /// This node's copy of the quotas.
    fn quotas(&self) -> Arc<NodeQuotas> {
        Arc::default()
    }

    /// Brings the copy up to date with all committed changes.
    fn refresh(&self) -> Asking<'_, ()>;

    /// A login, if this is the password of one of the cluster's users. `source` is the client's host.
    fn check_password<'a>(
        &'a self,
        name: &'a str,
        password: &'a str,
        source: &'a str,
    ) -> Asking<'a, Option<VerifiedLogin>>;

    /// Whether a login may rest on this node's copy alone, because the node has keys that it serves without a majority.
    fn admits_alone(&self) -> bool {
        false
    }

    /// Whether the cluster refuses all changes, because it is a standby or is fenced.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Whether this node is the only member, as far as it knows.
    fn is_only_member(&self) -> Asking<'_, bool>;

    /// Whether the cluster has the feature level at which its users can log in without a role.
    fn has_grants_level(&self) -> Asking<'_, bool>;

    /// Has root make a change.
    fn change(&self, change: RedisChange) -> Changing<'_>;

    /// Waits until no node serves data by a copy without the changes so far.
    fn await_all_nodes(&self) -> Asking<'_, ()>;
}

/// Why users were not changed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// Another change came first.
    #[error("other changes of the users came first")]
    Outdated,
    /// The change cannot be made. The text begins with an error code.
    #[error("{0}")]
    Refused(String),
    /// Root gave no answer.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The users of one node's Redis API.
pub struct Acl {
    pub(super) store: Arc<dyn UserStore>,
    pub(super) configured: Configured,
    /// Whether the configured users are stored, as far as this node knows, or are `unstored`. Until then no client is admitted.
    pub(super) is_ready: AtomicBool,
    /// Whether a majority has confirmed since the start that they are stored.
    pub(super) is_stored: AtomicBool,
    /// The configured users, if the cluster has refused to store them.
    pub(super) unstored: OnceLock<HashMap<String, Arc<Account>>>,
    all_channels: AtomicBool,
    /// The text of the last `requirepass` that this node was given.
    pub(super) password: Mutex<Option<Vec<u8>>>,
    /// Changes through one node take turns, so that they do not outdate each other.
    pub(super) changing: tokio::sync::Mutex<()>,
    parsed: Mutex<HashMap<String, Parsed>>,
    pub(super) role_rights: Mutex<RoleRights>,
}

/// A stored user, and the account that its rules give.
type Parsed = (Arc<RedisUser>, Arc<Account>);

/// A user as connections need it.
pub(crate) struct Account {
    pub(crate) user: User,
    /// None if it may do everything.
    pub(crate) rights: Option<Arc<Rights>>,
    /// Logins from before this revision are those of an earlier user with the same name.
    pub(super) since: u64,
}

/// What the roles of one of the cluster's users give it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Everything, whatever the rules say.
    Root,
    /// What the rules for its name permit.
    Redis,
}

impl Acl {
    /// If there are configured users, no client is admitted before [`Acl::store_configured`] has succeeded.
    pub fn new(store: Arc<dyn UserStore>, configured: Configured) -> Self {
        if let Some(max_len) = configured.log_max_len {
            log::set_max_len(max_len);
        }
        Acl {
            store,
            is_ready: AtomicBool::new(configured.is_empty()),
            is_stored: AtomicBool::new(configured.is_empty()),
            unstored: OnceLock::new(),
            all_channels: AtomicBool::new(configured.all_channels),
            password: Mutex::new(configured.password.clone()),
            configured,
            changing: tokio::sync::Mutex::default(),
            parsed: Mutex::default(),
            role_rights: Mutex::default(),
        }
    }

    /// Whether clients can be admitted.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    /// Whether users of an earlier configuration or of another member's are stored, though this node is configured with none.
    pub fn has_earlier_users(&self) -> bool {
        let is_own = |name: &str| name == DEFAULT && self.configured.password.is_some();
        !self.configured.lists_users()
            && self.table().redis().users.values().any(|it| it.is_configured && !is_own(&it.name))
    }

    /// This node's copy of the users.
    pub(crate) fn table(&self) -> Arc<AuthTable> {
        self.store.table().unwrap_or_default()
    }

    pub(crate) fn quotas(&self) -> Arc<NodeQuotas> {
        self.store.quotas()
    }

    pub(super) fn all_channels(&self) -> bool {
        self.all_channels.load(Ordering::Relaxed)
    }

    /// The user with a name. See the module.
    pub(crate) fn account(&self, table: &AuthTable, name: &str) -> Option<Arc<Account>> {
        self.unstored_account(table, name).or_else(|| self.stored_account(table, name))
    }

    /// A configured user that is in force without being stored. It must restore no login that the stored users have lost, so it
    /// counts only while they give everything to every client. An open `default` with fewer rights can only get a password.
    pub(super) fn unstored_account(&self, table: &AuthTable, name: &str) -> Option<Arc<Account>> {
        let unstored = self.unstored.get().filter(|_| !self.is_stored.load(Ordering::Acquire))?;
        let account = unstored.get(name)?;
        let is_open = |user: &User| user.is_on && takes_any_password(table, DEFAULT, user);
        let default = self.stored_account(table, DEFAULT).filter(|it| is_open(&it.user))?;
        if !table.redis().is_guarded {
            return Some(account.clone());
        }
        if name != DEFAULT || is_open(&account.user) {
            return None;
        }
        let mut user = default.user.clone();
        (user.is_on, user.is_nopass) = (account.user.is_on, false);
        user.passwords.clone_from(&account.user.passwords);
        Some(Arc::new(Account { user, rights: default.rights.clone(), since: 0 }))
    }

    /// The user with a name, by the table alone.
    pub(super) fn stored_account(&self, table: &AuthTable, name: &str) -> Option<Arc<Account>> {
        let Some(record) = table.redis().users.get(name) else {
            let takes_cluster_password = role_of(table, name, None).is_some();
            let is_nopass = name == DEFAULT;
            let mut user = User::unrestricted();
            (user.is_nopass, user.takes_cluster_password) = (is_nopass, takes_cluster_password);
            let account = Account { user, rights: None, since: 0 };
            return (is_nopass || takes_cluster_password).then(|| Arc::new(account));
        };
        if let Some((_, account)) =
            lock(&self.parsed).get(name).filter(|(known, _)| known == record)
        {
            return Some(account.clone());
        }
        // Rules that this version cannot read give a user that is off.
        let user = User::new(false).with(&record.rules, false, Source::Store);
        let mut user = user.unwrap_or_else(|_| User::new(false));
        user.takes_cluster_password = record.takes_cluster_password;
        user.needs_no_role = record.needs_no_role;
        let since = if name == DEFAULT { 0 } else { record.since };
        let account = Arc::new(Account { rights: user.rights(name), user, since });
        let mut parsed = lock(&self.parsed);
        if parsed.len() >= 2 * table.redis().users.len() {
            parsed.retain(|name, _| table.redis().users.contains_key(name));
        }
        parsed.insert(name.to_owned(), (record.clone(), account.clone()));
        Some(account)
    }

    /// The user with a name, if it has stored rules.
    pub(super) fn stored_user(&self, table: &AuthTable, name: &str) -> Option<User> {
        table.redis().users.get(name)?;
        Some(self.stored_account(table, name)?.user.clone())
    }

    /// The user as clients are shown it. `default` needs a password while the cluster's authentication is enabled.
    pub(crate) fn shown(&self, table: &AuthTable, name: &str) -> Option<User> {
        let mut user = self.account(table, name)?.user.clone();
        user.is_nopass = takes_any_password(table, name, &user);
        Some(user)
    }

    /// The names of all users, in order.
    pub(crate) fn names<'a>(&'a self, table: &'a AuthTable) -> SortedSet<&'a str> {
        let with_role = table.user_names().filter(|name| role_of(table, name, None).is_some());
        let unstored = self.unstored.get().into_iter().flat_map(HashMap::keys);
        let unstored = unstored.filter(|name| self.unstored_account(table, name).is_some());
        let names = table.redis().users.keys().chain(with_role).chain(unstored);
        names.map(String::as_str).chain([DEFAULT]).collect()
    }

    /// The lines of `ACL LIST`.
    pub(crate) fn lines(&self, table: &AuthTable) -> Vec<Vec<u8>> {
        let line = |name: &str| Some(self.shown(table, name)?.line(name));
        self.names(table).into_iter().filter_map(line).collect()
    }

    /// The lines of a file: all users but those that have only a role.
    pub(super) fn stored_lines(&self, table: &AuthTable) -> Vec<Vec<u8>> {
        let has_rules = |name: &&str| {
            *name == DEFAULT
                || table.redis().users.contains_key(*name)
                || self.unstored_account(table, name).is_some()
        };
        let line = |name: &str| Some(self.account(table, name)?.user.line(name));
        self.names(table).into_iter().filter(has_rules).filter_map(line).collect()
    }
}

impl Service {
    /// Whether a user has this name.
    pub fn has_user(&self, name: &str) -> bool {
        name == DEFAULT
            || self.acl.as_ref().is_some_and(|acl| acl.account(&acl.table(), name).is_some())
    }

    /// The `user` lines of a configuration file that has the present users.
    pub fn acl_lines(&self) -> Vec<Vec<u8>> {
        self.acl.as_ref().map(|acl| acl.stored_lines(&acl.table())).unwrap_or_default()
    }

    /// The setting `requirepass`. Only hashes are stored, so it is none unless this node was given the password.
    pub fn requirepass(&self) -> Option<Vec<u8>> {
        let Some(acl) = self.acl.as_ref().filter(|_| self.needs_login()) else {
            return Some(Vec::new());
        };
        let default = acl.account(&acl.table(), DEFAULT)?;
        lock(&acl.password).clone().filter(|password| default.user.has_password(&sha256(password)))
    }

    /// The setting `aclfile`.
    pub fn acl_file(&self) -> Option<&Path> {
        self.acl.as_ref()?.configured.file.as_deref()
    }

    /// The setting `acllog-max-len`.
    pub fn acl_log_max_len(&self) -> u64 {
        log::max_len()
    }

    /// Changes that setting, for this node.
    pub fn set_acl_log_max_len(&self, max_len: u64) {
        log::set_max_len(max_len);
    }

    /// Whether the setting `acl-pubsub-default` is `allchannels`.
    pub fn acl_all_channels(&self) -> bool {
        self.acl.as_ref().is_some_and(|acl| acl.all_channels())
    }

    /// Changes that setting, for users that are created through this node.
    pub fn set_acl_all_channels(&self, all_channels: bool) {
        if let Some(acl) = &self.acl {
            acl.all_channels.store(all_channels, Ordering::Relaxed);
        }
    }
}

/// Whether roles give access to Redis data.
pub(super) fn roles_apply(table: &AuthTable) -> bool {
    table.is_enabled() && !table.redis().ignores_roles
}

/// The role of one of the cluster's users; none if a login at the revision `checked_at` has ended.
pub(super) fn role_of(table: &AuthTable, name: &str, checked_at: Option<u64>) -> Option<Role> {
    let principal = Principal::new(name.to_owned(), checked_at);
    let roles = [(ROOT, Role::Root), (REDIS_ROLE, Role::Redis)].into_iter();
    roles
        .filter(|(it, _)| roles_apply(table) && table.has_role(&principal, it))
        .map(|(_, role)| role)
        .next()
}

/// Whether a role opens the Redis API to one of the cluster's users, or would if authentication were enabled now.
pub(super) fn enters_by_role(table: &AuthTable, name: &str) -> bool {
    let principal = Principal::new(name.to_owned(), None);
    let would_apply = !table.is_enabled() && !table.redis().is_guarded;
    (roles_apply(table) || would_apply)
        && [ROOT, REDIS_ROLE].iter().any(|role| table.has_role(&principal, role))
}

/// `auth enable` must close the Redis ports too, so `nopass` does not hold for `default` then.
pub(super) fn takes_any_password(table: &AuthTable, name: &str, user: &User) -> bool {
    user.is_nopass && !(name == DEFAULT && table.is_enabled())
}

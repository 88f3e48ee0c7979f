//! Changes the stored users: reads them, applies rules here, and has root store the result unless another change came first.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet, lock};
use quorate_kv::auth::redis::{RedisChange, RedisUser};
use quorate_kv::auth::{AuthCommand, Principal, ROOT};
use quorate_kv::store::AuthTable;
use tokio::task::spawn_blocking;

use super::accounts::{
    Account, Acl, ChangeError, REDIS_ROLE, Role, enters_by_role, role_of, roles_apply,
};
use super::configured::{Configured, write_file};
use super::selector::Source;
use super::user::{User, sha256, valid_name};
use super::{DEFAULT, grant_rules, revoked};
use crate::access::Access;
use crate::keyspace::{Credential, VerifiedLogin};

/// How often a change is made again after changes through other nodes came first.
const ATTEMPTS_MAX: usize = 32;
const NO_FILE: &str = "ERR This instance is not configured to use an ACL file. Its users are stored in the cluster without one";

/// The users to store, by their names. None deletes one.
#[derive(Default)]
pub(super) struct Edit {
    pub(super) users: SortedMap<String, Option<User>>,
    /// Whether they come from the configuration or its ACL file.
    is_configured: bool,
    /// Whether those of them that a client has created count as configured from now on.
    takes_over: bool,
    /// Whether the edit comes from the file of the only member. No older file exists then, so no login counts as revoked.
    is_of_only_file: bool,
    /// The configured users whose lines are outdated, and were not stored as they are.
    outdated: Vec<String>,
    /// The users that the configuration does not have, and that stay only for their grants.
    unlisted: SortedSet<String>,
}

impl Acl {
    /// Stores the users of the node's configuration, and deletes those that an earlier configuration had. It leaves the users
    /// that only clients have created, and never takes a password from `default` unless it is told to.
    ///
    /// # Errors
    /// See [`ChangeError`]. It can be called again.
    pub async fn store_configured(&self) -> Result<(), ChangeError> {
        if self.is_stored.load(Ordering::Acquire) {
            return Ok(());
        }
        let users = read(self.configured.clone()).await?;
        self.store.refresh().await?;
        let is_alone = self.store.is_only_member().await?;
        let edit =
            self.commit(None, |table| Ok(self.configuring(table, users.clone(), is_alone))).await?;
        for user in &edit.outdated {
            tracing::warn!(
                ?user,
                "the configuration has Redis access that was revoked; remove it, or restore it with ACL SETUSER"
            );
        }
        self.store.refresh().await?;
        self.is_stored.store(true, Ordering::Release);
        self.is_ready.store(true, Ordering::Release);
        Ok(())
    }

    /// Admits clients without a majority, if this node's copy has the configured users as they are.
    pub async fn admit_if_stored(&self) {
        if let Ok(users) = read(self.configured.clone()).await
            && let Ok(is_alone) = self.store.is_only_member().await
            && let Some(table) = self.store.table()
        {
            let change = self.change_of(&table, &self.configuring(&table, users, is_alone));
            self.is_ready
                .fetch_or(change.set.is_empty() && change.deleted.is_empty(), Ordering::Release);
        }
    }

    /// Admits clients although the cluster cannot store the configured users. Returns false if their file cannot be read.
    pub(super) async fn admit_unstored(&self) -> bool {
        let Ok(mut users) = read(self.configured.clone()).await else { return false };
        if let Some(password) =
            self.configured.password.as_ref().filter(|_| !users.contains_key(DEFAULT))
        {
            users.insert(DEFAULT.into(), self.default_with(&self.table(), password));
        }
        let account = |(name, user): (String, User)| {
            let account = Account { rights: user.rights(&name), user, since: 0 };
            (name, Arc::new(account))
        };
        self.unstored.get_or_init(|| users.into_iter().map(account).collect());
        self.is_ready.store(true, Ordering::Release);
        true
    }

    /// Ends the passwords that a Redis user has of its own, if a change ends the logins of the cluster's user with that name.
    ///
    /// A deletion or revocation must come after this call, because a repeated one would not find the user or its role. A new
    /// password must come before it, because the Redis user then takes the cluster's password. So a crash between the two steps
    /// leaves no user more access than before, and the client can repeat its change.
    ///
    /// # Errors
    /// See [`ChangeError`]. It can be called again.
    pub async fn end_own_passwords(&self, command: &AuthCommand) -> Result<(), ChangeError> {
        let keeps_access = command.changes_password() && self.store.has_grants_level().await?;
        let edit = |table: &AuthTable| {
            let mut edit = Edit::default();
            for name in
                named_users(table, command).iter().filter(|name| loses_access(table, name, command))
            {
                let Some(mut user) = self.account(table, name).map(|it| it.user.clone()) else {
                    continue;
                };
                if user.is_nopass || !user.passwords.is_empty() {
                    (user.is_nopass, user.passwords) = (false, Vec::new());
                    user.takes_cluster_password |= command.changes_password();
                    user.needs_no_role |= keeps_access && !enters_by_role(table, name);
                    edit.users.insert(name.clone(), Some(user));
                }
            }
            Ok(edit)
        };
        self.commit(None, edit).await.map(drop)
    }

    /// Waits until each node has applied root's log up to here, or has lost its lease.
    pub(crate) async fn await_all_nodes(&self) -> Result<(), crate::keyspace::Unavailable> {
        self.store.await_all_nodes().await
    }

    /// The edit that stores the configured users and password.
    ///
    /// `CONFIG REWRITE` and `ACL SAVE` write the users into the file of one member only. So in a cluster, a file does not take
    /// over the users of clients, and `requirepass` alone says nothing about other users.
    fn configuring(
        &self,
        table: &AuthTable,
        mut users: SortedMap<String, User>,
        is_alone: bool,
    ) -> Edit {
        if let Some(password) =
            self.configured.password.as_ref().filter(|_| !users.contains_key(DEFAULT))
        {
            users.insert(DEFAULT.into(), self.default_with(table, password));
        }
        let deletes = is_alone || self.configured.lists_users();
        let mut edit = self.replacing(table, users, |stored| deletes && stored.is_configured);
        let mut outdated = Vec::new();
        edit.users.retain(|name, user| {
            let Some(user) = user.as_mut().filter(|_| !edit.unlisted.contains(name)) else {
                return true;
            };
            let (stored, line) = (self.stored_user(table, name), user.rules());
            // `requirepass` is the way to reset a lost password, so it may name a revoked one.
            let is_reset = name == DEFAULT && self.has_requirepass(user);
            let is_revoked = !is_reset && revoked::strip(table, name, user);
            if let Some(stored) = &stored {
                revoked::keep_reduced_rules(table, name, user, stored);
            }
            if is_revoked || user.rules() != line {
                outdated.push(name.clone());
            }
            // Without any rules, a user with a role could do everything.
            !is_revoked || (stored.is_none() && enters_by_role(table, name))
        });
        Edit { takes_over: is_alone, is_of_only_file: is_alone, outdated, ..edit }
    }

    /// Whether a user has the password of this node's `requirepass`.
    fn has_requirepass(&self, user: &User) -> bool {
        self.configured.password.as_ref().is_some_and(|it| {
            if it.is_empty() { user.is_nopass } else { user.has_password(&sha256(it)) }
        })
    }

    /// The edit that stores configured users, and deletes the other users that `is_replaced` says. It deletes neither `default`
    /// nor the rules of a user with a role, because either would open the data. A user that stays keeps its grants.
    fn replacing(
        &self,
        table: &AuthTable,
        users: SortedMap<String, User>,
        is_replaced: impl Fn(&RedisUser) -> bool,
    ) -> Edit {
        let mut edit = Edit { is_configured: true, takes_over: true, ..Edit::default() };
        for (name, record) in table.redis().users.iter() {
            if is_replaced(record)
                && name != DEFAULT
                && !users.contains_key(name)
                && role_of(table, name, None).is_none()
            {
                let left = self.stored_user(table, name).and_then(grant_rules::only_grants);
                if left.is_some() {
                    edit.unlisted.insert(name.clone());
                }
                edit.users.insert(name.clone(), left);
            }
        }
        for (name, mut user) in users {
            let stored = self.stored_user(table, &name);
            if let Some(stored) = &stored {
                grant_rules::keep_grants(&mut user, stored);
                user.needs_no_role = stored.needs_no_role;
            }
            // A line cannot name the password of the cluster's user, so it keeps the state that the name has.
            let takes_it = stored.is_none_or(|it| it.takes_cluster_password);
            user.takes_cluster_password = user.needs_no_role
                || (takes_it && enters_by_role(table, &name) && user.passwords.is_empty());
            edit.users.insert(name, Some(user));
        }
        edit
    }

    /// `ACL SETUSER`
    pub(crate) async fn set_user(
        &self,
        author: &Access,
        name: &[u8],
        rules: &[Bytes],
    ) -> Result<(), ChangeError> {
        let name = valid_name(name).map_err(|why| refused(format!("ERR {why}")))?;
        let edit = |table: &AuthTable| {
            if role_of(table, name, None) == Some(Role::Root) {
                return Err(refused(format!(
                    "ERR the user '{name}' has the role root, so no rule applies to it"
                )));
            }
            let all_channels = self.all_channels();
            let user = self
                .account(table, name)
                .map_or_else(|| User::new(all_channels), |it| it.user.clone());
            let is_new = name != DEFAULT && !table.redis().users.contains_key(name);
            let mut changed = user.with(rules, all_channels, Source::Client);
            if changed.is_err() && is_new && role_of(table, name, None).is_some() {
                // No pattern can follow the role's `~*` and `&*`. Rules with a pattern are meant for a new user.
                let mut blank = User::new(all_channels);
                (blank.is_on, blank.takes_cluster_password) = (true, true);
                changed = blank.with(rules, all_channels, Source::Client);
            }
            let mut user = changed.map_err(|error| refused(error.for_client()))?;
            if name != DEFAULT && table.has_user(name) && means_cluster_password(&user, rules) {
                user.takes_cluster_password = true;
                user.needs_no_role |= !enters_by_role(table, name);
            }
            Ok(Edit::of(name, user))
        };
        self.change(author, edit).await.map(drop)
    }

    /// `ACL DELUSER`. Returns how many of the users existed.
    pub(crate) async fn delete_users(
        &self,
        author: &Access,
        names: &[Bytes],
    ) -> Result<usize, ChangeError> {
        let edit = |table: &AuthTable| {
            let mut edit = Edit::default();
            for name in names.iter().filter_map(|name| str::from_utf8(name).ok()) {
                if name == DEFAULT {
                    return Err(refused("ERR The 'default' user cannot be removed"));
                }
                // Without its rules, such a user could do everything.
                if role_of(table, name, None).is_some() {
                    let advice = "turn it off, or use `quorate user revoke-role`";
                    return Err(refused(format!("ERR the user '{name}' has a role; {advice}")));
                }
                if table.redis().users.contains_key(name) {
                    edit.users.insert(name.to_owned(), None);
                }
            }
            Ok(edit)
        };
        Ok(self.change(author, edit).await?.users.len())
    }

    /// `CONFIG SET requirepass`
    pub(crate) async fn set_requirepass(
        &self,
        author: &Access,
        password: &[u8],
    ) -> Result<(), ChangeError> {
        self.change(author, |table| Ok(Edit::of(DEFAULT, self.default_with(table, password))))
            .await?;
        *lock(&self.password) = Some(password.to_vec());
        Ok(())
    }

    /// `ACL LOAD`
    pub(crate) async fn load(&self, author: &Access) -> Result<(), ChangeError> {
        self.configured.file.as_ref().ok_or_else(|| refused(NO_FILE))?;
        let (password, all_channels) = (lock(&self.password).clone(), self.all_channels());
        let users = read(Configured { password, all_channels, ..self.configured.clone() }).await?;
        let is_of_only_file = self.store.is_only_member().await?;
        let edit = |table: &AuthTable| {
            Ok(Edit { is_of_only_file, ..self.replacing(table, users.clone(), |_| true) })
        };
        self.change(author, edit).await.map(drop)
    }

    /// `ACL SAVE`
    pub(crate) async fn save(&self) -> Result<(), ChangeError> {
        let path = self.configured.file.clone().ok_or_else(|| refused(NO_FILE))?;
        let _turn = self.changing.lock().await;
        self.store.refresh().await?;
        let lines = self.stored_lines(&self.table());
        let written = spawn_blocking(move || write_file(&path, &lines)).await;
        written
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| refused(format!("ERR cannot write the ACL file: {error}")))
    }

    fn default_with(&self, table: &AuthTable, password: &[u8]) -> User {
        let mut user = self
            .stored_account(table, DEFAULT)
            .map_or_else(User::unrestricted, |it| it.user.clone());
        user.set_password(password);
        user
    }

    /// Makes a client's change, and waits until all nodes go by it.
    async fn change(
        &self,
        author: &Access,
        edit: impl Fn(&AuthTable) -> Result<Edit, ChangeError>,
    ) -> Result<Edit, ChangeError> {
        let edit = self.commit(Some(author), edit).await?;
        // Also if nothing has changed: an earlier attempt may have timed out after its commit.
        self.store.await_all_nodes().await?;
        self.keep_logged_in(author, &edit);
        Ok(edit)
    }

    async fn commit(
        &self,
        author: Option<&Access>,
        edit: impl Fn(&AuthTable) -> Result<Edit, ChangeError>,
    ) -> Result<Edit, ChangeError> {
        let _turn = self.changing.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            self.store.refresh().await?;
            let table = self.table();
            // Root refuses the change at any later version, so the author still has the right when it is applied.
            if let Some(author) = author {
                author.confirm().await?;
            }
            let edit = edit(&table)?;
            let change = self.change_of(&table, &edit);
            if change.set.is_empty() && change.deleted.is_empty() {
                return Ok(edit);
            }
            match self.store.change(change).await {
                Err(ChangeError::Outdated) => {}
                outcome => return outcome.map(|()| edit),
            }
        }
        Err(ChangeError::Outdated)
    }

    /// The part of an edit that differs from the stored users.
    pub(super) fn change_of(&self, table: &AuthTable, edit: &Edit) -> RedisChange {
        let mut change = RedisChange {
            version: table.version(),
            is_guarded: table.redis().is_guarded,
            ..RedisChange::default()
        };
        for (name, user) in &edit.users {
            let stored = table.redis().users.get(name).map(|stored| &**stored);
            let had_rules = stored.is_some() || name == DEFAULT;
            let before =
                self.stored_account(table, name).filter(|_| had_rules && !edit.is_of_only_file);
            revoked::note(
                &mut change,
                table,
                name,
                before.as_ref().map(|it| &it.user),
                user.as_ref(),
            );
            let Some(user) = user else {
                change.deleted.push(name.clone());
                continue;
            };
            let record = RedisUser {
                name: name.clone(),
                rules: user.rules(),
                since: stored.map_or(0, |it| it.since),
                takes_cluster_password: user.takes_cluster_password,
                needs_no_role: user.needs_no_role,
                is_configured: !edit.unlisted.contains(name)
                    && stored.map_or(edit.is_configured, |it| it.is_configured || edit.takes_over),
            };
            if name == DEFAULT {
                let is_admin = user
                    .rights(name)
                    .is_none_or(|it| it.permits(&[b"acl", b"setuser", b"default"]));
                change.is_guarded = !(user.is_on && user.is_nopass && is_admin);
            }
            if stored != Some(&record) {
                change.set.push(record);
            }
        }
        change
    }

    /// As in Redis, the connection that changes its own user's password, or turns that user off, stays logged in.
    fn keep_logged_in(&self, author: &Access, edit: &Edit) {
        let login = author.login().clone();
        let name = login.as_ref().map_or(DEFAULT, |login| &login.user);
        if let Some(Some(user)) = edit.users.get(name)
            && !login.as_ref().is_some_and(|login| login.credential == Credential::Cluster)
            && !author.is_permitted()
        {
            let revision = login.as_ref().map_or(0, |login| login.revision);
            let credential = Credential::Author(user.credentials());
            author.set_login(Some(VerifiedLogin {
                user: name.to_owned(),
                revision,
                credential,
                groups: Vec::new(),
            }));
        }
    }
}

impl Edit {
    pub(super) fn of(name: &str, user: User) -> Self {
        Edit { users: [(name.to_owned(), Some(user))].into(), ..Edit::default() }
    }
}

/// Whether rules turn a user on that has no password, and take none away. Only the cluster's password can be meant then.
fn means_cluster_password(user: &User, rules: &[Bytes]) -> bool {
    let removes_password = |rule: &Bytes| {
        rule.eq_ignore_ascii_case(b"resetpass") || matches!(rule[..], [b'<' | b'!', ..])
    };
    !user.is_nopass
        && user.passwords.is_empty()
        && rules.iter().any(|rule| rule.eq_ignore_ascii_case(b"on"))
        && !rules.iter().any(removes_password)
}

/// The users whose logins a change may end.
fn named_users(table: &AuthTable, command: &AuthCommand) -> Vec<String> {
    match command {
        AuthCommand::DeleteUser(user)
        | AuthCommand::ChangePassword { name: user, .. }
        | AuthCommand::SetPassword { name: user, .. }
        | AuthCommand::RevokeRole { user, .. } => {
            Vec::from_iter(table.has_user(user).then(|| user.clone()))
        }
        AuthCommand::DeleteRole(role) if role == REDIS_ROLE => table.users_of(role),
        _ => Vec::new(),
    }
}

/// Whether a change ends the Redis logins of one of the cluster's users. While roles give no access to Redis data, the cluster's
/// users have no say about Redis users. All Redis clients share `default`.
fn loses_access(table: &AuthTable, name: &str, command: &AuthCommand) -> bool {
    let principal = Principal::new(name.to_owned(), None);
    let is_only_way_in = |role: &str| {
        let held = [ROOT, REDIS_ROLE].into_iter().filter(|it| table.has_role(&principal, it));
        name != ROOT && held.eq([role])
    };
    let is_affected = match command {
        AuthCommand::DeleteUser(user) => user == name && name != ROOT,
        AuthCommand::ChangePassword { name: user, .. }
        | AuthCommand::SetPassword { name: user, is_new: false, .. } => {
            user == name && table.password(name).is_some()
        }
        AuthCommand::RevokeRole { user, role } => user == name && is_only_way_in(role),
        AuthCommand::DeleteRole(role) => role != ROOT && is_only_way_in(role),
        _ => false,
    };
    is_affected && name != DEFAULT && roles_apply(table)
}

async fn read(configured: Configured) -> Result<SortedMap<String, User>, ChangeError> {
    let read = spawn_blocking(move || configured.read()).await;
    read.unwrap_or_else(|error| Err(error.to_string()))
        .map_err(|why| refused(format!("ERR {why}; no user was changed")))
}

fn refused(text: impl Into<String>) -> ChangeError {
    ChangeError::Refused(text.into())
}

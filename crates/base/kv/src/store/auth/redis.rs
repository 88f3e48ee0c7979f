//! Applies the changes of Redis users.

use std::sync::Arc;

use quorate_core::SortedSet;

use super::records;
use crate::auth::redis::{BYTES_MAX, REVOKED_MAX, RedisChange, RedisUser, USERS_MAX};
use crate::error::Error;
use crate::store::Store;

impl Store {
    pub(super) fn change_redis_users(&mut self, change: &RedisChange) -> Result<(), Error> {
        if change.version != self.auth.version() {
            return Err(Error::AuthOldRevision);
        }
        let (mut redis, mut bytes) = (self.auth.redis.clone(), self.auth.redis_bytes);
        for name in &change.deleted {
            bytes -= redis.users.get(name).map_or(0, |old| old.bytes());
            redis.users.remove(name);
        }
        for user in &change.set {
            self.check_fits(&records::redis_user_key(&user.name))?;
            let since = redis.users.get(&user.name).map_or(self.auth.revision() + 1, |it| it.since);
            bytes = bytes + user.bytes() - redis.users.get(&user.name).map_or(0, |old| old.bytes());
            redis.users.insert(user.name.clone(), Arc::new(RedisUser { since, ..user.clone() }));
        }
        if redis.users.len() > USERS_MAX || bytes > BYTES_MAX {
            return Err(Error::Unsupported(
                "more than 16,384 Redis users, or 8 MiB of their rules",
            ));
        }
        redis.is_guarded = change.is_guarded;
        redis.ignores_roles &= change.is_guarded;
        let mut restored = SortedSet::<u64>::new();
        restored.extend(&change.restored);
        redis.revoked.retain(|login| !restored.contains(login));
        redis.revoked.extend(&change.revoked);
        redis.revoked = redis.revoked[redis.revoked.len().saturating_sub(REVOKED_MAX)..].to_vec();
        for name in change.set.iter().map(|user| &user.name).chain(&change.deleted) {
            let (key, user) = (records::redis_user_key(name), redis.users.get(name));
            if user.is_some() || self.auth.redis.users.contains_key(name) {
                self.pending.set(key, user.map(|user| records::redis_user_record(user)));
            }
        }
        let table = Arc::make_mut(&mut self.auth);
        (table.redis, table.redis_bytes) = (redis, bytes);
        change.deleted.iter().for_each(|name| self.remove_orphaned_quotas(name));
        self.count_change();
        Ok(())
    }

    /// Ends the Redis access of a deleted user, so that a later user with its name does not inherit that access.
    pub(super) fn detach_redis_user(&mut self, name: &str) {
        let Some(user) = self.auth.redis.users.get(name).filter(|it| it.needs_no_role) else {
            return;
        };
        let user = RedisUser { needs_no_role: false, ..RedisUser::clone(user) };
        self.pending.set(records::redis_user_key(name), Some(records::redis_user_record(&user)));
        Arc::make_mut(&mut self.auth).redis.users.insert(name.to_owned(), Arc::new(user));
    }
}

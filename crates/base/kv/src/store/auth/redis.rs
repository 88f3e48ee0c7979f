//! Applies the changes of Redis users.

use std::sync::Arc;

use super::records;
use crate::auth::redis::{BYTES_MAX, RedisChange, RedisUser, USERS_MAX};
use crate::error::Error;
use crate::store::Store;

impl Store {
    pub(super) fn change_redis_users(&mut self, change: &RedisChange) -> Result<(), Error> {
        if change.version != self.auth.version() {
            return Err(Error::AuthOldRevision);
        }
        let mut redis = self.auth.redis.clone();
        for name in &change.deleted {
            redis.users.remove(name);
        }
        for user in &change.set {
            self.check_fits(&records::redis_user_key(&user.name))?;
            let since = redis.users.get(&user.name).map_or(self.auth.revision() + 1, |it| it.since);
            redis.users.insert(user.name.clone(), Arc::new(RedisUser { since, ..user.clone() }));
        }
        let bytes: usize = redis.users.values().map(|user| user.bytes()).sum();
        if redis.users.len() > USERS_MAX || bytes > BYTES_MAX {
            return Err(Error::Unsupported(
                "more than 16,384 Redis users, or 8 MiB of their rules",
            ));
        }
        redis.is_guarded = change.is_guarded;
        redis.ignores_roles &= change.is_guarded;
        for name in change.set.iter().map(|user| &user.name).chain(&change.deleted) {
            let (key, user) = (records::redis_user_key(name), redis.users.get(name));
            if user.is_some() || self.auth.redis.users.contains_key(name) {
                self.pending.set(key, user.map(|user| records::redis_user_record(user)));
            }
        }
        Arc::make_mut(&mut self.auth).redis = redis;
        change.deleted.iter().for_each(|name| self.remove_orphaned_quotas(name));
        self.count_change();
        Ok(())
    }
}

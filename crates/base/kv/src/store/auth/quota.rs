//! Applies the changes of quotas.

use std::sync::Arc;

use prost::Message;

use super::records;
use super::table::AuthTable;
use crate::auth::quota::{ANONYMOUS, QUOTAS_MAX, Quota, QuotaKey, QuotaRates};
use crate::error::Error;
use crate::store::Store;

/// The Redis user that exists without a record.
const REDIS_DEFAULT: &str = "default";

impl AuthTable {
    /// The quotas of users and clients.
    pub fn quotas(&self) -> &Arc<QuotaRates> {
        &self.quotas
    }

    /// The quotas that name a user.
    pub fn quotas_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = (&'a QuotaKey, &'a u64)> {
        let from_user = self.quotas.iter_from(&|key| key.user.as_deref() >= Some(user));
        from_user.take_while(move |(key, _)| key.user.as_deref() == Some(user))
    }

    /// Whether a user of any API has this name. Users with one name share their quotas.
    pub fn has_user_on_any_api(&self, name: &str) -> bool {
        self.users.contains_key(name)
            || self.redis.users.contains_key(name)
            || matches!(name, ANONYMOUS | REDIS_DEFAULT)
    }
}

impl Store {
    pub(super) fn change_quotas(&mut self, quotas: &[Quota]) -> Result<(), Error> {
        let known = &self.auth.quotas;
        let new = quotas.iter().filter(|it| it.per_second > 0 && !known.contains_key(&it.key));
        if known.len() + new.count() > QUOTAS_MAX {
            return Err(Error::Unsupported("more than 16,384 quotas; use defaults"));
        }
        quotas.iter().try_for_each(|it| self.check_fits(&records::quota_key(&it.key)))?;
        self.count_change();
        quotas.iter().for_each(|quota| self.set_quota(quota));
        Ok(())
    }

    pub(super) fn set_quota(&mut self, quota: &Quota) {
        let rates = Arc::make_mut(&mut Arc::make_mut(&mut self.auth).quotas);
        let key = records::quota_key(&quota.key);
        if quota.per_second > 0 {
            rates.insert(quota.key.clone(), quota.per_second);
            self.pending.set(key, Some(quota.encode_to_vec().into()));
        } else if rates.remove(&quota.key) {
            self.pending.set(key, None);
        }
    }

    /// Removes the quotas of a name if its last user was deleted.
    pub(super) fn remove_orphaned_quotas(&mut self, name: &str) {
        // A Redis user may have the empty name, which stands for the default here.
        if name.is_empty() || self.auth.has_user_on_any_api(name) {
            return;
        }
        for key in Vec::from_iter(self.auth.quotas_of(name).map(|(key, _)| key.clone())) {
            self.set_quota(&Quota { key, per_second: 0 });
        }
    }
}

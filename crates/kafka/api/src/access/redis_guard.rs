//! While authentication is off, a Redis password guards what could give Redis data away: the topics of Redis feeds, and the
//! ACLs and verifiers that would open those topics later. A client shows a Redis user by SASL PLAIN. All else needs no login.

use quorate_frontend::access::{RedisLogin, RedisNeed};
use quorate_kafka_catalog::FeedDirectory;

use super::{Operation, Resource};
use crate::context::{Context, Session};

impl Session {
    /// Whether a Redis password is set, and authentication is off. A standby's password may be only in its configuration.
    pub(crate) fn is_guarded_by_redis(&self) -> bool {
        let table = self.service.table.current();
        let (redis, no_login) = (self.service.table.redis(), RedisLogin::default());
        !table.is_enabled()
            && (table.redis().is_guarded
                || !redis.admits(&table, &no_login, Some(&RedisNeed::Users)))
    }

    /// Takes a Redis user's password, and returns whether the connection may go on without another login. The password is
    /// checked again at each use.
    pub(super) async fn show_redis_password(&self, user: &str, password: &str) -> bool {
        let (table, login) = (
            self.service.table.current(),
            RedisLogin { user: user.into(), password: password.into() },
        );
        let redis = self.service.table.redis();
        // A user with `nopass` proves nothing to a listener that demands a login.
        let no_password = RedisLogin { user: user.into(), ..RedisLogin::default() };
        let is_unproven = self.listener.demands_sasl && redis.admits(&table, &no_password, None);
        if !is_unproven && redis.admits(&table, &login, None) {
            // An authorizer knows no Redis users.
            let needs_user = self.service.authorizer(&table).is_some()
                && (self.listener.demands_sasl || table.has_user(user));
            return self.redis_login.set(login).is_ok() && !needs_user;
        } else if self.users.always_checks_logins() {
            return false;
        }
        if !table.has_user(user) || table.redis().users.contains_key(user) {
            self.admission.delay_refusal(user.as_bytes(), password.as_bytes()).await;
        }
        // The commands name one of the cluster's users whether authentication is on or not. That is no login, and no fault.
        table.has_user(user)
    }
}

impl Context {
    /// Whether the connection has shown the Redis password that an operation needs, if it needs one.
    pub(super) fn passes_redis_guard(&self, operation: Operation, resource: Resource<'_>) -> bool {
        use Operation::{Alter, AlterConfigs, Delete, Read};
        let need = match (operation, resource) {
            (Read | Delete | Alter | AlterConfigs, Resource::Topic(name)) => {
                self.node().cached_catalog().directory().fed_redis_prefix(name).map(RedisNeed::Feed)
            }
            // `Delete` on the cluster stands for all topics.
            (Alter | Delete, Resource::Cluster) => Some(RedisNeed::Users),
            _ => None,
        };
        need.is_none_or(|need| {
            let (table, no_login) = (&self.session.service.table, RedisLogin::default());
            table.redis().admits(
                &table.current(),
                self.session.redis_login.get().unwrap_or(&no_login),
                Some(&need),
            )
        })
    }
}

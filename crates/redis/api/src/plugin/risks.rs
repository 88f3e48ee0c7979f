//! What the Redis ports leave open.

use std::sync::Arc;

use quorate_admin::security::{OpenWhile, PortSecurity, Risk};
use quorate_plugin::PluginHost;

use super::{RedisConfig, Standalone};
use crate::Service;

// A `redis-server` is closed with the settings of Redis, not with those of `quorate serve`.
const NO_PASSWORD: Risk = Risk {
    kind: "no-redis-password",
    text: "Redis clients are served without a login",
    fix: "restart with `requirepass PASSWORD` in the configuration",
};
const NO_TLS: Risk = Risk {
    kind: "no-redis-tls",
    text: "the traffic of Redis clients is not encrypted",
    fix: "run `quorate cert node NAME HOST`, and restart with `--port 0 --tls-port PORT` and the --tls-*-file flags",
};

pub(super) fn add(
    security: &mut PortSecurity,
    service: &Arc<Service>,
    node: &PluginHost,
    redis: &RedisConfig,
    standalone: Option<&Standalone>,
) {
    for at in redis.listen.iter().map(|it| it.at) {
        let (service, is_local) = (service.clone(), at.address.ip().to_canonical().is_loopback());
        // Protected mode keeps only other machines out.
        let is_open =
            move || if is_local { !service.needs_login() } else { service.is_open_to_all() };
        let needs_no_login = OpenWhile::ApiSays(Arc::new(is_open));
        let Some(standalone) = standalone else {
            security.add_client_port(at, node.tls.demands_certificate, needs_no_login);
            continue;
        };
        if standalone.is_certificate_optional
            || !(at.is_tls && standalone.tls.as_ref().is_some_and(|tls| tls.demands_certificate))
        {
            security.add(NO_PASSWORD, at.address, needs_no_login);
        }
        if !at.is_tls {
            security.add(NO_TLS, at.address, OpenWhile::Running);
        }
    }
}

//! The cluster's users as a listener sees them. A SASL listener or an authorizer needs logins also before `auth enable`.

use std::sync::Arc;

use quorate_access::users::{LoggingIn, UserSource, VerifiedLogin};
use quorate_access::{AuthCache, NodeUsers};

use super::principal;

pub(crate) struct ListenerUsers {
    pub(crate) users: Arc<NodeUsers>,
    /// Whether the listener demands SASL, or this node has an authorizer.
    pub(crate) is_strict: bool,
}

impl UserSource for ListenerUsers {
    fn log_in(&self, name: String, password: String, host: String) -> LoggingIn<'_> {
        Box::pin(async move {
            let cache = &self.users.cache;
            if cache.table().is_some_and(|it| it.is_enabled()) {
                return self.users.log_in(name, password, host).await;
            }
            // Root gives no hash while authentication is off.
            cache.refresh().await?;
            let login = self.users.check_alone(name.clone(), password.clone(), &host).await?;
            if login.is_none() {
                cache.logins().failures.delay(name.as_bytes(), password.as_bytes()).await;
            }
            Ok(login.filter(|it| self.permits(Some(it))))
        })
    }

    fn auth_cache(&self) -> Option<&AuthCache> {
        self.users.auth_cache()
    }

    fn always_checks_logins(&self) -> bool {
        self.is_strict || self.users.cache.table().is_some_and(|it| !it.authorizers().is_empty())
    }

    fn permits(&self, login: Option<&VerifiedLogin>) -> bool {
        let is_valid =
            |login| self.users.cache.table().is_some_and(|it| it.is_valid(&principal(login)));
        self.users.permits(login) && (!self.always_checks_logins() || login.is_some_and(is_valid))
    }
}

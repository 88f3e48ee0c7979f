//! Names a client's address and credential, for the logs and for the list of a user's connections.

use quorate_frontend::connections::LoginSource;
use quorate_frontend::origin::ClientOrigin;

use super::Client;
use crate::acl::DEFAULT;

impl Client {
    pub(crate) fn origin(&self) -> ClientOrigin {
        let (access, certificate) = {
            let about = self.about();
            (about.access.upgrade(), about.certificate.clone())
        };
        let credential = access.map(|it| it.admission().credential_label(&certificate));
        let address = if self.endpoints.is_unix { "unix" } else { self.address() };
        ClientOrigin { address: address.into(), credential: credential.unwrap_or_default() }
    }
}

impl LoginSource for Client {
    /// A client without a login is the user `default`, as in `CLIENT LIST`.
    fn logins_of(&self, user: &str) -> Vec<(&'static str, ClientOrigin)> {
        let Some(access) = self.about().access.upgrade() else { return Vec::new() };
        // This check finds the user of a certificate.
        access.admission().is_permitted();
        let is_own = access.admission().login().as_ref().map_or(DEFAULT, |it| &it.user) == user;
        Vec::from_iter(is_own.then(|| ("redis", self.origin())))
    }
}

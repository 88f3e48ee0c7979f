//! Names a client's address and credential, for the logs and for the list of a user's connections.

use quorate_core::lock;
use quorate_frontend::connections::LoginSource;
use quorate_frontend::origin::{ClientOrigin, CredentialKind, CredentialLabel};

use crate::context::Session;

impl Session {
    pub(crate) fn origin(&self) -> ClientOrigin {
        let shown = lock(&self.shown).clone();
        let credential = match shown.kind {
            CredentialKind::None => self.admission.credential_label(&self.certificate),
            _ => shown,
        };
        ClientOrigin::new(self.address, credential)
    }

    /// Notes the credential of a login by SASL, or of the console, before it is checked.
    pub(crate) fn show(&self, credential: CredentialLabel) {
        *lock(&self.shown) = credential;
    }
}

impl LoginSource for Session {
    fn logins_of(&self, user: &str) -> Vec<(&'static str, ClientOrigin)> {
        // This check finds the user of a certificate.
        self.admission.is_permitted();
        Vec::from_iter((self.user().as_deref() == Some(user)).then(|| ("kafka", self.origin())))
    }
}

//! Finds the user of a call that has a client certificate, or a token of the OpenID provider.

use std::sync::Arc;

use quorate_access::logins::{Identity, NameWatch};
use quorate_core::UnixMillis;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;

use crate::error::Error;
use crate::face::EtcdService;
use crate::metadata::Metadata;

impl EtcdService {
    /// A certificate without a user keeps its name, for the audit log and for etcd's error "permission denied".
    pub(crate) async fn owner_of_certificate(
        &self,
        names: &Arc<CertificateNames>,
    ) -> Result<Option<Principal>, Error> {
        let identity = Identity::Certificate(names.clone());
        if let Some(found) = self.logins.principal(&self.node, &identity).await? {
            return Ok(Some(found));
        }
        let table = self.logins.table();
        // As in etcd, a certificate without a common name gets the error for a missing user name.
        let name = names.mapped.as_ref().filter(|it| **it != names.subject);
        // Root would take the name for that of a user, now or once such a user is added.
        if identity.has_ended_name(&table) || name.is_some_and(|it| table.has_user(it)) {
            return if table.is_enabled() {
                Err(StoreError::PermissionDenied.into())
            } else {
                Ok(None)
            };
        }
        Ok(name.map(|user| Principal::new(user.clone(), None)))
    }

    /// The user of a text, if it is a valid token of the provider that [goes with](Identity::goes_with) `name`.
    pub(crate) async fn owner_of_provider_token(
        &self,
        name: &str,
        text: &str,
        shown: Option<&CertificateNames>,
    ) -> Result<Option<Principal>, Error> {
        let Some(identity) = self.logins.verify_token(text, shown).await? else { return Ok(None) };
        let found = self.logins.principal(&self.node, &identity).await?;
        Ok(found.filter(|it| identity.goes_with(name, &it.user)))
    }

    /// The service for one call that needs more than its user: the expiry of its token, or the subject of its certificate.
    pub(crate) fn with_identity_of(&self, metadata: &Metadata) -> Arc<Self> {
        let mut service = self.clone();
        service.token_expiry = self.expiry_of(metadata);
        service.name_watch = self.name_watch_of(metadata).map(Box::new);
        if let (None, Some(names)) = (&metadata.token, &metadata.certified_user) {
            service.node = self.node.clone().with_certificate_subject(&names.subject);
        }
        Arc::new(service)
    }

    /// When a stream must end, if its token is from the provider.
    pub(crate) fn expiry_of(&self, metadata: &Metadata) -> Option<UnixMillis> {
        self.logins.token_expiry(bearer(metadata)?)
    }

    /// Follows the user of a call that lasts, if it has a certificate or a token of the provider.
    pub(crate) fn name_watch_of(&self, metadata: &Metadata) -> Option<NameWatch> {
        let identity = match &metadata.token {
            Some(_) => self.logins.claimed_identity(bearer(metadata)?)?,
            None => Identity::Certificate(metadata.certified_user.clone()?),
        };
        Some(self.logins.watch_name(identity))
    }
}

fn bearer(metadata: &Metadata) -> Option<&str> {
    let token = metadata.token.as_ref()?.to_str().ok()?;
    Some(token.strip_prefix("Bearer ").unwrap_or(token))
}

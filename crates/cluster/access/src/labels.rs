//! Names credentials and users for the logs, without giving a secret away.

use quorate_frontend::origin::{CredentialKind, CredentialLabel, UNKNOWN_USER};
use quorate_kv::store::AuthTable;
use ring::digest::{SHA256, digest};

use crate::logins::Identity;
use crate::logins::jwt::Jwt;
use crate::users::{AccessGrant, Credential};

/// How each encoded JSON object with a plain first key begins, and so each signed token.
const HEADER_START: &str = "eyJ";
/// The length of the shortest signature, that of HS256.
const SIGNATURE_BYTES_MIN: usize = 43;

/// The name that a client has given, if a user has it.
pub fn known_name<'a>(table: &AuthTable, name: &'a str) -> &'a str {
    if name.is_empty() || table.has_user_on_any_api(name) { name } else { UNKNOWN_USER }
}

/// The label of a text in the place of a password. Each API takes a token of the provider there.
pub fn of_password(text: &str) -> CredentialLabel {
    Jwt::parse(text).map_or(CredentialKind::Password.into(), |it| it.label())
}

/// The label of a text in the place of a token. It checks nothing.
pub fn of_token(text: &str) -> CredentialLabel {
    let text = text.strip_prefix("Bearer ").unwrap_or(text);
    match (Jwt::parse(text), text.rsplit_once('.')) {
        (Some(token), _) => token.label(),
        (None, Some((signed, signature)))
            if signed.contains(HEADER_START) && signature.len() >= SIGNATURE_BYTES_MIN =>
        {
            CredentialLabel::new(CredentialKind::Session, &fingerprint(signature))
        }
        // It may be a password, which a hash would not protect.
        _ => CredentialKind::Unknown.into(),
    }
}

/// The first 16 hexadecimal digits of a signature's SHA-256.
pub(crate) fn fingerprint(signature: &str) -> String {
    let hash = digest(&SHA256, signature.as_bytes());
    hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

impl AccessGrant {
    /// What the connection's login rests on. `certificate` is the label of its client's certificate.
    pub fn credential_label(&self, certificate: &CredentialLabel) -> CredentialLabel {
        let credential = self.login().as_ref().map(|it| it.credential);
        match (&*self.identity(), credential) {
            (Some(Identity::Token { label, .. }), _) => label.clone(),
            (Some(_), _) | (_, None | Some(Credential::RedisCertificate)) => certificate.clone(),
            (None, Some(_)) => CredentialKind::Password.into(),
        }
    }

    /// [`known_name`], by the node's copy of the users. Without a copy, no name is known.
    pub fn known_name<'a>(&self, name: &'a str) -> &'a str {
        let table = self.cache().and_then(|it| it.table());
        table.map_or(UNKNOWN_USER, |table| known_name(&table, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_signed_token_gets_an_id() {
        let session = format!("eyJhbGciOiJIUzI1NiJ9.e30.{}", "s".repeat(SIGNATURE_BYTES_MIN));
        assert_eq!(of_token(&session).kind, CredentialKind::Session);
        assert_eq!(of_token(&format!("Bearer {session}")), of_token(&session));
        for secret in ["hunter2", "ann:hunter2", "my.dotted.password", "eyJ.short"] {
            assert_eq!(of_token(secret), CredentialKind::Unknown.into());
            assert_eq!(of_password(secret), CredentialKind::Password.into());
        }
    }
}

//! The passwords of a listener's key store and trust store, and the decoders that turn those files into PEM.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use quorate_tls::Decoders;

/// Turns a file into PEM, with the password of the store and that of its key.
type ToPem = fn(Vec<u8>, Option<&str>, Option<&str>) -> Result<Vec<u8>, String>;

/// The readers of `quorate-keystore`. The server hands them in, because no optimised crate may depend on an unoptimised one.
#[derive(Clone, Copy, Debug)]
pub struct StoreReaders {
    /// Reads a key with its certificates.
    pub pair: ToPem,
    /// Reads the trusted certificates.
    pub authorities: AuthoritiesToPem,
}

/// Takes a file's bytes and the store's password.
type AuthoritiesToPem = fn(Vec<u8>, Option<&str>) -> Result<Vec<u8>, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StorePasswords {
    pub(super) keystore: Option<Password>,
    pub(super) key: Option<Password>,
    pub(super) truststore: Option<Password>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Password {
    Text(String),
    File(PathBuf),
}

impl StorePasswords {
    /// A file with a password is read whenever its store is, so both can be replaced while the node runs.
    pub(crate) fn decoders(&self, readers: StoreReaders) -> Decoders {
        let StorePasswords { keystore, key, truststore } = self.clone();
        let pair = move |file: Vec<u8>| {
            let (keystore, key) =
                (text_for(&file, keystore.as_ref())?, text_for(&file, key.as_ref())?);
            (readers.pair)(file, keystore.as_deref(), key.as_deref())
        };
        let authorities = move |file: Vec<u8>| {
            let password = text_for(&file, truststore.as_ref())?;
            (readers.authorities)(file, password.as_deref())
        };
        Decoders { pair: Arc::new(pair), authorities: Arc::new(authorities) }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// A password's text, if the store needs a password. PEM without encryption does not.
fn text_for(store: &[u8], password: Option<&Password>) -> Result<Option<String>, String> {
    let is_plain = str::from_utf8(store).is_ok_and(|it| !it.contains("ENCRYPTED"));
    match password.filter(|_| !is_plain) {
        None => Ok(None),
        Some(Password::Text(text)) => Ok(Some(text.clone())),
        Some(Password::File(path)) => match std::fs::read_to_string(path) {
            Ok(text) => Ok(Some(text.trim_end_matches(['\r', '\n']).into())),
            Err(error) => Err(format!("cannot read its password in {}: {error}", path.display())),
        },
    }
}

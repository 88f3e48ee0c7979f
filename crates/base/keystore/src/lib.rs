//! Reads Java's key stores and trust stores, and writes their content as PEM.
//!
//! | format | as written by |
//! |---|---|
//! | PKCS#12 (RFC 7292) with PBES2 and AES | keytool 17, OpenSSL 3 |
//! | PKCS#12 with Triple DES and RC2 | keytool 8, OpenSSL 1.1 |
//! | JKS | keytool |
//! | PEM, perhaps with an encrypted key (RFC 5958) | OpenSSL |
//!
//! The content of a file decides about its format. No error holds a password.
//!
//! What must never live here: encryption, or a check of a certificate. The old ciphers only open the operator's own files.
//!
//! Open first: this file, `pkcs12.rs`, `encryption.rs`.

mod asn1;
mod encryption;
mod jks;
mod pkcs12;
#[cfg(test)]
mod tests;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use asn1::Fields;

const BEGIN_ENCRYPTED: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
const END_ENCRYPTED: &str = "-----END ENCRYPTED PRIVATE KEY-----";

/// Why a store cannot be read.
enum Fault {
    Damaged,
    StorePassword,
    KeyPassword,
    /// With the identifier of the algorithm.
    Algorithm(String),
}

/// The entries of a store, in DER.
#[derive(Default)]
struct Store {
    /// The first key in PKCS#8, if its password was given.
    key: Option<Vec<u8>>,
    /// The certificate of the first key, and those that lead to its authority.
    chain: Vec<Vec<u8>>,
    /// The certificates that are entries of their own.
    trusted: Vec<Vec<u8>>,
}

/// The first key of a store with its certificates. Without a password of its own, the key has that of the store.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn pair(
    file: Vec<u8>,
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<u8>, String> {
    let key_password = key_password.or(password).unwrap_or_default();
    if let Ok(text) = str::from_utf8(&file) {
        return with_plain_key(text, key_password).map(String::into_bytes).map_err(Fault::in_words);
    }
    let store = open(&file, password, Some(key_password)).map_err(Fault::in_words)?;
    let key = store.key.filter(|_| !store.chain.is_empty());
    let key =
        key.ok_or("the store has no private key with a certificate; is it the trust store?")?;
    Ok((pem("PRIVATE KEY", &key) + &certificates(&store.chain)).into_bytes())
}

/// The certificates that a store trusts. As in Java, that includes the certificate of its key, but not the rest of that chain.
///
/// # Errors
/// A sentence that says what is wrong.
pub fn authorities(file: Vec<u8>, password: Option<&str>) -> Result<Vec<u8>, String> {
    if str::from_utf8(&file).is_ok() {
        return Ok(file);
    }
    let Store { chain, mut trusted, .. } = open(&file, password, None).map_err(Fault::in_words)?;
    trusted.extend(chain.into_iter().next());
    match trusted.is_empty() {
        true => Err("the store has no certificate".into()),
        false => Ok(certificates(&trusted).into_bytes()),
    }
}

impl Fault {
    fn in_words(self) -> String {
        match self {
            Fault::Damaged => "it is damaged, or none of PKCS#12, JKS and PEM; `keytool -importkeystore` converts other stores".into(),
            Fault::StorePassword => "the store's password is wrong or missing, or the store is damaged".into(),
            Fault::KeyPassword => "the key's password is wrong or missing".into(),
            Fault::Algorithm(id) => {
                format!("its algorithm {id} is not supported; write the store again with the defaults of keytool or openssl")
            }
        }
    }
}

fn open(file: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<Store, Fault> {
    match file.starts_with(&jks::MAGIC) {
        true => jks::read(file, password, key_password),
        false => pkcs12::read(file, password.unwrap_or_default(), key_password),
    }
}

/// The same PEM, with its key decrypted.
fn with_plain_key(text: &str, password: &str) -> Result<String, Fault> {
    let Some((before, rest)) = text.split_once(BEGIN_ENCRYPTED) else { return Ok(text.into()) };
    let (body, after) = rest.split_once(END_ENCRYPTED).ok_or(Fault::Damaged)?;
    let encrypted =
        BASE64.decode(String::from_iter(body.split_whitespace())).map_err(|_| Fault::Damaged)?;
    let key = encryption::decrypt_key(Fields(&encrypted).sequence()?, password)?;
    Ok([before, &pem("PRIVATE KEY", &key), after].concat())
}

fn certificates(all: &[Vec<u8>]) -> String {
    all.iter().map(|it| pem("CERTIFICATE", it)).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
}

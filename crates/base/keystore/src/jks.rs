//! Reads a JKS file: a header, a list of entries, and a SHA-1 of the password and all of that. Numbers are big-endian.

use ring::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};

use crate::asn1::{Fields, OCTET_STRING};
use crate::encryption::utf16;
use crate::{Fault, Store};

/// The beginning of a file, with the version 2.
pub(crate) const MAGIC: [u8; 8] = [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2];
/// The format hashes this text between the password and the content.
const WHITENER: &[u8] = b"Mighty Aphrodite";
const KEY_PROTECTOR: &str = "1.3.6.1.4.1.42.2.17.1.1";
const KEY_ENTRY: usize = 1;
const TRUSTED_ENTRY: usize = 2;

/// The bytes that are left.
struct Input<'a>(&'a [u8]);

/// Without a password, the hash is not checked, as in Java.
pub(crate) fn read(
    file: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Store, Fault> {
    let (content, hash) = file.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(Fault::Damaged)?;
    if password.is_some_and(|it| sha1(it, &[WHITENER, content].concat()).as_ref() != hash) {
        return Err(Fault::StorePassword);
    }
    let (mut input, mut store) = (Input(content), Store::default());
    input.take(MAGIC.len())?;
    for _ in 0..input.number(4)? {
        let (kind, _alias, _time) = (input.number(4)?, input.counted(2)?, input.take(8)?);
        match kind {
            TRUSTED_ENTRY => store.trusted.push(input.certificate()?),
            KEY_ENTRY => {
                let (key, mut chain) = (input.counted(4)?, Vec::new());
                for _ in 0..input.number(4)? {
                    chain.push(input.certificate()?);
                }
                if store.chain.is_empty() {
                    store.key = key_password.map(|it| decrypt_key(key, it)).transpose()?;
                    store.chain = chain;
                }
            }
            _ => return Err(Fault::Damaged),
        }
    }
    Ok(store)
}

impl<'a> Input<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], Fault> {
        self.0.split_off(..bytes).ok_or(Fault::Damaged)
    }

    fn number(&mut self, bytes: usize) -> Result<usize, Fault> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// The bytes after their count.
    fn counted(&mut self, count_bytes: usize) -> Result<&'a [u8], Fault> {
        let count = self.number(count_bytes)?;
        self.take(count)
    }

    fn certificate(&mut self) -> Result<Vec<u8>, Fault> {
        let _format = self.counted(2)?;
        Ok(self.counted(4)?.to_vec())
    }
}

/// A protected key is a salt, the key mixed with a chain of hashes that begins at the salt, and a hash of the key.
fn decrypt_key(protected: &[u8], password: &str) -> Result<Vec<u8>, Fault> {
    let mut fields = Fields(protected).sequence()?;
    let algorithm = fields.sequence()?.id()?;
    if algorithm != KEY_PROTECTOR {
        return Err(Fault::Algorithm(algorithm));
    }
    let (salt, rest) =
        fields.take(OCTET_STRING)?.split_at_checked(SHA1_OUTPUT_LEN).ok_or(Fault::Damaged)?;
    let (mixed, hash) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(Fault::Damaged)?;
    let (mut key, mut mask) = (Vec::new(), sha1(password, salt));
    for part in mixed.chunks(SHA1_OUTPUT_LEN) {
        key.extend(part.iter().zip(mask.as_ref()).map(|(byte, mask)| byte ^ mask));
        mask = sha1(password, mask.as_ref());
    }
    if sha1(password, &key).as_ref() == hash { Ok(key) } else { Err(Fault::KeyPassword) }
}

fn sha1(password: &str, bytes: &[u8]) -> Digest {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&utf16(password)[..], bytes].concat())
}

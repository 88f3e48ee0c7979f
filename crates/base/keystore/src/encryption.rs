//! Derives keys from passwords, and decrypts: with the schemes of PKCS#12 (RFC 7292, appendix B), and PBES2 (RFC 8018).

use std::num::NonZeroU32;

use aes::cipher::{Block, BlockCipherDecrypt, KeyInit};
use aes::{Aes128Dec, Aes256Dec};
use des::TdesEde3;
use rc2::Rc2;
use ring::{digest, hmac, pbkdf2};

use crate::Fault;
use crate::asn1::{Fields, INTEGER, OCTET_STRING, SEQUENCE};

/// Java's limit. A damaged count must not keep a node from starting for hours.
const ITERATIONS_MAX: u32 = 5_000_000;

#[derive(Clone, Copy)]
enum Cipher {
    Aes128,
    Aes256,
    TripleDes,
    /// With the bytes of its key.
    Rc2(usize),
}

/// What PKCS#12 derives bytes for.
#[derive(Clone, Copy)]
enum Purpose {
    Key = 1,
    Vector = 2,
    Mac = 3,
}

/// The inputs of a derivation.
struct SaltedPassword<'a> {
    password: &'a str,
    salt: &'a [u8],
    iterations: NonZeroU32,
}

/// Checks the `MacData` of a PKCS#12 file.
pub(crate) fn check_mac(
    mut fields: Fields<'_>,
    content: &[u8],
    password: &str,
) -> Result<(), Fault> {
    let mut mac = fields.sequence()?;
    let algorithm = match mac.sequence()?.id()?.as_str() {
        "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
        "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
        "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
        other => return Err(Fault::Algorithm(other.into())),
    };
    let hash = algorithm.digest_algorithm();
    let key =
        SaltedPassword::take(&mut fields, password)?.derive(hash, Purpose::Mac, hash.output_len());
    hmac::verify(&hmac::Key::new(algorithm, &key), content, mac.take(OCTET_STRING)?)
        .map_err(|_| Fault::StorePassword)
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(crate) fn decrypt_key(mut fields: Fields<'_>, password: &str) -> Result<Vec<u8>, Fault> {
    decrypt(fields.sequence()?, fields.take(OCTET_STRING)?, password)?.ok_or(Fault::KeyPassword)
}

/// Decrypts one DER sequence. It is none if the password is wrong.
pub(crate) fn decrypt(
    mut scheme: Fields<'_>,
    data: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, Fault> {
    let cipher = match scheme.id()?.as_str() {
        "1.2.840.113549.1.5.13" => return decrypt_pbes2(scheme.sequence()?, data, password),
        "1.2.840.113549.1.12.1.3" => Cipher::TripleDes,
        "1.2.840.113549.1.12.1.5" => Cipher::Rc2(16),
        "1.2.840.113549.1.12.1.6" => Cipher::Rc2(5),
        other => return Err(Fault::Algorithm(other.into())),
    };
    let salted = SaltedPassword::take(&mut scheme.sequence()?, password)?;
    let derive = |purpose, bytes| salted.derive(&digest::SHA1_FOR_LEGACY_USE_ONLY, purpose, bytes);
    Ok(cipher.decrypt(&derive(Purpose::Key, cipher.key_bytes()), &derive(Purpose::Vector, 8), data))
}

fn decrypt_pbes2(
    mut scheme: Fields<'_>,
    data: &[u8],
    password: &str,
) -> Result<Option<Vec<u8>>, Fault> {
    let (mut derivation, mut encryption) = (scheme.sequence()?, scheme.sequence()?);
    let mut parameters = match derivation.id()?.as_str() {
        "1.2.840.113549.1.5.12" => derivation.sequence()?,
        other => return Err(Fault::Algorithm(other.into())),
    };
    let SaltedPassword { salt, iterations, .. } = SaltedPassword::take(&mut parameters, password)?;
    if parameters.has(INTEGER) {
        let _key_bytes = parameters.number()?;
    }
    let function = if parameters.has(SEQUENCE) { Some(parameters.sequence()?.id()?) } else { None };
    let function = match function.as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(other) => return Err(Fault::Algorithm(other.into())),
    };
    let cipher = match encryption.id()?.as_str() {
        "2.16.840.1.101.3.4.1.2" => Cipher::Aes128,
        "2.16.840.1.101.3.4.1.42" => Cipher::Aes256,
        "1.2.840.113549.3.7" => Cipher::TripleDes,
        other => return Err(Fault::Algorithm(other.into())),
    };
    let mut key = vec![0; cipher.key_bytes()];
    pbkdf2::derive(function, iterations, salt, password.as_bytes(), &mut key);
    Ok(cipher.decrypt(&key, encryption.take(OCTET_STRING)?, data))
}

impl Cipher {
    fn key_bytes(self) -> usize {
        match self {
            Cipher::Aes128 => 16,
            Cipher::Aes256 => 32,
            Cipher::TripleDes => 24,
            Cipher::Rc2(bytes) => bytes,
        }
    }

    /// A wrong key shows in the padding, or else in the DER.
    fn decrypt(self, key: &[u8], vector: &[u8], data: &[u8]) -> Option<Vec<u8>> {
        let mut plain = match self {
            Cipher::Aes128 => decrypt_blocks(&Aes128Dec::new_from_slice(key).ok()?, data),
            Cipher::Aes256 => decrypt_blocks(&Aes256Dec::new_from_slice(key).ok()?, data),
            Cipher::TripleDes => decrypt_blocks(&TdesEde3::new_from_slice(key).ok()?, data),
            Cipher::Rc2(_) => decrypt_blocks(&Rc2::new_from_slice(key).ok()?, data),
        }?;
        // In CBC, each block was mixed with the encrypted block before it.
        plain.iter_mut().zip(vector.iter().chain(data)).for_each(|(byte, before)| *byte ^= before);
        plain.truncate(plain.len().checked_sub(usize::from(*plain.last()?))?);
        let mut fields = Fields(&plain);
        (fields.sequence().is_ok() && fields.0.is_empty()).then_some(plain)
    }
}

impl<'a> SaltedPassword<'a> {
    fn take<'b: 'a>(fields: &mut Fields<'b>, password: &'a str) -> Result<Self, Fault> {
        let salt = fields.take(OCTET_STRING)?;
        let iterations = if fields.has(INTEGER) { fields.number()? } else { 1 };
        let iterations = NonZeroU32::new(iterations)
            .filter(|it| it.get() <= ITERATIONS_MAX)
            .ok_or(Fault::Damaged)?;
        Ok(SaltedPassword { password, salt, iterations })
    }

    /// The derivation of RFC 7292, appendix B.2.
    fn derive(&self, hash: &'static digest::Algorithm, purpose: Purpose, bytes: usize) -> Vec<u8> {
        let block = hash.block_len();
        let filled = |part: &[u8]| {
            Vec::from_iter(part.iter().copied().cycle().take(part.len().next_multiple_of(block)))
        };
        let password = [utf16(self.password), vec![0, 0]].concat();
        let mut input = [vec![purpose as u8; block], filled(self.salt), filled(&password)].concat();
        let mut output = Vec::new();
        while output.len() < bytes {
            let mut part = digest::digest(hash, &input);
            for _ in 1..self.iterations.get() {
                part = digest::digest(hash, part.as_ref());
            }
            output.extend_from_slice(part.as_ref());
            // Each block after the purpose is a number, and grows by the repeated part plus one.
            for number in input[block..].chunks_mut(block) {
                let mut carry = 1;
                for (at, byte) in number.iter_mut().enumerate().rev() {
                    carry += u16::from(*byte) + u16::from(part.as_ref()[at % hash.output_len()]);
                    (*byte, carry) = (carry as u8, carry >> 8);
                }
            }
        }
        output.truncate(bytes);
        output
    }
}

/// A password as Java and PKCS#12 hash it.
pub(crate) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn decrypt_blocks<C: BlockCipherDecrypt>(cipher: &C, data: &[u8]) -> Option<Vec<u8>> {
    let mut plain = data.to_vec();
    for block in plain.chunks_mut(C::block_size()) {
        cipher.decrypt_block(<&mut Block<C>>::try_from(block).ok()?);
    }
    Some(plain)
}

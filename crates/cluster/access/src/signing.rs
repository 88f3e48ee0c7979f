//! Signatures of tokens, by *ring*: TLS needs it anyway, and `jsonwebtoken` has no cryptography of its own.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use der::asn1::{AnyRef, BitStringRef, UintRef};
use der::{Decode, Encode, Tag, TagNumber, Tagged};
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use ring::rand::SystemRandom;
use ring::signature::{
    EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaEncoding, RsaKeyPair, UnparsedPublicKey,
    VerificationAlgorithm,
};
use ring::{hmac, signature as schemes};
use signature::{Error as Unsigned, Signer, Verifier};

/// Has `jsonwebtoken` sign and check with what is here. To be called before anything is signed or checked.
pub fn install() {
    static RING: CryptoProvider = CryptoProvider {
        signer_factory: |algorithm, key| Ok(Box::new(SigningKey::new(*algorithm, key)?)),
        verifier_factory: |algorithm, key| {
            Ok(Box::new(CheckingKey { algorithm: *algorithm, key: key.clone() }))
        },
        // For writing keys as JSON, which no node does.
        key_utils: KeyUtils::new_unimplemented(),
    };
    // Only the first call in a process counts.
    let _ = RING.install_default();
}

/// Refuses a public key that *ring* checks no signature with, or every token would be refused: an RSA key of less than 2,048
/// bits, and an ECDSA key that is compressed or on another curve.
pub fn check_public(algorithm: Algorithm, key: &DecodingKey) -> Result<(), Error> {
    const RSA_MODULUS_BYTES_MIN: usize = 2048 / 8;
    let bytes = key.try_get_as_bytes()?.len();
    match algorithm {
        Algorithm::ES256 if bytes != 65 => Err(ErrorKind::InvalidEcdsaKey.into()),
        Algorithm::ES384 if bytes != 97 => Err(ErrorKind::InvalidEcdsaKey.into()),
        _ if key.family() == AlgorithmFamily::Rsa && bytes <= RSA_MODULUS_BYTES_MIN => {
            Err(ErrorKind::InvalidRsaKey("TooSmall".into()).into())
        }
        _ => Ok(()),
    }
}

/// Reads a private key in PEM. *ring* accepts an ECDSA key only as PKCS#8 with its public half. But OpenSSL's
/// `ecparam -genkey` writes SEC 1, and Java leaves the public half out. Then `public` supplies it.
pub fn private_key(
    algorithm: Algorithm,
    pem: &[u8],
    public: Option<&DecodingKey>,
) -> Result<EncodingKey, Error> {
    let curve = match algorithm {
        Algorithm::ES256 => P256,
        Algorithm::ES384 => P384,
        Algorithm::EdDSA => return EncodingKey::from_ed_pem(pem),
        _ => return EncodingKey::from_rsa_pem(pem),
    };
    let key = match sec1_in(pem) {
        Some(key) => key,
        None => EncodingKey::from_ec_pem(pem)?.as_bytes().to_vec(),
    };
    let Some(EcKey { secret, public: own }) = EcKey::read(&key) else {
        return Err(ErrorKind::InvalidEcdsaKey.into());
    };
    let given = public.and_then(|public| public.try_get_as_bytes().ok());
    let Some(public) = own.or(given) else {
        return Err(ErrorKind::InvalidEcdsaKey.into());
    };
    let pkcs8 = pkcs8(curve, secret, public).map_err(|_| ErrorKind::InvalidEcdsaKey)?;
    Ok(EncodingKey::from_ec_der(&pkcs8))
}

/// Encodes an ECDSA key: RFC 5915 within RFC 5208.
fn pkcs8(curve: &[u8], secret: &[u8], public: &[u8]) -> der::Result<Vec<u8>> {
    let element = |tag, value: &[u8]| AnyRef::new(tag, value)?.to_der();
    let public = element(PUBLIC_HALF, &BitStringRef::from_bytes(public)?.to_der()?)?;
    let pair = [1u8.to_der()?, element(Tag::OctetString, secret)?, public];
    let pair = element(Tag::Sequence, &pair.concat())?;
    let fields = [0u8.to_der()?, element(Tag::Sequence, curve)?, element(Tag::OctetString, &pair)?];
    element(Tag::Sequence, &fields.concat())
}

const PUBLIC_HALF: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N1 };

/// The identifiers of ECDSA and of the curve (RFC 5480).
const P256: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x22";

/// The key in a PEM file of the type `EC PRIVATE KEY`. The key's parameters may stand before it.
fn sec1_in(pem: &[u8]) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(pem).ok()?;
    let (_, behind) = text.split_once("-----BEGIN EC PRIVATE KEY-----")?;
    let (key, _) = behind.split_once("-----END EC PRIVATE KEY-----")?;
    STANDARD.decode(key.split_whitespace().collect::<String>()).ok()
}

/// The two halves of a private key for ECDSA.
struct EcKey<'a> {
    secret: &'a [u8],
    public: Option<&'a [u8]>,
}

impl<'a> EcKey<'a> {
    /// Reads PKCS#8 and SEC 1.
    fn read(key: &'a [u8]) -> Option<Self> {
        let fields = Vec::<AnyRef<'a>>::from_der(key).ok()?;
        let (version, fields) = fields.split_first()?;
        let octets =
            |field: &AnyRef<'a>| (field.tag() == Tag::OctetString).then_some(field.value());
        match (version.decode_as::<u8>().ok()?, fields) {
            (0, [_algorithm, key, ..]) => EcKey::read(octets(key)?),
            (1, [secret, rest @ ..]) => {
                let public = rest.iter().find(|field| field.tag() == PUBLIC_HALF);
                let public =
                    public.and_then(|field| BitStringRef::from_der(field.value()).ok()?.as_bytes());
                Some(EcKey { secret: octets(secret)?, public })
            }
            _ => None,
        }
    }
}

/// The public key that belongs to a private one.
pub fn public_key(algorithm: Algorithm, key: &EncodingKey) -> Result<DecodingKey, Error> {
    Ok(match SigningKey::new(algorithm, key)?.pair {
        KeyPair::Secret(_) => DecodingKey::from_secret(key.as_bytes()),
        KeyPair::Rsa(pair, _) => DecodingKey::from_rsa_der(pair.public_key().as_ref()),
        KeyPair::Ecdsa(pair) => DecodingKey::from_ec_der(pair.public_key().as_ref()),
        KeyPair::Ed25519(pair) => DecodingKey::from_ed_der(pair.public_key().as_ref()),
    })
}

/// The RSA key with these big-endian numbers. Leading zeros do not count.
pub(crate) fn rsa_public_key(modulus: &[u8], exponent: &[u8]) -> Option<DecodingKey> {
    let numbers = [UintRef::new(modulus).ok()?, UintRef::new(exponent).ok()?];
    Some(DecodingKey::from_rsa_der(&numbers.to_der().ok()?))
}

/// A key that can sign.
struct SigningKey {
    algorithm: Algorithm,
    pair: KeyPair,
}

enum KeyPair {
    Secret(hmac::Key),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl SigningKey {
    fn new(algorithm: Algorithm, key: &EncodingKey) -> Result<Self, Error> {
        let key = key.as_bytes();
        let rsa = |encoding| {
            let pair = RsaKeyPair::from_der(key);
            let refused = |why: ring::error::KeyRejected| ErrorKind::InvalidRsaKey(why.to_string());
            pair.map(|pair| KeyPair::Rsa(pair, encoding)).map_err(refused)
        };
        let ecdsa = |curve| {
            let pair = EcdsaKeyPair::from_pkcs8(curve, key, &SystemRandom::new());
            pair.map(KeyPair::Ecdsa).map_err(|_| ErrorKind::InvalidEcdsaKey)
        };
        let pair = match algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                KeyPair::Secret(hmac::Key::new(hash(algorithm), key))
            }
            Algorithm::RS256 => rsa(&schemes::RSA_PKCS1_SHA256)?,
            Algorithm::RS384 => rsa(&schemes::RSA_PKCS1_SHA384)?,
            Algorithm::RS512 => rsa(&schemes::RSA_PKCS1_SHA512)?,
            Algorithm::PS256 => rsa(&schemes::RSA_PSS_SHA256)?,
            Algorithm::PS384 => rsa(&schemes::RSA_PSS_SHA384)?,
            Algorithm::PS512 => rsa(&schemes::RSA_PSS_SHA512)?,
            Algorithm::ES256 => ecdsa(&schemes::ECDSA_P256_SHA256_FIXED_SIGNING)?,
            Algorithm::ES384 => ecdsa(&schemes::ECDSA_P384_SHA384_FIXED_SIGNING)?,
            // Keys of OpenSSL come without their public half.
            Algorithm::EdDSA => Ed25519KeyPair::from_pkcs8_maybe_unchecked(key)
                .map(KeyPair::Ed25519)
                .map_err(|_| ErrorKind::InvalidEddsaKey)?,
            _ => return Err(ErrorKind::UnsupportedAlgorithm.into()),
        };
        Ok(SigningKey { algorithm, pair })
    }
}

/// The hash of a method with a secret key.
fn hash(algorithm: Algorithm) -> hmac::Algorithm {
    match algorithm {
        Algorithm::HS384 => hmac::HMAC_SHA384,
        Algorithm::HS512 => hmac::HMAC_SHA512,
        _ => hmac::HMAC_SHA256,
    }
}

impl Signer<Vec<u8>> for SigningKey {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Unsigned> {
        let random = SystemRandom::new();
        match &self.pair {
            KeyPair::Secret(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            KeyPair::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                let signed = pair.sign(*encoding, &random, message, &mut signature);
                signed.map(|()| signature).map_err(|_| Unsigned::new())
            }
            KeyPair::Ecdsa(pair) => {
                let signed = pair.sign(&random, message);
                signed.map(|signature| signature.as_ref().to_vec()).map_err(|_| Unsigned::new())
            }
            KeyPair::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
        }
    }
}

impl JwtSigner for SigningKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

/// A key that signatures are checked with.
struct CheckingKey {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl Verifier<Vec<u8>> for CheckingKey {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Unsigned> {
        let key = self.key.try_get_as_bytes().map_err(Unsigned::from_source)?;
        let scheme: &dyn VerificationAlgorithm = match self.algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                let key = hmac::Key::new(hash(self.algorithm), key);
                return hmac::verify(&key, message, signature).map_err(|_| Unsigned::new());
            }
            Algorithm::RS256 => &schemes::RSA_PKCS1_2048_8192_SHA256,
            Algorithm::RS384 => &schemes::RSA_PKCS1_2048_8192_SHA384,
            Algorithm::RS512 => &schemes::RSA_PKCS1_2048_8192_SHA512,
            Algorithm::PS256 => &schemes::RSA_PSS_2048_8192_SHA256,
            Algorithm::PS384 => &schemes::RSA_PSS_2048_8192_SHA384,
            Algorithm::PS512 => &schemes::RSA_PSS_2048_8192_SHA512,
            Algorithm::ES256 => &schemes::ECDSA_P256_SHA256_FIXED,
            Algorithm::ES384 => &schemes::ECDSA_P384_SHA384_FIXED,
            Algorithm::EdDSA => &schemes::ED25519,
            _ => return Err(Unsigned::new()),
        };
        let checked = UnparsedPublicKey::new(scheme, key).verify(message, signature);
        checked.map_err(|_| Unsigned::new())
    }
}

impl JwtVerifier for CheckingKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

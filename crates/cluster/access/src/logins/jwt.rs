//! Signed tokens (RFC 7515, RFC 7519) and the public keys that verify them (RFC 7517).
//!
//! The key's type limits the algorithm. So a token cannot choose `none`, or use a public key as an HMAC secret.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_core::UnixMillis;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

use super::Identity;
use super::flags::ProviderConfig;

pub(super) const TOKEN_BYTES_MAX: usize = 16 << 10;
const NAME_BYTES_MAX: usize = 255;
/// How far the provider's clock may be ahead. An expiry gets no such allowance.
const CLOCK_SKEW_MS: u64 = 60_000;

/// A token that has been parsed, but not checked.
pub(super) struct Jwt<'a> {
    header: Value,
    claims: Value,
    signed: &'a str,
    signature: Vec<u8>,
}

pub(super) struct PublicKey {
    id: Option<String>,
    /// The only algorithm that the provider uses the key with.
    algorithm: Option<String>,
    material: KeyMaterial,
}

enum KeyMaterial {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl<'a> Jwt<'a> {
    /// None unless the text is a token with an issuer. Passwords and the cluster's own tokens have none.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) =
            text.rsplit_once('.').filter(|_| text.len() <= TOKEN_BYTES_MAX)?;
        let (header, claims) = signed.split_once('.')?;
        let json = |part: &str| serde_json::from_slice::<Value>(&decode(part)?).ok();
        let claims = json(claims).filter(|it| it["iss"].is_string())?;
        Some(Jwt { header: json(header)?, claims, signed, signature: decode(signature)? })
    }

    pub(super) fn is_from(&self, issuer: &str) -> bool {
        self.claims["iss"].as_str() == Some(issuer)
    }

    pub(super) fn expiry(&self) -> Option<UnixMillis> {
        time(&self.claims["exp"])
    }

    /// Checks everything but the signature. The error is the reason for the log.
    pub(super) fn check_claims(
        &self,
        config: &ProviderConfig,
        now: UnixMillis,
    ) -> Result<Identity, &'static str> {
        let Jwt { header, claims, .. } = self;
        let require = |holds: bool, why: &'static str| if holds { Ok(()) } else { Err(why) };
        require(self.is_from(&config.issuer), "its issuer is not --oidc-issuer")?;
        let audiences =
            claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        let is_ours = |audience: &str| config.audiences.iter().any(|it| it == audience);
        require(
            audiences.iter().filter_map(Value::as_str).any(is_ours),
            "its audience is not in --oidc-audience",
        )?;
        let expiry = self.expiry().ok_or("it has no expiry")?;
        require(now < expiry, "it has expired")?;
        let has_begun =
            |start: &Value| time(start).is_some_and(|it| it <= now.after(CLOCK_SKEW_MS));
        require(claims.get("nbf").is_none_or(has_begun), "it is not valid yet")?;
        require(header.get("crit").is_none(), "its header has a critical extension")?;
        let is_verified = |it: &Value| it.as_bool() == Some(true) || it.as_str() == Some("true");
        let is_trusted =
            config.user_claim != "email" || claims.get("email_verified").is_none_or(is_verified);
        require(is_trusted, "its email address is not verified")?;
        let name = claims[config.user_claim.as_str()]
            .as_str()
            .filter(|it| (1..=NAME_BYTES_MAX).contains(&it.len()));
        Ok(Identity::Token {
            name: name.ok_or("it has no name in the claim of --oidc-user-claim")?.into(),
            expiry,
        })
    }

    pub(super) fn is_signed_by(&self, key: &PublicKey) -> bool {
        let (id, algorithm) =
            (self.header["kid"].as_str(), self.header["alg"].as_str().unwrap_or_default());
        let is_other_key = id.zip(key.id.as_deref()).is_some_and(|(wanted, own)| wanted != own);
        if is_other_key || key.algorithm.as_deref().is_some_and(|own| own != algorithm) {
            return false;
        }
        let signed = self.signed.as_bytes();
        let on_curve = |scheme: &'static dyn VerificationAlgorithm, point: &[u8]| {
            UnparsedPublicKey::new(scheme, point).verify(signed, &self.signature).is_ok()
        };
        match (&key.material, algorithm) {
            (KeyMaterial::P256(point), "ES256") => {
                on_curve(&signature::ECDSA_P256_SHA256_FIXED, point)
            }
            (KeyMaterial::P384(point), "ES384") => {
                on_curve(&signature::ECDSA_P384_SHA384_FIXED, point)
            }
            (KeyMaterial::Ed25519(point), "EdDSA" | "Ed25519") => {
                on_curve(&signature::ED25519, point)
            }
            (KeyMaterial::Rsa(key), _) => rsa_scheme(algorithm)
                .is_some_and(|it| key.verify(it, signed, &self.signature).is_ok()),
            _ => false,
        }
    }
}

impl PublicKey {
    /// None unless it is a key for signatures, of a known type.
    pub(super) fn of_jwk(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| decode(text(name)?);
        // Some providers write a leading zero, which ring refuses.
        let number =
            |name: &str| Some(Vec::from_iter(bytes(name)?.into_iter().skip_while(|it| *it == 0)));
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let material = match (text("kty")?, text("crv")) {
            _ if text("use").is_some_and(|it| it != "sig") => return None,
            ("RSA", _) => {
                KeyMaterial::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? })
            }
            ("EC", Some("P-256")) => KeyMaterial::P256(point()?),
            ("EC", Some("P-384")) => KeyMaterial::P384(point()?),
            ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(bytes("x")?),
            _ => return None,
        };
        Some(PublicKey {
            id: text("kid").map(String::from),
            algorithm: text("alg").map(String::from),
            material,
        })
    }
}

fn rsa_scheme(algorithm: &str) -> Option<&'static signature::RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn time(seconds: &Value) -> Option<UnixMillis> {
    seconds.as_f64().map(|it| UnixMillis((it * 1000.0) as u64))
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_signature_counts_only_with_its_algorithm_and_for_the_unchanged_token() {
        let (random, scheme) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
        let secret = EcdsaKeyPair::generate_pkcs8(scheme, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(scheme, secret.as_ref(), &random).unwrap();
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let key = PublicKey::of_jwk(
            &json!({ "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y) }),
        )
        .unwrap();
        let token = |algorithm: &str| {
            let header = json!({ "alg": algorithm }).to_string();
            let signed = format!("{}.{}", encode(header.as_bytes()), encode(br#"{"iss":"a"}"#));
            format!("{signed}.{}", encode(pair.sign(&random, signed.as_bytes()).unwrap().as_ref()))
        };
        let is_valid = |text: &str| Jwt::parse(text).is_some_and(|it| it.is_signed_by(&key));
        let right = token("ES256");
        assert!(is_valid(&right));
        assert!(!["none", "HS256", "RS256", "ES384"].into_iter().any(|it| is_valid(&token(it))));
        for at in 0..right.len() {
            let changed = format!("{}A{}", &right[..at], &right[at + 1..]);
            assert_eq!(is_valid(&changed), changed == right);
            assert!(!is_valid(&right[..at]));
        }
    }
}

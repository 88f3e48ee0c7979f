//! Signed tokens (RFC 7515, RFC 7519) and the public keys that verify them (RFC 7517).
//!
//! The key's type limits the algorithm. So a token cannot choose `none`, or use a public key as an HMAC secret.
//!
//! `jsonwebtoken` verifies the signature. The claims are checked here, because that library goes by the system clock instead of
//! cluster time.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use quorate_core::UnixMillis;
use quorate_frontend::origin::{CredentialKind, CredentialLabel};
use serde_json::Value;

use super::Identity;
use super::flags::ProviderConfig;
use crate::{labels, signing};

pub(super) const TOKEN_BYTES_MAX: usize = 16 << 10;
const NAME_BYTES_MAX: usize = 255;
/// How far the provider's clock may be ahead. An expiry gets no such allowance.
const CLOCK_SKEW_MS: u64 = 60_000;

/// A token that has been parsed, but not checked.
pub struct Jwt<'a> {
    header: Value,
    claims: Value,
    signed: &'a str,
    signature: &'a str,
}

/// One of the provider's keys.
pub struct PublicKey {
    id: Option<String>,
    /// The only algorithm that the provider uses the key with.
    algorithm: Option<String>,
    material: DecodingKey,
}

impl<'a> Jwt<'a> {
    /// None unless the text is a token with an issuer. Passwords and the cluster's own tokens have none.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) =
            text.rsplit_once('.').filter(|_| text.len() <= TOKEN_BYTES_MAX)?;
        let (header, claims) = signed.split_once('.')?;
        let json = |part: &str| serde_json::from_slice::<Value>(&decode(part)?).ok();
        let claims = json(claims).filter(|it| it["iss"].is_string())?;
        Some(Jwt {
            header: json(header)?,
            claims,
            signed,
            signature: signature.trim_end_matches('='),
        })
    }

    pub(super) fn is_from(&self, issuer: &str) -> bool {
        self.claims["iss"].as_str() == Some(issuer)
    }

    /// Names the token by its claims `jti` and `sub`. A hash of the signature stands in for a missing `jti`.
    pub(crate) fn label(&self) -> CredentialLabel {
        let id = self.claims["jti"]
            .as_str()
            .map_or_else(|| labels::fingerprint(self.signature), String::from);
        let subject = self.claims["sub"].as_str().unwrap_or_default();
        CredentialLabel::new(CredentialKind::Token, &format!("id={id} subject={subject}"))
    }

    /// The time of the claim `exp`.
    pub fn expiry(&self) -> Option<UnixMillis> {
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
        if audiences.iter().all(Value::is_null) {
            require(config.allows_no_audience, "it has no audience; see --oidc-allow-no-audience")?;
        } else {
            require(
                audiences.iter().filter_map(Value::as_str).any(is_ours),
                "its audience is not in --oidc-audience",
            )?;
        }
        require(!self.is_event(), "it is a logout token, or reports another event")?;
        let bound_to = self.binding()?;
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
            label: self.label(),
            name: name.ok_or("it has no name in the claim of --oidc-user-claim")?.into(),
            groups: super::groups::in_claim(claims, &config.groups_claim),
            expiry,
            bound_to,
        })
    }

    /// A provider signs its notices to applications with the same keys (OpenID Back-Channel Logout 1.0, RFC 8417).
    fn is_event(&self) -> bool {
        let kind = self.header["typ"].as_str().unwrap_or_default().to_ascii_lowercase();
        let kind = kind.strip_prefix("application/").unwrap_or(&kind);
        matches!(kind, "logout+jwt" | "secevent+jwt") || self.claims.get("events").is_some()
    }

    /// The thumbprint of the certificate to which the token is bound (RFC 8705). No API carries a proof for another key.
    fn binding(&self) -> Result<Option<[u8; 32]>, &'static str> {
        let confirmation = &self.claims["cnf"];
        if confirmation.is_null() {
            return Ok(None);
        }
        let has_one_key = confirmation.as_object().is_some_and(|it| it.len() == 1);
        let thumbprint = confirmation["x5t#S256"].as_str().filter(|_| has_one_key).and_then(decode);
        let thumbprint = thumbprint.and_then(|it| it.try_into().ok());
        thumbprint
            .map(Some)
            .ok_or("it is bound to a key that is not a client certificate, as with DPoP")
    }

    /// Whether this key has made the signature.
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        let (id, algorithm) =
            (self.header["kid"].as_str(), self.header["alg"].as_str().unwrap_or_default());
        let is_other_key = id.zip(key.id.as_deref()).is_some_and(|(wanted, own)| wanted != own);
        if is_other_key || key.algorithm.as_deref().is_some_and(|own| own != algorithm) {
            return false;
        }
        // RFC 9864 has a second name for EdDSA.
        let algorithm = if algorithm == "Ed25519" { "EdDSA" } else { algorithm };
        let algorithm =
            algorithm.parse::<Algorithm>().ok().filter(|it| it.family() == key.material.family());
        signing::install();
        algorithm.is_some_and(|it| {
            jsonwebtoken::crypto::verify(self.signature, self.signed.as_bytes(), &key.material, it)
                .unwrap_or(false)
        })
    }
}

impl PublicKey {
    /// None unless it is a key for signatures, of a known type.
    pub fn of_jwk(jwk: &Value) -> Option<Self> {
        let text = |name: &str| jwk[name].as_str();
        let bytes = |name: &str| decode(text(name)?);
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let material = match (text("kty")?, text("crv")) {
            _ if text("use").is_some_and(|it| it != "sig") => return None,
            ("RSA", _) => signing::rsa_public_key(&bytes("n")?, &bytes("e")?)?,
            ("EC", Some("P-256" | "P-384")) => DecodingKey::from_ec_der(&point()?),
            ("OKP", Some("Ed25519")) => DecodingKey::from_ed_der(&bytes("x")?),
            _ => return None,
        };
        Some(PublicKey {
            id: text("kid").map(String::from),
            algorithm: text("alg").map(String::from),
            material,
        })
    }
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
        let signed = format!("{}.{}", encode(br#"{"alg":"HS256"}"#), encode(br#"{"iss":"a"}"#));
        let public_as_secret =
            ring::hmac::Key::new(ring::hmac::HMAC_SHA256, pair.public_key().as_ref());
        let tag = ring::hmac::sign(&public_as_secret, signed.as_bytes());
        assert!(!is_valid(&format!("{signed}.{}", encode(tag.as_ref()))));
        for at in 0..right.len() {
            let changed = format!("{}A{}", &right[..at], &right[at + 1..]);
            assert_eq!(is_valid(&changed), changed == right);
            assert!(!is_valid(&right[..at]));
        }
    }
}

//! The tokens and keys of an OpenID provider.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_access::logins::jwt::{Jwt, PublicKey};
use serde_json::{Value, json};

/// Four lines: a key, and the header, the claims and the signature of a token.
pub(crate) fn tokens() -> Vec<Vec<u8>> {
    let number = |bytes: usize| URL_SAFE_NO_PAD.encode(vec![0xc5_u8; bytes]);
    let keys = [
        ("RS256", 256, json!({ "kty": "RSA", "n": number(256), "e": "AQAB" })),
        ("ES256", 64, json!({ "kty": "EC", "crv": "P-256", "x": number(32), "y": number(32) })),
        ("EdDSA", 64, json!({ "kty": "OKP", "crv": "Ed25519", "x": number(32) })),
    ];
    Vec::from(keys.map(|(algorithm, signature_bytes, key)| {
        let (header, claims) = (json!({ "alg": algorithm }), json!({ "iss": "a", "exp": 1e9 }));
        format!("{key}\n{header}\n{claims}\n{}", "s".repeat(signature_bytes)).into_bytes()
    }))
}

/// The parts are also encoded here, so that damage reaches their JSON.
pub(crate) fn token(bytes: &[u8]) {
    let mut lines = bytes.splitn(4, |byte| *byte == b'\n');
    let jwk: Value = serde_json::from_slice(lines.next().unwrap_or_default()).unwrap_or_default();
    let key = PublicKey::of_jwk(&jwk);
    let encoded = Vec::from_iter(lines.map(|part| URL_SAFE_NO_PAD.encode(part))).join(".");
    for text in [encoded, String::from_utf8_lossy(bytes).into_owned()] {
        let Some(token) = Jwt::parse(&text) else { continue };
        std::hint::black_box((token.expiry(), key.as_ref().map(|key| token.is_signed_by(key))));
    }
}

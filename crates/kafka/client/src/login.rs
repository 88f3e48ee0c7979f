//! Logs a connection in, with SASL PLAIN or SCRAM (RFC 5802).

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use quorate_access::scram::Mechanism as ScramHash;
use quorate_access::scram::{self, ITERATIONS_MAX, ITERATIONS_MIN, ScramKeys};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use quorate_tls::Stream;

use crate::{BrokerError, exchange};

/// A user, and the mechanism of its login.
pub struct SaslLogin {
    /// The user's name.
    pub name: String,
    /// The password.
    pub password: String,
    /// The hash for SCRAM. Without a hash the mechanism is PLAIN, which sends the password as it is.
    pub hash: Option<ScramHash>,
}

pub(crate) async fn log_in(stream: &mut Stream, user: &SaslLogin) -> Result<(), BrokerError> {
    let mechanism = user.hash.map_or("PLAIN", ScramHash::name).into();
    match exchange(stream, 1, &SaslHandshakeRequest { mechanism }).await?.error_code {
        // This is the answer of a cluster whose authentication is off.
        ErrorCode::ILLEGAL_SASL_STATE => return Ok(()),
        code => check(code, None)?,
    }
    match user.hash {
        Some(hash) => prove(stream, hash, user).await,
        None => send(stream, format!("\0{}\0{}", user.name, user.password)).await.map(|_| ()),
    }
}

async fn prove(
    stream: &mut Stream,
    hash: ScramHash,
    SaslLogin { name, password, .. }: &SaslLogin,
) -> Result<(), BrokerError> {
    let failure = |why| BrokerError::Refused(format!("login: {why}"));
    let nonce = BASE64.encode(scram::random().ok_or_else(|| failure("no random bytes"))?);
    let first = format!("n={},r={nonce}", name.replace('=', "=3D").replace(',', "=2C"));
    let challenge = send(stream, format!("n,,{first}")).await?;
    let (nonces, salt, iterations) =
        parse(&challenge, &nonce).ok_or_else(|| failure("the broker's challenge is invalid"))?;
    let last = format!("c={},r={nonces}", BASE64.encode("n,,"));
    let keys = ScramKeys::of_password(hash, password, &salt, iterations);
    let (proof, signature) = keys.prove(&format!("{first},{challenge},{last}"));
    let answer = send(stream, format!("{last},p={}", BASE64.encode(proof))).await?;
    match answer.split(',').next() == Some(&format!("v={}", BASE64.encode(signature))) {
        true => Ok(()),
        false => Err(failure("the broker does not know the password; is it the right cluster?")),
    }
}

/// The nonces, the salt and the iterations of a challenge. With few iterations, a false broker could guess the password cheaply.
fn parse<'a>(challenge: &'a str, own_nonce: &str) -> Option<(&'a str, Vec<u8>, u32)> {
    let mut fields = challenge.split(',');
    let nonces = fields.next()?.strip_prefix("r=").filter(|it| it.starts_with(own_nonce))?;
    let salt = BASE64.decode(fields.next()?.strip_prefix("s=")?).ok()?;
    let iterations = fields.next()?.strip_prefix("i=")?.parse().ok()?;
    (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations).then_some((nonces, salt, iterations))
}

/// Sends a token, and returns the broker's.
async fn send(stream: &mut Stream, token: String) -> Result<String, BrokerError> {
    let request = SaslAuthenticateRequest { auth_bytes: token.into() };
    let answer = exchange(stream, 0, &request).await?;
    check(answer.error_code, answer.error_message)?;
    Ok(String::from_utf8_lossy(&answer.auth_bytes).into_owned())
}

fn check(code: ErrorCode, message: Option<String>) -> Result<(), BrokerError> {
    match (code, message) {
        (ErrorCode::NONE, _) => Ok(()),
        (_, Some(message)) => Err(BrokerError::Refused(format!("login: {message} ({code})"))),
        (_, None) => Err(BrokerError::Refused(format!("login: {code}"))),
    }
}

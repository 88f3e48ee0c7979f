//! Logs a connection in, with SASL PLAIN or SCRAM (RFC 5802).

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::ValueEnum;
use quorate_access::scram::{self, ITERATIONS_MAX, ITERATIONS_MIN, Keys};
use quorate_client::Credentials;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use quorate_tls::Stream;

use super::{Failure, check, check_message, exchange};
use crate::error::CliError;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Mechanism {
    #[value(name = "scram-sha-256")]
    ScramSha256,
    #[value(name = "scram-sha-512")]
    ScramSha512,
    Plain,
}

pub(super) async fn log_in(
    stream: &mut Stream,
    mechanism: Mechanism,
    user: &Credentials,
) -> Result<(), Failure> {
    let hash = match mechanism {
        Mechanism::ScramSha256 => Some(scram::Mechanism::Sha256),
        Mechanism::ScramSha512 => Some(scram::Mechanism::Sha512),
        Mechanism::Plain => None,
    };
    let mechanism = hash.map_or("PLAIN", scram::Mechanism::name).into();
    let answer = exchange(stream, 1, &SaslHandshakeRequest { mechanism }).await;
    match answer.map_err(Failure::Broken)?.error_code {
        // This is the answer of a cluster whose authentication is off.
        ErrorCode::ILLEGAL_SASL_STATE => return Ok(()),
        code => check(code, "login").map_err(Failure::Refused)?,
    }
    match hash {
        Some(hash) => prove(stream, hash, user).await,
        None => send(stream, format!("\0{}\0{}", user.name, user.password)).await.map(|_| ()),
    }
}

async fn prove(
    stream: &mut Stream,
    hash: scram::Mechanism,
    Credentials { name, password }: &Credentials,
) -> Result<(), Failure> {
    let failure = |why| Failure::Refused(CliError::NotDone(format!("login: {why}")));
    let nonce = BASE64.encode(scram::random().ok_or_else(|| failure("no random bytes"))?);
    let first = format!("n={},r={nonce}", name.replace('=', "=3D").replace(',', "=2C"));
    let challenge = send(stream, format!("n,,{first}")).await?;
    let (nonces, salt, iterations) =
        parse(&challenge, &nonce).ok_or_else(|| failure("the broker's challenge is invalid"))?;
    let last = format!("c={},r={nonces}", BASE64.encode("n,,"));
    let keys = Keys::of_password(hash, password, &salt, iterations);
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
async fn send(stream: &mut Stream, token: String) -> Result<String, Failure> {
    let request = SaslAuthenticateRequest { auth_bytes: token.into() };
    let answer = exchange(stream, 0, &request).await.map_err(Failure::Broken)?;
    check_message(answer.error_code, answer.error_message, "login").map_err(Failure::Refused)?;
    Ok(String::from_utf8_lossy(&answer.auth_bytes).into_owned())
}

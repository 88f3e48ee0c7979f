//! The keys and signatures of SCRAM (RFC 5802, section 3), for servers and clients.
//!
//! A password is taken as its bytes, without SASLprep. Only [`ScramKeys::of_password`] is slow.

use std::num::NonZeroU32;

use bytes::Bytes;
pub use quorate_kv::auth::scram::{ITERATIONS_MAX, ITERATIONS_MIN, Mechanism, Verifier};
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};

/// The length of a salt or a nonce that Quorate chooses.
const RANDOM_BYTES: usize = 24;

/// The keys that follow from a salted password. They are enough to log in, so they are never stored.
pub struct ScramKeys {
    mechanism: Mechanism,
    client_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl ScramKeys {
    /// Derives the keys, in time that grows with `iterations`.
    pub fn of_password(mechanism: Mechanism, password: &str, salt: &[u8], iterations: u32) -> Self {
        let function = match mechanism {
            Mechanism::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Mechanism::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; mechanism.key_bytes()];
        pbkdf2::derive(function, iterations, salt, password.as_bytes(), &mut salted);
        ScramKeys::of_salted_password(mechanism, &salted)
    }

    /// The keys for a result of PBKDF2.
    pub fn of_salted_password(mechanism: Mechanism, salted: &[u8]) -> Self {
        let key = |name| sign(mechanism, salted, name);
        ScramKeys { mechanism, client_key: key(b"Client Key"), server_key: key(b"Server Key") }
    }

    /// What a server stores. The salt and the iterations must be those that the keys were made with.
    pub fn verifier(&self, salt: &[u8], iterations: u32) -> Verifier {
        Verifier {
            mechanism: self.mechanism.into(),
            iterations,
            salt: Bytes::copy_from_slice(salt),
            stored_key: hash(self.mechanism, &self.client_key).into(),
            server_key: self.server_key.clone().into(),
        }
    }

    /// A client's proof for the messages of an exchange, and the signature that it expects of the server.
    pub fn prove(&self, messages: &str) -> (Vec<u8>, Vec<u8>) {
        let sign = |key: &[u8]| sign(self.mechanism, key, messages.as_bytes());
        let signature = sign(&hash(self.mechanism, &self.client_key));
        (xor(&self.client_key, &signature), sign(&self.server_key))
    }
}

/// The server's signature, if a client's proof for the messages of an exchange is right.
pub fn check_proof(verifier: &Verifier, messages: &str, proof: &[u8]) -> Option<Vec<u8>> {
    let (mechanism, messages) = (verifier.mechanism(), messages.as_bytes());
    let signature = sign(mechanism, &verifier.stored_key, messages);
    let claimed = hash(mechanism, &xor(proof, &signature));
    // Equal keys give equal signatures, and ring compares signatures in constant time.
    let claimed = hmac::Key::new(algorithm(mechanism), &claimed);
    let is_right = hmac::verify(&claimed, messages, &signature).is_ok();
    (is_right && proof.len() == signature.len())
        .then(|| sign(mechanism, &verifier.server_key, messages))
}

/// A verifier for a user that has none. No proof matches it. Like a real one, it has the same salt at each login.
pub fn decoy(mechanism: Mechanism, user: &str, secret: &[u8]) -> Verifier {
    // The secret also signs tokens, so it must not sign a text that a client chooses.
    let secret = sign(mechanism, secret, b"SCRAM decoys");
    let salt = sign(mechanism, &secret, user.as_bytes());
    ScramKeys::of_salted_password(mechanism, &sign(mechanism, &secret, &[0xff]))
        .verifier(&salt[..RANDOM_BYTES], ITERATIONS_MIN)
}

/// Random bytes for a salt or a nonce; none if the system has none.
pub fn random() -> Option<[u8; RANDOM_BYTES]> {
    let mut bytes = [0; RANDOM_BYTES];
    SystemRandom::new().fill(&mut bytes).ok().map(|()| bytes)
}

fn algorithm(mechanism: Mechanism) -> hmac::Algorithm {
    match mechanism {
        Mechanism::Sha256 => hmac::HMAC_SHA256,
        Mechanism::Sha512 => hmac::HMAC_SHA512,
    }
}

fn sign(mechanism: Mechanism, key: &[u8], text: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithm(mechanism), key), text).as_ref().to_vec()
}

fn hash(mechanism: Mechanism, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithm(mechanism).digest_algorithm(), bytes).as_ref().to_vec()
}

fn xor(one: &[u8], other: &[u8]) -> Vec<u8> {
    one.iter().zip(other).map(|(a, b)| a ^ b).collect()
}

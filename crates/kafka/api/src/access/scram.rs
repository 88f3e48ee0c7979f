//! The server's side of SCRAM's messages (RFC 5802, sections 5 and 7), without channel binding.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate_access::scram::{Verifier, check_proof};

/// A client's first message.
pub(super) struct ClientFirst<'a> {
    pub(super) user: String,
    header: &'a str,
    /// The message without its header.
    bare: &'a str,
    nonce: &'a str,
}

/// An exchange that awaits the client's proof.
pub(super) struct Challenge {
    verifier: Verifier,
    /// The verifier of the user's old password, which has the same salt, and the revision of a login with that password.
    pub(super) old: Option<(Verifier, u64)>,
    /// The values that the client's last message must have for `c` and for `r`.
    binding: String,
    nonce: String,
    /// The messages so far, which both sides sign.
    messages: String,
}

impl<'a> ClientFirst<'a> {
    /// None if it is malformed. A user cannot act as another identity.
    pub(super) fn parse(token: &'a [u8]) -> Option<Self> {
        let text = str::from_utf8(token).ok()?;
        let (identity, bare) = text.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
        let mut fields = bare.split(',');
        let name = fields.next()?.strip_prefix("n=").filter(|it| !it.is_empty())?;
        let nonce = fields.next()?.strip_prefix("r=").filter(|it| !it.is_empty())?;
        let is_own = identity.is_empty() || identity.strip_prefix("a=") == Some(name);
        let is_escaped = |rest: &str| rest.starts_with("2C") || rest.starts_with("3D");
        if !is_own || !name.split('=').skip(1).all(is_escaped) {
            return None;
        }
        let user = name.replace("=2C", ",").replace("=3D", "=");
        Some(ClientFirst { user, header: text.strip_suffix(bare)?, bare, nonce })
    }

    /// The server's first message, and what it must remember.
    pub(super) fn challenge(&self, verifier: Verifier, own_nonce: &str) -> (String, Challenge) {
        let (nonce, salt) = (format!("{}{own_nonce}", self.nonce), BASE64.encode(&verifier.salt));
        let answer = format!("r={nonce},s={salt},i={}", verifier.iterations);
        let (binding, messages) = (BASE64.encode(self.header), format!("{},{answer}", self.bare));
        (answer, Challenge { verifier, old: None, binding, nonce, messages })
    }
}

impl Challenge {
    /// The server's last message, if the client's last one proves its password.
    pub(super) fn finish(&self, token: &[u8]) -> Option<String> {
        self.finish_by(&self.verifier, token)
    }

    /// The same for the old password, with the revision of the login.
    pub(super) fn finish_by_old(&self, token: &[u8]) -> Option<(String, u64)> {
        let (verifier, revision) = self.old.as_ref()?;
        Some((self.finish_by(verifier, token)?, *revision))
    }

    fn finish_by(&self, verifier: &Verifier, token: &[u8]) -> Option<String> {
        let (signed, proof) = str::from_utf8(token).ok()?.rsplit_once(",p=")?;
        let mut fields = signed.split(',');
        let is_ours = fields.next()?.strip_prefix("c=")? == self.binding
            // Older librdkafka sends its own nonce twice, and Kafka accepts that too.
            && fields.next()?.strip_prefix("r=")?.ends_with(&self.nonce);
        let messages = format!("{},{signed}", self.messages);
        let signature = check_proof(verifier, &messages, &BASE64.decode(proof).ok()?)?;
        is_ours.then(|| format!("v={}", BASE64.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use quorate_access::scram::{Mechanism, ScramKeys};

    use super::*;

    #[test]
    fn a_first_message_names_one_user() {
        let user = |token: &str| ClientFirst::parse(token.as_bytes()).map(|it| it.user);
        assert_eq!(user("n,,n=a=2Cb=3D2C,r=x").unwrap(), "a,b=2C");
        assert_eq!(user("y,a=ada,n=ada,r=x,extension=1").unwrap(), "ada");
        let others = ["n,a=root,n=ada,r=x", "p=tls-unique,,n=ada,r=x", "n,,m=1,n=ada,r=x"];
        for token in others.into_iter().chain(["", "n,,n=,r=x", "n,,n=a=,r=x", "n,,n=ada,r="]) {
            assert_eq!(user(token), None, "{token}");
        }
    }

    #[test]
    fn a_proof_counts_only_with_the_password_and_for_its_own_exchange() {
        let keys = |password| ScramKeys::of_password(Mechanism::Sha256, password, b"salt", 2);
        let first = ClientFirst::parse(b"n,,n=ada,r=one").unwrap();
        let (_, challenge) = first.challenge(keys("right").verifier(b"salt", 2), "two");
        let is_accepted = |password, signed: &str, more: &[u8]| {
            let (proof, signature) =
                keys(password).prove(&format!("{},{signed}", challenge.messages));
            let token = format!("{signed},p={}", BASE64.encode([&proof[..], more].concat()));
            let answer = challenge.finish(token.as_bytes());
            answer.inspect(|it| assert_eq!(it[2..], BASE64.encode(signature))).is_some()
        };
        assert!(is_accepted("right", "c=biws,r=onetwo", b""));
        assert!(is_accepted("right", "c=biws,r=oneonetwo", b""));
        assert!(!is_accepted("wrong", "c=biws,r=onetwo", b""));
        assert!(!is_accepted("right", "c=biws,r=onetwo", b"x"));
        assert!(!is_accepted("right", "c=biws,r=onethree", b""));
        assert!(!is_accepted("right", "c=eSws,r=onetwo", b""));
    }
}

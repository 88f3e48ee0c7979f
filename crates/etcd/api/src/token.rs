//! Tokens: a client gets one when it logs in with its password, and sends it with each later call.
//!
//! Both kinds are signed statements (RFC 7519) with the user, the revision of the users and roles at which the password was
//! checked, and the time of expiry. So every node can check a token that another node issued.
//!
//! - A *simple* token is signed with a key that the cluster made when authentication was enabled ([`AuthCommand::Enable`]),
//!   or has [drawn since](quorate_access::token_key).
//!   Every node knows that key. The token is valid for five minutes (`--auth-token-ttl`) by the clock of the node that issued
//!   it ([`clock`]). Each use at a node makes it valid there for five more minutes. So a client may spread its calls over all
//!   nodes. If it goes to a new node after a longer time, its token is invalid there, and stock clients log in again. etcd's
//!   simple tokens are random, and reach all nodes through the log. Clients can't see the difference.
//! - A *JWT* is signed with a key that the operator gives to each node, and is valid for as long as the operator has
//!   configured.
//!
//! A token becomes invalid when the user's password changes; the node checks that
//! ([`Principal::checked_at`](quorate_kv::auth::Principal)). In etcd, any change of users and roles makes a JWT invalid.
//!
//! Checked tokens are cached, so a call with one costs only a look-up.
//!
//! [`AuthCommand::Enable`]: quorate_kv::auth::AuthCommand::Enable

mod clock;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use quorate_access::signing;
use quorate_access::token_key::RestoredKey;
use quorate_core::{NodeId, lock};
use quorate_kv::auth::{Principal, TokenKey};
use quorate_kv::error::Error as StoreError;
use serde::{Deserialize, Serialize};

pub use clock::{ClockReading, RunClock};
use clock::{Clocks, Given};

/// How many tokens are remembered before those that hold no more are looked for.
const REMEMBERED_MIN: usize = 1024;

/// What clients that have shown a password are given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// A token that is signed with the cluster's own key.
    Simple {
        /// How long it holds after its last use.
        ttl: Duration,
    },
    /// A token that is signed with the operator's key.
    Jwt(JwtConfig),
}

/// How JWTs are signed.
#[derive(Clone)]
pub struct JwtConfig {
    keys: Arc<Keys>,
    ttl: Duration,
}

/// Why JWTs can't be signed so.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    /// A method that is not known.
    #[error(
        "{0} is not a signing method; there are HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, \
         ES384 and EdDSA"
    )]
    Method(String),
    /// A key that the method can't use.
    #[error("the {which} key is not valid for {method}: {why}")]
    Key {
        /// Whether it is the public or the private one.
        which: &'static str,
        /// The method.
        method: String,
        /// What is wrong with it.
        why: jsonwebtoken::errors::Error,
    },
    /// There is no key to check a token with.
    #[error(
        "there is neither a public nor a private key; give the one that tokens are checked with"
    )]
    NoKey,
    /// The public key does not verify the private key's signatures.
    #[error(
        "the public key does not belong to the private one; give the one that does, or leave it out"
    )]
    NoPair,
}

struct Keys {
    algorithm: Algorithm,
    /// None on a node that checks tokens and gives none.
    signing: Option<EncodingKey>,
    checking: DecodingKey,
}

impl JwtConfig {
    /// By the name of a method as etcd has it, the content of the public and of the private key's file, and how long a
    /// token holds. A method with one secret key (HS256 and the like) takes it from either. The public key may be left out
    /// where there is a private one.
    ///
    /// # Errors
    /// If no token could be checked so.
    pub fn new(
        method: &str,
        public_key: Option<&[u8]>,
        private_key: Option<&[u8]>,
        ttl: Duration,
    ) -> Result<Self, JwtError> {
        signing::install();
        let algorithm: Algorithm =
            method.parse().map_err(|_| JwtError::Method(method.to_owned()))?;
        let bad = |which| {
            let method = method.to_owned();
            move |why| JwtError::Key { which, method, why }
        };
        let keys = match algorithm {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                let secret = private_key.or(public_key).ok_or(JwtError::NoKey)?;
                let signing = Some(EncodingKey::from_secret(secret));
                Keys { algorithm, signing, checking: DecodingKey::from_secret(secret) }
            }
            _ => {
                let check = match algorithm {
                    Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem,
                    Algorithm::EdDSA => DecodingKey::from_ed_pem,
                    _ => DecodingKey::from_rsa_pem,
                };
                let given = public_key.map(check).transpose().map_err(bad("public"))?;
                let signing = private_key
                    .map(|key| signing::private_key(algorithm, key, given.as_ref()))
                    .transpose()
                    .map_err(bad("private"))?;
                let checking = match (given, &signing) {
                    (Some(given), _) => given,
                    (None, Some(key)) => {
                        signing::public_key(algorithm, key).map_err(bad("private"))?
                    }
                    (None, None) => return Err(JwtError::NoKey),
                };
                // A key that can be read may still be one that signs nothing, such as an RSA key of 1,024 bits.
                let sign = |key| jsonwebtoken::crypto::sign(b"", key, algorithm);
                let signed = signing.as_ref().map(sign).transpose().map_err(bad("private"))?;
                signing::check_public(algorithm, &checking).map_err(bad("public"))?;
                if let Some(signed) = signed {
                    let is_pair = jsonwebtoken::crypto::verify(&signed, b"", &checking, algorithm);
                    if !is_pair.map_err(bad("public"))? {
                        return Err(JwtError::NoPair);
                    }
                }
                Keys { algorithm, signing, checking }
            }
        };
        Ok(JwtConfig { keys: Arc::new(keys), ttl })
    }
}

impl fmt::Debug for JwtConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let method = self.keys.algorithm;
        f.debug_struct("JwtConfig").field("method", &method).field("ttl", &self.ttl).finish()
    }
}

/// Two are equal if one is a clone of the other: the keys themselves are not compared.
impl PartialEq for JwtConfig {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.keys, &other.keys) && self.ttl == other.ttl
    }
}

impl Eq for JwtConfig {}

/// What a token says, in the words of etcd's.
#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    username: String,
    revision: u64,
    /// In seconds since 1970. For a simple token, it counts only if the clock of the node that issued it can't be read.
    exp: u64,
    /// Only simple tokens have it, and not those of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    given: Option<Given>,
}

/// Gives tokens, and finds out whose they are.
#[derive(Debug)]
pub(crate) struct Tokens {
    kind: TokenKind,
    clocks: Clocks,
    remembered: Mutex<HashMap<String, Remembered>>,
    /// Whether authentication was off when the node was last asked for its key.
    are_needless: AtomicBool,
    restored: Arc<RestoredKey>,
}

#[derive(Debug)]
struct Remembered {
    principal: Principal,
    until: Instant,
    /// The cluster's key when the token was checked.
    key: TokenKey,
}

impl Tokens {
    pub(crate) fn new(
        kind: TokenKind,
        me: NodeId,
        clock: RunClock,
        restored: Arc<RestoredKey>,
    ) -> Self {
        signing::install();
        Tokens {
            kind,
            clocks: Clocks::of(me, clock),
            remembered: Mutex::default(),
            are_needless: AtomicBool::new(false),
            restored,
        }
    }

    /// Whether tokens most likely count for nothing, because authentication is off.
    pub(crate) fn are_needless(&self) -> bool {
        self.are_needless.load(Ordering::Relaxed)
    }

    /// Notes the node's answer to the question for the key: there is none while authentication is off.
    pub(crate) fn learn_key(&self, key: Option<&TokenKey>) {
        self.are_needless.store(key.is_none(), Ordering::Relaxed);
    }

    /// A token for a user whose password was checked at a revision; none if this node can't sign one.
    pub(crate) fn give(&self, user: &str, revision: u64, key: &TokenKey) -> Option<String> {
        let (algorithm, ttl) = match &self.kind {
            TokenKind::Simple { ttl } => (Algorithm::HS256, *ttl),
            TokenKind::Jwt(jwt) => (jwt.keys.algorithm, jwt.ttl),
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let exp = (now + ttl).as_secs();
        let given = matches!(self.kind, TokenKind::Simple { .. }).then(|| self.clocks.now());
        let claims = Claims { username: user.to_owned(), revision, exp, given };
        let simple = EncodingKey::from_secret(&key.0);
        let key = match &self.kind {
            TokenKind::Simple { .. } => &simple,
            TokenKind::Jwt(jwt) => jwt.keys.signing.as_ref()?,
        };
        jsonwebtoken::encode(&Header::new(algorithm), &claims, key).ok()
    }

    /// Whose a token is, if it was looked at before and still holds.
    pub(crate) fn remembered(&self, token: &str) -> Option<Principal> {
        let mut remembered = lock(&self.remembered);
        let now = Instant::now();
        let found = remembered
            .get_mut(token)
            .filter(|found| found.until > now && !self.restored.has_replaced(&found.key))?;
        if let TokenKind::Simple { ttl } = self.kind {
            found.until = now + ttl;
        }
        Some(found.principal.clone())
    }

    /// The node whose clock must be read before this token can be checked, if there is one.
    pub(crate) fn clock_to_ask(&self, token: &str, key: &TokenKey) -> Option<NodeId> {
        self.clocks.to_ask(&self.read(token, key)?.given?)
    }

    /// Remembers what another node's clock shows now.
    pub(crate) fn learn_clock(&self, node: NodeId, reading: ClockReading) {
        self.clocks.learn(node, reading);
    }

    /// The claims of a token whose signature is valid. The token may have expired.
    fn read(&self, token: &str, key: &TokenKey) -> Option<Claims> {
        let simple = DecodingKey::from_secret(&key.0);
        let (algorithm, key) = match &self.kind {
            TokenKind::Simple { .. } => (Algorithm::HS256, &simple),
            TokenKind::Jwt(jwt) => (jwt.keys.algorithm, &jwt.keys.checking),
        };
        let mut validation = Validation::new(algorithm);
        validation.validate_exp = false;
        Some(jsonwebtoken::decode(token, key, &validation).ok()?.claims)
    }

    /// The user of a token, if the token is valid. The result is remembered.
    pub(crate) fn look_at(&self, token: &str, key: &TokenKey) -> Option<Principal> {
        let Claims { username: user, revision, exp, given } = self.read(token, key)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let left = Duration::from_secs(exp).checked_sub(now).filter(|left| !left.is_zero());
        let left = match self.kind {
            TokenKind::Simple { ttl } => {
                let age = given.and_then(|given| self.clocks.age(&given));
                let holds = age.map_or(left.is_some(), |age| age < ttl);
                // Not `left`: if the other node's clock is ahead, that would be too long.
                holds.then_some(ttl)
            }
            TokenKind::Jwt(_) => left,
        }?;
        let principal = Principal::new(user, Some(revision));
        let now = Instant::now();
        let mut remembered = lock(&self.remembered);
        if remembered.len() >= REMEMBERED_MIN && remembered.len() == remembered.capacity() {
            remembered.retain(|_, found| found.until > now);
        }
        let until = now.checked_add(left)?;
        remembered.insert(
            token.to_owned(),
            Remembered { principal: principal.clone(), until, key: key.clone() },
        );
        Some(principal)
    }

    /// Whether a simple token names a later revision of the users than this one. No change of a password, and no rotation,
    /// would end such a token, so it must not be remembered.
    pub(crate) fn is_ahead_of(&self, auth_revision: u64, token: &str, key: &TokenKey) -> bool {
        matches!(self.kind, TokenKind::Simple { .. })
            && self.read(token, key).is_some_and(|it| it.revision > auth_revision)
    }

    /// The error for a token that is no longer valid.
    pub(crate) fn outdated(&self) -> StoreError {
        match self.kind {
            TokenKind::Simple { .. } => StoreError::InvalidAuthToken,
            TokenKind::Jwt(_) => StoreError::AuthOldRevision,
        }
    }

    /// Forgets a token that the node has found to count for nothing.
    pub(crate) fn forget(&self, principal: &Principal) {
        let mut remembered = lock(&self.remembered);
        remembered.retain(|_, found| found.principal != *principal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(secret: &'static str) -> TokenKey {
        TokenKey(secret.into())
    }

    fn tokens_of(node: u64, kind: TokenKind) -> Tokens {
        Tokens::new(kind, NodeId(node), RunClock::start(), Arc::default())
    }

    #[test]
    fn a_simple_token_ends_by_the_clock_of_who_gave_it_whatever_other_clocks_say() {
        let kind = TokenKind::Simple { ttl: Duration::from_secs(300) };
        let (one, other) = (tokens_of(1, kind.clone()), tokens_of(2, kind));
        let ours = key("ours");
        let mut claims = one.read(&one.give("alice", 7, &ours).unwrap(), &ours).unwrap();
        // The other node's clock is an hour ahead.
        claims.exp -= 3600;
        let secret = EncodingKey::from_secret(&ours.0);
        let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &secret).unwrap();
        assert_eq!(other.look_at(&token, &ours), None, "nothing better is known yet");
        assert_eq!(other.clock_to_ask(&token, &ours), Some(NodeId(1)));
        let Given { run, at_ms, .. } = claims.given.unwrap();
        other.learn_clock(NodeId(1), ClockReading { run, ms: at_ms + 299_000 });
        assert!(other.look_at(&token, &ours).is_some());
        other.learn_clock(NodeId(1), ClockReading { run, ms: at_ms + 300_000 });
        assert_eq!(other.look_at(&token, &ours), None);
    }

    #[test]
    fn a_simple_token_is_taken_by_every_node_of_its_cluster_and_by_no_other() {
        let kind = TokenKind::Simple { ttl: Duration::from_secs(300) };
        let (one, other) = (tokens_of(1, kind.clone()), tokens_of(2, kind));
        let token = one.give("alice", 7, &key("ours")).unwrap();
        let alice = Principal::new("alice".into(), Some(7));
        assert_eq!(other.remembered(&token), None);
        assert_eq!(other.look_at(&token, &key("theirs")), None);
        assert_eq!(other.look_at(&token, &key("ours")), Some(alice.clone()));
        assert_eq!(other.remembered(&token), Some(alice.clone()));
        other.forget(&alice);
        assert_eq!(other.remembered(&token), None);
    }

    #[test]
    fn a_jwt_is_checked_with_the_operators_key_and_holds_no_longer_than_it_says() {
        let jwt = |secret: &[u8], ttl| {
            let ttl = Duration::from_secs(ttl);
            let config = JwtConfig::new("HS512", None, Some(secret), ttl).unwrap();
            tokens_of(1, TokenKind::Jwt(config))
        };
        let nobodys = key("of no meaning here");
        let token = jwt(b"k", 60).give("bob", 3, &nobodys).unwrap();
        let bob = Principal::new("bob".into(), Some(3));
        assert_eq!(jwt(b"k", 60).look_at(&token, &nobodys), Some(bob));
        assert_eq!(jwt(b"l", 60).look_at(&token, &nobodys), None);
        let over = jwt(b"k", 0).give("bob", 3, &nobodys).unwrap();
        let holder = jwt(b"k", 60);
        if holder.look_at(&over, &nobodys).is_some() {
            // It ends with the second in which it was given.
            assert_eq!(holder.remembered(&over), None);
        }
    }

    #[test]
    fn each_method_with_two_keys_signs_what_it_checks_and_nothing_else() {
        let nobodys = key("of no meaning here");
        let ec = |of: &'static rcgen::SignatureAlgorithm| {
            let pair = rcgen::KeyPair::generate_for(of).unwrap();
            (pair.public_key_pem(), pair.serialize_pem())
        };
        let rsa = || (RSA_PUBLIC.to_owned(), RSA_PRIVATE.to_owned());
        let methods = [
            ("RS256", rsa()),
            ("RS384", rsa()),
            ("RS512", rsa()),
            ("PS256", rsa()),
            ("PS384", rsa()),
            ("PS512", rsa()),
            ("ES256", ec(&rcgen::PKCS_ECDSA_P256_SHA256)),
            ("ES384", ec(&rcgen::PKCS_ECDSA_P384_SHA384)),
            ("EdDSA", ec(&rcgen::PKCS_ED25519)),
        ];
        for (method, (public, private)) in methods {
            let ttl = Duration::from_secs(60);
            let tokens = |private: Option<&[u8]>| {
                let config = JwtConfig::new(method, Some(public.as_bytes()), private, ttl);
                tokens_of(1, TokenKind::Jwt(config.unwrap()))
            };
            let token = tokens(Some(private.as_bytes())).give("eve", 4, &nobodys).unwrap();
            let eve = Principal::new("eve".into(), Some(4));
            let checking = tokens(None);
            assert_eq!(checking.give("eve", 4, &nobodys), None, "{method}");
            assert_eq!(checking.look_at(&token, &nobodys), Some(eve), "{method}");
            // The last letter of a signature may hold bits that count for nothing.
            let (said, signature) = token.rsplit_once('.').unwrap();
            let first = if signature.starts_with('A') { "B" } else { "A" };
            let forged = format!("{said}.{first}{}", &signature[1..]);
            assert_eq!(checking.look_at(&forged, &nobodys), None, "{method}");
        }
    }

    #[test]
    fn a_private_key_is_enough_and_one_of_another_pair_is_refused() {
        let nobodys = key("of no meaning here");
        let ttl = Duration::from_secs(60);
        let ed = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
        let ec = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
        for (method, private) in [
            ("RS256", RSA_PRIVATE),
            ("PS512", RSA_PRIVATE),
            ("EdDSA", &ed),
            ("ES384", &ec.serialize_pem()),
            ("ES256", OPENSSL_P256),
        ] {
            let config = JwtConfig::new(method, None, Some(private.as_bytes()), ttl);
            let tokens = tokens_of(1, TokenKind::Jwt(config.expect(method)));
            let token = tokens.give("eve", 4, &nobodys).expect(method);
            assert!(tokens.look_at(&token, &nobodys).is_some(), "{method}");
        }
        let other = include_str!("../tests/keys/java_p256.pub.pem").as_bytes();
        let refused = JwtConfig::new("ES256", Some(other), Some(OPENSSL_P256.as_bytes()), ttl);
        assert!(matches!(refused, Err(JwtError::NoPair)), "{refused:?}");
    }

    #[test]
    fn a_key_that_java_has_written_signs_too() {
        let nobodys = key("of no meaning here");
        for (method, public, private) in [
            (
                "ES256",
                include_str!("../tests/keys/java_p256.pub.pem"),
                include_str!("../tests/keys/java_p256.pem"),
            ),
            (
                "ES384",
                include_str!("../tests/keys/java_p384.pub.pem"),
                include_str!("../tests/keys/java_p384.pem"),
            ),
        ] {
            let (public, private) = (Some(public.as_bytes()), Some(private.as_bytes()));
            let config = JwtConfig::new(method, public, private, Duration::from_secs(60)).unwrap();
            let tokens = tokens_of(1, TokenKind::Jwt(config));
            let token = tokens.give("eve", 4, &nobodys).unwrap();
            assert!(tokens.look_at(&token, &nobodys).is_some(), "{method}");
        }
    }

    #[test]
    fn a_key_that_is_too_small_is_refused_when_the_node_starts() {
        let (public, private) = (RSA_1024_PUBLIC.as_bytes(), RSA_1024_PRIVATE.as_bytes());
        let config = JwtConfig::new("RS256", Some(public), Some(private), Duration::from_secs(60));
        let refused = config.unwrap_err().to_string();
        assert!(refused.starts_with("the private key is not valid for RS256"), "{refused}");
        let config = JwtConfig::new("RS256", Some(public), None, Duration::from_secs(60));
        let refused = config.unwrap_err().to_string();
        assert!(refused.starts_with("the public key is not valid for RS256"), "{refused}");
    }

    #[test]
    fn a_compressed_key_and_one_of_another_curve_are_refused_when_the_node_starts() {
        let compressed = include_str!("../tests/keys/p256_compressed.pub.pem");
        let p384 = include_str!("../tests/keys/java_p384.pub.pem");
        for key in [compressed, p384] {
            let config =
                JwtConfig::new("ES256", Some(key.as_bytes()), None, Duration::from_secs(60));
            let refused = config.unwrap_err().to_string();
            assert!(refused.starts_with("the public key is not valid for ES256"), "{refused}");
        }
    }

    /// As `openssl ecparam -name prime256v1 -genkey` writes it.
    const OPENSSL_P256: &str = include_str!("../tests/keys/openssl_p256.pem");
    const RSA_PUBLIC: &str = include_str!("../tests/keys/rsa.pub.pem");
    const RSA_PRIVATE: &str = include_str!("../tests/keys/rsa.pem");
    const RSA_1024_PUBLIC: &str = include_str!("../tests/keys/rsa_1024.pub.pem");
    const RSA_1024_PRIVATE: &str = include_str!("../tests/keys/rsa_1024.pem");

    #[test]
    fn a_method_or_a_key_that_is_none_is_refused_by_name() {
        let ttl = Duration::from_secs(60);
        let refused = JwtConfig::new("none", None, Some(b"k"), ttl).unwrap_err();
        assert!(refused.to_string().starts_with("none is not a signing method"), "{refused}");
        let refused = JwtConfig::new("RS256", Some(b"no pem"), None, ttl).unwrap_err();
        assert!(refused.to_string().contains("public key is not valid for RS256"), "{refused}");
        assert!(matches!(JwtConfig::new("ES256", None, None, ttl), Err(JwtError::NoKey)));
    }
}

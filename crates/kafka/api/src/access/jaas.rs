//! The users that a listener has from its JAAS settings. They exist only there: the cluster does not store them.

use std::fmt;
use std::sync::OnceLock;

use quorate_access::scram::{Mechanism, ScramKeys, Verifier};

/// The users of one listener. The first of a name counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JaasUsers(pub(crate) Vec<JaasUser>);

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct JaasUser {
    pub(crate) name: String,
    password: String,
    /// Every user may log in by SCRAM.
    pub(crate) takes_plain: bool,
    /// For SHA-256 and SHA-512. They take milliseconds, so each is made at its first use.
    verifiers: [OnceLock<Verifier>; 2],
}

impl JaasUser {
    pub(crate) fn new(name: &str, password: &str, takes_plain: bool) -> Self {
        JaasUser {
            name: name.into(),
            password: password.into(),
            takes_plain,
            verifiers: Default::default(),
        }
    }

    /// A verifier of the password, with the mechanism, the salt and the iterations of another one.
    fn verifier_like(&self, other: &Verifier) -> Verifier {
        let Verifier { salt, iterations, .. } = other;
        ScramKeys::of_password(other.mechanism(), &self.password, salt, *iterations)
            .verifier(salt, *iterations)
    }
}

impl fmt::Debug for JaasUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl JaasUsers {
    /// Whether the mechanism PLAIN is for these users. It then takes no others, as in Kafka.
    pub(super) fn own_plain(&self) -> bool {
        self.0.iter().any(|it| it.takes_plain)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.name == name)
    }

    /// Whether a verifier is for the password of one of these users.
    pub(super) fn share_password(&self, name: &str, verifier: &Verifier) -> bool {
        let user = self.0.iter().find(|it| it.name == name);
        user.is_some_and(|it| it.verifier_like(verifier) == *verifier)
    }

    /// Whether a password of the mechanism PLAIN is right. The time does not tell how much of it is.
    pub(super) fn admit(&self, name: &str, password: &str) -> bool {
        self.0.iter().find(|it| it.takes_plain && it.name == name).is_some_and(|user| {
            let pairs = user.password.bytes().zip(password.bytes());
            pairs.fold(0, |differences, (a, b)| differences | (a ^ b)) == 0
                && user.password.len() == password.len()
        })
    }

    /// A user's verifier. It has the salt of the name's `decoy`, so a challenge does not tell whether the user exists.
    pub(super) fn verifier(&self, name: &str, decoy: &Verifier) -> Option<Verifier> {
        let (user, mechanism) = (self.0.iter().find(|it| it.name == name)?, decoy.mechanism());
        let make = || user.verifier_like(decoy);
        Some(user.verifiers[usize::from(mechanism == Mechanism::Sha512)].get_or_init(make).clone())
    }
}

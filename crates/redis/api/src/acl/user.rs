//! One user: its passwords and selectors, the rules of `ACL SETUSER` that change it, and the rules that describe it.

use std::sync::Arc;

use bytes::Bytes;
use ring::digest::{SHA256, digest};

use super::rights::{Rights, shown};
use super::selector::{SYNTAX, Selector, Source, has_spaces};

/// The most bytes of a user's rules, in one request and when it is stored. Each call of a script carries them.
const RULES_BYTES_MAX: usize = 256 << 10;
const SELECTORS_MAX: usize = 256;
const PASSWORDS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 1024;
const TOO_LONG: &str = "A user has at most 256 passwords, 256 selectors and 256 KiB of rules";

/// The SHA-256 of a password.
pub(crate) type Digest = [u8; 32];

/// See the module.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) is_on: bool,
    /// Whether any password will do.
    pub(crate) is_nopass: bool,
    /// It has no effect: `RESTORE` always checks its payload.
    skips_sanitizing: bool,
    pub(crate) passwords: Vec<Digest>,
    /// See [`quorate_kv::auth::redis::RedisUser::takes_cluster_password`].
    pub(crate) takes_cluster_password: bool,
    /// See [`quorate_kv::auth::redis::RedisUser::needs_no_role`].
    pub(crate) needs_no_role: bool,
    /// The selector of the rules without parentheses.
    pub(crate) root: Selector,
    pub(crate) selectors: Vec<Selector>,
}

/// Why rules were not applied.
#[derive(Debug)]
pub(crate) struct RuleError {
    /// None if the fault is not that of one rule.
    rule: Option<Vec<u8>>,
    why: String,
}

impl User {
    /// A user that is off, and may do nothing. `all_channels` is the setting `acl-pubsub-default`.
    pub(crate) fn new(all_channels: bool) -> Self {
        User {
            is_on: false,
            is_nopass: false,
            skips_sanitizing: false,
            passwords: Vec::new(),
            takes_cluster_password: false,
            needs_no_role: false,
            root: Selector::new(all_channels),
            selectors: Vec::new(),
        }
    }

    /// A user that is on, and may do everything, but has no password.
    pub(super) fn unrestricted() -> Self {
        User { is_on: true, root: Selector::unrestricted(), ..User::new(true) }
    }

    /// The user after some rules. A selector may be spread over several words.
    pub(crate) fn with(
        mut self,
        words: &[impl AsRef<[u8]>],
        all_channels: bool,
        source: Source,
    ) -> Result<Self, RuleError> {
        let too_long = || RuleError { rule: None, why: TOO_LONG.into() };
        if words.iter().map(|word| word.as_ref().len()).sum::<usize>() > RULES_BYTES_MAX {
            return Err(too_long());
        }
        for rule in join_selectors(words)? {
            if let Err(why) = self.apply(&rule, all_channels, source) {
                return Err(RuleError { rule: Some(rule), why: why.into() });
            }
            if self.selectors.len() > SELECTORS_MAX || self.passwords.len() > PASSWORDS_MAX {
                return Err(too_long());
            }
        }
        let bytes: usize = self.rules().iter().map(Bytes::len).sum();
        if bytes > RULES_BYTES_MAX { Err(too_long()) } else { Ok(self) }
    }

    fn apply(
        &mut self,
        rule: &[u8],
        all_channels: bool,
        source: Source,
    ) -> Result<(), &'static str> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"", _) => {}
            (b"on", _) => self.is_on = true,
            (b"off", _) => self.is_on = false,
            (b"sanitize-payload", _) => self.skips_sanitizing = false,
            (b"skip-sanitize-payload", _) => self.skips_sanitizing = true,
            (b"nopass", _) => self.set_password(b""),
            (b"resetpass", _) => self.reset_passwords(),
            (b"clearselectors", _) => self.selectors.clear(),
            (b"reset", _) => *self = User::new(all_channels),
            (_, [b'>', password @ ..]) => self.add_password(sha256(password)),
            (_, [b'#', hex @ ..]) => self.add_password(from_hex(hex)?),
            (_, [b'<', password @ ..]) => self.remove_password(sha256(password))?,
            (_, [b'!', hex @ ..]) => self.remove_password(from_hex(hex)?)?,
            (_, [b'(', rules @ .., b')']) => {
                self.selectors.push(Selector::parse(rules, all_channels, source)?)
            }
            (_, [b'(', ..]) => return Err(SYNTAX),
            _ => self.root.apply(rule, source)?,
        }
        Ok(())
    }

    /// Makes this its only password, as `requirepass` does. With an empty one, any will do.
    pub(super) fn set_password(&mut self, password: &[u8]) {
        if password.is_empty() {
            (self.is_nopass, self.passwords) = (true, Vec::new());
        } else {
            self.reset_passwords();
            self.add_password(sha256(password));
        }
    }

    fn reset_passwords(&mut self) {
        (self.is_nopass, self.takes_cluster_password, self.passwords) = (false, false, Vec::new());
        self.needs_no_role = false;
    }

    fn add_password(&mut self, digest: Digest) {
        self.is_nopass = false;
        if !self.passwords.contains(&digest) {
            self.passwords.push(digest);
        }
    }

    fn remove_password(&mut self, digest: Digest) -> Result<(), &'static str> {
        let place = self.passwords.iter().position(|known| *known == digest);
        self.passwords.remove(
            place.ok_or("The password you are trying to remove from the user does not exist")?,
        );
        Ok(())
    }

    /// Whether it has this password. The time taken does not tell how much of a hash is right.
    pub(super) fn has_password(&self, digest: &Digest) -> bool {
        let differs =
            |known: &Digest| known.iter().zip(digest).fold(0, |bits, (a, b)| bits | (a ^ b));
        self.passwords.iter().any(|known| std::hint::black_box(differs(known)) == 0)
    }

    /// A hash of all that decides about logins.
    pub(super) fn credentials(&self) -> Digest {
        sha256(
            &[&[u8::from(self.is_on), u8::from(self.is_nopass)][..], self.passwords.as_flattened()]
                .concat(),
        )
    }

    /// None if it may do everything.
    pub(crate) fn rights(&self, name: &str) -> Option<Arc<Rights>> {
        Rights::new(name, std::iter::once(&self.root).chain(&self.selectors).cloned().collect())
    }

    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static str> + use<> {
        let sanitizing =
            if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        let flags = [
            Some(if self.is_on { "on" } else { "off" }),
            self.is_nopass.then_some("nopass"),
            Some(sanitizing),
        ];
        flags.into_iter().flatten()
    }

    /// The rules that make it of a new user. Each selector is one word.
    pub(super) fn rules(&self) -> Vec<Bytes> {
        let passwords = self.passwords.iter().map(|it| Bytes::from(format!("#{}", to_hex(it))));
        let in_parentheses =
            |it: &Selector| Bytes::from([b"(", &it.rules().join(&b' ')[..], b")"].concat());
        let credentials = self.flags().map(Bytes::from).chain(passwords);
        credentials
            .chain(self.root.rules())
            .chain(self.selectors.iter().map(in_parentheses))
            .collect()
    }

    /// Its line in `ACL LIST` and in an ACL file.
    pub(super) fn line(&self, name: &str) -> Vec<u8> {
        [format!("user {name} ").into_bytes(), self.rules().join(&b' ')].concat()
    }
}

impl RuleError {
    /// The error of `ACL SETUSER`.
    pub(super) fn for_client(&self) -> String {
        match &self.rule {
            Some(rule) => {
                format!("ERR Error in ACL SETUSER modifier '{}': {}", shown(rule), self.why)
            }
            None => format!("ERR {}", self.why),
        }
    }

    /// The same for a log. It quotes only rules that cannot be a password.
    pub(super) fn for_log(&self) -> String {
        match self.rule.as_deref() {
            Some(rule @ [b'+' | b'-' | b'~' | b'%' | b'&' | b'(', ..]) => {
                format!("rule {:?}: {}", shown(rule), self.why)
            }
            _ => self.why.clone(),
        }
    }
}

/// The name of a user that can be stored and written to a file.
pub(crate) fn valid_name(name: &[u8]) -> Result<&str, &'static str> {
    match str::from_utf8(name) {
        _ if has_spaces(name) => Err("Usernames can't contain spaces or null characters"),
        Ok(name) if (1..=NAME_BYTES_MAX).contains(&name.len()) => Ok(name),
        _ => Err("A username has 1 to 1024 bytes of UTF-8"),
    }
}

/// The hash that is stored of a password.
pub(super) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut copy = [0; 32];
    copy.copy_from_slice(digest(&SHA256, bytes).as_ref());
    copy
}

pub(crate) fn to_hex(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

fn from_hex(hex: &[u8]) -> Result<Digest, &'static str> {
    let mut digest = [0; 32];
    if hex.len() != 2 * digest.len()
        || !hex.iter().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
    {
        return Err(
            "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters",
        );
    }
    for (at, digit) in hex.iter().enumerate() {
        let value = if digit.is_ascii_digit() { digit - b'0' } else { digit - b'a' + 10 };
        digest[at / 2] = (digest[at / 2] << 4) | value;
    }
    Ok(digest)
}

/// Makes one rule of the words from a `(` to the `)` that ends its selector.
fn join_selectors(words: &[impl AsRef<[u8]>]) -> Result<Vec<Vec<u8>>, RuleError> {
    let (mut rules, mut words) = (Vec::new(), words.iter().map(AsRef::<[u8]>::as_ref));
    while let Some(first) = words.next() {
        let mut rule = first.to_vec();
        let mut last = first.strip_prefix(b"(").unwrap_or(first);
        // A pattern such as `~f(*)` ends with a parenthesis too. In a saved selector, the command rules follow it.
        let opens = first.starts_with(b"(");
        let is_saved = opens && is_closed_later(words.clone());
        while opens && (!rule.ends_with(b")") || (is_saved && is_pattern(last))) {
            let Some(next) = words.next() else {
                let why = format!(
                    "Unmatched parenthesis in acl selector starting at '{}'.",
                    shown(first)
                );
                return Err(RuleError { rule: None, why });
            };
            rule.push(b' ');
            rule.extend_from_slice(next);
            last = next;
        }
        rules.push(rule);
    }
    Ok(rules)
}

fn is_pattern(word: &[u8]) -> bool {
    matches!(word, [b'~' | b'%' | b'&', ..]) && !has_spaces(word)
}

/// Whether a command rule closes a selector before the next selector opens.
fn is_closed_later<'a>(words: impl Iterator<Item = &'a [u8]>) -> bool {
    words.take_while(|it| !it.starts_with(b"(")).any(|it| matches!(it, [b'+' | b'-', .., b')']))
}

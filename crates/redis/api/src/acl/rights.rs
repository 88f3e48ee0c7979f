//! What a restricted user may do. A user that may do everything has no [`Rights`], so its requests are not checked.

use std::sync::Arc;

use bytes::Bytes;
use quorate_redis::database::Database;

use super::log::Reason;
use super::selector::{Denial, Selector, Source};
use crate::commands::spec::Spec;
use crate::commands::table;

/// The most bytes of a key or a channel in an error or in the log.
const SHOWN_BYTES_MAX: usize = 1024;

/// See the module.
#[derive(Debug)]
pub(crate) struct Rights {
    pub(crate) user: String,
    selectors: Vec<Selector>,
    /// The name and a line for each selector. A script takes this to the node that runs it.
    pub(crate) encoded: Bytes,
}

/// A request that a user may not make.
pub(crate) struct Refusal<'a> {
    user: &'a str,
    /// The command or subcommand.
    spec: &'static Spec,
    words: &'a [Bytes],
    denial: Denial<'a>,
}

impl Rights {
    /// None if the selectors permit everything.
    pub(super) fn new(user: &str, selectors: Vec<Selector>) -> Option<Arc<Self>> {
        let everything = Selector::unrestricted();
        let is_restricted = !selectors.iter().any(|selector| selector.includes(&everything));
        is_restricted.then(|| Arc::new(Rights::of(user, selectors)))
    }

    /// Those of a user that does not exist.
    pub(super) fn nothing() -> Arc<Self> {
        Arc::new(Rights::of("", vec![Selector::new(false)]))
    }

    /// Reads [`Rights::encoded`]. A selector that cannot be read permits nothing.
    pub(crate) fn decode(encoded: &[u8]) -> Self {
        let mut lines = encoded.split(|byte| *byte == b'\n');
        let user = String::from_utf8_lossy(lines.next().unwrap_or_default());
        let selectors = lines.filter_map(|line| Selector::parse(line, false, Source::Store).ok());
        Rights {
            encoded: Bytes::copy_from_slice(encoded),
            ..Rights::of(&user, selectors.collect())
        }
    }

    fn of(user: &str, selectors: Vec<Selector>) -> Self {
        let mut lines = vec![user.as_bytes().to_vec()];
        lines.extend(selectors.iter().map(|selector| selector.rules().join(&b' ')));
        Rights { user: user.to_owned(), selectors, encoded: lines.join(&b'\n').into() }
    }

    /// Checks a request whose length the command [takes](Spec::takes).
    pub(crate) fn check<'a>(
        &'a self,
        command: &'static Spec,
        words: &'a [Bytes],
        database: Database,
    ) -> Result<(), Refusal<'a>> {
        let mut greatest = None;
        for selector in &self.selectors {
            match selector.check(command, words, database) {
                Ok(()) => return Ok(()),
                Err(denial) => greatest = greatest.max(Some(denial)),
            }
        }
        let denial = greatest.unwrap_or(Denial::Command);
        Err(Refusal { user: &self.user, spec: command.resolve(words), words, denial })
    }

    /// Whether a valid request without keys is permitted.
    pub(crate) fn permits(&self, words: &[&[u8]]) -> bool {
        let words: Vec<Bytes> = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        let spec = words.first().and_then(|name| table::find(name));
        spec.is_some_and(|spec| self.check(spec, &words, Database::FIRST).is_ok())
    }

    /// Whether one selector has the permission to read all keys with a prefix.
    pub(super) fn may_read_prefix(&self, prefix: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.may_read_prefix(prefix))
    }

    /// Whether some selector has the permission to read a key.
    pub(crate) fn may_read(&self, key: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.may_read(key))
    }
}

/// Whether a request that was permitted `before` may be refused `now`.
pub(crate) fn are_reduced(before: Option<&Rights>, now: Option<&Rights>) -> bool {
    let Some(now) = now else { return false };
    let Some(before) = before else { return true };
    let is_kept = |old: &Selector| now.selectors.iter().any(|new| new.includes(old));
    before.encoded != now.encoded && !before.selectors.iter().all(is_kept)
}

impl Refusal<'_> {
    /// The error for the client, with its code.
    pub(crate) fn error(&self) -> String {
        format!("{} {}", if self.reason().is_some() { "NOPERM" } else { "ERR" }, self.text())
    }

    /// Says what is not permitted, but names no key or channel: a script may have computed it.
    pub(crate) fn text(&self) -> String {
        match self.denial {
            Denial::Database(_) => "No permissions to access database".into(),
            Denial::Key(_) => "No permissions to access a key".into(),
            Denial::Channel(_) => "No permissions to access a channel".into(),
            _ => self.detailed(),
        }
    }

    /// The text of `ACL DRYRUN`.
    pub(crate) fn detailed(&self) -> String {
        let what = match self.denial {
            Denial::Command => format!("run the '{}' command", self.spec.name),
            Denial::Database(number) => format!("access database {number}"),
            Denial::Key(key) => format!("access the '{}' key", shown(key)),
            Denial::Channel(channel) => format!("access the '{}' channel", shown(channel)),
            Denial::SortOption(option) => {
                return format!(
                    "{option} option of SORT denied due to insufficient ACL permissions."
                );
            }
            Denial::UnknownSubcommand => {
                let name = self.spec.name.to_uppercase();
                return format!("unknown subcommand '{}'. Try {name} HELP.", shown(&self.words[1]));
            }
        };
        format!("User {} has no permissions to {what}", self.user)
    }

    /// The reason and the object in `ACL LOG`, unless Valkey logs no such refusal.
    pub(crate) fn reason(&self) -> Option<(Reason, String)> {
        Some(match self.denial {
            Denial::Command => (Reason::Command, self.spec.name.to_owned()),
            Denial::Database(number) => (Reason::Database, number.to_string()),
            Denial::Key(key) => (Reason::Key, shown(key)),
            Denial::Channel(channel) => (Reason::Channel, shown(channel)),
            Denial::SortOption(_) | Denial::UnknownSubcommand => return None,
        })
    }
}

/// The beginning of a client's bytes, as text.
pub(crate) fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN_BYTES_MAX)]).into_owned()
}

//! The audit log: one line for each request that changes data, if it is enabled.
//!
//! A line has the target `audit`, the fields of [`Change`], and `code`. An executed request adds the fields of its [`Outcome`],
//! and a refused one adds `refusal`. The origin is in the fields `address`, `credential` and `credential_id`.

use std::fmt::{Display, Write};

use quorate_frontend::origin::ClientOrigin;

/// A request that changes data.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The name of the method or command.
    pub method: &'a str,
    /// The user that sent the request; empty if there is none.
    pub user: &'a str,
    /// The client's address and credential.
    pub origin: &'a ClientOrigin,
    /// The keys or other objects, each quoted with [`part`]. It must never contain values or passwords.
    pub subject: &'a str,
}

/// The details that only the response has.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    /// Whether the conditions of a transaction were true.
    pub succeeded: Option<bool>,
    /// The id of a new lease.
    pub lease: Option<i64>,
}

impl Change<'_> {
    /// Logs that the request was executed.
    pub fn log_executed(self, outcome: Outcome) {
        self.log("Ok", None, outcome);
    }

    /// Logs that the request was refused, with the code and the text that its client gets.
    pub fn log_refused(self, code: &str, refusal: &dyn Display) {
        self.log(code, Some(refusal), Outcome::default());
    }

    fn log(self, code: &str, refusal: Option<&dyn Display>, Outcome { succeeded, lease }: Outcome) {
        let Change { method, user, origin, subject } = self;
        let (address, refusal) = (origin.address.as_str(), refusal.map(tracing::field::display));
        let (credential, credential_id) =
            (origin.credential.kind.name(), origin.credential.id.as_deref());
        tracing::info!(target: "audit", method, user, subject, code, succeeded, lease, refusal, address, credential, credential_id);
    }
}

/// A member's id as one part of a subject.
pub fn member(id: u64) -> String {
    format!("{id:x}")
}

/// A key or a name as one part of a subject. Ambiguous text is quoted and escaped.
pub fn part(bytes: impl AsRef<[u8]>) -> String {
    let bytes = bytes.as_ref();
    let is_plain = |c: char| c.is_alphanumeric() || "-_/:@".contains(c);
    if let Ok(text) = std::str::from_utf8(bytes)
        && !text.is_empty()
        && text.chars().all(is_plain)
    {
        return text.into();
    }
    let mut quoted = String::from('"');
    for chunk in bytes.utf8_chunks() {
        quoted.extend(chunk.valid().escape_debug());
        for byte in chunk.invalid() {
            write!(quoted, "\\x{byte:02x}").expect("a string takes all");
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_text_is_quoted_and_escaped() {
        for (key, shown) in [
            (&b"it's \"a\""[..], r#""it\'s \"a\"""#),
            (b"$(touch x)", r#""$(touch x)""#),
            (b"a\nput b", r#""a\nput b""#),
            (b"\x1b[2J\xff", r#""\u{1b}[2J\xff""#),
            (b"../a", r#""../a""#),
            (b"", r#""""#),
            ("clé".as_bytes(), "clé"),
        ] {
            assert_eq!(part(key), shown);
        }
    }
}

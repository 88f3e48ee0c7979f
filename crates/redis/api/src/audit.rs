//! Describes the commands that change something, for the audit log. Values, passwords and the texts of errors are left out:
//! an error may quote an argument.

use bytes::Bytes;
use quorate_access::labels;
use quorate_frontend::origin::{ClientOrigin, CredentialLabel, UNKNOWN_USER};
use quorate_redis::database::Database;

use crate::commands::spec::{Flag, Spec};
use crate::error_code::{self, UNCERTAIN};
use crate::resp::value::Value;

/// Writes one line of the audit log.
pub type AuditLog = fn(&Audited<'_>);

/// A request for a change, and its outcome.
#[derive(Clone, Copy, Debug)]
pub struct Audited<'a> {
    /// The user of the connection.
    pub user: &'a str,
    /// The client's address and credential. A login has the credential that it shows.
    pub origin: &'a ClientOrigin,
    /// The command, or those of a transaction that write.
    pub changes: &'a [Change],
    /// Whether the request is `EXEC`.
    pub is_transaction: bool,
    /// What became of it.
    pub outcome: Outcome,
}

/// One command.
#[derive(Clone, Debug)]
pub struct Change {
    /// Its name in capitals, with its subcommand.
    pub command: String,
    /// The database, if the command uses one.
    pub database: Option<Database>,
    /// Its keys, or the names of other objects. They are untrusted.
    pub objects: Vec<Bytes>,
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was executed.
    Done,
    /// It is a transaction, and a watched key had changed.
    Discarded,
    /// Its reply is an error with this code.
    Error(&'static str),
    /// It may have happened: a shard gave no reply, or the connection ended first.
    Uncertain,
}

/// A request that awaits its reply. It is logged when it is dropped, so a client cannot hide a change by hanging up.
struct Entry {
    log: AuditLog,
    user: String,
    origin: ClientOrigin,
    changes: Vec<Change>,
    /// The change with its names as they were sent, if the success of the request proves that they are users.
    if_done: Option<Change>,
    is_transaction: bool,
    outcome: Outcome,
}

/// An entry, if the audit log is on and the request changes something.
#[derive(Default)]
pub(crate) struct Pending(Option<Box<Entry>>);

impl Pending {
    pub(crate) fn new(
        log: AuditLog,
        (user, origin): (String, ClientOrigin),
        mut changes: Vec<Change>,
        is_transaction: bool,
        is_user: &dyn Fn(&str) -> bool,
    ) -> Self {
        let proves_user = |it: &&Change| {
            !is_transaction && matches!(it.command.as_str(), "AUTH" | "HELLO" | "ACL SETUSER")
        };
        let if_done = changes.first().filter(proves_user).cloned();
        let names_users = |it: &&mut Change| {
            matches!(it.command.as_str(), "AUTH" | "HELLO" | "ACL SETUSER" | "ACL DELUSER")
        };
        for name in changes.iter_mut().filter(names_users).flat_map(|it| &mut it.objects) {
            if !str::from_utf8(name).is_ok_and(is_user) {
                *name = Bytes::from_static(UNKNOWN_USER.as_bytes());
            }
        }
        let outcome = Outcome::Uncertain;
        Pending(Some(Box::new(Entry {
            log,
            user,
            origin,
            changes,
            if_done,
            is_transaction,
            outcome,
        })))
    }

    /// Logs the request with its reply.
    pub(crate) fn finish(self, reply: &Value) {
        let Some(mut entry) = self.0 else { return };
        entry.outcome = match error_code::of(reply) {
            Some(UNCERTAIN) => Outcome::Uncertain,
            Some(code) => Outcome::Error(code),
            None if entry.is_transaction && *reply == Value::NullArray => Outcome::Discarded,
            None => Outcome::Done,
        };
        if entry.outcome == Outcome::Done
            && let Some(change) = entry.if_done.take()
        {
            entry.changes = vec![change];
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Entry { log, user, origin, changes, is_transaction, outcome, .. } = &*self;
        log(&Audited { user, origin, changes, is_transaction: *is_transaction, outcome: *outcome });
    }
}

/// Describes a request whose length the command [takes](Spec::takes); none if it changes nothing and is no login.
pub(crate) fn describe(spec: &Spec, words: &[Bytes], database: Database) -> Option<Change> {
    let change =
        |database, objects| Change { command: spec.name.to_uppercase(), database, objects };
    Some(match spec.name {
        // With more words, none is known to be a name and not a part of a password.
        "auth" if words.len() == 3 => change(None, vec![words[1].clone()]),
        "auth" => change(None, vec![Bytes::from_static(b"default")]),
        "hello" => change(
            None,
            Some(Vec::from_iter(logins_of_hello(words).into_iter().map(|it| it.0.clone())))
                .filter(|users| !users.is_empty())?,
        ),
        "acl" | "config" | "function" | "script" => describe_subcommand(spec.name, words)?,
        "bgsave" | "flushall" | "save" => change(None, Vec::new()),
        "eventual.alter" | "eventual.declare" | "eventual.undeclare" | "swapdb" => {
            change(None, words[1..].to_vec())
        }
        _ if spec.is(Flag::Write) || (spec.is_call() && !spec.is(Flag::ReadOnly)) => {
            change(Some(database), spec.keys_in(words).into_iter().cloned().collect())
        }
        _ => return None,
    })
}

fn describe_subcommand(name: &str, words: &[Bytes]) -> Option<Change> {
    let [_, subcommand, rest @ ..] = words else { return None };
    let subcommand = str::from_utf8(subcommand).ok()?.to_ascii_uppercase();
    let objects = match (name, subcommand.as_str()) {
        ("acl", "SETUSER") => rest.iter().take(1).cloned().collect(),
        ("acl", "DELUSER") => rest.to_vec(),
        ("acl", "LOAD" | "SAVE") => Vec::new(),
        ("config", "SET") => rest.iter().step_by(2).cloned().collect(),
        ("function", "DELETE") => rest.to_vec(),
        ("function", "LOAD" | "FLUSH" | "RESTORE") | ("script", "LOAD" | "FLUSH") => Vec::new(),
        _ => return None,
    };
    let command = format!("{} {subcommand}", name.to_uppercase());
    Some(Change { command, database: None, objects })
}

/// The credential that a request shows, if it is a login.
pub(crate) fn shown_credential(spec: &Spec, words: &[Bytes]) -> Option<CredentialLabel> {
    let password = match spec.name {
        "auth" => words.last()?,
        "hello" => logins_of_hello(words).pop()?.1,
        _ => return None,
    };
    Some(labels::of_password(str::from_utf8(password).unwrap_or_default()))
}

/// The users and passwords in `HELLO version [AUTH user password] [SETNAME name]`. The options may be in any order,
/// and may be repeated.
fn logins_of_hello(words: &[Bytes]) -> Vec<(&Bytes, &Bytes)> {
    let (mut options, mut found) = (words.get(2..).unwrap_or_default(), Vec::new());
    loop {
        options = match options {
            [option, user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                found.push((user, password));
                rest
            }
            [_, _, rest @ ..] => rest,
            _ => return found,
        };
    }
}

//! A value in parts: read from one store, and installed in another, or in the same in steps.

use bytes::Bytes;

use crate::bitmap::Bitmap;
use crate::cardinality::Cardinality;
use crate::collection::{Collection, Combine, Then};
use crate::command::{Command, Expiry, UnixMillis};
use crate::cross_shard::{CrossShard, Install};
use crate::dump::Dump;
use crate::extended::Extended;
use crate::geo::{Geo, Output, Search};
use crate::reply::{Refusal, Reply};
use crate::sort::{Sort, Sorting};

/// The [event](Install::event) of the new key of a `RENAME`.
pub const RENAME_TO: &str = "grename_to";
/// The same of a `COPY`.
pub const COPY_TO: &str = "gcopy_to";

/// A value in parts, while it is read and after.
pub struct Export {
    /// The key that is read, or written.
    pub key: Bytes,
    payloads: Vec<Bytes>,
    expiry: Expiry,
    next: Option<Bytes>,
}

impl Export {
    /// The value of a key, before its first part is read.
    pub fn of(key: Bytes) -> Self {
        Export { key, payloads: Vec::new(), expiry: Expiry::Never, next: Some(Bytes::new()) }
    }

    /// Whether all parts are read.
    pub fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// Whether the key has a value.
    pub fn exists(&self) -> bool {
        !self.payloads.is_empty()
    }

    /// The read of the next part, unless the value is complete.
    pub fn read(&self) -> Option<Command> {
        self.next.clone().map(|from| Dump::Part { key: self.key.clone(), from }.into())
    }

    /// Takes the reply to that read.
    ///
    /// # Errors
    /// The reply itself, or a refusal, if it is no part.
    pub fn add(&mut self, reply: Reply) -> Result<(), Reply> {
        self.next = None;
        match &reply {
            Reply::Missing => Ok(()),
            Reply::List(part) => {
                let [Reply::Integer(deadline), _, _, Reply::Value(payload), next] = &part[..]
                else {
                    return Err(Reply::Refused(Refusal::Unsupported));
                };
                self.expiry = u64::try_from(*deadline)
                    .map_or(Expiry::Never, |time| Expiry::At(UnixMillis(time)));
                self.payloads.push(payload.clone());
                if let Reply::Value(next) = next {
                    self.next = Some(next.clone());
                }
                Ok(())
            }
            _ => Err(reply),
        }
    }

    /// The commands that give the key this value, or delete it.
    pub fn installs(self, event: &Bytes) -> Vec<Command> {
        let (Export { key, expiry, .. }, count) = (&self, self.payloads.len());
        let install = |(place, payload): (usize, &Bytes)| {
            let (expiry, event) = if place + 1 == count {
                (*expiry, event.clone())
            } else {
                (Expiry::Never, Bytes::new())
            };
            CrossShard::Install(Install {
                key: key.clone(),
                payload: Some(payload.clone()),
                extends: place > 0,
                expiry,
                event,
            })
            .into()
        };
        match count {
            0 => vec![Command::Delete { keys: vec![key.clone()] }],
            _ => self.payloads.iter().enumerate().map(install).collect(),
        }
    }
}

/// The command that deletes the old key of a `RENAME`.
pub fn renamed_from(key: &Bytes) -> Command {
    let (key, event) = (key.clone(), "grename_from".into());
    CrossShard::Install(Install {
        key,
        payload: None,
        extends: false,
        expiry: Expiry::Never,
        event,
    })
    .into()
}

/// The key that a command writes, and whether its old value counts.
pub fn destination(command: &Command) -> Option<(&Bytes, bool)> {
    match command {
        Command::Collection(
            Collection::Combine(Combine { then: Then::Keep { to }, .. })
            | Collection::KeepRange { to, .. },
        ) => Some((to, false)),
        Command::Extended(extended) => match &**extended {
            Extended::Cardinality(Cardinality::Merge { to, .. }) => Some((to, true)),
            Extended::Bitmap(Bitmap::Combine { to, .. })
            | Extended::Geo(Geo::Search(Search { output: Output::Keep { to, .. }, .. }))
            | Extended::Sort(Sort::Elements(Sorting { to: Some(to), .. })) => Some((to, false)),
            _ => None,
        },
        _ => None,
    }
}

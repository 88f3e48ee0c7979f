//! One request, as monitoring sees it.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use foldhash::fast::FixedState;
use quorate_redis::database::Database;

use super::lookups::Lookup;
use crate::commands::spec::{Flag, Spec};
use crate::commands::table;
use crate::resp::value::Value;

/// A request of a client.
pub(crate) struct Call {
    /// None if no command has its name.
    pub(crate) command: Option<&'static Known>,
    pub(crate) words: Vec<Bytes>,
    pub(crate) database: Database,
}

/// A command or subcommand, with what follows from its entry in the table.
pub(crate) struct Known {
    pub(crate) spec: &'static Spec,
    /// Its place in [`table::all`].
    pub(super) place: usize,
    pub(super) lookup: Option<Lookup>,
    /// Whether `CLIENT PAUSE … WRITE` holds it back.
    pub(crate) may_write: bool,
}

/// The beginnings of the errors with which Redis refuses a command before it executes it.
const REJECTIONS: [&str; 10] = [
    "CLUSTERDOWN ",
    "CROSSSLOT ",
    "ERR Can't execute '",
    "ERR Command '",
    "ERR Replica can't",
    "MISCONF ",
    "MOVED ",
    "NOAUTH Authentication",
    "NOPERM ",
    "OOM ",
];

/// By the address of the entry, which is cheaper to hash than its name.
static KNOWN: LazyLock<HashMap<usize, Known, FixedState>> = LazyLock::new(|| {
    let known = |(place, spec): (usize, &'static Spec)| {
        let may_write = spec.is(Flag::Write)
            || matches!(spec.name, "eval" | "evalsha" | "fcall" | "publish" | "spublish");
        (address(spec), Known { spec, place, lookup: Lookup::of(spec), may_write })
    };
    table::all().enumerate().map(known).collect()
});

impl Known {
    /// The command of a request, or its subcommand.
    pub(crate) fn of(spec: &'static Spec, words: &[Bytes]) -> Option<&'static Known> {
        KNOWN.get(&address(spec.resolve(words)))
    }

    /// How many there are.
    pub(super) fn count() -> usize {
        KNOWN.len()
    }
}

impl Call {
    /// Whether a reply says that the command was not executed. Other errors are failures of the command.
    pub(crate) fn is_rejected(&self, reply: &Value) -> bool {
        let (Value::Error(text), Some(Known { spec, .. })) = (reply, self.command) else {
            return self.command.is_none();
        };
        !spec.takes(self.words.len())
            || !spec.is_covered()
            || REJECTIONS.iter().any(|start| text.starts_with(start))
    }

    /// Whether its command has a flag.
    pub(crate) fn is(&self, flag: Flag) -> bool {
        self.command.is_some_and(|command| command.spec.is(flag))
    }
}

fn address(spec: &'static Spec) -> usize {
    std::ptr::from_ref(spec).addr()
}

//! The database that a connection or a script has selected. Only database 0 exists.
//!
//! Many clients go on after a refused `SELECT`. Their commands are meant for another database, and must not reach database 0.

use bytes::Bytes;

use super::spec::{Category, Flag, Keys, Spec};
use crate::parse::words::{NOT_AN_INTEGER, integer};
use crate::resp::value::{ErrorText, Value};

const NOT_SELECTED: &str =
    "ERR the last SELECT was refused: only database 0 exists; send SELECT 0 to use it";

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    is_refused: bool,
}

impl Selection {
    /// Notes a `SELECT` of another database. Call it before anything can refuse the request.
    pub(crate) fn observe(&mut self, request: &[Bytes]) {
        if let [name, arguments @ ..] = request
            && name.eq_ignore_ascii_case(b"select")
        {
            self.is_refused |= !matches!(arguments, [database] if database == "0");
        }
    }

    /// Executes `SELECT`.
    pub(crate) fn select(&mut self, database: &Bytes) -> Value {
        self.is_refused = integer(database) != Ok(0);
        match integer(database) {
            Ok(0) => Value::OK,
            Ok(_) => Value::error("ERR DB index is out of range"),
            Err(_) => Value::Error(NOT_AN_INTEGER),
        }
    }

    /// Refuses a command on keys while no database is selected.
    pub(crate) fn check(&self, spec: &Spec) -> Result<(), ErrorText> {
        if self.is_refused && uses_database(spec) { Err(NOT_SELECTED.into()) } else { Ok(()) }
    }
}

fn uses_database(spec: &Spec) -> bool {
    match spec.category {
        Category::Connection | Category::Cluster | Category::PubSub => false,
        Category::Server => spec.is(Flag::Write) || spec.is(Flag::ReadOnly),
        Category::Transactions | Category::Scripting => spec.keys != Keys::None,
        _ => !matches!(spec.name, "wait" | "waitaof"),
    }
}

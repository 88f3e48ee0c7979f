//! The database that a connection or a script has selected. The cluster port has only database 0.
//!
//! Many clients go on after a refused `SELECT`. Their commands are meant for another database, and must not reach this one.

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::database::Database;
use quorate_redis::script::Scope;

use super::spec::{Category, Flag, Keys, Spec};
use crate::operation::{Blocking, Keyed, Operation, Walk};
use crate::parse::databases::{OUT_OF_RANGE, database, resolve};
use crate::parse::words::Parsed;
use crate::resp::value::{ErrorText, Value};

const NOT_SELECTED: &str =
    "ERR the last SELECT was refused: select a database that exists, for example with SELECT 0";
const ONLY_FIRST: &str = "ERR the cluster port has only database 0; use the port for plain clients";

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection {
    database: Database,
    scope: Scope,
    is_refused: bool,
}

impl Selection {
    pub(crate) fn new(database: Database, scope: Scope) -> Self {
        Selection { database, scope, is_refused: false }
    }

    pub(crate) fn database(&self) -> Database {
        self.database
    }

    /// Notes a refused request, which may be a `SELECT` of another database.
    pub(crate) fn note_refused(&mut self, request: &[Bytes]) {
        if let [name, arguments @ ..] = request
            && name.eq_ignore_ascii_case(b"select")
        {
            self.is_refused |=
                !matches!(arguments, [number] if database(number) == Ok(self.database));
        }
    }

    /// Executes `SELECT`.
    pub(crate) fn select(&mut self, number: &Bytes) -> Value {
        self.is_refused = true;
        match database(number) {
            Ok(database) if self.scope == Scope::Shard || database == Database::FIRST => {
                *self = Selection::new(database, self.scope);
                Value::OK
            }
            Ok(_) => Value::error(OUT_OF_RANGE),
            Err(error) => Value::Error(error),
        }
    }

    /// Puts the command of a parsed request into the selected database. A walk gets its database when it runs.
    pub(crate) fn bind(&self, mut operation: Operation) -> Parsed<Operation> {
        match &mut operation {
            Operation::Keyed(Keyed { command, .. })
            | Operation::Blocking(Blocking { attempt: Keyed { command, .. }, .. })
                if self.database != Database::FIRST || command.names_database() =>
            {
                *command = resolve(std::mem::replace(command, Command::Tick), self.database)?;
                if self.scope == Scope::Slot && command.names_database() {
                    return Err(ONLY_FIRST.into());
                }
            }
            Operation::Walk(walk @ Walk::ClearAll) if self.scope == Scope::Slot => {
                *walk = Walk::Clear
            }
            _ => {}
        }
        Ok(operation)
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

//! Writes the changes of Redis clients to the [audit log](quorate_admin::audit).

use quorate_admin::audit::{self, part};

use crate::audit::{Audited, Change, Outcome};

pub(crate) fn log(&Audited { user, origin, changes, is_transaction, outcome }: &Audited<'_>) {
    let (method, subject) = match changes {
        [change] if !is_transaction => (change.command.as_str(), objects(change).join(" ")),
        _ => {
            let named = |it: &Change| [vec![it.command.clone()], objects(it)].concat().join(" ");
            ("EXEC", changes.iter().map(named).collect::<Vec<_>>().join(", "))
        }
    };
    let change = audit::Change { method, user, origin, subject: &subject };
    match outcome {
        Outcome::Done | Outcome::Discarded => {
            let succeeded = is_transaction.then_some(outcome == Outcome::Done);
            change.log_executed(audit::Outcome { succeeded, lease: None });
        }
        Outcome::Error(code) => change.log_refused(code, &"the reply is an error"),
        Outcome::Uncertain => change.log_refused("UNCERTAIN", &"the command may have happened"),
    }
}

/// A key with `=` is quoted, so it cannot pass for the database.
fn objects(change: &Change) -> Vec<String> {
    let database = change.database.map(|database| format!("db={database}"));
    database.into_iter().chain(change.objects.iter().map(part)).collect()
}

//! The records that the agent has removed without a member. This file does no I/O.
//!
//! A sync removes each record that it lists and the agent lacks. But the agent's token may not be allowed to read every service.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::definitions::Definitions;

/// The fields of `catalog/deregister` that name an instance and a check.
pub(crate) const INSTANCE: &str = "ServiceID";
pub(crate) const CHECK: &str = "CheckID";
/// Beyond this number, only the list of the catalog reveals a removed record.
const REMOVALS_MAX: usize = 4096;

/// Each record is a field and a local id.
pub(crate) type Records = BTreeSet<(&'static str, String)>;

#[derive(Default)]
pub(crate) struct Removals(Records);

impl Removals {
    /// The inverse of [`Removals::encode`]. It skips what it cannot read.
    pub(crate) fn decode(stored: &Value) -> Self {
        let record = |it: &Value| {
            let field = [INSTANCE, CHECK].into_iter().find(|field| it[0] == *field)?;
            Some((field, it[1].as_str()?.to_owned()))
        };
        Removals(stored.as_array().into_iter().flatten().filter_map(record).collect())
    }

    pub(crate) fn encode(&self) -> Value {
        json!(self.0)
    }

    pub(crate) fn ids(&self, field: &'static str) -> impl Iterator<Item = &String> {
        self.0.iter().filter(move |it| it.0 == field).map(|(_, id)| id)
    }

    /// Notes the records of `before` that are not defined now, and forgets those that are defined again.
    pub(crate) fn note(&mut self, before: &Records, now: &Definitions) {
        let defined = records_of(now);
        self.0.retain(|it| !defined.contains(it));
        let room = REMOVALS_MAX.saturating_sub(self.0.len());
        self.0.extend(before.difference(&defined).take(room).cloned());
    }

    /// A member has removed a record.
    pub(crate) fn confirm(&mut self, field: &'static str, id: &str) {
        self.0.remove(&(field, id.to_owned()));
    }
}

pub(crate) fn records_of(definitions: &Definitions) -> Records {
    let instances = definitions.instances.keys().map(|id| (INSTANCE, id.clone()));
    instances.chain(definitions.checks.keys().map(|id| (CHECK, id.clone()))).collect()
}

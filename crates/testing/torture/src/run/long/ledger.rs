//! The ledger: what the final reads of some epochs have found.
//!
//! The check of an epoch's history shows that its final reads have all acknowledged writes. No client writes that data again,
//! so each later read, in the cluster or in the standby, must find the same. Only a write of unknown outcome may still arrive.

use serde_json::Value;

use crate::run::Api;
use crate::run::workload::{Request, key_name, partition_of};

/// How many of the latest epochs are kept. The first epoch is kept too, so that some data is as old as the run.
const EPOCHS_KEPT: u64 = 2;

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) pages: Vec<Page>,
}

/// The data of one API in one epoch.
pub(super) struct Page {
    pub(super) epoch: u64,
    pub(super) api: Api,
    /// Each read with its [`content`].
    pub(super) entries: Vec<(Request, Vec<Value>)>,
    pub(super) unknown_writes: Vec<u64>,
}

/// A read that contradicts the ledger.
#[derive(Debug)]
pub struct Difference {
    /// Whether the standby has answered it.
    pub is_in_standby: bool,
    /// What was read, and what the ledger has.
    pub what: String,
}

impl Ledger {
    /// Removes the pages that are too old once the epoch `newest` is there, and returns them.
    pub(super) fn expire(&mut self, newest: u64) -> Vec<Page> {
        self.pages.extract_if(.., |it| it.epoch > 1 && it.epoch + EPOCHS_KEPT <= newest).collect()
    }
}

impl Page {
    /// Says how a later read differs from the ledger's entry, if no late write explains that.
    pub(super) fn compare(
        &self,
        read: &Request,
        kept: &[Value],
        found: &[Value],
    ) -> Option<String> {
        let is_late =
            |value: &Value| value.as_u64().is_some_and(|it| self.unknown_writes.contains(&it));
        let (place, index) = match *read {
            Request::Read { key } if found != kept && !found.first().is_some_and(is_late) => {
                (format!("the key {}", key_name(key)), 0)
            }
            Request::Poll { log, .. } => {
                let differs = |index: &usize| match (kept.get(*index), found.get(*index)) {
                    (None, Some(record)) => !is_late(&record[1]),
                    (kept, found) => kept != found,
                };
                let (topic, partition) = partition_of(log);
                let index = (0..kept.len().max(found.len())).find(differs)?;
                (format!("partition {partition} of {topic}, as offset and message,"), index)
            }
            _ => return None,
        };
        let [found, kept] =
            [found, kept].map(|it| it.get(index).map_or("nothing".into(), Value::to_string));
        Some(format!(
            "{} API, epoch {}: {place} has {found}, and the ledger has {kept}",
            self.api, self.epoch
        ))
    }
}

/// What the answers to a read have found: the value of a register if it has one, or the records of a log.
pub(super) fn content(read: &Request, answers: &[Value]) -> Vec<Value> {
    let mut found = Vec::new();
    for answer in answers {
        match read {
            Request::Poll { .. } => {
                found.extend_from_slice(answer["records"].as_array().map_or(&[], Vec::as_slice));
            }
            _ => found.extend(answer.get(1).filter(|it| !it.is_null()).cloned()),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn page(epoch: u64) -> Page {
        Page { epoch, api: Api::Etcd, entries: Vec::new(), unknown_writes: vec![9] }
    }

    fn differs(read: &Request, kept: Value, found: Value) -> bool {
        page(1).compare(read, &content(read, &[kept]), &content(read, &[found])).is_some()
    }

    #[test]
    fn a_register_may_change_only_to_the_value_of_an_unknown_write() {
        for (kept, found, is_wrong) in [
            (Some(5), Some(5), false),
            (None, None, false),
            (Some(5), Some(9), false),
            (None, Some(9), false),
            (Some(5), Some(4), true),
            (Some(5), None, true),
            (Some(9), None, true),
            (None, Some(5), true),
        ] {
            let differs = differs(&Request::Read { key: 0 }, json!([0, kept]), json!([0, found]));
            assert_eq!(differs, is_wrong, "{kept:?}, then {found:?}");
        }
    }

    #[test]
    fn a_log_may_only_gain_the_messages_of_unknown_sends_at_its_end() {
        for (found, is_wrong) in [
            (vec![[0, 1], [1, 2]], false),
            (vec![[0, 1], [1, 2], [2, 9]], false),
            (vec![[0, 1], [1, 2], [2, 2]], true),
            (vec![[0, 1]], true),
            (vec![[1, 2]], true),
            (vec![[0, 1], [1, 9]], true),
            (vec![[0, 1], [2, 2]], true),
            (vec![], true),
        ] {
            let [kept, found] = [vec![[0, 1], [1, 2]], found].map(|it| json!({ "records": it }));
            let differs = differs(&Request::Poll { log: 4, from: 0 }, kept, found.clone());
            assert_eq!(differs, is_wrong, "{found}");
        }
    }

    #[test]
    fn the_ledger_keeps_the_first_epoch_and_the_last_two() {
        let (mut ledger, mut expired) = (Ledger::default(), Vec::new());
        for epoch in 1..=6 {
            ledger.pages.push(page(epoch));
            expired.extend(ledger.expire(epoch).iter().map(|it| it.epoch));
        }
        assert_eq!(Vec::from_iter(ledger.pages.iter().map(|it| it.epoch)), [1, 5, 6]);
        assert_eq!(expired, [2, 3, 4]);
    }
}

//! The status of each of the host's checks, and the end of each TTL. This file does no I/O.
//!
//! Times are milliseconds of the agent's [clock](crate::host::Clock).

use std::collections::BTreeMap;

use quorate_registry::records::{Check, Status};
use serde_json::{Value, json};

use crate::definitions::Definitions;

/// The members cut a longer output.
pub(crate) const OUTPUT_BYTES_MAX: usize = 4096;
const EXPIRED: &str = "TTL expired";

#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) status: Status,
    pub(crate) output: String,
    /// The token of a TTL check's last update in this run of the agent. That of the registration may have ended.
    pub(crate) token: Option<String>,
    /// When a TTL check turns critical; none if it is critical, or has no TTL.
    deadline_ms: Option<u64>,
    pub(crate) critical_since_ms: Option<u64>,
    /// Whether the catalog knows the status better.
    pub(crate) is_guess: bool,
    /// Whether an earlier run of the agent has found the status.
    pub(crate) is_stored: bool,
    /// Whether the check has turned critical, and no member has heard of it.
    pub(crate) is_untold_failure: bool,
}

/// Why a check has no report yet.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Absence {
    /// The check is new, and has the status of its definition.
    New,
    /// An agent of an earlier release has left the status to the members.
    Upgrade,
    /// The stored reports are damaged. A restart must not extend a TTL, so the check is critical.
    Damage,
}

pub(crate) struct Reports {
    all: BTreeMap<String, Report>,
    pub(crate) output_bytes_max: usize,
}

impl Default for Reports {
    fn default() -> Self {
        Reports { all: BTreeMap::new(), output_bytes_max: OUTPUT_BYTES_MAX }
    }
}

impl Reports {
    /// The inverse of [`Reports::encode`], for a clock that begins at the time of day.
    pub(crate) fn decode(stored: &Value, now_ms: u64) -> Option<Self> {
        let mut reports = Reports::default();
        for (id, it) in stored.as_object()? {
            let status = Status::of_word(it["Status"].as_str()?)?;
            let report = Report {
                status,
                output: it["Output"].as_str()?.into(),
                token: None,
                deadline_ms: it["Deadline"].as_u64(),
                critical_since_ms: (status == Status::Critical).then_some(now_ms),
                is_guess: it["IsGuess"] == true,
                is_stored: true,
                is_untold_failure: false,
            };
            reports.all.insert(id.clone(), report);
        }
        Some(reports)
    }

    /// The time of day is `ahead_ms` ahead of the agent's clock.
    pub(crate) fn encode(&self, ahead_ms: i64) -> Value {
        Value::from_iter(self.all.iter().map(|(id, it)| {
            let deadline = it.deadline_ms.map(|at_ms| at_ms.saturating_add_signed(ahead_ms));
            let (status, is_guess) = (it.status.word(), it.is_guess);
            (id.as_str(), json!({ "Status": status, "Output": it.output, "Deadline": deadline, "IsGuess": is_guess }))
        }))
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Report> {
        self.all.get(id)
    }

    pub(crate) fn status(&self, id: &str) -> Status {
        self.get(id).map_or(Status::Critical, |it| it.status)
    }

    /// Gives each defined check a report, and drops the others. It extends no TTL.
    pub(crate) fn align(&mut self, definitions: &Definitions, absence: Absence, now_ms: u64) {
        self.all.retain(|id, _| definitions.checks.contains_key(id));
        for (id, definition) in &definitions.checks {
            let check = &definition.check;
            let report = self.all.entry(id.clone()).or_insert_with(|| {
                let status =
                    if absence == Absence::Damage { Status::Critical } else { check.status() };
                Report {
                    status,
                    output: String::new(),
                    token: None,
                    deadline_ms: None,
                    critical_since_ms: (status == Status::Critical).then_some(now_ms),
                    is_guess: absence == Absence::Upgrade,
                    is_stored: false,
                    is_untold_failure: false,
                }
            });
            let latest_ms = deadline(check, report.status, now_ms);
            report.deadline_ms = latest_ms.map(|it| it.min(report.deadline_ms.unwrap_or(it)));
        }
    }

    /// Takes a result or a renewal. Returns whether the status has changed.
    pub(crate) fn note(
        &mut self,
        id: &str,
        check: &Check,
        status: Status,
        output: &str,
        now_ms: u64,
    ) -> bool {
        let output = output[..output.floor_char_boundary(self.output_bytes_max)].to_owned();
        let Some(report) = self.all.get_mut(id) else { return false };
        let is_news = report.status != status || report.is_guess;
        *report = Report {
            status,
            output,
            token: report.token.take(),
            deadline_ms: deadline(check, status, now_ms),
            critical_since_ms: (status == Status::Critical)
                .then(|| report.critical_since_ms.unwrap_or(now_ms)),
            is_guess: false,
            is_stored: false,
            is_untold_failure: status == Status::Critical
                && (report.status != status || report.is_untold_failure),
        };
        is_news
    }

    pub(crate) fn note_token(&mut self, id: &str, token: &str) {
        if let Some(report) = self.all.get_mut(id) {
            report.token = Some(token.into());
        }
    }

    /// A member has taken a check's status.
    pub(crate) fn mark_told(&mut self, id: &str) {
        if let Some(report) = self.all.get_mut(id) {
            report.is_untold_failure = false;
        }
    }

    /// A program has registered a check again. It keeps its status, so that a repeated registration takes no instance out.
    /// Its TTL and its `DeregisterCriticalServiceAfter` begin again.
    pub(crate) fn restart_timers(&mut self, id: &str, check: &Check, now_ms: u64) {
        if let Some(report) = self.all.get_mut(id) {
            report.deadline_ms = deadline(check, report.status, now_ms);
            report.critical_since_ms = report.critical_since_ms.map(|it| it.max(now_ms));
        }
    }

    /// Makes the checks critical whose TTL has ended. Returns whether there are any.
    pub(crate) fn expire(&mut self, now_ms: u64) -> bool {
        let mut has_expired = false;
        for (id, report) in self.due(now_ms) {
            let output = match report.output.as_str() {
                "" => EXPIRED.into(),
                last => format!("{EXPIRED} (last output before timeout follows): {last}"),
            };
            has_expired |= self.note(&id, &Check::default(), Status::Critical, &output, now_ms);
        }
        has_expired
    }

    pub(crate) fn next_deadline_ms(&self) -> Option<u64> {
        self.all.values().filter_map(|it| it.deadline_ms).min()
    }

    fn due(&self, now_ms: u64) -> Vec<(String, Report)> {
        let due = self.all.iter().filter(|(_, it)| it.deadline_ms.is_some_and(|at| at <= now_ms));
        due.map(|(id, it)| (id.clone(), it.clone())).collect()
    }
}

fn deadline(check: &Check, status: Status, now_ms: u64) -> Option<u64> {
    (check.ttl_ms > 0 && status != Status::Critical).then(|| now_ms.saturating_add(check.ttl_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::REGISTER_CHECK;
    use crate::definitions::tests::change;

    /// A check `c` with a TTL of 10 s, which passes at first.
    fn defined() -> Definitions {
        let mut all = Definitions::default();
        let body = r#"{"Name": "c", "TTL": "10s", "Status": "passing"}"#;
        all.apply(change(REGISTER_CHECK, body, "t"), true);
        all
    }

    #[test]
    fn a_restart_keeps_the_end_of_a_ttl_also_if_the_time_of_day_has_jumped() {
        let (all, mut reports) = (defined(), Reports::default());
        reports.align(&all, Absence::New, 0);
        assert!(!reports.note("c", &all.checks["c"].check, Status::Passing, "fine", 4000));
        for ahead_ms in [0, 3_600_000] {
            let at = |ms: u64| ms + ahead_ms;
            let mut again =
                Reports::decode(&reports.encode(ahead_ms.cast_signed()), at(9000)).unwrap();
            again.align(&all, Absence::New, at(9000));
            assert!(!again.expire(at(13_999)) && again.expire(at(14_000)));
            assert!(again.get("c").unwrap().output.ends_with("follows): fine"));
            assert_eq!((again.status("c"), again.next_deadline_ms()), (Status::Critical, None));
        }
    }

    #[test]
    fn a_clock_that_was_set_back_and_a_damaged_file_give_no_long_ttl() {
        let (all, mut reports) = (defined(), Reports::default());
        reports.align(&all, Absence::New, 3_600_000);
        reports.align(&all, Absence::New, 0);
        assert_eq!(reports.next_deadline_ms(), Some(10_000));
        let mut lost = Reports::default();
        lost.align(&all, Absence::Damage, 0);
        assert_eq!(lost.status("c"), Status::Critical);
    }
}

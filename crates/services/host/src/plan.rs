//! Anti-entropy: the writes that make the host's records in the catalog agree with the agent's. This file does no I/O.

use std::collections::BTreeSet;

use quorate_api_consul::decode::remove_field;
use quorate_registry::records::{Instance, Status};
use serde_json::{Map, Value};

use crate::definitions::{Definition, Source};
use crate::local::LocalState;
use crate::local_check::{for_members, texts};
use crate::removals::{CHECK, INSTANCE};
use crate::reports::Report;

/// The members commit the calls that arrive together with one write to their disks.
const CALLS_IN_FLIGHT_MAX: usize = 64;

/// The catalog's records by their local ids. Each is null if the agent may not read them.
pub(crate) struct Listed {
    pub(crate) instances: Value,
    pub(crate) checks: Value,
}

/// Which reports a sync sends. Each depth includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Depth {
    Statuses,
    /// Also the reports that differ only in their output.
    Outputs,
    /// All reports, so that the long TTLs at the members never end.
    Everything,
}

pub(crate) enum Step {
    /// Registrations that go out together.
    Register(Vec<Registration>),
    /// Reports that go out together.
    Report(Vec<StatusReport>),
    /// `field` is `ServiceID` or `CheckID`.
    Remove { field: &'static str, id: String },
}

/// The definitions of an instance with its checks, or of one check.
#[derive(Clone)]
pub(crate) struct Registration {
    pub(crate) instance: Option<String>,
    pub(crate) checks: Vec<String>,
    pub(crate) path: String,
    pub(crate) body: Value,
    pub(crate) source: Source,
}

#[derive(Clone)]
pub(crate) struct StatusReport {
    pub(crate) check: String,
    pub(crate) status: Status,
    pub(crate) output: String,
    pub(crate) instance: String,
    /// The origin of the status.
    pub(crate) source: Source,
    /// The origin of the check.
    pub(crate) registered_by: Source,
    /// Whether the right to write the node is enough for the report.
    pub(crate) is_for_agent: bool,
}

impl LocalState {
    /// Takes what the catalog knows better: tags that others may change, and the statuses of an agent of an earlier release.
    pub(crate) fn adopt(&mut self, listed: &Listed, now_ms: u64) {
        for (id, definition) in &mut self.definitions.instances {
            if let Some(instance) = definition.instance.as_mut().filter(|it| it.enable_tag_override)
                && let Some(tags) = texts(&listed.instances[id]["Tags"])
            {
                instance.tags = tags;
            }
        }
        for (id, definition) in &self.definitions.checks {
            let Some(guess) = self.reports.get(id).filter(|it| it.is_guess) else { continue };
            let text = |name| listed.checks[id][name].as_str().unwrap_or_default();
            let status = Status::of_word(text("Status")).unwrap_or(guess.status);
            self.reports.note(id, &definition.check, status, text("Output"), now_ms);
        }
    }

    /// Reports the new failures. These steps need no list, so neither a quota nor a long plan keeps a dead instance healthy.
    pub(crate) fn plan_failures(&self) -> Vec<Step> {
        self.report_steps(&|_, report| report.is_untold_failure)
    }

    pub(crate) fn plan(&self, listed: &Listed, depth: Depth) -> Vec<Step> {
        // The node's own checks come first, so that no instance is healthy for lack of them.
        let mut steps = self.register_checks("", listed, false);
        for (id, definition) in &self.definitions.instances {
            let registration = self.register_instance(id, definition, &listed.instances[id]);
            let has_sent_checks = registration.is_some();
            steps.extend(registration);
            steps.extend(self.register_checks(id, listed, has_sent_checks));
        }
        steps.extend(self.report_steps(&|id, report| {
            let listed = &listed.checks[id];
            let needs_output = listed["Output"] != report.output
                && (depth >= Depth::Outputs || listed["Output"] == "");
            listed["Status"] != report.status.word() || needs_output || depth == Depth::Everything
        }));
        for (field, listed, defined) in [
            (INSTANCE, &listed.instances, &self.definitions.instances),
            (CHECK, &listed.checks, &self.definitions.checks),
        ] {
            let listed = listed.as_object().into_iter().flat_map(Map::keys);
            let known = BTreeSet::from_iter(listed.chain(self.removals.ids(field)));
            let undefined = known.into_iter().filter(|id| !defined.contains_key(*id));
            steps.extend(undefined.map(|id| Step::Remove { field, id: id.clone() }));
        }
        steps
    }

    /// Worse statuses go first, so that an instance is not healthy while one check recovers and another fails.
    fn report_steps(&self, is_due: &dyn Fn(&str, &Report) -> bool) -> Vec<Step> {
        let mut steps = Vec::new();
        for status in [Status::Critical, Status::Warning, Status::Passing] {
            let due = self.definitions.checks.iter().filter_map(|(id, it)| {
                let report = self.reports.get(id).filter(|it| it.status == status)?;
                (!it.is_maintenance() && is_due(id, report)).then(|| StatusReport {
                    check: id.clone(),
                    status,
                    output: report.output.clone(),
                    instance: it.check.instance.clone(),
                    source: match report.token.clone().filter(|_| it.check.ttl_ms > 0) {
                        Some(token) => Source { token, is_file: false },
                        None => it.source.clone(),
                    },
                    registered_by: it.source.clone(),
                    is_for_agent: status == Status::Critical || it.check.probe.is_some(),
                })
            });
            let due = Vec::from_iter(due);
            steps.extend(due.chunks(CALLS_IN_FLIGHT_MAX).map(|it| Step::Report(it.into())));
        }
        steps
    }

    /// An instance is registered in one call with its checks, so that it is never healthy for lack of them.
    fn register_instance(&self, id: &str, definition: &Definition, listed: &Value) -> Option<Step> {
        let (instance, mut body) =
            (definition.instance.as_ref()?, definition.body.as_object()?.clone());
        if definition.is_sent && is_listed_as(instance, listed) {
            return None;
        }
        remove_field(&mut body, "Tags");
        body.insert("Tags".into(), instance.tags.clone().into());
        let checks = self
            .definitions
            .checks
            .iter()
            .filter(|(_, it)| it.check.instance == id && !it.is_maintenance());
        let (checks, bodies): (Vec<_>, Vec<_>) =
            checks.map(|(id, it)| (id.clone(), self.check_body(id, it))).unzip();
        body.insert("Checks".into(), bodies.into());
        let (path, source) = (definition.path.clone(), definition.source.clone());
        let (instance, body) = (Some(id.into()), body.into());
        Some(Step::Register(vec![Registration { instance, checks, path, body, source }]))
    }

    /// Registers the checks and the maintenance of an instance, or of the node, as far as the catalog needs them.
    fn register_checks(&self, instance: &str, listed: &Listed, has_sent_checks: bool) -> Vec<Step> {
        let needed = self.definitions.checks.iter().filter(|(id, it)| {
            let is_listed = it.is_sent && listed.checks[*id]["ServiceID"] == instance;
            it.check.instance == instance && !is_listed && (!has_sent_checks || it.is_maintenance())
        });
        let (mut steps, mut known) = (Vec::new(), Vec::new());
        for (id, it) in needed {
            let (path, body, source) =
                (it.path.clone(), self.check_body(id, it), it.source.clone());
            let call =
                Registration { instance: None, checks: vec![id.clone()], path, body, source };
            // New checks of one owner would conflict at the members, because each write counts the others.
            if listed.checks[id]["ServiceID"] == instance {
                known.push(call);
            } else {
                steps.push(Step::Register(vec![call]));
            }
        }
        steps.extend(known.chunks(CALLS_IN_FLIGHT_MAX).map(|it| Step::Register(it.into())));
        steps
    }

    fn check_body(&self, id: &str, definition: &Definition) -> Value {
        let Value::Object(mut body) = definition.body.clone() else { return Value::Null };
        body.insert("Status".into(), self.reports.status(id).word().into());
        for_members(body, self.sends_types).into()
    }
}

fn is_listed_as(instance: &Instance, listed: &Value) -> bool {
    listed["Service"] == instance.service
        && listed["Address"] == instance.address
        && listed["Port"] == instance.port
        && listed["Weights"]["Passing"] == instance.passing_weight
        && listed["Weights"]["Warning"] == instance.warning_weight
        && listed["EnableTagOverride"] == instance.enable_tag_override
        && instance.tagged_addresses.iter().all(|(tag, it)| {
            let listed = &listed["TaggedAddresses"][tag];
            listed["Address"] == it.address && listed["Port"] == it.port
        })
        && listed["Tags"].as_array().is_some_and(|tags| *tags == instance.tags)
        && listed["Meta"].as_object().map_or(0, Map::len) == instance.meta.len()
        && instance.meta.iter().all(|pair| listed["Meta"][&pair.name] == pair.value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::tests::change;
    use crate::local::tests::with_web;
    use crate::removals::Removals;
    use crate::reports::{Absence, Reports};

    /// The catalog that agrees with [`with_web`], but for the check's status and output.
    fn catalog(status: &str, output: &str) -> Listed {
        let web = json!({ "Service": "web", "Address": "", "Port": 1, "Tags": [], "EnableTagOverride": false, "Weights": { "Passing": 1, "Warning": 1 } });
        let check = json!({ "ServiceID": "web", "Status": status, "Output": output });
        Listed { instances: json!({ "web": web }), checks: json!({ "service:web": check }) }
    }

    fn words(steps: Vec<Step>) -> Vec<String> {
        let word = |step| match step {
            Step::Register(all) => Vec::from_iter(all.into_iter().map(|it| it.path)).join(" "),
            Step::Report(all) => Vec::from_iter(all.iter().map(|it| it.status.word())).join(" "),
            Step::Remove { id, .. } => format!("remove {id}"),
        };
        steps.into_iter().map(word).collect()
    }

    #[test]
    fn a_renewal_needs_no_write_and_a_new_output_waits_for_the_periodic_sync() {
        let (mut state, listed) = (with_web(), catalog("passing", "first"));
        let renewal = change("agent/check/pass/service:web?note=second", "", "t");
        assert!(state.is_renewal(&renewal, false) && !state.is_renewal(&renewal, true));
        state.apply(renewal, false, 9000);
        assert!(state.plan(&listed, Depth::Statuses).is_empty());
        assert_eq!(words(state.plan(&listed, Depth::Outputs)), ["passing"]);
        state.tick(19_000);
        assert_eq!(words(state.plan(&listed, Depth::Statuses)), ["critical"]);
    }

    #[test]
    fn a_lost_instance_returns_with_its_status_and_without_its_ttl() {
        let mut state = with_web();
        state.apply(change("agent/maintenance?enable=true", "", "t"), false, 0);
        state.tick(10_000);
        let steps = state.plan(
            &Listed { instances: json!({ "stray": {} }), checks: json!({}) },
            Depth::Statuses,
        );
        let Step::Register(calls) = &steps[1] else { panic!("the instance comes second") };
        let body = &calls[0].body;
        assert_eq!(
            [&body["Checks"][0]["Status"], &body["Checks"][0]["TTL"]],
            ["critical", "8760h"]
        );
        let words = words(steps);
        assert!(
            words[0].starts_with("agent/maintenance") && words[2..] == ["critical", "remove stray"]
        );
    }

    #[test]
    fn a_failure_is_reported_without_a_list_until_a_member_has_it() {
        let mut state = with_web();
        assert!(state.plan_failures().is_empty());
        state.tick(10_000);
        state.apply(change("agent/check/fail/service:web", "", "t"), false, 10_001);
        assert_eq!(words(state.plan_failures()), ["critical"]);
        state.reports.mark_told("service:web");
        assert!(state.plan_failures().is_empty());
        for (verb, is_sent) in [("pass", false), ("fail", true), ("pass", true)] {
            state.apply(change(&format!("agent/check/{verb}/service:web"), "", "t"), is_sent, 0);
            assert!(state.plan_failures().is_empty(), "{verb}");
        }
    }

    #[test]
    fn reports_of_one_status_go_together_and_worse_ones_first() {
        let mut state = LocalState::default();
        let mut listed = Listed { instances: json!({}), checks: json!({}) };
        for (name, status) in ["passing", "warning", "critical", "warning"].iter().enumerate() {
            let body = json!({ "Name": name.to_string(), "TTL": "1s", "Status": status });
            state.apply(change("agent/check/register", &body.to_string(), "t"), true, 0);
            listed.checks[name.to_string()] = json!({ "ServiceID": "" });
        }
        let steps = state.plan(&listed, Depth::Statuses);
        assert_eq!(words(steps), ["critical", "warning warning", "passing"]);
    }

    #[test]
    fn a_removal_without_a_member_outlasts_a_restart_and_needs_no_list() {
        let unreadable = Listed { instances: Value::Null, checks: Value::Null };
        for (is_sent, expected) in [(true, &[][..]), (false, &["remove web", "remove service:web"])]
        {
            let mut state = with_web();
            state.apply(change("agent/service/deregister/web", "", "t"), is_sent, 0);
            state.removals = Removals::decode(&state.removals.encode());
            assert_eq!(words(state.plan(&unreadable, Depth::Statuses)), expected);
            state.removals.confirm(INSTANCE, "web");
            state.removals.confirm(CHECK, "service:web");
            assert!(state.plan(&unreadable, Depth::Statuses).is_empty());
        }
    }

    #[test]
    fn only_an_upgraded_agent_takes_a_status_from_the_catalog() {
        for (absence, expected) in
            [(Absence::Upgrade, Status::Warning), (Absence::New, Status::Passing)]
        {
            let mut state = LocalState { reports: Reports::default(), ..with_web() };
            state.reports.align(&state.definitions, absence, 0);
            state.adopt(&catalog("warning", ""), 0);
            state.adopt(&catalog("critical", ""), 0);
            assert_eq!(state.reports.status("service:web"), expected);
        }
    }
}

//! The instances and checks that this host should have, by their local ids. This file does no I/O.
//!
//! A definition is kept as the call that registers it. The members' own decoder reads that call, so both sides agree on
//! ids and defaults.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use http::{Method, Uri};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate_agent::Networks;
use quorate_api_consul::ConsulError;
use quorate_api_consul::call::Call;
use quorate_api_consul::decode::{
    PREFIX, Request, decode, fill_null_texts, is_blank, lossy_json, remove_field,
};
use quorate_registry::nodes::{self, local_id, maintenance_id};
use quorate_registry::records::{Check, Instance, Probe, Status};
use quorate_registry::write::{self, Write};
use serde_json::{Map, Value, json};

use crate::local_check::{LocalCheck, for_members};

pub(crate) const REGISTER_SERVICE: &str = "agent/service/register";
pub(crate) const REGISTER_CHECK: &str = "agent/check/register";
/// Stands for this host where the name does not matter.
const SOME_HOST: &str = "host";

/// The origin of a definition.
#[derive(Clone, PartialEq)]
pub(crate) struct Source {
    /// Empty if the definition came without a token.
    pub(crate) token: String,
    pub(crate) is_file: bool,
}

/// A decoded call that changes an instance or a check.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) write: Write,
    /// The path behind `/v1/`, with its query.
    pub(crate) path: String,
    body: Map<String, Value>,
    /// For each check that the call registers, its kind if only agents have that.
    locals: Vec<Option<LocalCheck>>,
    pub(crate) source: Source,
    /// About the memory that the call takes.
    pub(crate) bytes: usize,
}

/// An instance, a check, or a maintenance, which the catalog shows as a check.
#[derive(Clone, PartialEq)]
pub(crate) struct Definition {
    pub(crate) path: String,
    /// The body of an instance lacks its checks.
    pub(crate) body: Value,
    pub(crate) source: Source,
    /// None for a check.
    pub(crate) instance: Option<Box<Instance>>,
    /// The default for an instance. Its field `instance` is a local id.
    pub(crate) check: Check,
    pub(crate) local: Option<LocalCheck>,
    /// Whether a member has acknowledged this version.
    pub(crate) is_sent: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Definitions {
    pub(crate) instances: BTreeMap<String, Definition>,
    pub(crate) checks: BTreeMap<String, Definition>,
}

impl Change {
    pub(crate) fn read(path: &str, bytes: &[u8], source: Source) -> Result<Self, String> {
        // The decoder checks the body of each call that needs one.
        let text = lossy_json(bytes);
        let body =
            serde_json::from_slice(text.strip_prefix('\u{feff}').unwrap_or(&text).as_bytes());
        let (mut body, mut locals): (Map<String, Value>, _) =
            (body.unwrap_or_default(), Vec::new());
        // Earlier releases refuse these, as members and in the agent's directory.
        fill_null_texts(&mut body);
        let plain = map_checks(path, body.clone(), &mut |mut check| {
            locals.push(LocalCheck::take(&mut check, source.is_file)?);
            Ok(check)
        });
        let plain = Value::Object(plain?).to_string();
        let decoded = if locals.iter().any(Option::is_some) { plain.as_bytes() } else { bytes };
        let Call::Write(mut write) =
            decode_call(&Method::PUT, path, decoded).map_err(|it| it.text)?
        else {
            return Err("the call is no write".into());
        };
        let checks = match &mut write {
            Write::Register { checks, .. } => checks.iter_mut().map(|(_, check)| check).collect(),
            Write::RegisterCheck(_, check) => vec![&mut **check],
            _ => Vec::new(),
        };
        // Drops what has stood in for a script or an alias.
        for (check, local) in checks.into_iter().zip(&mut locals) {
            check.set_kind(local.as_ref().map(LocalCheck::kind).unwrap_or_default());
            match local {
                Some(LocalCheck::Script { timing, .. }) => {
                    *timing = check.probe.take().unwrap_or_default()
                }
                Some(LocalCheck::Alias { .. }) => check.ttl_ms = 0,
                None => check.probe.iter_mut().for_each(|it| name_loopback(it)),
            }
        }
        let bytes = path.len() + bytes.len() + source.token.len();
        Ok(Change { write, path: path.into(), body, locals, source, bytes })
    }

    /// The inverse of [`Change::encode`].
    pub(crate) fn decode(call: &Value) -> Result<Self, String> {
        let [path, token] = ["Path", "Token"].map(|name| call[name].as_str().unwrap_or_default());
        Change::read(
            path,
            call["Body"].to_string().as_bytes(),
            Source { token: token.into(), is_file: false },
        )
    }

    pub(crate) fn encode(&self) -> Value {
        json!({ "Path": self.path, "Body": self.body, "Token": self.source.token })
    }

    /// See [`for_members`].
    pub(crate) fn body_for_members(&self, has_types: bool) -> Value {
        let body =
            map_checks(&self.path, self.body.clone(), &mut |it| Ok(for_members(it, has_types)));
        body.map_or(Value::Null, Value::Object)
    }

    /// Validates the probes. The members leave that to the agent.
    pub(crate) fn admit(&self, networks: &Networks) -> Result<(), String> {
        self.checks()
            .into_iter()
            .filter_map(|(_, it)| it.probe.as_ref())
            .try_for_each(|it| networks.admit_probe(it))
    }

    pub(crate) fn has_script(&self) -> bool {
        self.locals.iter().any(|it| matches!(it, Some(LocalCheck::Script { .. })))
    }

    /// The local ids of the checks that the call registers.
    pub(crate) fn check_ids(&self) -> Vec<&str> {
        self.checks().into_iter().map(|(id, _)| local_id(id)).collect()
    }

    /// Whether this call registers the record that a `later` one concerns.
    pub(crate) fn defines_target_of(&self, later: &Change) -> bool {
        let instance = match &later.write {
            Write::DeregisterCheck(id) | Write::UpdateCheck { id, .. } => {
                return self.check_ids().contains(&local_id(id));
            }
            Write::Deregister(id) | Write::Maintenance(id, _) => id,
            Write::RegisterCheck(_, check) => &check.instance,
            _ => return false,
        };
        matches!(&self.write, Write::Register { id, .. } if id == instance)
    }

    /// Whether a `later` call replaces this one's effect.
    pub(crate) fn is_undone_by(&self, later: &Change) -> bool {
        match (&self.write, &later.write) {
            (
                Write::Register { id, .. } | Write::Deregister(id),
                Write::Register { id: other, .. } | Write::Deregister(other),
            )
            | (
                Write::RegisterCheck(id, _) | Write::DeregisterCheck(id),
                Write::RegisterCheck(other, _) | Write::DeregisterCheck(other),
            )
            | (
                Write::Maintenance(id, _),
                Write::Maintenance(other, _) | Write::Deregister(other),
            )
            | (Write::UpdateCheck { id, .. }, Write::UpdateCheck { id: other, .. }) => id == other,
            _ => false,
        }
    }

    fn checks(&self) -> Vec<(&String, &Check)> {
        match &self.write {
            Write::Register { checks, .. } => {
                checks.iter().map(|(id, check)| (id, check)).collect()
            }
            Write::RegisterCheck(id, check) => vec![(id, &**check)],
            _ => Vec::new(),
        }
    }
}

impl Definition {
    pub(crate) fn is_maintenance(&self) -> bool {
        self.body.is_null()
    }
}

impl Definitions {
    /// The inverse of [`Definitions::encode`].
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let calls: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let mut definitions = Definitions::default();
        for call in calls.as_array().ok_or("the file has no list")? {
            definitions.apply(Change::decode(call.get("Alias").unwrap_or(call))?, false);
        }
        Ok(definitions)
    }

    /// The definitions that programs have made, as JSON.
    pub(crate) fn encode(&self) -> String {
        let own = self.instances.iter().chain(&self.checks).filter(|(_, it)| !it.source.is_file);
        let encode = |(id, it): (&String, &Definition)| {
            let call = json!({ "Path": it.path, "Body": it.body, "Token": it.source.token });
            match it.local {
                None => call,
                // Release 0.4.0 would not start with an alias. It reads this entry as the removal of the check.
                Some(_) => {
                    json!({ "Path": format!("agent/check/deregister/{}", escaped(id)), "Alias": call })
                }
            }
        };
        Value::from_iter(own.map(encode)).to_string()
    }

    /// The same definitions, with those of new files in place of the old files'.
    pub(crate) fn with_files(
        &self,
        services: Vec<Change>,
        checks: Vec<Change>,
    ) -> Result<Self, String> {
        let mut new = self.clone();
        for all in [&mut new.instances, &mut new.checks] {
            all.retain(|_, it| !it.source.is_file);
        }
        for change in services.into_iter().chain(checks) {
            if let Write::RegisterCheck(_, check) = &change.write
                && !check.is_of_node()
                && !new.instances.contains_key(local_id(&check.instance))
            {
                return Err(format!(
                    "the check {:?} names a service_id that this host does not have",
                    check.name
                ));
            }
            new.apply(change, true);
        }
        new.drop_orphans();
        // An unchanged definition is not sent again.
        for (all, old) in [(&mut new.instances, &self.instances), (&mut new.checks, &self.checks)] {
            for (id, definition) in all {
                let is_unchanged = old.get(id) == Some(&*definition);
                definition.is_sent &= is_unchanged;
            }
        }
        Ok(new)
    }

    pub(crate) fn apply(
        &mut self,
        Change { write, mut body, mut locals, source, .. }: Change,
        is_sent: bool,
    ) {
        let (path, check) = (REGISTER_CHECK.to_owned(), Check::default());
        let usual = Definition {
            path,
            body: Value::Null,
            source,
            instance: None,
            check,
            local: None,
            is_sent,
        };
        match write {
            Write::Register { id, instance, checks, replaces_checks } => {
                let id = local_id(&id);
                self.checks.retain(|_, it| {
                    !replaces_checks || it.check.instance != id || it.is_maintenance()
                });
                let bodies = objects(&mut body, &["Check", "Checks"]).unwrap_or_default();
                for (((check_id, check), body), local) in checks.into_iter().zip(bodies).zip(locals)
                {
                    let check = Check { instance: id.into(), ..check };
                    self.define_check(
                        local_id(&check_id),
                        body,
                        Definition { check, local, ..usual.clone() },
                    );
                }
                let (path, body) = (REGISTER_SERVICE.to_owned(), Value::Object(body));
                self.instances.insert(
                    id.into(),
                    Definition { path, body, instance: Some(instance), ..usual },
                );
            }
            Write::RegisterCheck(id, mut check) => {
                check.instance = local_id(&check.instance).to_owned();
                self.define_check(
                    local_id(&id),
                    body,
                    Definition { check: *check, local: locals.pop().flatten(), ..usual },
                );
            }
            Write::Deregister(id) => self.remove_instance(local_id(&id)),
            Write::DeregisterCheck(id) => {
                self.checks.remove(local_id(&id));
            }
            Write::Maintenance(id, None) => {
                self.checks.remove(&maintenance_id(local_id(&id)));
            }
            Write::Maintenance(id, Some(reason)) => {
                let (id, query) =
                    (local_id(&id), format!("enable=true&reason={}", escaped(&reason)));
                let path = match id {
                    "" => format!("agent/maintenance?{query}"),
                    id => format!("agent/service/maintenance/{}?{query}", escaped(id)),
                };
                let name = if id.is_empty() {
                    "Node Maintenance Mode"
                } else {
                    "Service Maintenance Mode"
                };
                let status = Status::Critical.into();
                let check = Check {
                    name: name.into(),
                    instance: id.into(),
                    notes: reason,
                    status,
                    ..Check::default()
                };
                self.checks.entry(maintenance_id(id)).or_insert(Definition {
                    path,
                    check,
                    ..usual
                });
            }
            _ => {}
        }
    }

    /// Fails if the catalog has no room for the checks of a record with checks from files. Their failures would go unseen.
    pub(crate) fn demand_room(&self) -> Result<(), String> {
        let mut counts = BTreeMap::<&str, (usize, bool)>::new();
        for Definition { check, source, .. } in
            self.checks.values().filter(|it| !it.is_maintenance())
        {
            let (count, has_file) = counts.entry(&check.instance).or_default();
            (*count, *has_file) = (*count + 1, *has_file || source.is_file);
        }
        for (owner, (count, has_file)) in counts {
            let most = checks_max(owner);
            if has_file && count > most {
                let owner = if owner.is_empty() {
                    "the host".into()
                } else {
                    format!("the instance {owner:?}")
                };
                return Err(format!(
                    "{owner} has {count} checks, and the catalog takes {most}; join or remove some"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn remove_instance(&mut self, id: &str) {
        self.instances.remove(id);
        self.drop_orphans();
    }

    /// Notes that the catalog may have other versions of the definitions.
    pub(crate) fn mark_unsent(&mut self) {
        for definition in self.instances.values_mut().chain(self.checks.values_mut()) {
            definition.is_sent = false;
        }
    }

    /// Notes whether a member has taken an instance and some checks.
    pub(crate) fn mark(&mut self, instance: Option<&str>, checks: &[String], is_sent: bool) {
        let checks = self.checks.iter_mut().filter(|(id, _)| checks.contains(id)).map(|(_, it)| it);
        for definition in checks.chain(instance.and_then(|id| self.instances.get_mut(id))) {
            definition.is_sent = is_sent;
        }
    }

    /// Writes the defaults into a check's body, so that it means the same alone and within its service.
    fn define_check(&mut self, id: &str, mut body: Map<String, Value>, definition: Definition) {
        let check = &definition.check;
        remove_field(&mut body, "CheckID");
        let (name, instance, status) =
            (check.name.as_str(), check.instance.as_str(), check.status().word());
        for (field, value) in
            [("ID", id), ("Name", name), ("ServiceID", instance), ("Status", status)]
        {
            remove_field(&mut body, field);
            body.insert(field.into(), value.into());
        }
        self.checks.insert(id.into(), Definition { body: Value::Object(body), ..definition });
    }

    fn drop_orphans(&mut self) {
        self.checks.retain(|_, it| {
            it.check.instance.is_empty() || self.instances.contains_key(&it.check.instance)
        });
    }
}

/// The most checks of an instance, or of the host if the id is empty.
pub(crate) fn checks_max(instance: &str) -> usize {
    write::checks_max(&nodes::id(SOME_HOST, instance))
}

/// As in Consul, a target with only a port is on this machine.
fn name_loopback(probe: &mut Probe) {
    let of_url = probe.http.find("://").map(|it| it + "://".len());
    for (target, place) in
        [(&mut probe.tcp, Some(0)), (&mut probe.grpc, Some(0)), (&mut probe.http, of_url)]
    {
        if let Some(place) = place.filter(|it| target[*it..].starts_with(':')) {
            target.insert_str(place, "127.0.0.1");
        }
    }
}

/// Decodes a call as a member does for some host. The path begins behind `/v1/`.
pub(crate) fn decode_call(method: &Method, path: &str, body: &[u8]) -> Result<Call, ConsulError> {
    // The decoder refuses the empty path by name.
    let uri: Uri = format!("{PREFIX}{path}").parse().unwrap_or_default();
    let caller = Ipv4Addr::LOCALHOST.into();
    decode(Request {
        method,
        uri: &uri,
        body,
        node: SOME_HOST,
        caller,
        datacenter: None,
        random: || Ok(0),
    })
}

/// Replaces the body of each check that a call registers.
fn map_checks(
    path: &str,
    mut body: Map<String, Value>,
    map: &mut dyn FnMut(Map<String, Value>) -> Result<Map<String, Value>, String>,
) -> Result<Map<String, Value>, String> {
    match percent_decode_str(path.split('?').next().unwrap_or(path))
        .decode_utf8_lossy()
        .trim_end_matches('/')
    {
        REGISTER_CHECK => map(body),
        REGISTER_SERVICE => {
            let checks: Result<Vec<_>, _> =
                objects(&mut body, &["Check", "Checks"])?.into_iter().map(map).collect();
            body.insert("Checks".into(), checks?.into());
            Ok(body)
        }
        _ => Ok(body),
    }
}

/// Removes fields that each hold an object or a list of objects. Returns the objects that say anything.
pub(crate) fn objects(
    fields: &mut Map<String, Value>,
    names: &[&str],
) -> Result<Vec<Map<String, Value>>, String> {
    let mut found = Vec::new();
    for name in names {
        let values = match remove_field(fields, name) {
            Some(Value::Array(values)) => values,
            value => Vec::from_iter(value),
        };
        for value in values.into_iter().filter(|it| !is_blank(it)) {
            let Value::Object(object) = value else {
                return Err(format!("{name}: write an object, or a list of objects"));
            };
            found.push(object);
        }
    }
    Ok(found)
}

/// A text as a part of a URL.
pub(crate) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const WEB: &str = r#"{"name": "web", "check": {}, "checks": [null, {"ttl": "1s"}, {"check_id": "b", "ttl": "2s"}]}"#;

    /// A program's call.
    pub(crate) fn change(path: &str, body: &str, token: &str) -> Change {
        Change::read(path, body.as_bytes(), Source { token: token.into(), is_file: false }).unwrap()
    }

    fn of_file(service: &str) -> Change {
        Change::read(
            REGISTER_SERVICE,
            service.as_bytes(),
            Source { token: "t".into(), is_file: true },
        )
        .unwrap()
    }

    #[test]
    fn only_a_file_has_a_script_and_the_members_never_see_it() {
        let body = r#"{"name": "web", "checks": [{"ttl": "1s"}, {"args": ["/bin/check"], "interval": "5s"}]}"#;
        let sent = [false, true].map(|it| of_file(body).body_for_members(it));
        assert_eq!(sent[0]["Checks"], json!([{ "TTL": "8760h" }, { "TTL": "8760h" }]));
        assert_eq!(sent[1]["Checks"][1], json!({ "TTL": "8760h", "Type": "script" }));
        for (path, body) in [
            (REGISTER_SERVICE, body),
            (
                "agent/check/%72egister/",
                r#"{"Name": "c", "script_args": ["/bin/check"], "Interval": "5s"}"#,
            ),
        ] {
            let stored = json!({ "Path": path, "Body": serde_json::from_slice::<Value>(body.as_bytes()).unwrap() });
            assert!(
                Change::decode(&stored)
                    .is_err_and(|why| why.contains("only from the agent's files"))
            );
        }
    }

    #[test]
    fn stored_definitions_keep_their_ids_when_other_checks_are_removed() {
        let mut all = Definitions::default();
        all.apply(change(REGISTER_SERVICE, WEB, "t"), false);
        all.apply(change("agent/check/deregister/b", "", "t"), false);
        all.apply(change("agent/service/maintenance/web?enable=true&reason=a%26b", "", "t"), false);
        let mut stored = Definitions::decode(all.encode().as_bytes()).unwrap();
        assert!(stored.instances == all.instances && stored.checks == all.checks);
        assert_eq!(stored.checks["service:web:1"].check.ttl_ms, 1000);
        stored.apply(
            change("agent/service/register?replace-existing-checks", r#"{"Name": "web"}"#, "t"),
            true,
        );
        assert_eq!(Vec::from_iter(stored.checks.into_keys()), [maintenance_id("web")]);
    }

    #[test]
    fn a_reload_sends_only_changes_and_keeps_the_definitions_of_programs() {
        let mut all = Definitions::default();
        all.apply(of_file(WEB), true);
        all.apply(change(REGISTER_SERVICE, r#"{"Name": "db"}"#, "t"), true);
        let edited = of_file(&WEB.replace("2s", "3s"));
        let all = all.with_files(vec![edited], Vec::new()).unwrap();
        assert!(
            all.instances["web"].is_sent
                && all.checks["service:web:1"].is_sent
                && !all.checks["b"].is_sent
        );
        let all = all.with_files(Vec::new(), Vec::new()).unwrap();
        assert!(all.checks.is_empty());
        assert_eq!(Vec::from_iter(all.instances.into_keys()), ["db"]);
    }
}

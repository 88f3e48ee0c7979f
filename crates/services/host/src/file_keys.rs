//! Judges the keys of Consul's files by the table `consul.txt`, and keeps the values that take effect. This file does no I/O.

use std::time::Duration;

use quorate_frontend::duration;
use quorate_settings::{Origin, Place, Review, Row, Table, Verdict};
use serde_json::{Map, Value};

use crate::local_check::texts;

type Object = Map<String, Value>;

pub(crate) const CONSUL: Table = Table(include_str!("consul.txt"));
/// The keys that never wait: earlier releases honoured them too, or did not start with the checks that they allow.
const NEVER_IGNORED: [&str; 9] = [
    "service",
    "services",
    "check",
    "checks",
    "node_meta",
    "node_name",
    "advertise_addr",
    "enable_local_script_checks",
    "enable_script_checks",
];

/// The honoured keys of all files, in the order of the files. An error names the key's place, and never its value.
pub(crate) struct FileKeys {
    pub(crate) review: Review,
    rows: Vec<Row>,
    values: Vec<(&'static str, Value, Origin)>,
}

impl FileKeys {
    /// With `is_waiting`, the keys that earlier releases ignored have no effect, and stop no agent.
    pub(crate) fn new(is_waiting: bool) -> Self {
        FileKeys { review: Review::new(is_waiting), rows: CONSUL.rows(), values: Vec::new() }
    }

    /// Judges the keys of one file, whose `text` gives the lines.
    pub(crate) fn add(&mut self, file: &str, text: &str, fields: Map<String, Value>) {
        for (name, value) in fields {
            // Earlier releases read these keys in any spelling.
            let plain = |it: &str| it.replace('_', "").to_ascii_lowercase();
            let known = NEVER_IGNORED.into_iter().find(|it| plain(it) == plain(&name));
            self.judge(
                (file, text),
                known.map_or_else(|| name.to_ascii_lowercase(), String::from),
                value,
            );
        }
    }

    /// Each value of a key.
    fn all(&self, name: &str) -> Vec<(&Value, &Origin)> {
        self.values
            .iter()
            .filter(|it| it.0 == name)
            .map(|(_, value, origin)| (value, origin))
            .collect()
    }

    /// Reads the value of the first of these keys that the files have. The last file counts.
    pub(crate) fn last<T>(
        &self,
        names: &[&str],
        read: &dyn Fn(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        let found = names.iter().find_map(|name| self.all(name).pop());
        found
            .map(|(value, origin)| read(value).map_err(|why| format!("{origin}: {why}")))
            .transpose()
    }

    /// An empty text counts as none.
    pub(crate) fn text(&self, names: &[&str]) -> Result<Option<String>, String> {
        Ok(self.last(names, &as_text)?.filter(|it| !it.is_empty()))
    }

    pub(crate) fn flag(&self, names: &[&str]) -> Result<Option<bool>, String> {
        self.last(names, &|it| it.as_bool().ok_or_else(|| "write true or false".into()))
    }

    pub(crate) fn count(&self, name: &str) -> Result<Option<usize>, String> {
        self.last(&[name], &|it| {
            it.as_u64().map(|it| it as usize).ok_or_else(|| "write a number from 0 on".into())
        })
    }

    pub(crate) fn time(&self, name: &str) -> Result<Option<Duration>, String> {
        self.last(&[name], &as_time)
    }

    /// The texts of a list. Those of all files add up, as in Consul.
    pub(crate) fn list(&self, name: &str) -> Result<Vec<(String, &Origin)>, String> {
        let mut all = Vec::new();
        for (value, origin) in self.all(name) {
            let found = texts(value).ok_or_else(|| format!("{origin}: write a list of texts"))?;
            all.extend(found.into_iter().map(|it| (it, origin)));
        }
        Ok(all)
    }

    /// The objects of keys that take one object or a list of them. Those of all files add up.
    pub(crate) fn objects(&self, names: &[&str]) -> Result<Vec<(Object, &Origin)>, String> {
        let mut all = Vec::new();
        for (_, value, origin) in self.values.iter().filter(|it| names.contains(&it.0)) {
            let found = blocks(value)
                .ok_or_else(|| format!("{origin}: write an object, or a list of objects"))?;
            all.extend(
                found.into_iter().filter(|it| !it.is_empty()).map(|it| (it.clone(), origin)),
            );
        }
        Ok(all)
    }

    /// The pairs of a key's objects. A later file replaces the pairs that it names.
    pub(crate) fn pairs(&self, name: &str) -> Result<Map<String, Value>, String> {
        Ok(self.objects(&[name])?.into_iter().flat_map(|(it, _)| it).collect())
    }

    fn judge(&mut self, (file, text): (&str, &str), name: String, value: Value) {
        let prefix = format!("{name}.");
        let is_block = self.rows.iter().any(|it| it.name.starts_with(&prefix));
        if let Some(blocks) = blocks(&value).filter(|_| is_block) {
            for (key, value) in blocks.into_iter().flatten() {
                self.judge(
                    (file, text),
                    format!("{prefix}{}", key.to_ascii_lowercase()),
                    value.clone(),
                );
            }
            return;
        }
        let origin = Origin::new(&name, Place::Line(file.into(), line_of(text, &name)));
        match CONSUL.find(&name) {
            _ if value.is_null() && (is_block || CONSUL.find(&name).is_some()) => {}
            None if is_block => self.review.refuse(origin, "write a block"),
            None => self.review.refuse(origin, "Consul has no such key; check its spelling"),
            Some(row) if row.verdict != Verdict::Honoured => {
                let word = match value {
                    Value::String(text) => text,
                    value
                        if blocks(&value).is_some_and(|all| all.iter().all(|it| it.is_empty())) =>
                    {
                        String::new()
                    }
                    value => value.to_string(),
                };
                row.judge(origin, &word, &mut self.review);
            }
            Some(row) if NEVER_IGNORED.contains(&row.name) => {
                self.review.honour(origin.clone(), row.reason);
                self.values.push((row.name, value, origin));
            }
            Some(row) => {
                if self.review.takes_effect(origin.clone(), row.reason) {
                    self.values.push((row.name, value, origin));
                }
            }
        }
    }
}

pub(crate) fn as_text(value: &Value) -> Result<String, String> {
    value.as_str().map(String::from).ok_or_else(|| "write a text in quotes".into())
}

pub(crate) fn as_time(value: &Value) -> Result<Duration, String> {
    value.as_str().and_then(duration::parse).ok_or_else(|| "write a time like \"10s\"".into())
}

/// HCL gives a list for a block that is written twice.
fn blocks(value: &Value) -> Option<Vec<&Map<String, Value>>> {
    match value {
        Value::Array(all) => all.iter().filter(|it| !it.is_null()).map(Value::as_object).collect(),
        value => Some(vec![value.as_object()?]),
    }
}

/// The first line that names a key, behind those that name its blocks.
fn line_of(text: &str, name: &str) -> usize {
    let mut number = 0;
    for part in name.split('.') {
        let names_it = |line: &str| {
            let mut words = line.split(|it: char| !it.is_alphanumeric() && !"_-".contains(it));
            !line.trim_start().starts_with(['#', '/'])
                && words.any(|it| it.eq_ignore_ascii_case(part))
        };
        number += text.lines().skip(number).position(names_it).unwrap_or(0);
    }
    number + 1
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::hcl;

    const FILE: &str = "# ports\nbind_addr = \"10.0.0.1\"\nencrypt = \"secret\"\nserver = false\nnode_name = \"a\"\n\
        ports {\n  grpc = 8502\n  htp = 1\n}\ntelemetry { disable_hostname = true }\n";

    fn judged(is_waiting: bool) -> FileKeys {
        let mut keys = FileKeys::new(is_waiting);
        keys.add("f", FILE, hcl::to_json(FILE).unwrap());
        keys
    }

    #[test]
    fn a_misspelt_key_stops_only_a_new_agent_and_an_upgraded_one_keeps_its_address() {
        let (new, upgraded) = (judged(false), judged(true));
        assert_eq!(
            new.review.refusal().unwrap(),
            "f, line 8: ports.htp: Consul has no such key; check its spelling"
        );
        assert_eq!(new.text(&["bind_addr"]), Ok(Some("10.0.0.1".into())));
        assert_eq!((upgraded.review.refusal(), upgraded.text(&["bind_addr"])), (None, Ok(None)));
        assert_eq!(upgraded.text(&["node_name"]), Ok(Some("a".into())));
    }

    #[test]
    fn a_misspelt_key_is_refused_in_each_block() {
        for row in CONSUL.rows() {
            let Some((block, _)) = row.name.rsplit_once('.') else { continue };
            let file =
                block.rsplit('.').fold(json!({ "misspelt": 1 }), |it, name| json!({ name: it }));
            let mut keys = FileKeys::new(false);
            keys.add("f", "", file.as_object().unwrap().clone());
            assert!(keys.review.refusal().is_some(), "{block}");
        }
    }

    /// A key that the code never reads would be accepted without an effect.
    #[test]
    fn each_key_has_one_row_and_the_code_reads_each_honoured_key() {
        let code = [
            include_str!("files.rs"),
            include_str!("settings.rs"),
            include_str!("ports.rs"),
            include_str!("flags.rs"),
        ]
        .concat();
        let rows = CONSUL.rows();
        for row in &rows {
            assert_eq!(rows.iter().filter(|it| it.name == row.name).count(), 1, "{}", row.name);
            assert!(
                row.verdict != Verdict::Honoured || code.contains(&format!("\"{}\"", row.name)),
                "{}",
                row.name
            );
        }
    }
}

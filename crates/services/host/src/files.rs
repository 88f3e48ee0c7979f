//! Reads Consul's files.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_agent::Networks;
use quorate_api_consul::decode::{is_blank, remove_field};
use quorate_settings::{Review, Verdict};
use serde_json::{Map, Value};

use crate::definitions::{Change, Definitions, REGISTER_CHECK, REGISTER_SERVICE, Source, objects};
use crate::file_keys::FileKeys;
use crate::flags::ALL_NETWORKS;
use crate::hcl;
use crate::ports::Ports;
use crate::settings::FileSettings;

/// The contents of all files.
pub(crate) struct Files {
    pub(crate) keys: FileKeys,
    pub(crate) services: Vec<Change>,
    pub(crate) checks: Vec<Change>,
    pub(crate) settings: FileSettings,
}

/// Judges a file or a directory of Consul's as a new agent does. The findings are added to `review`.
///
/// # Errors
/// If a file or the value of an honoured key is invalid. Addresses are evaluated for this machine.
pub fn check_files(path: &Path, review: &mut Review) -> Result<(), String> {
    let keys = judge(&[path.into()], false)?;
    review.include(&keys.review);
    let networks = Networks::parse(&ALL_NETWORKS.map(String::from)).unwrap_or_default().of_host();
    let files = Files::of(keys, &networks, false)?;
    Ports::of_files(&files.keys, None)?;
    crate::settings::address(&files.keys)?;
    Definitions::default().with_files(files.services, files.checks).map(drop)
}

impl Files {
    /// Reads files, and the files in directories in the order of their names. See [`FileKeys::new`] for `is_waiting`.
    pub(crate) fn read(
        paths: &[PathBuf],
        networks: &Networks,
        is_waiting: bool,
    ) -> Result<Self, String> {
        let keys = judge(paths, is_waiting)?;
        if let Some(refusal) = keys.review.refusal() {
            return Err(refusal);
        }
        for finding in keys.review.findings() {
            if finding.was_ignored && is_waiting {
                let verdict = finding.verdict.word();
                tracing::warn!(
                    "{} has no effect until a start with --adopt-settings; then it is {verdict}: {}",
                    finding.origin,
                    finding.reason
                );
            } else if finding.verdict == Verdict::Harmless {
                tracing::info!("this key is ignored: {finding}");
            }
        }
        Files::of(keys, networks, is_waiting)
    }

    fn of(keys: FileKeys, networks: &Networks, is_waiting: bool) -> Result<Self, String> {
        let allows = |name| keys.flag(&[name]) == Ok(Some(true));
        let allows_scripts = allows("enable_local_script_checks") || allows("enable_script_checks");
        let definitions = |names: &[&str]| {
            let mut all = keys.objects(names)?;
            all.retain(|(fields, _)| !fields.values().all(is_blank));
            Ok::<_, String>(all)
        };
        let (mut services, mut checks) = (Vec::new(), Vec::new());
        for (fields, origin) in definitions(&["service", "services"])? {
            let read = with_own_checks(with_both_weights(fields))
                .and_then(|it| change(REGISTER_SERVICE, it, networks, allows_scripts));
            services.push(read.map_err(|why| format!("{origin}: {why}"))?);
        }
        for (mut fields, origin) in definitions(&["check", "checks"])? {
            let name = remove_field(&mut fields, "Name")
                .or_else(|| remove_field(&mut fields.clone(), "ID"));
            fields.insert("Name".into(), name.unwrap_or_default());
            checks.push(
                change(REGISTER_CHECK, fields, networks, allows_scripts)
                    .map_err(|why| format!("{origin}: {why}"))?,
            );
        }
        if !is_waiting {
            let mut all = Definitions::default();
            for change in services.iter().chain(&checks) {
                all.apply(change.clone(), false);
            }
            all.demand_room()?;
        }
        Ok(Files { settings: FileSettings::read(&keys, networks)?, keys, services, checks })
    }
}

pub(crate) fn take_text(
    fields: &mut Map<String, Value>,
    name: &str,
) -> Result<Option<String>, String> {
    match remove_field(fields, name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(_) => Err(format!("{name}: write a text in quotes")),
    }
}

fn judge(paths: &[PathBuf], is_waiting: bool) -> Result<FileKeys, String> {
    let mut keys = FileKeys::new(is_waiting);
    for path in paths {
        for file in list(path).map_err(|error| format!("{}: {error}", path.display()))? {
            let name = file.display().to_string();
            let bytes = fs::read(&file).map_err(|error| format!("{name}: {error}"))?;
            let text = String::from_utf8_lossy(&bytes);
            let text = text.trim_start_matches('\u{feff}');
            let fields = match text.trim_start().starts_with('{') {
                true => serde_json::from_slice(text.as_bytes()).map_err(|error| error.to_string()),
                false => hcl::to_json(text),
            };
            keys.add(&name, text, fields.map_err(|why| format!("{name}: {why}"))?);
        }
    }
    Ok(keys)
}

fn list(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.into()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        // A link without a target is an error. Skipping it would remove its services and its settings.
        if !file.is_dir() && file.extension().is_some_and(|it| it == "json" || it == "hcl") {
            files.insert(files.binary_search(&file).unwrap_or_else(|place| place), file);
        }
    }
    Ok(files)
}

/// In a file, unlike in a call, a weight that is left out is 1.
fn with_both_weights(mut service: Map<String, Value>) -> Map<String, Value> {
    if let Some(mut weights) = remove_field(&mut service, "Weights") {
        if let Some(given) = weights.as_object_mut() {
            for name in ["Passing", "Warning"] {
                let weight = remove_field(given, name).unwrap_or_else(|| Value::from(1_u64));
                given.insert(name.into(), weight);
            }
        }
        service.insert("Weights".into(), weights);
    }
    service
}

/// One call registers a service with its checks, so only the service's token counts.
fn with_own_checks(mut service: Map<String, Value>) -> Result<Map<String, Value>, String> {
    let mut checks = objects(&mut service, &["Check", "Checks"])?;
    for check in &mut checks {
        remove_field(check, "Token");
    }
    service.insert("Checks".into(), checks.into());
    Ok(service)
}

fn change(
    path: &str,
    mut fields: Map<String, Value>,
    networks: &Networks,
    allows_scripts: bool,
) -> Result<Change, String> {
    let source =
        Source { token: take_text(&mut fields, "Token")?.unwrap_or_default(), is_file: true };
    let change = Change::read(path, Value::Object(fields).to_string().as_bytes(), source)?;
    change.admit(networks)?;
    if change.has_script() && !allows_scripts {
        return Err("a script check needs `enable_local_script_checks = true`".into());
    }
    Ok(change)
}

//! The kinds of checks that only an agent has, and the form in which the members store a check that the agent times.

use quorate_api_consul::decode::{is_blank, remove_field};
use quorate_registry::records::{CheckKind, Probe};
use serde_json::{Map, Value};

/// The TTL that the members know for each TTL, script and alias check. The agent reports a failure long before.
const MEMBERS_TTL: &str = "8760h";
const SCRIPT_FIELDS: [&str; 2] = ["Args", "ScriptArgs"];
const ALIAS_FIELDS: [&str; 2] = ["AliasNode", "AliasService"];

#[derive(Clone, PartialEq)]
pub(crate) enum LocalCheck {
    /// Runs a program. The probe has only the times and the thresholds.
    Script { args: Vec<String>, timing: Box<Probe> },
    /// Has the health of an instance, or of a node if `instance` is empty. An empty `node` is this host.
    Alias { node: String, instance: String },
}

impl LocalCheck {
    /// Takes the fields of a script or an alias out of a check's body. It leaves a TCP or TTL check, so that the members' decoder
    /// validates the rest. A script's `timing` is that TCP check's probe, and is still to be filled in.
    pub(crate) fn take(
        body: &mut Map<String, Value>,
        is_file: bool,
    ) -> Result<Option<Self>, String> {
        // The members' decoder takes this field from an agent.
        if take_given(body, "Type").is_some() {
            return Err(
                "the field \"Type\" is not supported: a check's other fields give its type".into(),
            );
        }
        let args = SCRIPT_FIELDS.map(|name| take_given(body, name)).into_iter().flatten().next();
        let [node, instance] = ALIAS_FIELDS.map(|name| take_given(body, name));
        let (local, field, stand_in) = match (args, node.is_some() || instance.is_some()) {
            (None, false) => return Ok(None),
            (Some(_), _) if !is_file => {
                return Err(
                    "the field \"Args\" is not supported: scripts run only from the agent's files"
                        .into(),
                );
            }
            (Some(args), false) => {
                let args =
                    texts(&args).ok_or("args: write a list of texts, with the program first")?;
                (LocalCheck::Script { args, timing: Box::default() }, "TCP", "script:1")
            }
            (None, true) => {
                let text = |value: Option<Value>| match value {
                    None => Ok(String::new()),
                    Some(Value::String(text)) => Ok(text),
                    Some(_) => Err("AliasNode and AliasService are texts"),
                };
                (
                    LocalCheck::Alias { node: text(node)?, instance: text(instance)? },
                    "TTL",
                    MEMBERS_TTL,
                )
            }
            (Some(_), true) => return Err("Invalid check: it is both a script and an alias".into()),
        };
        if take_given(body, field).is_some() {
            return Err(format!("Invalid check: a script or an alias has no {field}"));
        }
        body.insert(field.into(), stand_in.into());
        Ok(Some(local))
    }

    pub(crate) fn kind(&self) -> CheckKind {
        match self {
            LocalCheck::Script { .. } => CheckKind::Script,
            LocalCheck::Alias { .. } => CheckKind::Alias,
        }
    }
}

/// The body that registers a valid check at a member. The members get no program's name, and no TTL that they would end.
/// With `has_type`, they get the type of a script or an alias. Earlier members refuse that field.
pub(crate) fn for_members(mut body: Map<String, Value>, has_type: bool) -> Map<String, Value> {
    let mut is_timed_here = false;
    for (names, kind) in [(SCRIPT_FIELDS, CheckKind::Script), (ALIAS_FIELDS, CheckKind::Alias)] {
        if names.map(|it| take_given(&mut body, it)).iter().any(Option::is_some) {
            is_timed_here = true;
            body.extend(has_type.then(|| ("Type".into(), kind.word().into())));
        }
    }
    let is_probe =
        ["HTTP", "TCP", "GRPC"].iter().any(|it| take_given(&mut body.clone(), it).is_some());
    if is_timed_here || !is_probe {
        remove_field(&mut body, "TTL");
        remove_field(&mut body, "Interval");
        body.insert("TTL".into(), MEMBERS_TTL.into());
    }
    body
}

/// The texts of a list; none if it has anything else.
pub(crate) fn texts(list: &Value) -> Option<Vec<String>> {
    list.as_array()?.iter().map(|it| it.as_str().map(String::from)).collect()
}

fn take_given(body: &mut Map<String, Value>, name: &str) -> Option<Value> {
    remove_field(body, name).filter(|it| !is_blank(it))
}

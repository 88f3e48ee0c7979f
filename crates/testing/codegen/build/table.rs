//! Generates the JSON gateway's table of methods, messages and enums. `crates/etcd/api/src/gateway/table.rs` defines its types.

use std::collections::BTreeMap;
use std::fmt::Write;

use protox::prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor,
};

use crate::Result;

/// A reply that no service declares.
const RECOVERY_REPORT: &str = "quorate.shards.RecoveryReport";

/// The code of each static, by its name.
#[derive(Default)]
struct Statics(BTreeMap<String, String>);

impl Statics {
    /// Adds a message and all types that it contains. Returns the name of its static.
    fn add_message(&mut self, message: &MessageDescriptor) -> Result<String> {
        let name = static_name(message.full_name());
        if self.0.contains_key(&name) {
            return Ok(name);
        }
        // A message can contain itself, so its name is taken before its fields are visited.
        self.0.insert(name.clone(), String::new());
        let mut code = format!("pub(super) static {name}: Message = Message {{ fields: &[\n");
        // These come in the order of their numbers.
        for field in message.fields() {
            let (number, kind) = (field.number(), self.add_kind(&field)?);
            let label = match field.containing_oneof() {
                Some(oneof) => format!("Oneof({:?})", oneof.name()),
                None if field.is_list() => "Repeated".to_owned(),
                None => "Single".to_owned(),
            };
            let names = format!("name: {:?}, json_name: {:?}", field.name(), field.json_name());
            let types = format!("kind: Kind::{kind}, label: Label::{label}");
            writeln!(code, "    Field {{ number: {number}, {names}, {types} }},")?;
        }
        self.0.insert(name.clone(), code + "] };\n");
        Ok(name)
    }

    fn add_enum(&mut self, values: &EnumDescriptor) -> String {
        let name = static_name(values.full_name());
        let pairs = values.values().map(|it| format!("    ({:?}, {}),\n", it.name(), it.number()));
        let pairs = String::from_iter(pairs);
        self.0.insert(
            name.clone(),
            format!("static {name}: Enum = Enum {{ values: &[\n{pairs}] }};\n"),
        );
        name
    }

    /// Adds the type of a field. Returns its variant of the gateway's `Kind`.
    fn add_kind(&mut self, field: &FieldDescriptor) -> Result<String> {
        // A map and Google's own types have special forms in JSON.
        let is_plain = |name: &str| !field.is_map() && !name.starts_with("google.protobuf.");
        Ok(match field.kind() {
            Kind::Bool => "Bool".to_owned(),
            Kind::Int32 => "Integer(Integer::I32)".to_owned(),
            Kind::Int64 => "Integer(Integer::I64)".to_owned(),
            Kind::Uint32 => "Integer(Integer::U32)".to_owned(),
            Kind::Uint64 => "Integer(Integer::U64)".to_owned(),
            Kind::String => "String".to_owned(),
            Kind::Bytes => "Bytes".to_owned(),
            Kind::Enum(it) if is_plain(it.full_name()) => format!("Enum(&{})", self.add_enum(&it)),
            Kind::Message(it) if is_plain(it.full_name()) => {
                format!("Message(&{})", self.add_message(&it)?)
            }
            _ => {
                let name = field.full_name();
                return Err(format!("the JSON gateway cannot convert the type of {name}").into());
            }
        })
    }
}

/// The table's code. Fails if a field has a type that the gateway cannot convert.
pub(crate) fn code(pool: &DescriptorPool) -> Result<String> {
    let mut statics = Statics::default();
    let mut code = "pub(super) static METHODS: &[Signature] = &[\n".to_owned();
    for service in pool.services() {
        for method in service.methods() {
            let input = statics.add_message(&method.input())?;
            let output = statics.add_message(&method.output())?;
            let names = format!("service: {:?}, name: {:?}", service.full_name(), method.name());
            writeln!(code, "    Signature {{ {names}, input: &{input}, output: &{output} }},")?;
        }
    }
    code.push_str("];\n");
    let report = pool.get_message_by_name(RECOVERY_REPORT);
    statics.add_message(&report.ok_or(format!("{RECOVERY_REPORT} is missing"))?)?;
    code.extend(statics.0.into_values());
    Ok(code)
}

/// `mvccpb.KeyValue` gives `MVCCPB__KEY_VALUE`.
fn static_name(full_name: &str) -> String {
    let mut name = String::new();
    for char in full_name.chars() {
        if char == '.' || char.is_ascii_uppercase() {
            name.push('_');
        }
        if char != '.' {
            name.push(char.to_ascii_uppercase());
        }
    }
    name
}

//! How commands print the answers of nodes.
//!
//! Without a flag a command prints text for people, and with `--json` every field. With `-w FORMAT` it prints what etcdctl
//! prints, so that scripts can read it.

use clap::{Args, ValueEnum};
use quorate_client::proto::etcdserverpb::ResponseHeader;
use serde_json::{Map, Value, json};

use crate::endpoints::{EndpointArgs, switch_variable, text_variable};
use crate::error::CliError;
use crate::is_etcdctl;

/// JSON fields that hold an id. The id is there in hexadecimal too, as in all other output. JavaScript and jq also lose the last
/// digits of such large numbers.
const IDS: [&str; 9] =
    ["cluster_id", "member_id", "memberID", "id", "ID", "leader", "lease", "from", "to"];

/// Flags of a command that makes a call and prints the answer.
#[derive(Debug, Args)]
pub struct CallArgs {
    /// The form of the output.
    #[command(flatten)]
    pub output: OutputArgs,

    /// The nodes to call.
    #[command(flatten)]
    pub endpoints: EndpointArgs,
}

impl CallArgs {
    /// Prints that a change was made: its header as JSON, or these words on a line.
    pub fn done(
        &self,
        header: Option<ResponseHeader>,
        words: impl FnOnce() -> String,
    ) -> Result<(), CliError> {
        self.output.show(header, Value::Null, || words() + "\n")
    }
}

/// Flags about the form of the output.
#[derive(Debug, Args)]
pub struct OutputArgs {
    /// Print JSON with every field, keys and values in base64
    #[arg(long)]
    json: bool,

    /// Print as `etcdctl -w FORMAT` does
    #[arg(long, short = 'w', value_name = "FORMAT", ignore_case = true, hide_short_help = true)]
    #[arg(conflicts_with = "json")]
    write_out: Option<WriteOut>,

    /// Print keys and values byte by byte, as \x61
    #[arg(long, hide_short_help = true)]
    hex: bool,
}

/// The values of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WriteOut {
    /// Lines of text
    Simple,
    /// JSON without the fields that are zero or empty
    Json,
    /// A line for each field; as simple where there is no such form
    Fields,
    /// A table; as simple where there is none
    Table,
}

impl OutputArgs {
    /// Whether to print JSON, because of `--json`, `-w json` or a variable.
    pub fn is_json(&self) -> Result<bool, CliError> {
        Ok(self.json || self.write_out()? == Some(WriteOut::Json))
    }

    /// The format of etcdctl's that is asked for, if any.
    pub fn write_out(&self) -> Result<Option<WriteOut>, CliError> {
        if self.json || self.write_out.is_some() {
            return Ok(self.write_out);
        }
        match text_variable("ETCDCTL_WRITE_OUT") {
            None => Ok(is_etcdctl().then_some(WriteOut::Simple)),
            Some(text) => WriteOut::from_str(&text, true).map(Some).map_err(|_| {
                let formats = "write simple, json, fields or table";
                CliError::Misuse(format!("ETCDCTL_WRITE_OUT={text}: {formats}"))
            }),
        }
    }

    /// Whether keys and values are printed in hexadecimal.
    pub fn is_hex(&self) -> bool {
        self.hex || switch_variable("ETCDCTL_HEX") == Some(true)
    }

    /// Prints an answer: its fields as JSON, or these words.
    pub fn show(
        &self,
        header: Option<ResponseHeader>,
        fields: Value,
        words: impl FnOnce() -> String,
    ) -> Result<(), CliError> {
        if !self.is_json()? {
            return crate::print(&words());
        }
        self.print_json(with_header(header, fields))
    }

    /// Prints a line of JSON in the form that is asked for.
    pub fn print_json(&self, value: Value) -> Result<(), CliError> {
        print_json(if self.json { value } else { without_zeros(value) })
    }
}

/// The fields of an answer, and its header.
pub fn with_header(header: Option<ResponseHeader>, fields: Value) -> Value {
    let header = header.map(|header| json!({ "header": header_fields(header) }));
    joined(header.unwrap_or_default(), fields)
}

/// The fields of a header. Answers about leases have them beside their other fields.
pub fn header_fields(header: ResponseHeader) -> Value {
    json!({
        "cluster_id": header.cluster_id,
        "member_id": header.member_id,
        "revision": header.revision,
        "raft_term": header.raft_term,
    })
}

/// One object with the fields of both; null has none.
pub fn joined(first: Value, second: Value) -> Value {
    let mut all = Map::new();
    for fields in [first, second] {
        if let Value::Object(fields) = fields {
            all.extend(fields);
        }
    }
    Value::Object(all)
}

/// Prints a line of JSON.
pub fn print_json(value: Value) -> Result<(), CliError> {
    crate::print(&format!("{}\n", with_hex_ids(value)))
}

/// The same with each id also in hexadecimal.
pub fn with_hex_ids(value: Value) -> Value {
    match value {
        Value::Array(values) => values.into_iter().map(with_hex_ids).collect(),
        Value::Object(fields) => {
            let mut all = Map::new();
            for (name, value) in fields {
                // The id of a lease is signed, but is written as an unsigned number.
                let id = value.as_u64().or_else(|| value.as_i64().map(|id| id as u64));
                if let Some(id) = id.filter(|_| IDS.contains(&name.as_str())) {
                    all.insert(format!("{name}_hex"), format!("{id:x}").into());
                }
                all.insert(name, with_hex_ids(value));
            }
            Value::Object(all)
        }
        other => other,
    }
}

/// The same without the fields that are zero or empty, which etcdctl leaves out.
pub fn without_zeros(value: Value) -> Value {
    let is_zero = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Bool(true) | Value::Object(_) => false,
    };
    match value {
        Value::Array(values) => values.into_iter().map(without_zeros).collect(),
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !is_zero(value));
            fields.map(|(name, value)| (name, without_zeros(value))).collect()
        }
        other => other,
    }
}

/// A size in bytes, with a binary unit.
pub fn bytes(count: i64) -> String {
    let mut size = count as f64;
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if size < 1024.0 {
            return if unit == "B" { format!("{count} B") } else { format!("{size:.1} {unit}") };
        }
        size /= 1024.0;
    }
    format!("{size:.1} TiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_has_a_neighbour_in_hexadecimal() {
        let answer =
            json!({ "header": { "member_id": 255_u64, "revision": 16 }, "leases": [{ "id": -1 }] });
        let expected = json!({
            "header": { "member_id": 255_u64, "member_id_hex": "ff", "revision": 16 },
            "leases": [{ "id": -1, "id_hex": "ffffffffffffffff" }],
        });
        assert_eq!(with_hex_ids(answer), expected);
    }

    #[test]
    fn etcdctls_json_has_no_field_that_is_zero() {
        let answer = json!({ "header": {}, "kvs": [{ "key": "YQ==", "value": "", "lease": 0 }], "more": false });
        assert_eq!(without_zeros(answer), json!({ "header": {}, "kvs": [{ "key": "YQ==" }] }));
    }

    #[test]
    fn sizes_are_written_for_people() {
        for (count, text) in [(0, "0 B"), (1023, "1023 B"), (1024, "1.0 KiB"), (3 << 30, "3.0 GiB")]
        {
            assert_eq!(bytes(count), text);
        }
    }
}

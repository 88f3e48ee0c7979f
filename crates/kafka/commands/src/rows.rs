//! The output of `quorate topic` and `quorate group`: JSON objects, or a table of their fields.

use clap::Args;
use quorate_command::error::CliError;
use quorate_command::print;
use quorate_terminal::table::{self, Align};
use serde_json::Value;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct RowFormat {
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

impl RowFormat {
    /// Prints objects as a JSON array, or as a table.
    pub(crate) fn print(self, columns: &[(&str, Align)], rows: Vec<Value>) -> Result<(), CliError> {
        print(&if self.json { format!("{}\n", Value::Array(rows)) } else { render(columns, &rows) })
    }
}

/// A table of the objects' fields that have the names of the columns.
pub(crate) fn render(columns: &[(&str, Align)], rows: &[Value]) -> String {
    let cells = |row: &Value| columns.iter().map(|(name, _)| cell(&row[name])).collect();
    table::render(columns, &rows.iter().map(cells).collect::<Vec<_>>())
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

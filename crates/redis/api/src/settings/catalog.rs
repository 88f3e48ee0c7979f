//! The names in the configuration of Redis 6 to 8 and of Valkey, and what becomes of each. `redis.txt` is the table.
//!
//! A name that is not listed is an error, as in Redis: it may be a misspelt `requirepass`.

use std::sync::LazyLock;

use quorate_settings::{Row, Table, Verdict};

use super::setting;

/// The reason of the rows that are [tunings](super::Tuning).
const TUNES: &str = "it only tunes how Redis works";

static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| Table(include_str!("redis.txt")).rows());

/// The row of a name in lower case. None if neither Redis nor Valkey has it.
pub fn row(name: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.name == name)
}

/// Whether a text asks for what a node does anyway.
pub fn is_neutral(row: &Row, text: &[u8]) -> bool {
    row.neutral_values().iter().any(|value| is_same_value(text, value))
}

/// Whether a text means a value, in whichever case or unit it is written.
pub(crate) fn is_same_value(text: &[u8], value: &str) -> bool {
    let is_same_number = |number: u64| !text.is_empty() && setting::bytes(text) == Some(number);
    text.eq_ignore_ascii_case(value.as_bytes()) || value.parse().is_ok_and(is_same_number)
}

/// The settings that have one value on every node.
pub(crate) fn fixed() -> Vec<(&'static str, String)> {
    let rows = ROWS.iter().filter(|row| row.verdict == Verdict::Harmless && row.reason != TUNES);
    rows.filter_map(|row| Some((row.name, row.neutral_values().pop()?))).collect()
}

/// The names of each tuning, and the value that it has in Valkey.
pub(super) fn tunings() -> Vec<(Vec<&'static str>, &'static str)> {
    let mut all: Vec<(Vec<&str>, &str)> = Vec::new();
    for row in ROWS.iter().filter(|row| row.reason == TUNES) {
        match (row.neutral, all.last_mut()) {
            (None, Some((names, _))) => names.push(row.name),
            (value, _) => all.push((vec![row.name], value.unwrap_or_default())),
        }
    }
    all
}

#[test]
fn each_setting_that_can_change_has_its_row() {
    use super::Setting;
    for setting in Setting::defaults() {
        let is_tuning = matches!(setting, Setting::Tuning(_));
        let verdict = if is_tuning { Verdict::Harmless } else { Verdict::Honoured };
        for name in setting.names() {
            assert_eq!(row(name).map(|it| it.verdict), Some(verdict), "{name}");
        }
    }
}

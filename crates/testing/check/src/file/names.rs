//! The judges compare numbers. Keys and values of other types get a number here, and get their name back in the findings.

use std::collections::HashMap;

use serde_json::Value;

use super::shortened;
use crate::judge::Findings;

/// The first number that stands for a name. No other number in a finding is as large.
const FIRST: u64 = 10_000_000_000_000_000_000;

#[derive(Default)]
pub(super) struct Names {
    numbers: HashMap<Value, u64>,
}

impl Names {
    /// Equal values get equal numbers, and a small natural number is itself.
    pub(super) fn number(&mut self, value: &Value) -> u64 {
        if let Some(number) = value.as_u64().filter(|it| *it < FIRST) {
            return number;
        }
        self.numbers.get(value).copied().unwrap_or_else(|| {
            let number = FIRST + self.numbers.len() as u64;
            self.numbers.insert(value.clone(), number);
            number
        })
    }

    pub(super) fn restored_in(self, mut findings: Findings) -> Findings {
        let names: HashMap<u64, Value> = self.numbers.into_iter().map(|it| (it.1, it.0)).collect();
        let restore = |text: &mut String| {
            let pieces = text.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
            let pieces = pieces.map(String::from_utf8_lossy).map(|piece| {
                piece.parse().ok().and_then(|it| names.get(&it)).map_or(piece.into(), shortened)
            });
            *text = pieces.collect();
        };
        for finding in &mut findings.wrong {
            restore(&mut finding.what);
            finding.picture.bars.iter_mut().for_each(|bar| restore(&mut bar.text));
        }
        findings
    }
}

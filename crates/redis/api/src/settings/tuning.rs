//! The settings that only tune how Redis does its work. A node keeps their values for `CONFIG GET`, and they have no effect.

use std::sync::LazyLock;

use super::catalog;
use super::setting::{bytes, integer_in, switch};

static TABLE: LazyLock<Vec<(Vec<&'static str>, &'static str)>> = LazyLock::new(catalog::tunings);

/// One such setting with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    pub(crate) place: usize,
    /// 1 and 0 stand for `yes` and `no`.
    value: i64,
}

impl Tuning {
    pub(super) fn defaults() -> impl Iterator<Item = Tuning> {
        (0..TABLE.len()).map(|place| Tuning { place, value: 0 }.at_default())
    }

    pub(crate) fn at_default(self) -> Tuning {
        self.with_value(TABLE[self.place].1.as_bytes()).unwrap_or(self)
    }

    pub(super) fn names(self) -> &'static [&'static str] {
        &TABLE[self.place].0
    }

    pub(super) fn with_value(self, text: &[u8]) -> Result<Tuning, String> {
        let least = if TABLE[self.place].1.starts_with('-') { i32::MIN.into() } else { 0 };
        let value = match bytes(text).and_then(|bytes| i64::try_from(bytes).ok()) {
            _ if self.is_switch() => switch(text)?.into(),
            Some(bytes) if text.first().is_some_and(u8::is_ascii_digit) => bytes,
            _ => integer_in(text, least..=i64::MAX)?,
        };
        Ok(Tuning { value, ..self })
    }

    pub(super) fn text(self) -> String {
        match (self.is_switch(), self.value) {
            (true, 0) => "no".into(),
            (true, _) => "yes".into(),
            (false, number) => number.to_string(),
        }
    }

    fn is_switch(self) -> bool {
        matches!(TABLE[self.place].1, "yes" | "no")
    }
}

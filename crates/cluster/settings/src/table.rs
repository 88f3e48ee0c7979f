//! A table of another server's settings. It is text, so that it is easy to read and costs no machine code.
//!
//! ```text
//! # A comment.
//! harmless: Quorate chooses its own threads
//!     io-threads num.io.threads
//! refused: there is no proxy
//!     proxy=off|"" proxy.*
//! ```
//!
//! A heading has a verdict and a reason, and the indented lines below it have names. A name that ends with `*` stands for all
//! names with that beginning, unless they have rows of their own. After `=` stand the values that ask for what Quorate does
//! anyway, and that are harmless therefore. In a value, `~` is a blank.
//!
//! The verdict `refused` is for a setting that earlier releases ignored, and `always refused` for one that stopped them too.

use crate::review::{Origin, Review, Verdict};

/// The text of a table.
#[derive(Clone, Copy, Debug)]
pub struct Table(pub &'static str);

/// One setting of a table.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// The setting's name, or the beginning of names with `*`.
    pub name: &'static str,
    /// The verdict on all values but the neutral ones.
    pub verdict: Verdict,
    /// The reason, or the effect.
    pub reason: &'static str,
    /// The harmless values, with `|` between them.
    pub neutral: Option<&'static str>,
    is_always_refused: bool,
}

impl Table {
    /// All rows, in the order of the text. Panics if a heading is malformed.
    pub fn rows(self) -> Vec<Row> {
        let (mut rows, mut heading) = (Vec::new(), ("", ""));
        for line in self.0.lines().filter(|it| !it.is_empty() && !it.trim_start().starts_with('#'))
        {
            if !line.starts_with(' ') {
                heading = line.split_once(": ").expect("a heading has a verdict and a reason");
                continue;
            }
            let (word, reason) = heading;
            let is_always_refused = word == "always refused";
            let verdict = match word {
                "honoured" => Verdict::Honoured,
                "harmless" => Verdict::Harmless,
                _ => Verdict::Refused,
            };
            assert!(is_always_refused || word == verdict.word(), "a heading begins with a verdict");
            for entry in line.split_whitespace() {
                let (name, neutral) =
                    entry.split_once('=').map_or((entry, None), |(name, it)| (name, Some(it)));
                rows.push(Row { name, verdict, reason, neutral, is_always_refused });
            }
        }
        rows
    }

    /// The row with this name, or else the row with the longest beginning of it.
    pub fn find(self, name: &str) -> Option<Row> {
        let mut found: Option<Row> = None;
        for row in self.rows() {
            if row.name == name {
                return Some(row);
            }
            let fits = row.name.strip_suffix('*').is_some_and(|it| name.starts_with(it));
            if fits && found.is_none_or(|it| it.name.len() < row.name.len()) {
                found = Some(row);
            }
        }
        found
    }
}

impl Row {
    /// Whether a value asks for what Quorate does anyway. Upper and lower case are the same.
    pub fn is_neutral(&self, value: &str) -> bool {
        self.neutral_values().iter().any(|it| it.eq_ignore_ascii_case(value))
    }

    /// The values that ask for what Quorate does anyway.
    pub fn neutral_values(&self) -> Vec<String> {
        let written = self.neutral.into_iter().flat_map(|it| it.split('|'));
        written.map(|it| it.trim_matches('"').replace('~', " ")).collect()
    }

    /// Notes the finding for a setting with this value. For a setting that has only lately become honoured, call
    /// [`Review::takes_effect`] instead.
    pub fn judge(&self, origin: Origin, value: &str, review: &mut Review) {
        match self.verdict != Verdict::Honoured && self.is_neutral(value) {
            true => review.ignore(origin, Self::NEUTRAL),
            false => self.note(origin, review),
        }
    }

    /// Notes the row's verdict, whatever the value is.
    pub fn note(&self, origin: Origin, review: &mut Review) {
        match self.verdict {
            Verdict::Honoured => review.honour(origin, self.reason),
            Verdict::Harmless => review.ignore(origin, self.reason),
            Verdict::Refused if self.is_always_refused => review.refuse_always(origin, self.reason),
            Verdict::Refused => review.refuse(origin, self.reason),
        }
    }

    /// The reason why a neutral value is harmless.
    pub const NEUTRAL: &str = "this value asks for nothing that Quorate lacks";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Place;

    const TABLE: Table = Table(
        "# c\nharmless: h\n  a.* a.b.c\nrefused: r\n  a.b.* x=no|\"\"|1~2\nalways refused: n\n  y\n",
    );

    #[test]
    fn the_most_exact_row_counts_and_a_neutral_value_is_harmless() {
        let reason = |name| TABLE.find(name).map(|it| it.reason);
        assert_eq!(
            ["a.z", "a.b.z", "a.b.c", "b"].map(reason),
            [Some("h"), Some("r"), Some("h"), None]
        );
        let stops = |name, value, is_waiting| {
            let mut review = Review::new(is_waiting);
            TABLE.find(name).unwrap().judge(Origin::new(name, Place::Flag), value, &mut review);
            review.refusal().is_some()
        };
        assert!(!stops("x", "NO", false) && !stops("x", "", false) && !stops("x", "1 2", false));
        assert!(stops("x", "yes", false) && !stops("x", "yes", true) && stops("y", "", true));
    }
}

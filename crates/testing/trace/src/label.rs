//! Labels: the text of a protocol's messages, timers, records and requests, which the caller provides.

use quorate_quoting::printable;

/// Something of a protocol's, in words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// What it is one of: readers of a diagram show and hide messages and timers by kind.
    pub kind: String,
    /// All of it, in one line.
    pub text: String,
    /// Whether it comes again and again and seldom matters, as heartbeats do.
    pub is_routine: bool,
    /// The value that a message proposes or votes for, in a few letters. Empty if it has none.
    pub value: String,
}

impl Label {
    /// A label whose kind is its first word.
    pub fn new(text: &str) -> Self {
        let kind = text.split([' ', '(', '{', ':']).next().unwrap_or_default();
        Label::of_kind(kind, text)
    }

    /// A label of that kind.
    pub fn of_kind(kind: &str, text: &str) -> Self {
        let (kind, text) = (printable(kind), printable(text));
        Label { kind, text, is_routine: false, value: String::new() }
    }

    /// This label, of a message that proposes or votes for that value.
    pub fn carrying(self, value: &str) -> Self {
        Label { value: printable(value), ..self }
    }

    /// This label, as one that comes again and again.
    pub fn routine(self) -> Self {
        Label { is_routine: true, ..self }
    }
}

impl From<&str> for Label {
    fn from(text: &str) -> Self {
        Label::new(text)
    }
}

impl From<String> for Label {
    fn from(text: String) -> Self {
        Label::new(&text)
    }
}

/// A label for people who know no Rust: `Some(3)` is 3, and `None` is nothing.
pub(crate) fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    // By open bracket: whether it belongs to a `Some`.
    let mut open = Vec::new();
    let mut rest = text;
    while let Some(char) = rest.chars().next() {
        let begins_word = !plain.ends_with(|before: char| before.is_alphanumeric());
        if begins_word && rest.starts_with("Some(") {
            open.push(true);
            rest = &rest["Some(".len()..];
            continue;
        }
        let after_none = rest.strip_prefix("None").filter(|_| begins_word);
        if let Some(after) = after_none.filter(|it| !it.starts_with(char::is_alphanumeric)) {
            plain.push_str("nothing");
            rest = after;
            continue;
        }
        let is_dropped = match char {
            '(' => {
                open.push(false);
                false
            }
            ')' => open.pop().unwrap_or(false),
            _ => false,
        };
        if !is_dropped {
            plain.push(char);
        }
        rest = &rest[char.len_utf8()..];
    }
    plain
}

/// Whether the name of a kind of message says no, as `Refused` and `I would not` do. The page draws all such messages alike.
pub(crate) fn is_refusal(kind: &str) -> bool {
    // A `no` alone is only the first word of what a message carries.
    matches!(kind, "Refuse" | "Refused" | "Fenced")
        || (kind.contains(' ') && kind.split(' ').any(|word| matches!(word, "no" | "not")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_may_be_there_is_told_without_rust() {
        for (printed, told) in [
            ("Promise(2.n1, None)", "Promise(2.n1, nothing)"),
            ("Vote(n3, Some((r0, 1)))", "Vote(n3, (r0, 1))"),
            ("Some(Some(3))", "3"),
            ("Awesome(1) NoneSuch", "Awesome(1) NoneSuch"),
            (":) None", ":) nothing"),
        ] {
            assert_eq!(plain(printed), told);
        }
    }

    #[test]
    fn the_kind_is_the_first_word() {
        for text in ["Append term=1", "Append { term: 1 }", "Append(1)", "Append"] {
            assert_eq!(Label::new(text).kind, "Append");
        }
        assert_eq!(Label::new("").kind, "");
    }

    #[test]
    fn a_refusal_is_known_by_a_whole_word_of_its_kind() {
        assert!(["Refused", "I would not", "no vote"].into_iter().all(is_refusal));
        assert!(!["Notify", "I would", "no", ""].into_iter().any(is_refusal));
    }

    #[test]
    fn what_controls_a_terminal_is_spelt_out() {
        let spelt_out = r"a\u0000b\nc\u001b[1m\u007f\u009bé\u202e\uffff";
        assert_eq!(printable("a\0b\nc\x1b[1m\u{7f}\u{9b}é\u{202e}\u{ffff}"), spelt_out);
    }
}

//! Quotes text for command lines that users paste into a shell.

use crate::printable;

/// Beside letters and digits, what no shell gives a meaning within a word.
const PLAIN_IN_SHELLS: &str = "-_./:@%+=,";

/// The text as one word of a shell's command line.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || PLAIN_IN_SHELLS.contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    if printable(text) == text {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // A control character that is pasted acts as a key that is pressed, so it is written as an escape. So are quotes: a shell
    // that doesn't know this form would see the end of the word in one.
    let mut word = String::from("$'");
    for byte in text.bytes() {
        match byte {
            b'\'' | b'\\' | 0..=0x1f | 0x7f.. => word.push_str(&format!("\\{byte:03o}")),
            byte => word.push(char::from(byte)),
        }
    }
    word + "'"
}

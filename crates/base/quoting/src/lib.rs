//! Quotes text from users, peers and files for its destination, so that a shell does not run it and it does not control a
//! terminal.
//!
//! | destination | function |
//! |---|---|
//! | a line to be pasted into a shell | [`shell_word`]; [`shell_value`] behind `NAME=` |
//! | a terminal | [`lines`], which all output passes; [`printable`], [`path`] and [`bytes()`] for what must stay in its line |
//! | fields between double quotes, as etcdctl has them | `quote` in `cli/src/go_string.rs` |
//! | the log | `cli/src/serve/logging.rs`, each field of text with [`printable`], JSON with [`lines`] |
//! | an error or the log, which may quote a URL | [`without_passwords`] |
//! | a line of the audit | `audit::part` in `quorate-admin` |
//! | HTML, SVG | `escape` in `quorate-trace` |
//! | JSON | `serde_json` |
//!
//! What must never live here: I/O, or a dependency. The server, the commands and the simulator all use this crate.

mod passwords;
mod shell;

use std::path::Path;

pub use passwords::{url_passwords, without_passwords};
pub use shell::shell_word;

/// The text in one line that any medium can show. What controls a terminal, turns the direction of the words around it, or
/// has no place in XML is written as JSON escapes it; so a line of JSON still says the same.
pub fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '\n' => printable.push_str("\\n"),
            '\r' => printable.push_str("\\r"),
            '\t' => printable.push_str("\\t"),
            '\0'..='\x1f'
            | '\x7f'..='\u{9f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}'
            | '\u{fffe}'
            | '\u{ffff}' => printable.push_str(&format!("\\u{:04x}", u32::from(char))),
            char => printable.push(char),
        }
    }
    printable
}

/// The value of a shell's variable: between double quotes as etcdctl has it, unless a shell would read it otherwise there.
pub fn shell_value(text: &str) -> String {
    let is_literal = printable(text) == text && !text.contains(['$', '`', '"', '\\', '!']);
    if is_literal { format!("\"{text}\"") } else { shell_word(text) }
}

/// A path in a line of text.
pub fn path(path: impl AsRef<Path>) -> String {
    printable(&path.as_ref().to_string_lossy())
}

/// Bytes in a line of text, such as a key. Those that are not UTF-8 are written as `\xff`.
pub fn bytes(bytes: &[u8]) -> String {
    let chunks = bytes.utf8_chunks();
    chunks.map(|it| printable(it.valid()) + &it.invalid().escape_ascii().to_string()).collect()
}

/// Text of several lines, none of which controls the terminal.
pub fn lines(text: &str) -> String {
    let is_layout = ['\n', '\t'];
    let piece = |piece: &str| match piece.strip_suffix(is_layout) {
        Some(line) => printable(line) + &piece[line.len()..],
        None => printable(piece),
    };
    text.split_inclusive(is_layout).map(piece).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Names that mean something else to a shell, a terminal, a list or a path.
    const NAMES: [&str; 9] = [
        "n3$(touch x)",
        "it's \"n3\"",
        "`id`; rm -r \\ *",
        "n3\nquorate: every claim held",
        "\x1b[2K\x1b[32mHELD\x1b[0m",
        "\u{9b}2J\u{202e}'$(touch x)",
        "a, delete b",
        "../../n3",
        "",
    ];

    #[test]
    fn a_shell_reads_each_name_as_one_word_and_runs_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let forms = |name| [(name, shell_word(name)), (name, shell_value(name))];
        for (name, word) in NAMES.into_iter().flat_map(forms) {
            assert_eq!(printable(&word), word, "it can be pasted");
            let mut bash = Command::new("bash");
            bash.args(["-c", &format!("printf '<%s>' {word}")]).current_dir(&dir);
            let said = bash.output().expect("bash runs").stdout;
            assert_eq!(String::from_utf8_lossy(&said), format!("<{name}>"), "{word}");
            // Which may not know `$'…'`.
            let mut sh = Command::new("sh");
            sh.args(["-c", &format!(": {word}")]).current_dir(&dir);
            assert!(sh.status().expect("sh runs").success(), "{word}");
        }
        assert_eq!(std::fs::read_dir(&dir).expect("it is there").count(), 0, "a name was run");
        assert_eq!(shell_word("n1=http://a:1,n2=http://b:1"), "n1=http://a:1,n2=http://b:1");
        assert_eq!(shell_value("n1=http://[::1]:1"), "\"n1=http://[::1]:1\"");
    }

    #[test]
    fn a_terminal_is_shown_each_name_in_its_line() {
        for name in NAMES {
            let shown = format!("{}\n", printable(name));
            assert_eq!(shown.lines().count(), 1, "{shown}");
            assert!(!shown.trim_end().contains(|c: char| c.is_control() || c == '\u{202e}'));
            assert_eq!(lines(&shown), shown);
            assert_eq!(path(name), printable(name));
            assert_eq!(bytes(name.as_bytes()), printable(name));
        }
        assert_eq!(bytes(b"a\n\x9b\xff"), "a\\n\\x9b\\xff");
        assert_eq!(lines("a\tb\r\n\x1b[1mc\n"), "a\tb\\r\n\\u001b[1mc\n");
    }

    #[test]
    fn json_says_the_same_when_it_is_printed() {
        let json = serde_json::json!({ "names": NAMES });
        for text in [format!("{json}\n"), format!("{json:#}\n")] {
            let printed = lines(&text);
            assert!(!printed.contains(['\x1b', '\u{9b}', '\u{202e}']), "{printed}");
            assert_eq!(
                serde_json::from_str::<serde_json::Value>(&printed).ok(),
                Some(json.clone())
            );
        }
    }
}

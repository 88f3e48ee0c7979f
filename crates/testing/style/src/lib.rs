//! Checks of the project's style that the compiler does not make. `tests/style/main.rs` runs them over the whole workspace.
//!
//! | check | why |
//! |---|---|
//! | [`long_functions`] | A long function has a part that deserves a name. |
//! | [`long_comments`] | Comments are read beside code, in narrow windows. |
//! | [`missing_paths`] | A document that names a file which was moved misleads its reader. |
//! | [`replaced_names`] | A name that was replaced must not come back (`replaced.txt`). |
//! | [`repeated_passages`] | New rows of the lab are copied from old ones, with all that those repeat. |
//!
//! Each check takes the names and texts of files, and returns one line for each violation.
//!
//! `tests/style/dependencies.rs` checks which crates the server and the client compile.

mod passages;

use std::path::Path;

pub use passages::repeated_passages;

/// The longest function, in lines.
const FUNCTION_LINES_MAX: usize = 100;
/// Functions that may be longer: a list, or one short branch for each of many cases.
const MAY_BE_LONG: &[&str] = &[
    "crates/base/raft/tests/raft/script.rs: command",
    "crates/testing/check/src/linear/scenarios.rs: all",
];

/// The longest line of a comment, in characters. Rows of tables may be longer.
const COMMENT_COLUMNS_MAX: usize = 130;

/// Functions that are too long. The text must be formatted by rustfmt: a function ends where a line has nothing but a brace
/// at its own indentation.
pub fn long_functions(file: &str, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let too_long = |(at, line): (usize, &&str)| {
        let name = function_name(line)?;
        let indentation = &line[..line.len() - line.trim_start().len()];
        let end = format!("{indentation}}}");
        let length = lines[at..].iter().position(|line| *line == end)? + 1;
        // A declaration without a body ends before any brace.
        let has_body = lines[at..].iter().find(|line| line.ends_with(['{', ';']))?.ends_with('{');
        let may_be_long = MAY_BE_LONG.contains(&format!("{file}: {name}").as_str());
        (has_body && length > FUNCTION_LINES_MAX && !may_be_long).then(|| {
            format!(
                "{file}:{}: {name} has {length} lines; the most is {FUNCTION_LINES_MAX}",
                at + 1
            )
        })
    };
    lines.iter().enumerate().filter_map(too_long).collect()
}

/// The name of the function that a line begins.
fn function_name(line: &str) -> Option<&str> {
    let (before, after) = line.split_once("fn ")?;
    let is_keyword = |word: &str| {
        matches!(word, "const" | "async" | "unsafe") || word == "pub" || word.starts_with("pub(")
    };
    before.split_whitespace().all(is_keyword).then(|| {
        let end = after.find(|char: char| !char.is_alphanumeric() && char != '_');
        &after[..end.unwrap_or(after.len())]
    })
}

/// Lines of comments that are too long.
pub fn long_comments(file: &str, text: &str) -> Vec<String> {
    let is_too_long = |line: &str| {
        let comment = line.trim_start();
        let is_table = comment.trim_start_matches(['/', '!', ' ']).starts_with('|');
        comment.starts_with("//") && !is_table && line.chars().count() > COMMENT_COLUMNS_MAX
    };
    let lines = text.lines().zip(1..).filter(|(line, _)| is_too_long(line));
    lines
        .map(|(_, number)| {
            format!("{file}:{number}: a comment of more than {COMMENT_COLUMNS_MAX} characters")
        })
        .collect()
}

/// Files that a document names and that do not exist: targets of its links, and paths in backquotes that begin with a folder of
/// the workspace.
pub fn missing_paths(root: &Path, file: &str, text: &str) -> Vec<String> {
    let folder = root.join(file).parent().map(Path::to_path_buf).unwrap_or_default();
    let mut missing = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let links = line.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
        let targets = links.map(|(target, _)| target.split('#').next().unwrap_or_default());
        let local = targets.filter(|target| !target.is_empty() && !target.contains(':'));
        let absent = local.filter(|target| !folder.join(target).exists());
        missing.extend(absent.map(|target| (number, target)));
        let quoted = line.split('`').skip(1).step_by(2);
        let named = quoted.filter(|it| FOLDERS.iter().any(|folder| it.starts_with(folder)));
        let named = named.filter(|path| path.chars().all(is_of_path));
        let exists = |path: &str| root.join(path).exists() || folder.join(path).exists();
        missing.extend(named.filter(|path| !exists(path)).map(|path| (number, path)));
    }
    let line = |(number, path)| format!("{file}:{number}: {path} does not exist");
    missing.into_iter().map(line).collect()
}

/// Folders by which a path in backquotes is known.
const FOLDERS: &[&str] = &["crates/", "docs/", "benches/", "tests/", "tools/", "book/"];

/// Whether a path may have that character. One with a placeholder or an ellipsis names no single file.
fn is_of_path(char: char) -> bool {
    char.is_ascii_lowercase() || char.is_ascii_digit() || "/._-".contains(char)
}

/// Names that were replaced and are used again. `replaced` has a line for each: a folder, the name, and what it is called now.
pub fn replaced_names(replaced: &str, file: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in replaced.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut words = entry.split_whitespace();
        let (Some(folder), Some(old), Some(new)) = (words.next(), words.next(), words.next())
        else {
            found.push(format!("replaced.txt: `{entry}` is not a folder and two names"));
            continue;
        };
        if !file.starts_with(folder) {
            continue;
        }
        let is_of_name = |char: char| char.is_alphanumeric() || char == '_';
        let uses = |line: &str| line.split(|char| !is_of_name(char)).any(|word| word == old);
        let lines = text.lines().zip(1..).filter(|(line, _)| uses(line));
        found
            .extend(lines.map(|(_, number)| format!("{file}:{number}: {old} is called {new} now")));
    }
    found
}

/// The unit tests and examples in a source file that the manifest of its crate keeps from running.
pub fn switched_off_tests(manifest: &str, file: &str, text: &str) -> Vec<String> {
    let lines = || text.lines().map(str::trim_start);
    let has_test = lines().any(|line| line == "#[test]" || line.starts_with("#[tokio::test"));
    let docs = lines().filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let mut languages = docs.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    let has_example = languages.any(|language| !matches!(language, "text" | "sh"));
    let switches = [("test = false", has_test), ("doctest = false", has_example)];
    // Beside a library, the table of a binary concerns only the folder `bin`.
    let is_in_library = manifest.contains("[lib]") && !file.contains("/bin/");
    let tables = manifest.split("\n[").filter(|it| !(is_in_library && it.starts_with("[bin]]")));
    let settings = Vec::from_iter(tables.flat_map(str::lines));
    let wrong = switches.iter().filter(|(off, has)| *has && settings.contains(off));
    wrong.map(|(off, _)| format!("{file}: remove `{off}` from its Cargo.toml")).collect()
}

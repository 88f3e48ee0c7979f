//! The whole workspace keeps to the checks, and each check finds what it is for.

mod dependencies;
mod layout;
mod profiles;

use std::fs;
use std::path::{Path, PathBuf};

use quorate_style::{
    long_comments, long_functions, missing_paths, repeated_passages, replaced_names,
    switched_off_tests,
};

const REPLACED: &str = include_str!("../../replaced.txt");

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The files below a folder with one of those endings, by their paths from the root; none that a build or a generator has made.
fn files(folder: &Path, endings: &[&str], found: &mut Vec<String>) {
    for entry in fs::read_dir(folder).expect("the folder can be read") {
        let path = entry.expect("the folder can be read").path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        // The target of a link is checked in its own place, where its relative paths hold.
        if path.is_symlink() {
            continue;
        }
        if path.is_dir() {
            if !name.starts_with('.') && !matches!(name, "target" | "node_modules" | "generated") {
                files(&path, endings, found);
            }
        } else if endings.iter().any(|ending| name.ends_with(ending)) {
            let path = path.strip_prefix(root()).expect("it is below the root");
            found.push(path.to_str().expect("paths are text").to_owned());
        }
    }
}

/// What a check finds in all files with an ending.
fn violations(ending: &str, check: impl Fn(&str, &str) -> Vec<String>) -> Vec<String> {
    let mut names = Vec::new();
    files(&root(), &[ending], &mut names);
    names.sort();
    assert!(names.len() > 10, "the files are found: {names:?}");
    let text = |name: &str| fs::read_to_string(root().join(name)).expect("the file can be read");
    names.iter().flat_map(|name| check(name, &text(name))).collect()
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn functions_are_short() {
    assert_none(&violations(".rs", long_functions));
}

#[test]
fn comments_are_narrow() {
    assert_none(&violations(".rs", long_comments));
}

#[test]
fn documents_name_files_that_exist() {
    assert_none(&violations(".md", |file, text| missing_paths(&root(), file, text)));
}

#[test]
fn replaced_names_do_not_come_back() {
    assert_none(&violations(".rs", |file, text| replaced_names(REPLACED, file, text)));
}

#[test]
fn no_passage_stands_in_three_rows_of_the_lab() {
    let mut names = Vec::new();
    files(&root().join("crates/lab/lab/src/rows"), &[".rs"], &mut names);
    assert!(names.len() > 79, "the rows are found: {names:?}");
    let text = |name: &str| fs::read_to_string(root().join(name)).expect("the file can be read");
    let rows: Vec<_> = names.iter().map(|name| (name.clone(), text(name))).collect();
    assert_none(&repeated_passages(&rows));
}

/// A crate without unit tests or examples builds no program for them. Cargo would then skip a new one without a word.
#[test]
fn no_test_is_switched_off() {
    assert_none(&violations(".rs", |file, text| {
        let Some((folder, _)) = file.split_once("/src/") else { return Vec::new() };
        let manifest = fs::read_to_string(root().join(folder).join("Cargo.toml"));
        switched_off_tests(&manifest.unwrap_or_default(), file, text)
    }));
    let (off, example) = ("test = false\ndoctest = false\n", "/// ```\n/// run();\n/// ```\n");
    assert_eq!(switched_off_tests(off, "a.rs", &format!("{example}    #[test]\n")).len(), 2);
    assert_eq!(switched_off_tests(off, "a.rs", "//! ```text\n//! ```\n").len(), 0);
    assert_eq!(switched_off_tests("test = false\n", "a.rs", example).len(), 0);
    let both = "[lib]\n\n[[bin]]\ntest = false\n";
    assert_eq!(switched_off_tests(both, "a.rs", "#[test]\n").len(), 0);
    assert_eq!(switched_off_tests(both, "src/bin/a.rs", "#[test]\n").len(), 1);
}

/// `Cargo.toml` turns debug assertions off for our crates, so no test would evaluate one.
#[test]
fn no_crate_asserts_in_debug_builds_alone() {
    let forms =
        ["assert!", "assert_eq!", "assert_ne!", "assertions"].map(|it| format!("debug_{it}"));
    assert_none(&violations(".rs", |file, text| {
        let is_off = file.starts_with("crates/");
        let found = forms.iter().filter(|form| is_off && text.contains(form.as_str()));
        found.map(|form| format!("{file}: {form} is off in tests; use assert!")).collect()
    }));
}

/// Asserts that one source file has a piece of code, however that is wrapped. Test programs may have it too.
#[track_caller]
fn assert_only_in(home: &str, code: &str) {
    let found = violations(".rs", |file, text| {
        let is_source = file.starts_with("crates/") && file.contains("/src/");
        let has_code = is_source && String::from_iter(text.split_whitespace()).contains(code);
        Vec::from_iter(has_code.then(|| file.to_owned()))
    });
    assert_eq!(found, [home], "use what {home} offers instead of `{code}`");
}

#[test]
fn one_function_locks_a_poisoned_mutex() {
    assert_only_in("crates/core/src/poison.rs", ".lock().unwrap_or_else(");
}

#[test]
fn one_client_speaks_http_1() {
    assert_only_in("crates/base/http-client/src/connection.rs", "client::conn::http1");
    // A request line in a string is a client by hand. Tests and fuzz targets need those, to send what no client would.
    assert_none(&violations(".rs", |file, text| {
        let is_test =
            !file.contains("/src/") || file.ends_with("tests.rs") || file.contains("/fuzzed/");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_client = !is_test && code.contains(" HTTP/1.1\\r\\n");
        Vec::from_iter(is_client.then(|| format!("{file}: use quorate-http-client")))
    }));
}

#[test]
fn each_check_finds_what_it_is_for() {
    let body = "        step();\n".repeat(99);
    let long = format!("impl Node {{\n    pub(crate) fn run(&self) {{\n{body}    }}\n}}\n");
    assert_eq!(long_functions("a.rs", &long).len(), 1, "101 lines");
    assert_eq!(
        long_functions("a.rs", &long.replacen("        step();\n", "", 1)).len(),
        0,
        "100 lines"
    );
    let declared =
        format!("trait Node {{\n    fn run(&self);\n    fn stop(&self) {{\n{body}    }}\n}}\n");
    assert_eq!(long_functions("a.rs", &declared).len(), 1, "`stop` alone");

    let words = "word ".repeat(30);
    assert_eq!(long_comments("a.rs", &format!("    // {words}\n")).len(), 1);
    assert_eq!(
        long_comments("a.rs", &format!("//! | {words}|\n    let text = \"{words}\";\n")).len(),
        0
    );

    let text =
        "[here](README.md) [gone](gone.md#part) `crates/gone/src/lib.rs` `crates/…` <https://a.b>";
    assert_eq!(missing_paths(&root(), "a.md", text).len(), 2);

    let copies = |count: usize, text: &str| {
        let files: Vec<_> =
            (0..count).map(|at| (format!("{at}/mod.rs"), text.to_owned())).collect();
        repeated_passages(&files).len()
    };
    let five = "fn run(\n    &self,\n    id: u64,\n) {\n    a();\n    // Why.\n    b();\n    c();\n    d();\n}\n";
    assert_eq!(copies(3, &format!("pub(crate) use a::{{\n    B,\n}};\n{five}")), 0, "five lines");
    assert_eq!(copies(3, &format!("const A: u8 = 1;\n{five}")), 1, "six lines");
    assert_eq!(copies(2, &format!("const A: u8 = 1;\n{five}")), 0, "two rows");

    let replaced = "crates/lab/lab Exhibit Harness\n";
    assert_eq!(replaced_names(replaced, "crates/lab/lab/a.rs", "struct Exhibit;").len(), 1);
    assert_eq!(replaced_names(replaced, "crates/lab/lab/a.rs", "struct Exhibition;").len(), 0);
    assert_eq!(replaced_names(replaced, "crates/base/kv/a.rs", "struct Exhibit;").len(), 0);
}

//! Code that several rows of the lab repeat. The next row would copy it too, so it belongs into a constructor or a shared module.

use std::collections::BTreeMap;
use std::path::Path;

/// So many lines in a row are a passage.
const PASSAGE_LINES: usize = 6;
/// In so many rows a passage may stand.
const ROWS_MAX: usize = 2;

/// Passages that stand word for word in too many rows. Each file is a path and a text formatted by rustfmt. The files
/// of one folder are one row.
///
/// Imports, comments and lone brackets do not count. A signature is one line, since the trait dictates it.
pub fn repeated_passages(files: &[(String, String)]) -> Vec<String> {
    let mut places = BTreeMap::<Vec<String>, BTreeMap<Option<&Path>, (&str, usize)>>::new();
    for (file, text) in files {
        for passage in lines_of_code(text).windows(PASSAGE_LINES) {
            let words = passage.iter().map(|(_, line)| line.clone()).collect();
            let row = Path::new(file).parent();
            places.entry(words).or_default().entry(row).or_insert((file, passage[0].0));
        }
    }
    let repeated = places.values().filter(|places| places.len() > ROWS_MAX);
    repeated
        .map(|places| {
            let places: Vec<_> = places.values().map(|(file, at)| format!("{file}:{at}")).collect();
            format!("the same {PASSAGE_LINES} lines begin at {}", places.join(", "))
        })
        .collect()
}

/// The lines that count, with their numbers and without their indentation.
fn lines_of_code(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut lines = text.lines().map(str::trim).zip(1..);
    while let Some((first, number)) = lines.next() {
        let is_import =
            first.starts_with("use ") || (first.starts_with("pub") && first.contains(" use "));
        let is_signature = super::function_name(first).is_some();
        let mut line = first.to_owned();
        while ((is_import && !line.ends_with(';'))
            || (is_signature && !line.ends_with(['{', '}', ';'])))
            && let Some((more, _)) = lines.next()
        {
            line += more;
        }
        if !is_import && !line.starts_with("//") && line.contains(char::is_alphanumeric) {
            found.push((number, line));
        }
    }
    found
}

//! Lines of the standard input that are commands: the operations of `quorate txn`, and what `quorate watch -i` reads.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::Parser;

use crate::arguments::without_switch_values;
use crate::bad_value::in_plain_words;
use crate::error::CliError;
use crate::go_string::unquote;

/// Reads a line as one of the subcommands of `T`, whose flags are written as on the command line.
pub(crate) fn read<T: Parser>(line: &str) -> Result<T, CliError> {
    let (all, words) = (T::command(), words(line)?);
    let words = match words.first().and_then(|name| all.find_subcommand(name)) {
        Some(command) => without_switch_values(command, words),
        None => words,
    };
    T::try_parse_from(words).map_err(|error| {
        let said = in_plain_words(error, &all).to_string();
        let said = said.lines().next().unwrap_or_default();
        CliError::Misuse(format!("{line:?}: {}", said.strip_prefix("error: ").unwrap_or(said)))
    })
}

/// Splits a line into words. Single quotes work as in a shell, double quotes as in Go.
fn words(line: &str) -> Result<Vec<OsString>, CliError> {
    let open =
        || CliError::Misuse(format!("{line:?}: a quote is not closed, or holds an unknown escape"));
    let mut words = Vec::new();
    let mut rest = line.trim_start_matches('\u{feff}').trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, behind) = match first {
            '"' => unquote(rest).ok_or_else(open)?,
            '\'' => {
                let (word, behind) = rest[1..].split_once('\'').ok_or_else(open)?;
                (word.into(), behind)
            }
            _ => {
                let (word, behind) =
                    rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
                (word.into(), behind)
            }
        };
        words.push(OsString::from_vec(word));
        rest = behind.trim_start();
    }
    Ok(words)
}

//! Hides the secrets in the command line from `ps`.
//!
//! A process with such secrets executes its own program again, with asterisks in their place. The true arguments are then in
//! variables, which other users cannot read. The process keeps its id and its name. `std::env::args` returns the asterisks.

use std::env;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use crate::quoting::url_passwords;

/// The endings of the flags whose value is a secret.
const SECRET_FLAGS: [&str; 5] = ["password", "requirepass", "masterauth", "primaryauth", "-pass"];
/// The variable of a hidden argument has this prefix, and then the argument's index.
const VARIABLE_PREFIX: &str = "_QUORATE_ARGUMENT_";

/// Returns the true command line. It may start the program again, so it must be called before any input or output.
pub(crate) fn hide_secrets() -> Vec<OsString> {
    let mut args = env::args_os();
    let name = args.next().unwrap_or_default();
    let shown = Vec::from_iter(args);
    let restore = |(index, word): (usize, &OsString)| {
        env::var_os(variable(index)).unwrap_or_else(|| word.clone())
    };
    let mut words = Vec::from_iter(shown.iter().enumerate().map(restore));
    if without_secrets(&words) != shown {
        // The secrets are still shown, or the variables were meant for a parent process.
        execute_hidden(&name, &shown);
        words = shown;
    }
    words.insert(0, name);
    words
}

/// Keeps the hidden arguments of this process from a program that it starts.
pub(crate) fn withhold_secrets(command: &mut Command) {
    for (name, _) in
        env::vars_os().filter(|(name, _)| name.as_bytes().starts_with(VARIABLE_PREFIX.as_bytes()))
    {
        command.env_remove(name);
    }
}

/// Returns only if the words have no secret, or the program cannot be executed.
fn execute_hidden(name: &OsString, words: &[OsString]) {
    let hidden = without_secrets(words);
    let Some(program) = own_program().filter(|_| hidden != words) else { return };
    let mut command = Command::new(program);
    withhold_secrets(&mut command);
    for (index, word) in words.iter().enumerate().filter(|(index, word)| **word != hidden[*index]) {
        command.env(variable(index), word);
    }
    // The command also works with visible secrets.
    let _ = command.arg0(name).args(hidden).exec();
}

/// The path that this program was started by. Linux names a process after that path, which may be a link such as `redis-server`.
#[cfg(target_os = "linux")]
fn own_program() -> Option<PathBuf> {
    let running = env::current_exe().ok()?;
    let path = PathBuf::from(".")
        .join(std::ffi::OsStr::from_bytes(rustix::param::linux_execfn().to_bytes()));
    (path.canonicalize().ok()? == running).then_some(path)
}

#[cfg(not(target_os = "linux"))]
fn own_program() -> Option<PathBuf> {
    env::current_exe().ok()
}

fn variable(index: usize) -> String {
    format!("{VARIABLE_PREFIX}{index}")
}

fn without_secrets(words: &[OsString]) -> Vec<OsString> {
    let words = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
    masked(&words).into_iter().map(OsString::from_vec).collect()
}

/// The same words, with an asterisk for each byte of a secret.
fn masked(words: &[&[u8]]) -> Vec<Vec<u8>> {
    let adds_user = words.windows(2).any(|pair| pair[0] == b"user" && pair[1] == b"add");
    let mut all = Vec::new();
    let mut previous = String::new();
    for word in words {
        // One character for each byte, so that places in the text are places in the word.
        let text =
            String::from_iter(word.iter().map(|byte| {
                if byte.is_ascii() { char::from(byte.to_ascii_lowercase()) } else { '?' }
            }));
        let in_same_word = text
            .split_once(['=', ' '])
            .and_then(|(flag, value)| Some(flag.len() + 1 + secret_start(flag, value)?));
        let in_new_user = secret_start("--user", &text).filter(|_| adds_user);
        // In the rules of a Redis user, `>` adds a password.
        let in_rule = text.starts_with('>').then_some(1);
        let start = [secret_start(&previous, &text), in_same_word, in_new_user, in_rule]
            .into_iter()
            .flatten()
            .min();
        let mut hidden = word.to_vec();
        for secret in url_passwords(&text).into_iter().chain(start.map(|start| start..text.len())) {
            hidden[secret].fill(b'*');
        }
        all.push(hidden);
        previous = text;
    }
    all
}

/// Where the secret begins in the value of a flag, if it has one.
fn secret_start(flag: &str, value: &str) -> Option<usize> {
    if !flag.starts_with('-') || flag.contains('=') || flag == "--no-password" {
        None
    } else if flag.ends_with("-user") {
        value.find([':', '>']).map(|at| at + 1)
    } else {
        SECRET_FLAGS.iter().any(|ending| flag.ends_with(ending)).then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_masked() {
        for (line, shown) in [
            ("--RequirePass|pä|--port|1", "--RequirePass|***|--port|1"),
            ("--requirepass pw|--user|ann|on|>pw", "--requirepass **|--user|ann|on|>**"),
            ("--user|ann:p:w|--dest-user=bob:pw", "--user|ann:***|--dest-user=bob:**"),
            ("--password=pw|--password-file|f", "--password=**|--password-file|f"),
            ("user|add|ann:pw", "user|add|ann:**"),
            ("--redis=redis://ä:pw@h:1|a:b", "--redis=redis://ä:**@h:1|a:b"),
        ] {
            let words = Vec::from_iter(line.split('|').map(str::as_bytes));
            assert_eq!(masked(&words).join(&b'|'), shown.as_bytes(), "{line}");
        }
    }
}

//! Hides the secrets in the command line from `ps`, on Linux.
//!
//! The kernel reads a process' arguments from that process' memory. `/proc/self/stat` has their address, and `/proc/self/mem`
//! overwrites them (see proc(5)). No Rust value refers to these bytes: the standard library copies them for each caller. So after
//! [`hide_secrets`], `std::env::args` returns asterisks too.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;

use crate::quoting::url_passwords;

/// The endings of the flags whose value is a secret.
const SECRET_FLAGS: [&str; 5] = ["password", "requirepass", "masterauth", "primaryauth", "-pass"];
/// The place of `arg_start` among the fields of `/proc/self/stat` that follow the program's name.
const ARGUMENTS_FIELD: usize = 45;

/// Overwrites the secrets among the arguments of this process. It must run before any other thread starts.
pub(crate) fn hide_secrets(args: &[OsString]) {
    let words = Vec::from_iter(args.iter().map(|word| word.as_bytes()));
    let (shown, hidden) = (words.join(&0u8), masked(&words).join(&0u8));
    if shown != hidden {
        // Other systems and hardened kernels do not allow this. Files and variables keep a secret out of `ps` there.
        let _ = overwrite(&shown, &hidden);
    }
}

fn overwrite(shown: &[u8], hidden: &[u8]) -> Option<()> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let address: u64 =
        stat.rsplit_once(')')?.1.split_whitespace().nth(ARGUMENTS_FIELD)?.parse().ok()?;
    let memory = OpenOptions::new().read(true).write(true).open("/proc/self/mem").ok()?;
    let mut found = vec![0u8; shown.len()];
    memory.read_exact_at(&mut found, address).ok()?;
    // Only the very bytes of the arguments may be overwritten.
    if found != shown || hidden.len() != shown.len() {
        return None;
    }
    memory.write_all_at(hidden, address).ok()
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

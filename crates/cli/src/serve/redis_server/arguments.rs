//! The command line of `redis-server`: `[FILE] [--NAME VALUE …]… [-]`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_api_redis::settings::file::{self, Directive, Reader};

use crate::endpoints::{text_variable, variable};
use crate::password;

/// The variables with the value of `requirepass`, and with the path of a file that holds the value.
pub(super) const PASSWORD_VARIABLES: [&str; 2] =
    ["QUORATE_REQUIREPASS", "QUORATE_REQUIREPASS_FILE"];

/// All that a server was told.
#[derive(Debug)]
pub(super) struct Input {
    /// Those of the file, then those of the standard input, of the variables, and of the command line.
    pub(super) directives: Vec<Directive>,
    /// The working directory at the start.
    pub(super) start_dir: PathBuf,
    /// The one that the directives choose.
    pub(super) dir: PathBuf,
    /// The absolute path of the file, if it is a regular one.
    pub(super) file: Option<PathBuf>,
    /// Whether another process with the same command line would read the same.
    pub(super) is_repeatable: bool,
}

/// Reads the command line without the program, and the files that it names.
pub(super) fn read(words: &[OsString], start_dir: PathBuf) -> Result<Input, String> {
    let mut reader = Reader::new(start_dir.clone());
    let (mut words, mut file, mut is_repeatable) = (words, None, true);
    if let [first, rest @ ..] = words
        && !first.as_bytes().starts_with(b"-")
    {
        let path = start_dir.join(first);
        reader.read_file(&path)?;
        is_repeatable = path.is_file();
        (words, file) = (rest, is_repeatable.then_some(path));
    }
    let without_dash = match words {
        [dash, rest @ ..] | [rest @ .., dash] if dash == "-" => Some(rest),
        _ => None,
    };
    if let Some(rest) = without_dash {
        reader.read(std::io::stdin().lock(), Path::new("the standard input"))?;
        (words, is_repeatable) = (rest, false);
    }
    if let Some(password) = password_of_variables()? {
        reader.add(Directive {
            name: "requirepass".into(),
            values: vec![password],
            place: None,
        })?;
    }
    directives(words)?.into_iter().try_for_each(|directive| reader.add(directive))?;
    Ok(Input { directives: reader.directives, start_dir, dir: reader.dir, file, is_repeatable })
}

fn password_of_variables() -> Result<Option<Bytes>, String> {
    let [of_value, of_file] = PASSWORD_VARIABLES;
    match (variable(of_value), text_variable(of_file)) {
        (Some(_), Some(_)) => Err(format!("{of_value} and {of_file} exclude each other; set one")),
        (None, Some(path)) => password::from_file(&path)
            .map(|it| Some(it.into()))
            .map_err(|why| format!("{of_file}={path}: {why}")),
        (value, None) => Ok(value.map(|it| Bytes::copy_from_slice(it.as_bytes()))),
    }
}

/// As in Redis, a flag's first value may begin with `--`, and a flag may be one word with its values: `"--maxmemory 1gb"`.
fn directives(words: &[OsString]) -> Result<Vec<Directive>, String> {
    let mut directives: Vec<Directive> = Vec::new();
    for word in words.iter().map(|word| word.as_bytes()) {
        // `--save` and `--sentinel` may stand alone.
        let awaits_value = directives.last().is_some_and(|last| {
            last.values.is_empty() && !["save", "sentinel"].contains(&&*last.name)
        });
        match (word.strip_prefix(b"--").filter(|_| !awaits_value), directives.last_mut()) {
            (Some(flag), _) => {
                let words = file::words(flag).ok_or("a flag has unbalanced quotes")?;
                let (name, values) = words.split_first().ok_or("-- is no flag")?;
                let name = String::from_utf8_lossy(name).to_ascii_lowercase();
                directives.push(Directive { name, values: values.to_vec(), place: None });
            }
            (None, Some(last)) => last.values.push(Bytes::copy_from_slice(word)),
            (None, None) => {
                return Err("write the file first, and then each setting as --NAME VALUE".into());
            }
        }
    }
    for directive in &mut directives {
        if directive.name == "save" && directive.values.is_empty() {
            directive.values.push(Bytes::new());
        }
    }
    Ok(directives)
}

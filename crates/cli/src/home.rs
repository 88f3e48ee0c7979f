//! `~` at the beginning of a path. A shell leaves it as it is in `--data-dir=~/data`, and no shell sees variables and files.

use std::any::TypeId;
use std::path::{Path, PathBuf};

use clap::Command;
use clap::builder::{PathBufValueParser, TypedValueParser};

/// The same command and subcommands, whose paths are [expanded](expand).
pub(crate) fn expanding(command: Command) -> Command {
    let command =
        command.mut_args(|arg| match arg.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            true => arg.value_parser(PathBufValueParser::new().try_map(expand)),
            false => arg,
        });
    command.mut_subcommands(expanding)
}

/// Replaces a leading `~` by the home directory. A path that exists as it is written stays: it may hold a node's data.
pub(crate) fn expand(path: PathBuf) -> Result<PathBuf, &'static str> {
    below(std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from), path)
}

fn below(home: Option<PathBuf>, path: PathBuf) -> Result<PathBuf, &'static str> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.exists() {
        return Ok(path);
    }
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) if rest == Path::new("") => Ok(home),
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        (Ok(_), None) => Err("HOME is not set, so ~ stands for nothing; write the whole path"),
        (Err(_), _) => Err(
            "the homes of other users are not looked up; write the whole path, or ./ before this one",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_is_the_home_directory_or_an_error() {
        let at_home = |path: &str| below(Some("/home/ada".into()), path.into()).ok();
        for (path, expected) in
            [("~/qd", "/home/ada/qd"), ("~", "/home/ada"), ("./~/qd", "./~/qd"), ("a~", "a~")]
        {
            assert_eq!(at_home(path), Some(expected.into()));
        }
        assert_eq!(at_home("~eve/qd"), None);
        assert!(below(None, "~/qd".into()).is_err());
    }
}

//! Says in plain words what is wrong with the value of a flag. Clap passes on the errors of Rust's parsers, and writes ranges as
//! Rust does.

use std::error::Error as _;
use std::num::{IntErrorKind, ParseFloatError, ParseIntError};

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// The same error, in plain words if it is about a number, and without the password of a URL. `command` has the output's style.
pub(crate) fn in_plain_words(error: Error, command: &Command) -> Error {
    let text = error.to_string();
    let hidden = crate::quoting::without_passwords(&text);
    if error.use_stderr() && hidden != text {
        return Error::raw(error.kind(), hidden.trim_start_matches("error: ")).with_cmd(command);
    }
    let why = error.source().and_then(|source| {
        if let Some(error) = source.downcast_ref::<ParseIntError>() {
            return Some(about_whole_number(error).to_owned());
        }
        if source.is::<ParseFloatError>() {
            return Some("write a number".to_owned());
        }
        about_range(&source.to_string())
    });
    let Some(why) = why else { return error };
    let said = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    let (value, flag) = (said(ContextKind::InvalidValue), said(ContextKind::InvalidArg));
    let text = format!(
        "invalid value '{value}' for '{flag}': {why}\n\nFor more information, try '--help'.\n"
    );
    Error::raw(ErrorKind::ValueValidation, text).with_cmd(command)
}

fn about_whole_number(error: &ParseIntError) -> &'static str {
    match error.kind() {
        IntErrorKind::PosOverflow => "the number is too large",
        IntErrorKind::NegOverflow => "the number is too small",
        _ => "write a whole number",
    }
}

/// Reads clap's "0 is not in 1..=64". A range without an end goes up to the largest number there is.
fn about_range(said: &str) -> Option<String> {
    let (_, range) = said.split_once(" is not in ")?;
    let (least, most) = range.split_once("..")?;
    let (least, most) = (least.parse::<i128>().ok()?, most.trim_start_matches('='));
    match most.parse::<i128>() {
        Ok(most) if most < i64::MAX.into() => {
            Some(format!("write a number from {least} to {most}"))
        }
        _ => Some(format!("write {least} or more")),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, value_parser};

    use super::*;

    #[test]
    fn a_number_that_is_refused_is_told_without_the_words_of_rusts_parsers() {
        let flag = |name: &'static str| Arg::new(name).long(name).allow_negative_numbers(true);
        let command = Command::new("test")
            .arg(flag("port").value_parser(value_parser!(u16).range(1..)))
            .arg(flag("nodes").value_parser(value_parser!(u16).range(1..=64)))
            .arg(flag("rev").value_parser(value_parser!(i64).range(0..)))
            .arg(flag("ratio").value_parser(value_parser!(f64)));
        for (line, words) in [
            ("--port=x", "invalid value 'x' for '--port <port>': write a whole number\n"),
            ("--port=", "write a whole number"),
            ("--port=0", "write a number from 1 to 65535"),
            ("--nodes=65", "write a number from 1 to 64"),
            ("--rev=-1", "write 0 or more"),
            ("--rev=99999999999999999999", "the number is too large"),
            ("--ratio=x", "write a number"),
        ] {
            let refused = command.clone().try_get_matches_from(["test", line]);
            let error = in_plain_words(refused.expect_err("it was taken"), &command);
            assert_eq!(error.exit_code(), 2);
            let said = error.to_string();
            assert!(said.contains(words), "{line}: {said}");
        }
        let refused = command.clone().try_get_matches_from(["test", "--prot=1"]);
        let said = in_plain_words(refused.expect_err("it was taken"), &command).to_string();
        assert!(said.contains("--port"), "other errors stay as they are: {said}");
    }
}

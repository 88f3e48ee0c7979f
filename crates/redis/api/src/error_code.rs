//! Sorts error replies into a fixed set of codes, for metrics and the audit log. A script can return any text as an error.

use crate::resp::value::Value;

/// The end of an `ERR` that leaves the command's outcome open.
pub(crate) const MAY_HAVE_HAPPENED: &str = "the command may have happened";
/// The code of such an error.
pub(crate) const UNCERTAIN: &str = "UNCERTAIN";
/// The code of an error whose first word is not among the codes.
const OTHER: &str = "OTHER";

const FIRST_WORDS: [&str; 20] = [
    "BUSY",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "ERR",
    "EVENTCONFLICT",
    "EXECABORT",
    "MISCONF",
    "MOVED",
    "NOAUTH",
    "NOPERM",
    "NOSCRIPT",
    "NOTASK",
    "OOM",
    "READONLY",
    "STALETOKEN",
    "TOOLATE",
    "TRYAGAIN",
    "WRONGPASS",
    "WRONGTYPE",
    "WRONGVERSION",
];

/// All codes.
pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    FIRST_WORDS.into_iter().chain([UNCERTAIN, OTHER])
}

/// The code of a reply, if it is an error.
pub(crate) fn of(reply: &Value) -> Option<&'static str> {
    let text = match reply {
        Value::Error(text) => text.as_bytes(),
        Value::Encoded(bytes) => bytes.strip_prefix(b"-")?.trim_ascii_end(),
        _ => return None,
    };
    if text.ends_with(MAY_HAVE_HAPPENED.as_bytes()) {
        return Some(UNCERTAIN);
    }
    let word = text.split(|byte| *byte == b' ').next();
    Some(FIRST_WORDS.into_iter().find(|code| Some(code.as_bytes()) == word).unwrap_or(OTHER))
}

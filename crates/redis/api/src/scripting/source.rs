//! The text of a script or library: its limits, its digest, and the options in its first line.

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::parse::limits::SOURCE_TOO_LONG;
use crate::parse::words::quoted;
use crate::resp::value::ErrorText;

/// The longest text. The compiler can't be interrupted.
const BYTES_MAX: usize = 512 << 10;
/// The compiler's time grows with the square of the length of a chain of these words.
const JUMPS: [&[u8]; 4] = [b"and", b"or", b"elseif", b"break"];
const JUMPS_MAX: usize = 5_000;

pub(super) const TOO_MANY_JUMPS: &str =
    "ERR a script has at most 5000 of the words and, or, elseif and break";
/// The flags of scripts and functions. Only the first two have an effect here.
pub(super) const FLAGS: [&str; 5] =
    ["no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// The flags that a script or function declares: a bit for each of [`FLAGS`], from the lowest on.
#[derive(Clone, Copy)]
pub(super) struct Flags(pub(super) i64);

impl Flags {
    pub(super) fn may_write(self) -> bool {
        self.0 & 1 == 0
    }

    pub(super) fn allows_oom(self) -> bool {
        self.0 & 2 != 0
    }
}

/// SHA-1 in 40 small hexadecimal digits.
pub(super) fn sha1_hex(bytes: &[u8]) -> Bytes {
    let digit = |nibble: u8| b"0123456789abcdef"[usize::from(nibble & 15)];
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    hash.as_ref().iter().flat_map(|byte| [digit(byte >> 4), digit(*byte)]).collect()
}

/// Refuses a text that is too long.
pub(crate) fn check_length(source: &[u8]) -> Result<(), ErrorText> {
    match source.len() > BYTES_MAX {
        true => Err(SOURCE_TOO_LONG.into()),
        false => Ok(()),
    }
}

/// What the compiler is given. The end of the first line stays, so that lines keep their numbers.
pub(super) fn body(source: &[u8]) -> Result<&[u8], ErrorText> {
    check_length(source)?;
    let words = source.split(|byte| !byte.is_ascii_alphabetic());
    if words.filter(|word| JUMPS.contains(word)).count() > JUMPS_MAX {
        return Err(TOO_MANY_JUMPS.into());
    }
    Ok(&source[shebang(source).map_or(0, |line| line.len() + 2)..])
}

/// The first line without its `#!`, if it begins so.
fn shebang(source: &[u8]) -> Option<&[u8]> {
    source.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()
}

/// The engine that a first line names, and its options.
fn words(line: &[u8]) -> (&[u8], impl Iterator<Item = &[u8]>) {
    let mut words = line.split(u8::is_ascii_whitespace);
    (words.next().unwrap_or_default(), words.filter(|word| !word.is_empty()))
}

/// The flags in a script's first line. None if it has no such line.
pub(super) fn declared_flags(source: &[u8]) -> Result<Option<Flags>, ErrorText> {
    let Some(line) = shebang(source) else { return Ok(None) };
    if !source.contains(&b'\n') {
        return Err("ERR Invalid script shebang".into());
    }
    let (engine, options) = words(line);
    let mut bits = 0;
    for option in options {
        let Some(flags) = option.strip_prefix(b"flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {}", quoted(option)).into());
        };
        for flag in flags.split(|byte| *byte == b',').filter(|flag| !flag.is_empty()) {
            let Some(bit) = FLAGS.iter().position(|known| known.as_bytes() == flag) else {
                return Err(
                    format!("ERR Unexpected flag in script shebang: {}", quoted(flag)).into()
                );
            };
            bits |= 1 << bit;
        }
    }
    match engine.eq_ignore_ascii_case(b"lua") {
        true => Ok(Some(Flags(bits))),
        false => Err(format!("ERR Could not find scripting engine '{}'", quoted(engine)).into()),
    }
}

/// The name that a library gives itself.
pub(super) fn library_name(source: &[u8]) -> Result<Bytes, ErrorText> {
    let line = shebang(source).ok_or("ERR Missing library metadata")?;
    if !source.contains(&b'\n') {
        return Err("ERR Invalid library metadata".into());
    }
    let (engine, options) = words(line);
    let mut name = None;
    for option in options {
        let Some(given) = option.strip_prefix(b"name=") else {
            return Err(format!("ERR Invalid metadata value given: {}", quoted(option)).into());
        };
        if name.replace(given).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    check_name("Library", name)?;
    match engine.eq_ignore_ascii_case(b"lua") {
        true => Ok(Bytes::copy_from_slice(name)),
        false => Err(format!("ERR Engine '{}' not found", quoted(engine)).into()),
    }
}

/// Refuses the name of a library or function unless it is a word.
pub(super) fn check_name(of: &str, name: &[u8]) -> Result<(), ErrorText> {
    if !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Ok(());
    }
    let rule = "letters, numbers, or underscores(_) and must be at least one character long";
    Err(format!("ERR {of} names can only contain {rule}").into())
}

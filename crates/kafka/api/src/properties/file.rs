//! Reads a `server.properties`: the format of Java's `Properties.load`, and what editors and people add to it.
//!
//! Beyond Java, it takes a byte order mark, UTF-16, quotes around a value, a comment after a value, and blanks after the
//! backslash that continues a line.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use quorate_settings::Place;

use super::{Properties, Property, PropertyError, key, unquoted};

const BYTES_MAX: usize = 1 << 20;
/// Parts of the names of settings whose values may have any character.
const SECRETS: [&str; 2] = ["password", "jaas"];

pub(super) fn read(path: &Path) -> Result<Properties, PropertyError> {
    let (name, mut bytes) = (path.display().to_string(), Vec::new());
    File::open(path)
        .and_then(|file| file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| PropertyError(format!("--kafka-config {name}: {error}")))?;
    parse(&name, &bytes)
}

/// The last line with a name counts.
pub(super) fn parse(file: &str, bytes: &[u8]) -> Result<Properties, PropertyError> {
    let text = decode(bytes).replace("\r\n", "\n").replace(['\u{feff}', '\u{200b}', '\u{1a}'], "");
    if bytes.len() > BYTES_MAX || text.contains('\0') {
        let why = "it is no text of at most 1 MiB; give a server.properties in UTF-8";
        return Err(PropertyError(format!("--kafka-config {file}: {why}")));
    }
    let mut properties = Properties::default();
    let mut lines = text.split(['\n', '\r']).map(str::trim).enumerate();
    while let Some((index, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!', ';']) {
            continue;
        }
        let (mut line, mut part) = (String::new(), first);
        while (part.len() - part.trim_end_matches('\\').len()) % 2 == 1 {
            line.push_str(&part[..part.len() - 1]);
            part = lines.next().map_or("", |(_, next)| next);
        }
        line.push_str(part);
        let (name, value) = split(&line);
        let place = Place::Line(file.into(), index + 1);
        properties
            .0
            .insert(key(name), Property { value: unescaped(value), written: name.into(), place });
    }
    Ok(properties)
}

/// Bytes that are no Unicode are in Latin-1, as Java assumes.
fn decode(bytes: &[u8]) -> String {
    let unit: fn([u8; 2]) -> u16 = match (bytes, str::from_utf8(bytes)) {
        ([0xff, 0xfe, ..], _) => u16::from_le_bytes,
        ([0xfe, 0xff, ..], _) => u16::from_be_bytes,
        (_, Ok(text)) => return text.into(),
        (_, Err(_)) => {
            let rest = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
            return rest.iter().copied().map(char::from).collect();
        }
    };
    let units: Vec<u16> = bytes.as_chunks::<2>().0.iter().copied().map(unit).collect();
    String::from_utf16_lossy(&units)
}

/// The name and the value of a line.
fn split(line: &str) -> (&str, &str) {
    let end = line.find(|it: char| it == '=' || it == ':' || it.is_whitespace());
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let value = rest.trim_start().strip_prefix(['=', ':']).unwrap_or(rest);
    if SECRETS.iter().any(|part| name.contains(part)) {
        return (name, value.trim());
    }
    let comment =
        value.match_indices('#').find(|(at, _)| value[..*at].ends_with(char::is_whitespace));
    (unquoted(name), unquoted(comment.map_or(value, |(at, _)| &value[..at])))
}

fn unescaped(value: &str) -> String {
    let (mut text, mut chars) = (String::new(), value.chars());
    while let Some(next) = chars.next() {
        if next != '\\' {
            text.push(next);
            continue;
        }
        text.extend(chars.next().map(|escaped| match escaped {
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'f' => '\u{c}',
            'u' => {
                let digits: String = chars.by_ref().take(4).collect();
                let code = u32::from_str_radix(&digits, 16).ok();
                code.and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            other => other,
        }));
    }
    text
}

//! The fields of a JSON object in a request. Names ignore case and underscores, and `null` counts as absent.

use std::time::Duration;

use quorate_frontend::duration;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::failure::ConsulError;

/// The longest TTL, interval or other time.
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The length of an escape such as `\u00e9`.
const ESCAPE_BYTES: usize = 6;

/// The fields that were not taken yet.
#[derive(Default)]
pub(super) struct Fields(Map<String, Value>);

impl Fields {
    /// An empty body has no fields.
    pub(super) fn of_body(body: &[u8]) -> Result<Self, ConsulError> {
        if body.trim_ascii().is_empty() {
            return Ok(Fields::default());
        }
        Ok(Fields(parse::<Option<_>>(body)?.unwrap_or_default()))
    }

    /// Reads the body of a registration or a session as Consul does. A text in another encoding, or a tag that is `null`,
    /// must not keep an instance out of the catalog.
    pub(super) fn of_lenient_body(body: &[u8]) -> Result<Self, ConsulError> {
        let mut fields = Fields::of_body(lossy_json(body).as_bytes())?;
        fill_null_texts(&mut fields.0);
        Ok(fields)
    }

    pub(super) fn of(object: Map<String, Value>) -> Self {
        Fields(object)
    }

    /// Whether no field says anything.
    pub(super) fn is_blank(&self) -> bool {
        self.0.values().all(is_blank)
    }

    /// Drops the fields that say nothing. A key of the metadata says something also without a value.
    pub(super) fn drop_blanks(&mut self) {
        self.0.retain(|name, value| {
            !is_blank(value) || (name.eq_ignore_ascii_case("meta") && value.is_object())
        });
    }

    pub(super) fn optional<T: DeserializeOwned>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, ConsulError> {
        let Some(value) = self.remove(name) else { return Ok(None) };
        serde_json::from_value(value).map_err(|error| malformed(format_args!("{name}: {error}")))
    }

    /// A field, or its type's default.
    pub(super) fn take<T: DeserializeOwned + Default>(
        &mut self,
        name: &str,
    ) -> Result<T, ConsulError> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    pub(super) fn object(&mut self, name: &str) -> Result<Fields, ConsulError> {
        self.take(name).map(Fields)
    }

    pub(super) fn objects(&mut self, name: &str) -> Result<Vec<Fields>, ConsulError> {
        let objects: Vec<Option<_>> = self.take(name)?;
        Ok(objects.into_iter().flatten().map(Fields).collect())
    }

    /// A text like `10s`, or a number of nanoseconds.
    pub(super) fn duration(&mut self, name: &str) -> Result<Option<Duration>, ConsulError> {
        let time = match self.remove(name) {
            None => return Ok(None),
            Some(Value::String(text)) if text.is_empty() => return Ok(None),
            Some(Value::String(text)) => duration::parse(&text),
            Some(other) => other.as_u64().map(Duration::from_nanos),
        };
        match time.filter(|time| *time <= DURATION_MAX) {
            None => {
                Err(malformed(format_args!("{name}: write a time like 10s, of at most a year")))
            }
            time => Ok(time),
        }
    }

    /// The same, rounded up to milliseconds; 0 if it is absent. Less than one is refused: the client has meant seconds.
    pub(super) fn milliseconds(&mut self, name: &str) -> Result<u64, ConsulError> {
        let time = self.duration(name)?.unwrap_or_default();
        if !time.is_zero() && time < Duration::from_millis(1) {
            return Err(malformed(format_args!(
                "{name}: write a time like \"30s\"; a number counts nanoseconds"
            )));
        }
        Ok(milliseconds(time))
    }

    /// Refuses a remaining field, unless it has its type's zero value: clients send those for what they do not use.
    pub(super) fn finish(mut self) -> Result<(), ConsulError> {
        self.refuse_other_tenants()?;
        match self.0.iter().find(|(_, value)| !is_blank(value)) {
            Some((name, _)) => Err(ConsulError::unsupported(format_args!("the field {name:?}"))),
            None => Ok(()),
        }
    }

    /// Every record is in the default namespace and partition.
    pub(super) fn refuse_other_tenants(&mut self) -> Result<(), ConsulError> {
        for name in ["Namespace", "Partition"] {
            if !matches!(self.take::<String>(name)?.as_str(), "" | "default") {
                return Err(ConsulError::unsupported(format_args!("the field {name:?}")));
            }
        }
        Ok(())
    }

    /// Drops fields of Consul's that are safe to ignore.
    pub(super) fn ignore(&mut self, names: &[&str]) {
        for name in names {
            self.remove(name);
        }
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Value> {
        remove_field(&mut self.0, name)
    }
}

/// Removes a field in all its spellings, and returns its value. `name` has no underscore.
pub fn remove_field(object: &mut Map<String, Value>, name: &str) -> Option<Value> {
    let wanted = || name.bytes().map(|byte| byte.to_ascii_lowercase());
    let mut found = None;
    object.retain(|given, value| {
        let letters = given.bytes().filter(|byte| *byte != b'_');
        let is_it = letters.map(|byte| byte.to_ascii_lowercase()).eq(wanted());
        if is_it && !value.is_null() {
            found = Some(value.take());
        }
        !is_it
    });
    found
}

/// Replaces each `null` among a registration's tags and metadata by an empty text.
pub fn fill_null_texts(body: &mut Map<String, Value>) {
    let fill = |value: &mut Value| {
        if value.is_null() {
            *value = Value::String(String::new());
        }
    };
    for (name, value) in body {
        match (name.replace('_', "").to_ascii_lowercase().as_str(), value) {
            ("tags", Value::Array(tags)) => tags.iter_mut().for_each(fill),
            ("meta" | "nodemeta", Value::Object(pairs)) => pairs.values_mut().for_each(fill),
            ("service", Value::Object(instance)) => fill_null_texts(instance),
            _ => {}
        }
    }
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ConsulError> {
    // Some editors and shells begin a file with a byte order mark.
    serde_json::from_slice(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body))
        .map_err(malformed)
}

/// A body with U+FFFD for each byte that is not UTF-8, and for each escape of half a character. Consul reads JSON like that.
pub fn lossy_json(body: &[u8]) -> String {
    let (mut text, mut at) = (String::from_utf8_lossy(body).into_owned(), 0);
    while let Some(offset) = text.get(at..).and_then(|rest| rest.find('\\')) {
        at += offset;
        at += match (escaped_unit(&text, at), escaped_unit(&text, at + ESCAPE_BYTES)) {
            (Some(0xD800..=0xDBFF), Some(0xDC00..=0xDFFF)) => 2 * ESCAPE_BYTES,
            (Some(0xD800..=0xDFFF), _) => {
                text.replace_range(at..at + ESCAPE_BYTES, "\\ufffd");
                ESCAPE_BYTES
            }
            // The escaped character may be a backslash.
            _ => 2,
        };
    }
    text
}

/// The UTF-16 code unit whose escape begins at this byte.
fn escaped_unit(text: &str, at: usize) -> Option<u16> {
    u16::from_str_radix(text.get(at..at + ESCAPE_BYTES)?.strip_prefix("\\u")?, 16).ok()
}

pub(super) fn malformed(why: impl std::fmt::Display) -> ConsulError {
    ConsulError::invalid(format!("Request decode failed: {why}"))
}

pub(super) fn milliseconds(time: Duration) -> u64 {
    time.as_nanos().div_ceil(1_000_000) as u64
}

/// Whether a value is its type's zero value, or an object of those.
pub fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(number) => number.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
    }
}

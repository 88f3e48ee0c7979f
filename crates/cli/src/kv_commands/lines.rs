//! Keys and values as text and as JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use quorate_client::proto::mvccpb::KeyValue;
use serde_json::{Value, json};

/// What is printed of each pair. The key and the value have a line each.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lines {
    pub(crate) has_keys: bool,
    pub(crate) has_values: bool,
    pub(crate) is_hex: bool,
}

impl Lines {
    /// Keys with their values.
    pub(crate) fn pairs(is_hex: bool) -> Self {
        Lines { has_keys: true, has_values: true, is_hex }
    }

    pub(crate) fn of(self, kvs: &[KeyValue]) -> Vec<u8> {
        let mut lines = Vec::new();
        for kv in kvs {
            if self.has_keys {
                self.add(&mut lines, &kv.key);
            }
            if self.has_values {
                self.add(&mut lines, &kv.value);
            }
        }
        lines
    }

    fn add(self, lines: &mut Vec<u8>, text: &[u8]) {
        if self.is_hex {
            lines.extend(text.iter().flat_map(|byte| format!("\\x{byte:02x}").into_bytes()));
        } else {
            lines.extend_from_slice(text);
        }
        lines.push(b'\n');
    }
}

pub(crate) fn as_json(kv: &KeyValue) -> Value {
    json!({
        "key": BASE64_STANDARD.encode(&kv.key),
        "create_revision": kv.create_revision,
        "mod_revision": kv.mod_revision,
        "version": kv.version,
        "value": BASE64_STANDARD.encode(&kv.value),
        "lease": kv.lease,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_are_printed_as_they_are_unless_in_hexadecimal() {
        let kv = KeyValue {
            key: b"k\xfe".to_vec().into(),
            value: b"v".to_vec().into(),
            ..KeyValue::default()
        };
        let kvs = std::slice::from_ref(&kv);
        assert_eq!(Lines::pairs(false).of(kvs), b"k\xfe\nv\n");
        assert_eq!(Lines::pairs(true).of(kvs), b"\\x6b\\xfe\n\\x76\n");
        assert_eq!(Lines { has_values: false, ..Lines::pairs(false) }.of(kvs), b"k\xfe\n");
        assert_eq!(Lines { has_keys: false, ..Lines::pairs(false) }.of(kvs), b"v\n");
        assert_eq!(as_json(&kv)["key"], "a/4=");
    }
}

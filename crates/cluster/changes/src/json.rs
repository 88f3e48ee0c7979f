//! What the JSON records of all feeds share. The manual documents them, and consumers depend on that: fields may only be added.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// The transaction of the keys that a feed begins with.
pub const CONTENTS: &str = "contents";

/// Adds the fields that each record has, and encodes the record.
pub fn finish(mut record: Value, feed: u64, transaction: String) -> Vec<u8> {
    record["feed"] = feed.into();
    record["txn"] = transaction.into();
    record.to_string().into_bytes()
}

/// Text stays text. Control characters would take six bytes each, so they count as binary.
pub fn bytes(bytes: &[u8]) -> Value {
    let is_plain = bytes.iter().all(|byte| *byte >= b' ' || b"\t\n\r".contains(byte));
    match str::from_utf8(bytes) {
        Ok(text) if is_plain => text.into(),
        _ => binary(bytes),
    }
}

/// The bytes in Base64.
pub fn binary(bytes: &[u8]) -> Value {
    json!({"base64": STANDARD.encode(bytes)})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_all_other_bytes_are_base64() {
        assert_eq!(bytes("é \"a\"\n".as_bytes()), json!("é \"a\"\n"));
        assert_eq!(
            [bytes(b"\xff"), bytes(b"\0")],
            ["/w==", "AA=="].map(|it| json!({"base64": it}))
        );
    }
}

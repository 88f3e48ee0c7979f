//! Kafka's requests, responses and record batches.

use bytes::Bytes;
use quorate_kafka_wire::batch::{self, Builder, Compression, HEADER_BYTES, Records, Rules};
use quorate_kafka_wire::{AnyRequest, AnyResponse, ApiKey, RequestHeader};

/// A frame for each version of each API. Zeros are empty fields in older versions, and twos short fields in flexible ones.
pub(crate) fn frames() -> Vec<Vec<u8>> {
    let frame = |key: ApiKey, version: i16| {
        let filler = if key.is_flexible(version) { 2 } else { 0 };
        [&key.code().to_be_bytes()[..], &version.to_be_bytes(), &[0; 6], &[filler; 200]].concat()
    };
    ApiKey::ALL
        .iter()
        .flat_map(|&key| key.versions().map(move |version| frame(key, version)))
        .collect()
}

/// Reads a frame as a request, and its body as a response. What is understood must stay the same when it is written and read.
pub(crate) fn frame(bytes: &[u8]) {
    let Ok((header, body)) = RequestHeader::decode(Bytes::copy_from_slice(bytes)) else { return };
    let Some(key) = ApiKey::from_code(header.api_key) else { return };
    let version = header.api_version;
    if let Ok(request) = AnyRequest::decode(key, body.clone(), version) {
        let again = RequestHeader::decode(request.to_frame(version, 1, "").slice(4..));
        assert_eq!(again.and_then(|(_, body)| AnyRequest::decode(key, body, version)), Ok(request));
    }
    if let Ok((id, response)) = AnyResponse::from_frame(key, body, version) {
        let again = response.to_frame(version, id).slice(4..);
        assert_eq!(AnyResponse::from_frame(key, again, version), Ok((id, response)));
    }
}

pub(crate) fn batches() -> Vec<Vec<u8>> {
    let mut builder = Builder::default();
    builder.record(5, Some(b"key"), Some(&b"a value, ".repeat(9))).record(
        3,
        None,
        Some(b"another"),
    );
    builder.record(9, Some(b"key"), None);
    Compression::ALL.map(|compression| builder.finish(compression)).into()
}

/// A batch that a broker accepts must be readable, before and after compaction.
pub(crate) fn batch(bytes: &[u8]) {
    batch::split(bytes).for_each(drop);
    // With a true length and CRC, or nearly no input would get past them.
    let mut bytes = bytes.to_vec();
    if bytes.len() >= HEADER_BYTES {
        let (length, crc) = (bytes.len() as u32 - 12, crc32c::crc32c(&bytes[21..]));
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
    let Ok(valid) = batch::validate(bytes.into(), Rules::NONE) else { return };
    let thin = batch::retain(&valid.bytes, |record| record.key.is_some()).expect("it was valid");
    let all = Records::of(&valid.bytes).expect("it was valid");
    let kept = Records::of(&thin).expect("it was just written");
    let with_keys = all.iter().filter(|record| record.expect("it was valid").key.is_some());
    assert!(kept.iter().eq(with_keys));
}

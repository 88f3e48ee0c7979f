//! Messages and batches against bytes that are written out here. `tests/kafka` compares them with a real Kafka and real clients.

use bytes::Bytes;
use quorate_kafka_wire::batch::{
    self, BatchError, Builder, Compression, HEADER_BYTES, INFLATED_BYTES_MAX, Marker, RecordFault,
    Records, Rules,
};
use quorate_kafka_wire::messages::*;
use quorate_kafka_wire::{
    DecodeError, ErrorCode, Message, REQUEST_ELEMENTS_MAX, Request, RequestHeader, Response,
    STRING_BYTES_MAX,
};

const ANY: Rules = Rules::NONE;

fn decoded<M: Message>(body: &[u8], version: i16) -> Result<M, DecodeError> {
    M::decode(Bytes::copy_from_slice(body), version)
}

fn encoded(message: &impl Message, version: i16) -> Vec<u8> {
    let mut body = Vec::new();
    message.encode(version, &mut body);
    body
}

/// Three records with the timestamps 50, 70 and 60. The last has no key.
fn three(compression: Compression) -> Vec<u8> {
    let value = [b'v'; 100];
    let mut builder = Builder::default();
    builder.producer(7, 1, i32::MAX).record(50, Some(b"a"), Some(&value)).record(
        70,
        Some(b"b"),
        None,
    );
    builder.record(60, None, Some(&value)).finish(compression)
}

/// The batch after a change, with a true length and CRC.
fn edited(mut batch: Vec<u8>, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    change(&mut batch);
    let (length, crc) = (batch.len() as u32 - 12, crc32c::crc32c(&batch[21..]));
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch
}

fn with_payload(compression: Compression, payload: &[u8]) -> Vec<u8> {
    edited(three(compression), |batch| drop(batch.splice(HEADER_BYTES.., payload.iter().copied())))
}

fn refusal(batch: Vec<u8>) -> Option<BatchError> {
    batch::validate(batch.into(), ANY).err().map(|it| it.error)
}

fn offsets_and_times(batch: &[u8]) -> Vec<(i64, i64)> {
    let records = Records::of(batch).unwrap();
    records
        .iter()
        .map(|record| record.map(|record| (record.offset, record.timestamp)).unwrap())
        .collect()
}

#[test]
fn a_flexible_version_has_compact_lengths_except_for_the_client_id() {
    let request = DeleteGroupsRequest { groups_names: vec!["g".into()] };
    assert_eq!(
        request.to_frame(1, 9, "c")[..],
        *b"\0\0\0\x12\0\x2a\0\x01\0\0\0\x09\0\x01c\0\0\0\x01\0\x01g"
    );
    assert_eq!(
        request.to_frame(2, 9, "c")[..],
        *b"\0\0\0\x10\0\x2a\0\x02\0\0\0\x09\0\x01c\0\x02\x02g\0"
    );
}

#[test]
fn a_tagged_field_is_sent_unless_it_has_its_default_and_unknown_tags_are_skipped() {
    let mut response = ApiVersionsResponse::default();
    // The header of this response has no tags.
    assert_eq!(response.to_frame(3, 9)[4..], *b"\0\0\0\x09\0\0\x01\0\0\0\0\0");
    response.zk_migration_ready = true;
    assert_eq!(encoded(&response, 3), b"\0\0\x01\0\0\0\0\x01\x03\x01\x01");
    assert_eq!(decoded(b"\0\0\x01\0\0\0\0\x02\x03\x01\x01\x63\x02xy", 3), Ok(response));
}

#[test]
fn a_version_without_a_field_gives_its_default_and_one_without_null_refuses_it() {
    let all = decoded::<MetadataRequest>(&[0xff; 4], 1).unwrap();
    assert!(all.topics.is_none() && all.allow_auto_topic_creation);
    assert!(matches!(decoded::<MetadataRequest>(&[0xff; 4], 0), Err(DecodeError::Invalid(_))));
    assert_eq!(encoded(&all, 0), [0; 4]);
}

#[test]
fn the_header_of_an_unknown_version_is_read_and_its_body_is_not() {
    let (header, body) =
        RequestHeader::decode(Bytes::from_static(b"\0\x12\0\x63\0\0\0\x09\xff\xff")).unwrap();
    assert_eq!((header.api_version, header.correlation_id, header.client_id), (99, 9, None));
    assert_eq!(ApiVersionsRequest::decode(body, 99), Err(DecodeError::UnsupportedVersion(99)));
}

#[test]
fn counts_and_memory_are_bounded_by_the_frame() {
    assert_eq!(decoded::<MetadataRequest>(b"\x7f\xff\xff\xff", 1), Err(DecodeError::Truncated));
    let names =
        |name: &str| encoded(&DeleteGroupsRequest { groups_names: vec![name.into(); 100_000] }, 2);
    assert_eq!(decoded::<DeleteGroupsRequest>(&names(""), 2), Err(DecodeError::TooManyElements));
    assert!(decoded::<DeleteGroupsRequest>(&names("abc"), 2).is_ok());
    let many = DeleteGroupsRequest { groups_names: vec!["abc".into(); REQUEST_ELEMENTS_MAX + 1] };
    assert_eq!(
        decoded::<DeleteGroupsRequest>(&encoded(&many, 2), 2),
        Err(DecodeError::TooManyElements)
    );
    let empty_tags = [&b"\x01\x80\x80\x20"[..], &[0; 1 << 20]].concat();
    assert_eq!(decoded::<DeleteGroupsRequest>(&empty_tags, 2), Err(DecodeError::TooManyElements));
}

#[test]
fn a_long_string_is_cut_between_characters() {
    let request = SaslHandshakeRequest { mechanism: "é".repeat(STRING_BYTES_MAX) };
    let cut = decoded::<SaslHandshakeRequest>(&encoded(&request, 1), 1).unwrap();
    assert_eq!(cut.mechanism.len(), STRING_BYTES_MAX - 1);
}

#[test]
fn a_valid_batch_is_stored_as_sent_and_wrong_times_in_its_header_are_corrected() {
    for compression in Compression::ALL {
        let sent = three(compression);
        let unset = edited(sent.clone(), |batch| batch[35..43].fill(0xff));
        let stamped = edited(unset.clone(), |batch| batch[22] |= 8);
        for batch in [sent.clone(), unset, stamped] {
            let valid = batch::validate(batch.into(), ANY).unwrap();
            assert_eq!((valid.header.max_timestamp, valid.header.last_sequence()), (70, 1));
            assert_eq!((batch::verify(&sent), &valid.bytes[..]), (Ok(valid.header), &sent[..]));
        }
    }
}

#[test]
fn a_batch_that_lies_is_refused() {
    let good = three(Compression::None);
    let set = |at: usize, byte| {
        refusal(edited(good.clone(), |batch| batch[at] = byte)).map(BatchError::code)
    };
    // Base offset, format, compression, control flag, last offset delta, sequence, count, and the first record's offset delta.
    for (at, byte) in [(7, 1), (16, 1), (22, 5), (22, 32), (26, 3), (53, 0xff), (60, 2), (65, 2)] {
        assert_eq!(set(at, byte), Some(ErrorCode::INVALID_RECORD), "byte {at}");
    }
    for count in [2, 4] {
        assert!(
            refusal(edited(good.clone(), |batch| (batch[26], batch[60]) = (count - 1, count)))
                .is_some()
        );
    }
    let mut flipped = good.clone();
    flipped[100] ^= 1;
    assert_eq!(refusal(flipped).map(BatchError::code), Some(ErrorCode::CORRUPT_MESSAGE));
    assert!(refusal(good.repeat(2)).is_some());
    assert!(
        (0..good.len())
            .all(|length| refusal(good[..length].to_vec()) == Some(BatchError::Truncated))
    );
    let under = |rules| batch::validate(good.clone().into(), rules).err().map(|it| it.error);
    assert_eq!(
        under(Rules { keys_required: true, ..ANY }),
        Some(BatchError::Record(2, RecordFault::MissingKey))
    );
    assert_eq!(under(Rules { batch_bytes_max: good.len() - 1, ..ANY }), Some(BatchError::TooLarge));
    assert_eq!(under(Rules { batch_bytes_max: good.len(), ..ANY }), None);
}

#[test]
fn every_bad_record_is_named() {
    use RecordFault::{MissingKey, TooEarly, TooLate};
    let under = |rules| batch::validate(three(Compression::Lz4).into(), rules);
    assert!(under(Rules { timestamp_min: 50, timestamp_max: 70, ..ANY }).is_ok());
    let narrow = Rules { timestamp_min: 51, timestamp_max: 69, keys_required: true, ..ANY };
    let rejected = under(narrow).unwrap_err();
    assert_eq!(rejected.records, [(0, TooEarly), (1, TooLate), (2, MissingKey)]);
    assert_eq!(rejected.error.code(), ErrorCode::INVALID_TIMESTAMP);
}

#[test]
fn a_batch_gets_the_compression_of_its_topic_and_keeps_all_else() {
    for sent in Compression::ALL {
        for wanted in Compression::ALL {
            let rules = Rules { compression: Some(wanted), ..ANY };
            let valid = batch::validate(three(sent).into(), rules).unwrap();
            assert_eq!(
                (valid.header.compression(), valid.bytes.to_vec()),
                (Ok(wanted), three(wanted))
            );
        }
    }
}

#[test]
fn a_compressed_stream_must_be_complete_and_alone() {
    for compression in Compression::ALL {
        let payload = &three(compression)[HEADER_BYTES..];
        for length in 0..payload.len() {
            assert!(
                refusal(with_payload(compression, &payload[..length])).is_some(),
                "{compression:?} cut at {length}"
            );
        }
        assert!(
            refusal(with_payload(compression, &[payload, &[0]].concat())).is_some(),
            "{compression:?}"
        );
    }
}

#[test]
fn snappy_may_come_in_the_framing_of_java() {
    let mut framed = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for chunk in three(Compression::None)[HEADER_BYTES..].chunks(100) {
        let block = snap::raw::Encoder::new().compress_vec(chunk).unwrap();
        framed.extend((block.len() as u32).to_be_bytes().iter().chain(&block));
    }
    assert_eq!(
        offsets_and_times(&with_payload(Compression::Snappy, &framed)),
        [(0, 50), (1, 70), (2, 60)]
    );
}

#[test]
fn a_stream_whose_header_lies_is_refused() {
    let records = &three(Compression::None)[HEADER_BYTES..];
    let raw_block = &((records.len() as u32) << 3 | 1).to_le_bytes()[..3];
    for size in [0, records.len() - 1, records.len()] {
        let zstd =
            [b"\x28\xb5\x2f\xfd\x80\x58", &(size as u32).to_le_bytes()[..], raw_block, records]
                .concat();
        assert_eq!(
            refusal(with_payload(Compression::Zstd, &zstd)).is_none(),
            size == records.len()
        );
    }
    let block = &three(Compression::Snappy)[HEADER_BYTES..];
    for version in [0, 1] {
        let versions = [0, 0, 0, version, 0, 0, 0, 1];
        let snappy =
            [b"\x82SNAPPY\0", &versions[..], &(block.len() as u32).to_be_bytes(), block].concat();
        assert_eq!(refusal(with_payload(Compression::Snappy, &snappy)).is_none(), version == 1);
    }
}

#[test]
fn inflation_stops_at_the_limit() {
    // Blocks that repeat one byte 128 Ki times, in a frame that never ends.
    let zstd = [&b"\x28\xb5\x2f\xfd\0\x58"[..], &b"\x02\0\x10x".repeat(10_000)].concat();
    // A claim of 64 MiB.
    let snappy = [&b"\x80\x80\x80\x20"[..], &vec![0; INFLATED_BYTES_MAX / 8]].concat();
    // The same block again and again, after a header of seven bytes and before an end mark of four.
    let frame = Builder::default().record(0, None, Some(&[0; 60_000])).finish(Compression::Lz4);
    let (header, block) = frame[HEADER_BYTES..frame.len() - 4].split_at(7);
    let lz4 = [header, &block.repeat(1000)].concat();
    for (compression, payload) in
        [(Compression::Zstd, zstd), (Compression::Snappy, snappy), (Compression::Lz4, lz4)]
    {
        assert_eq!(
            refusal(with_payload(compression, &payload)),
            Some(BatchError::InflatesTooFar),
            "{compression:?}"
        );
    }
}

#[test]
fn compaction_keeps_offsets_timestamps_and_the_producer() {
    for compression in Compression::ALL {
        let mut stored = three(compression);
        batch::assign(&mut stored, 10, 3).unwrap();
        assert_eq!(batch::retain(&stored, |_| true).unwrap(), stored);
        for (kept, max_timestamp) in [(&[(12, 60)][..], 60), (&[(10, 50), (11, 70)], 70), (&[], 70)]
        {
            let thin =
                batch::retain(&stored, |record| kept.contains(&(record.offset, record.timestamp)))
                    .unwrap();
            let header = batch::verify(&thin).unwrap();
            assert_eq!(offsets_and_times(&thin), kept);
            assert_eq!(
                (header.last_offset(), header.leader_epoch, header.max_timestamp),
                (12, 3, max_timestamp)
            );
            assert_eq!((header.producer_id, header.last_sequence()), (7, 1));
            assert_eq!(
                header.compression(),
                Ok(if kept.is_empty() { Compression::None } else { compression })
            );
        }
    }
}

#[test]
fn batches_of_many_blocks_survive_each_compression() {
    let mut builder = Builder::default();
    for number in 0..6_000_u64 {
        let value = format!("{:x} of {number:030}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        builder.record(0, None, Some(value.as_bytes()));
    }
    let plain = builder.finish(Compression::None);
    let expected = Records::of(&plain).unwrap();
    for compression in Compression::ALL {
        assert!(
            Records::of(&builder.finish(compression)).unwrap().iter().eq(expected.iter()),
            "{compression:?}"
        );
    }
}

#[test]
fn the_time_of_the_broker_replaces_that_of_each_record() {
    let mut stored = three(Compression::Gzip);
    assert_eq!(batch::set_log_append_time(&mut stored, 5), batch::verify(&stored));
    assert_eq!(offsets_and_times(&stored), [(0, 5), (1, 5), (2, 5)]);
}

#[test]
fn a_fetch_splits_into_batches_up_to_one_that_is_cut_short() {
    let one = three(Compression::None);
    let bytes = one.repeat(3);
    let sizes = Vec::from_iter(
        batch::split(&bytes[..bytes.len() - 1]).map(|item| item.map(|(_, batch)| batch.len())),
    );
    assert_eq!(sizes, [Ok(one.len()), Ok(one.len()), Err(BatchError::Truncated)]);
}

#[test]
fn a_marker_is_a_control_record_that_no_producer_may_send() {
    for commits in [false, true] {
        let marker = Marker { producer_id: 7, producer_epoch: 2, commits, coordinator_epoch: 5 };
        let bytes = marker.to_batch(9);
        let record = [32, 0, 0, 0, 8, 0, 0, 0, commits.into(), 12, 0, 0, 0, 0, 0, 5, 0];
        assert_eq!((bytes[22], &bytes[HEADER_BYTES..]), (0x30, &record[..]));
        assert_eq!(Marker::of(&bytes), Ok(Some(marker)));
        assert_eq!(Marker::of(&batch::retain(&bytes, |_| false).unwrap()), Ok(None));
        assert!(refusal(bytes).is_some());
    }
    assert_eq!(Marker::of(&three(Compression::None)), Ok(None));
}

#[test]
fn a_copy_keeps_offsets_drops_producers_and_covers_gaps_with_markers() {
    let at = |offset, compression| {
        let mut stored = edited(three(compression), |batch| batch[22] |= 0x10);
        batch::assign(&mut stored, offset, 3).unwrap();
        stored
    };
    let far = 20 + (1 << 32);
    for compression in Compression::ALL {
        let empty = batch::retain(&at(15, compression), |_| false).unwrap();
        let source = [at(10, compression), empty, at(far, compression)].concat();
        let (mut next, mut seen) = (11, Vec::new());
        for batch in batch::split(&batch::copy(&source, 11..far + 5, INFLATED_BYTES_MAX).unwrap()) {
            let (header, bytes) = batch.unwrap();
            assert_eq!((batch::verify(bytes), header.base_offset), (Ok(header), next));
            assert!(header.producer_id == -1 && !header.is_transactional());
            match Marker::of(bytes).unwrap() {
                Some(_) => assert_eq!(offsets_and_times(bytes), [(header.last_offset(), -1)]),
                None => seen.extend(offsets_and_times(bytes)),
            }
            next = header.last_offset() + 1;
        }
        assert_eq!(seen, [(11, 70), (12, 60), (far, 50), (far + 1, 70), (far + 2, 60)]);
        assert_eq!(next, far + 5);
    }
    let one = at(10, Compression::None);
    for (source, offsets) in [(one.repeat(2), 10..20), (one.clone(), 10..12), (one, 13..20)] {
        assert!(batch::copy(&source, offsets, INFLATED_BYTES_MAX).is_err());
    }
    assert!(batch::copy(&[], 0..i64::MAX, 0).unwrap().len() < 7 << 20);
}

//! Files that real servers have written (`files/make`): what is read from them, and from damaged copies.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_rdb::read::{Key, Payload, Reader, Record};
use quorate_rdb::write::{self, Shape, Writer};
use quorate_rdb::{Element, Error, Kind};

const REDIS_6: &[u8] = include_bytes!("files/redis-6.2.rdb");
const REDIS_7: &[u8] = include_bytes!("files/redis-7.0.rdb");
const REDIS_8: &[u8] = include_bytes!("files/redis-8.8.rdb");
const VALKEY_9: &[u8] = include_bytes!("files/valkey-9.1.rdb");
const FILES: [&[u8]; 4] = [REDIS_6, REDIS_7, REDIS_8, VALKEY_9];

const STRING_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
struct Contents {
    keys: Vec<(Key, Vec<Element>)>,
    libraries: usize,
}

fn read(file: &[u8]) -> Result<Contents, Error> {
    let mut reader = Reader::open(file, STRING_BYTES_MAX)?;
    let mut contents = Contents::default();
    while let Some(record) = reader.record()? {
        let mut elements = Vec::new();
        reader.elements(&mut |element| {
            elements.push(element);
            Ok::<(), Error>(())
        })?;
        match record {
            Record::Key(key) => contents.keys.push((key, elements)),
            Record::Library(_) => contents.libraries += 1,
            _ => {}
        }
    }
    Ok(contents)
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes)
        .replace(&"ab".repeat(2500), "LONG")
        .replace(&"x".repeat(16_378), "EDGE")
}

/// A value in a line, without the times at which the file was made.
fn line(kind: Kind, elements: &[Element]) -> String {
    let word = |element: &Element| match element {
        Element::String(it) | Element::Item(it) | Element::Member(it) => text(it),
        Element::Length(length) => length.to_string(),
        Element::Span { offset, bytes } => format!("{offset}:{}", text(bytes)),
        Element::Scored(name, score) => format!("{}={score}", text(name)),
        Element::Field { name, value, deadline } => {
            let deadline = deadline.map(|time| format!("@{time}")).unwrap_or_default();
            format!("{}={}{deadline}", text(name), text(value))
        }
        Element::Entry { id, fields } => {
            let fields = fields.iter().map(|(name, value)| text(name) + &text(value));
            format!("{}-{}:{}", id.ms, id.sequence, fields.collect::<String>())
        }
        Element::Counters { last_id, added, .. } => format!("last={},added={added}", last_id.ms),
        Element::Group { name, last_id, .. } => format!("{}@{}", text(name), last_id.ms),
        Element::Consumer { name, .. } => text(name),
        Element::Pending { id, delivered_at, deliveries } => {
            format!("{}@{delivered_at}x{deliveries}", id.ms)
        }
    };
    let mut words: Vec<String> = elements.iter().map(word).collect();
    if !matches!(kind, Kind::List | Kind::Stream) {
        words.sort();
    }
    format!("{kind:?} {}", words.join(" "))
}

fn lines(contents: &Contents) -> BTreeMap<String, String> {
    let lines = contents.keys.iter().map(|(key, elements)| {
        let deadline = key.deadline.map(|time| format!("@{time}")).unwrap_or_default();
        (format!("{}{deadline}", text(&key.name)), line(key.kind, elements))
    });
    lines.collect()
}

#[test]
fn each_server_has_written_the_same_values() {
    for file in FILES {
        let time = |time| if file == REDIS_8 || file == VALKEY_9 { time } else { "" };
        let (first, second) = (time("@4000000000002"), time("@4000000000003"));
        let added = if file == REDIS_6 { 3 } else { 4 };
        let stream = format!("last=4,added={added} group@2 ann 1@2000x1 bob 2@1000x7");
        let expected = [
            ("text@4000000000000", "String hello"),
            ("int8", "String -7"),
            ("int16", "String 300"),
            ("int32", "String -70000"),
            ("long", "String LONG"),
            ("list", "List a 5 100 -200 30000 -8000000 2000000000 -9000000000000 LONG z"),
            ("ints16", "Set -2 1"),
            ("ints64", "Set 1 9000000000000"),
            ("set", "Set 3 a b"),
            ("small-zset", "SortedSet a=1 b=-2.5 c=inf"),
            ("zset", "SortedSet a=1 b=2 c=3 d=4 e=0.1"),
            ("small-hash", "Hash a=1 b=x"),
            ("hash", "Hash a=1 b=2 c=3 d=4 e=5"),
            ("small-expiring", &format!("Hash a=1{} b=2", time("@4000000000001"))),
            ("expiring", &format!("Hash a=1{first} b=2{second} c=3 d=4 e=5")),
            ("stream", &format!("Stream 1-5:a1 3-1:b3c4 4-1:a4 {stream}")),
            ("edge", "Stream 1-1:fEDGE last=1,added=1"),
            ("elsewhere", "String 1"),
        ];
        let contents = read(file).expect("it is whole");
        assert_eq!(lines(&contents), expected.map(|(key, line)| (key.into(), line.into())).into());
        assert_eq!(contents.libraries, usize::from(file != REDIS_6));
        for (key, _) in contents.keys {
            assert_eq!(key.database, if key.name == "elsewhere" { 3 } else { 0 });
        }
    }
}

#[test]
fn what_is_written_in_parts_or_as_a_payload_is_read_again() {
    let contents = read(VALKEY_9).expect("it is whole");
    let (mut writer, mut file) = (Writer::new(true), Vec::new());
    for (key, elements) in &contents.keys {
        let parts = elements.split_at(usize::from(key.kind != Kind::String));
        let mut shape = Shape::new(key.kind);
        shape.add(parts.0);
        shape.add(parts.1);
        writer.key(&key.name, key.deadline, &shape);
        writer.part(&shape, parts.0, false);
        file.extend(writer.take());
        writer.part(&shape, parts.1, true);

        let bytes = write::payload(key.kind, elements);
        let (payload, mut found) = (Payload::open(&bytes).expect("it is whole"), Vec::new());
        let read = payload.elements(STRING_BYTES_MAX, &mut |element| {
            found.push(element);
            Ok::<(), Error>(())
        });
        read.expect("it is whole");
        assert_eq!(line(payload.kind(), &found), line(key.kind, elements));
    }
    file.extend(writer.end());
    assert_eq!(lines(&read(&file).expect("it is whole")), lines(&contents));
}

#[test]
fn a_damaged_file_is_refused() {
    let mut seed = 1_u64;
    let mut below = |limit: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % limit
    };
    for file in FILES {
        for length in 0..file.len() {
            assert!(read(&file[..length]).is_err(), "cut at {length}");
        }
        for round in 0..2000 {
            let mut damaged = file.to_vec();
            for _ in 0..=below(3) {
                // Behind the header, since versions before 5 have no checksum.
                let place = 9 + below(file.len() - 9);
                damaged[place] = [0, 0x7f, 0x80, 0x81, 0xc3, 0xff, below(256) as u8][below(7)];
            }
            // An early end before eight zeros looks like that of a file without a checksum.
            let is_unchecked = damaged.windows(9).any(|it| it == b"\xff\0\0\0\0\0\0\0\0");
            assert!(read(&damaged).is_err() || damaged == file || is_unchecked, "round {round}");
        }
    }
}

#[test]
fn a_length_is_not_believed() {
    let file = |value: &[u8]| [b"REDIS0010", value].concat();
    let huge = b"\x81\x7f\xff\xff\xff\xff\xff\xff\xff";
    let list = file(&[b"\x01\x01k", &huge[..]].concat());
    assert!(matches!(read(&list), Err(Error::Truncated)));
    let string = file(&[b"\x00\x01k", &huge[..]].concat());
    assert!(matches!(read(&string), Err(Error::Truncated)));
    let mut unlimited = Reader::open(&string[..], usize::MAX).expect("it has a header");
    assert!(unlimited.record().is_ok() && matches!(unlimited.record(), Err(Error::Truncated)));
}

#[test]
fn the_reader_goes_on_behind_a_value_that_it_cannot_use() {
    let module = b"\x07\x01m\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x02{}\x00";
    // A list with a long element, a hash in a long listpack, a string, and an unknown type.
    let others = b"\x01\x01l\x02\x05aaaaa\x01b\x10\x01h\x05xxxxx\x00\x01s\x01v\x63\x01u";
    let file = [&b"REDIS0009"[..], module, others].concat();
    let mut reader = Reader::open(&file[..], 4).expect("it has a header");
    let what = "a value of the module type ReJSON-RL".into();
    assert_eq!(
        reader.record().unwrap(),
        Some(Record::Foreign { database: 0, name: "m".into(), what })
    );
    for (name, is_usable) in [("l", false), ("h", false), ("s", true)] {
        assert!(matches!(reader.record(), Ok(Some(Record::Key(key))) if key.name == name));
        assert_eq!(reader.elements(&mut |_| Ok::<(), Error>(())).is_ok(), is_usable);
    }
    assert!(matches!(reader.record(), Err(Error::UnknownKey { key, number: 99 }) if key == "u"));
}

#[test]
fn the_compressed_strings_of_a_payload_are_limited_together() {
    // A list of three elements. Each is the byte `a`, and a reference that repeats it 99 times.
    let element = [0xc3, 5, 0x40, 100, 0, b'a', 0xe0, 90, 0];
    let mut bytes = [&[1, 3][..], &element.repeat(3), &[10, 0]].concat();
    let step = |crc: u64| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    let add = |crc: u64, byte: &u8| (0..8).fold(crc ^ u64::from(*byte), |crc, _| step(crc));
    let checksum = bytes.iter().fold(0, add);
    bytes.extend(checksum.to_le_bytes());
    let payload = Payload::open(&bytes).expect("it is whole");
    let read = |bytes_max| payload.elements_within(bytes_max, &mut |_| Ok::<(), Error>(()));
    assert!(matches!(read(300), (Ok(()), 300)));
    assert!(matches!(read(299), (Err(Error::TooLong(299)), 200)));
}

#[test]
fn a_string_in_spans_comes_back_whatever_its_gaps_are() {
    let read = |payload: Payload| {
        let mut string = Vec::new();
        let read = payload.elements(STRING_BYTES_MAX, &mut |element| {
            match element {
                Element::String(bytes) => string = bytes.into(),
                Element::Length(length) => string = vec![0; length as usize],
                Element::Span { offset, bytes } => {
                    string[offset as usize..][..bytes.len()].copy_from_slice(&bytes)
                }
                other => panic!("a string has {other:?}"),
            }
            Ok::<(), Error>(())
        });
        read.map(|()| string).unwrap()
    };
    let short = (0..600).map(|gap| (gap, 40));
    for (gap, run) in short.chain([(8191, 1), (9000, 0), (30_000, 70_000), (200, 70_000)]) {
        let (zeros, run) = (vec![0; gap], (1..=run).map(|it| it as u8).collect::<Vec<_>>());
        let string = [&zeros[..], &run, &zeros, &run, &zeros].concat();
        let mut elements = vec![Element::Length(string.len() as u64)];
        elements.extend(Element::spans(0, &string));
        for write in [write::payload, write::part] {
            let bytes = write(Kind::String, &elements);
            let payload = Payload::open(&bytes).unwrap();
            assert!(
                read(payload) == string && read(payload.with_spans_above(0)) == string,
                "{gap}"
            );
        }
    }
}

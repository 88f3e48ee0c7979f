//! The messages, records and elements of eventual keys.

use bytes::Bytes;
use quorate_eventual::{Element, Message, Record, Topology};

/// Lines of a name and hexadecimal digits, which the tests of `quorate-eventual` keep current.
const FORMATS: &str = include_str!("../linked/eventual-formats.txt");

pub(crate) fn samples() -> Vec<Vec<u8>> {
    let sample = |line: &str| {
        let digits = line.split_once(' ')?.1.as_bytes().chunks(2);
        digits.map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect()
    };
    FORMATS.lines().filter_map(sample).collect()
}

pub(crate) fn decode(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let _ = Message::decode(bytes.clone()).map(|message| format!("{message:?}"));
    let _ =
        Element::decode_all(bytes.clone()).map(|all| all.iter().filter_map(Element::value).count());
    let _ = Record::decode(bytes.clone());
    let _ = Topology::decode(bytes);
}

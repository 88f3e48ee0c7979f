//! The bytes that classic consumers put into JoinGroup and SyncGroup. A later version only adds fields at the end.

use bytes::{Buf, BufMut, Bytes};

use crate::limits::NAME_BYTES_MAX;

/// The newest version of both formats.
const VERSION: u16 = 3;

/// The names of topics, each with the numbers of some partitions.
pub(super) type ByTopic<'a> = Vec<(&'a str, Vec<i32>)>;

pub(super) struct Subscription<'a> {
    pub(super) version: u16,
    /// In order, and each once.
    pub(super) names: Vec<&'a str>,
    /// The partitions that a cooperative member goes on reading while it joins.
    pub(super) owned: ByTopic<'a>,
}

#[derive(Default)]
pub(super) struct Share<'a> {
    pub(super) partitions: ByTopic<'a>,
    /// Whether the assignor has added data of its own.
    pub(super) has_user_data: bool,
}

pub(super) fn decode_subscription(mut rest: &[u8]) -> Option<Subscription<'_>> {
    let (version, mut names) = (rest.try_get_u16().ok()?, Vec::new());
    for _ in 0..rest.try_get_u32().ok()? {
        names.push(take_name(&mut rest)?);
    }
    names.sort_unstable();
    names.dedup();
    take_user_data(&mut rest)?;
    // Some eager clients write version 1 with the fields of version 0.
    let owned =
        if version == 0 || rest.is_empty() { Vec::new() } else { take_partitions(&mut rest)? };
    Some(Subscription { version, names, owned })
}

pub(super) fn decode_assignment(bytes: &[u8]) -> Option<Share<'_>> {
    if bytes.is_empty() {
        return Some(Share::default());
    }
    let mut rest = bytes.get(2..)?;
    let partitions = take_partitions(&mut rest)?;
    Some(Share { partitions, has_user_data: !take_user_data(&mut rest)?.is_empty() })
}

pub(super) fn encode_subscription(names: &[String]) -> Bytes {
    let mut bytes = Vec::<u8>::new();
    bytes.put_u16(0);
    bytes.put_u32(names.len() as u32);
    names.iter().for_each(|name| put_name(&mut bytes, name));
    bytes.put_i32(-1);
    bytes.into()
}

pub(super) fn encode_assignment(version: u16, partitions: ByTopic<'_>) -> Bytes {
    let mut bytes = Vec::<u8>::new();
    bytes.put_u16(version.min(VERSION));
    bytes.put_u32(partitions.len() as u32);
    for (name, indexes) in partitions {
        put_name(&mut bytes, name);
        bytes.put_u32(indexes.len() as u32);
        indexes.into_iter().for_each(|index| bytes.put_i32(index));
    }
    bytes.put_i32(-1);
    bytes.into()
}

fn put_name(bytes: &mut Vec<u8>, name: &str) {
    bytes.put_u16(name.len() as u16);
    bytes.put_slice(name.as_bytes());
}

fn take_partitions<'a>(rest: &mut &'a [u8]) -> Option<ByTopic<'a>> {
    let mut topics = Vec::new();
    for _ in 0..rest.try_get_i32().ok()? {
        let (name, mut indexes) = (take_name(rest)?, Vec::new());
        for _ in 0..rest.try_get_i32().ok()? {
            indexes.push(rest.try_get_i32().ok()?);
        }
        topics.push((name, indexes));
    }
    Some(topics)
}

fn take_name<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(rest.try_get_u16().ok()?);
    str::from_utf8(rest.split_off(..length)?).ok().filter(|_| length <= NAME_BYTES_MAX)
}

fn take_user_data<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(rest.try_get_i32().ok()?).unwrap_or(0);
    rest.split_off(..length)
}

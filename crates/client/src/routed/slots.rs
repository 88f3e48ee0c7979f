//! Which slot a key is in, and which node leads it.

use std::collections::BTreeMap;

use quorate_resp_client::Resp3Value as Value;

const SLOTS: u16 = 16_384;

/// The leaders of the slots, as one node has told them. A slot without a leader is missing.
#[derive(Debug, Default)]
pub(super) struct SlotMap {
    /// By the first slot of a range: its last slot, and `HOST:PORT`.
    ranges: BTreeMap<u16, (u16, String)>,
}

impl SlotMap {
    /// Reads a reply to `CLUSTER SLOTS` from the node at `asked`. None if it is malformed.
    pub(super) fn parse(reply: &Value, asked: &str) -> Option<Self> {
        let slot = |number: &i64| u16::try_from(*number).ok().filter(|slot| *slot < SLOTS);
        let range = |row: &Value| {
            let [Value::Integer(first), Value::Integer(last), leader, ..] = items(row)? else {
                return None;
            };
            let [Value::Bulk(host), Value::Integer(port), ..] = items(leader)? else {
                return None;
            };
            let leader = address(str::from_utf8(host).ok()?, u16::try_from(*port).ok()?, asked);
            Some((slot(first)?, (slot(last)?, leader)))
        };
        Some(SlotMap { ranges: items(reply)?.iter().map(range).collect::<Option<_>>()? })
    }

    pub(super) fn leader(&self, slot: u16) -> Option<&str> {
        let (_, (last, leader)) = self.ranges.range(..=slot).next_back()?;
        (slot <= *last).then_some(leader)
    }

    /// The leader of each range.
    pub(super) fn leaders(&self) -> impl Iterator<Item = &str> {
        self.ranges.values().map(|(_, leader)| leader.as_str())
    }
}

fn items(reply: &Value) -> Option<&[Value]> {
    if let Value::Array(items) = reply { Some(items) } else { None }
}

/// Where `MOVED` sends a client. `details` is `SLOT HOST:PORT`.
pub(super) fn moved_to(details: &str, asked: &str) -> Option<String> {
    let (host, port) = details.split_once(' ')?.1.rsplit_once(':')?;
    Some(address(host, port.parse().ok()?, asked))
}

/// `HOST:PORT`. Redis writes IPv6 addresses without brackets, and no host for that of the node that was asked.
fn address(host: &str, port: u16, asked: &str) -> String {
    match host {
        "" => format!("{}:{port}", asked.rsplit_once(':').map_or(asked, |(host, _)| host)),
        _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

/// The slot of a key: the CRC-16/XMODEM of its `{tag}`, or of all of it if it has none.
pub(super) fn slot_of(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        rest.iter().position(|byte| *byte == b'}').map(|close| &rest[..close])
    });
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    let hashed = tag.filter(|tag| !tag.is_empty()).unwrap_or(key);
    hashed.iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), shift)) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_in_the_slot_that_redis_gives_it() {
        assert_eq!([&b"123456789"[..], b"foo", b""].map(slot_of), [0x31c3, 12_182, 0]);
        assert_eq!(slot_of(b"a{foo}{b}"), slot_of(b"foo"));
        assert_eq!(slot_of(b"a{{foo}}"), slot_of(b"{foo"));
        assert_ne!(slot_of(b"{}{foo}"), slot_of(b"foo"));
    }

    #[test]
    fn a_map_has_gaps_and_a_malformed_one_is_refused() {
        let map = |first, last, port| {
            let leader = Value::Array(vec![Value::Bulk("n1".into()), Value::Integer(port)]);
            let row = Value::Array(vec![Value::Integer(first), Value::Integer(last), leader]);
            SlotMap::parse(&Value::Array(vec![row]), "n0:1")
        };
        let good = map(5, 9, 7).unwrap();
        assert_eq!(
            [4, 5, 9, 10].map(|slot| good.leader(slot)),
            [None, Some("n1:7"), Some("n1:7"), None]
        );
        assert!(map(-1, 9, 7).or(map(5, 16_384, 7)).or(map(5, 9, 65_536)).is_none());
        assert!(SlotMap::parse(&Value::Simple("OK".into()), "n0:1").is_none());
    }

    #[test]
    fn a_redirection_names_an_endpoint() {
        for (details, expected) in [
            ("1 n1:7", Some("n1:7")),
            ("1 ::1:7", Some("[::1]:7")),
            ("1 [::1]:7", Some("[::1]:7")),
            ("1 :7", Some("n0:7")),
            ("1 n1", None),
        ] {
            assert_eq!(moved_to(details, "n0:1").as_deref(), expected);
        }
    }
}

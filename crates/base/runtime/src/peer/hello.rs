//! The first message on a connection between peers: the sender, the intended receiver, the cluster, and the address at which
//! the sender can be reached.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_core::NodeId;

use super::frame::{self, Kind};
use super::screen::Badge;

const MAGIC: &[u8; 8] = b"QUORATE\x01";

/// What a dialling node says first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// The cluster it is of.
    pub(crate) cluster: u64,
    /// Who it is.
    pub(crate) from: NodeId,
    /// Whom it believes to have reached.
    pub(crate) to: NodeId,
    /// Where it listens for peers, as `host:port`; empty if it doesn't say.
    pub(crate) address: String,
    /// The highest feature level that it knows; versions that know of none say nothing.
    pub(crate) level: u32,
    /// The number of the event loop that dials. Versions with one loop say nothing.
    pub(crate) event_loop: u32,
    /// What it shows the receiver's [`Screen`](crate::Screen).
    pub(crate) badge: Badge,
    /// Whether it wants to [make calls](super::asking) on this connection. Otherwise it says nothing.
    pub(crate) makes_calls: bool,
}

impl Hello {
    pub(crate) fn encode_as(&self, kind: Kind) -> BytesMut {
        let mut buffer = BytesMut::new();
        frame::put(&mut buffer, kind, |buffer| {
            buffer.put_slice(MAGIC);
            buffer.put_u64_le(self.cluster);
            buffer.put_u64_le(self.from.0);
            buffer.put_u64_le(self.to.0);
            buffer.put_u32_le(self.address.len() as u32);
            buffer.put_slice(self.address.as_bytes());
            buffer.put_u32_le(self.level);
            buffer.put_u32_le(self.event_loop);
            self.badge.iter().for_each(|word| buffer.put_u64_le(*word));
            buffer.extend(self.makes_calls.then_some(1_u8));
        });
        buffer
    }

    /// Reads a hello. Bytes behind the known fields are a later version's, and skipped.
    pub(crate) fn decode(mut body: Bytes) -> Option<Hello> {
        if body.len() < 32 || !body.starts_with(MAGIC) {
            return None;
        }
        body.advance(MAGIC.len());
        let cluster = body.get_u64_le();
        let from = NodeId(body.get_u64_le());
        let to = NodeId(body.get_u64_le());
        let address_bytes = body.try_get_u32_le().ok()? as usize;
        if address_bytes > body.len() {
            return None;
        }
        let address = String::from_utf8(body.split_to(address_bytes).into()).ok()?;
        let level = body.try_get_u32_le().unwrap_or(0);
        let event_loop = body.try_get_u32_le().unwrap_or(0);
        let badge = Badge::default().map(|none| body.try_get_u64_le().unwrap_or(none));
        let makes_calls = body.first() == Some(&1);
        Some(Hello { cluster, from, to, address, level, event_loop, badge, makes_calls })
    }

    /// Why the node `me`, of `cluster`, at the feature level `needed`, refuses the sender of this hello. Whether the other
    /// is a member is the protocol's to judge: this node may not have heard yet of one that all others know.
    pub(crate) fn objection(&self, cluster: u64, me: NodeId, needed: u32) -> Option<String> {
        let Hello { cluster: theirs, from, to, level, .. } = *self;
        if theirs != cluster {
            Some(format!(
                "it is of cluster {theirs:x}, this node of {cluster:x}; give both the same --initial-cluster and \
                 --initial-cluster-token, or each its own ports. After a restore or a recovery, add the old node again, with \
                 an empty directory"
            ))
        } else if to != me {
            Some(format!(
                "it wants node {to}, this is {me}; compare the peer URLs in --initial-cluster"
            ))
        } else if from == me {
            Some(format!(
                "it says that it is {from}, which is this node; give each a data directory of its own"
            ))
        } else if level < needed {
            Some(format!(
                "it knows feature level {level}, and this cluster has come to level {needed}; start it with the version \
                 that the other members run"
            ))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello() -> Hello {
        Hello {
            cluster: 7,
            from: NodeId(2),
            to: NodeId(1),
            address: "there:2380".into(),
            level: 2,
            event_loop: 1,
            badge: [5, 6],
            makes_calls: true,
        }
    }

    fn body(hello: &Hello) -> Bytes {
        let mut buffer = hello.encode_as(Kind::Hello);
        match frame::take(&mut buffer, frame::HELLO_BYTES_MAX) {
            Ok(Some((Kind::Hello, body))) => body,
            other => panic!("no greeting: {other:?}"),
        }
    }

    #[test]
    fn a_greeting_is_read_as_it_was_said_and_a_part_of_it_is_none() {
        let body = body(&hello());
        assert_eq!(Hello::decode(body.clone()), Some(hello()));
        // Earlier versions end with the address.
        let without_level = body.len() - 25;
        let earlier =
            Hello { level: 0, event_loop: 0, badge: [0, 0], makes_calls: false, ..hello() };
        assert_eq!(Hello::decode(body.slice(..without_level)), Some(earlier));
        for cut in 0..without_level {
            assert_eq!(Hello::decode(body.slice(..cut)), None, "{cut} bytes");
        }
    }

    #[test]
    fn only_another_node_of_this_cluster_that_wants_this_one_is_talked_to() {
        let objection = |hello: Hello| hello.objection(7, NodeId(1), 2);
        assert_eq!(objection(hello()), None);
        assert_eq!(objection(Hello { from: NodeId(3), ..hello() }), None);
        assert!(objection(Hello { cluster: 8, ..hello() }).unwrap().contains("of cluster 8"));
        assert!(objection(Hello { to: NodeId(2), ..hello() }).unwrap().contains("wants node n2"));
        assert!(objection(Hello { from: NodeId(1), ..hello() }).unwrap().contains("is this node"));
        assert!(objection(Hello { level: 1, ..hello() }).unwrap().contains("has come to level 2"));
    }
}

//! The bytes of the context of traces.

use std::num::NonZeroU64;

use quorate_core::{GroupId, NodeId, RequestId};
use quorate_raft::{Origin, Ticket};

use crate::{Traced, TracedPart};

const FORWARD: u32 = 1;
const ENTRY: u32 = 2;
const READ_INDEX: u32 = 3;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireTraced {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    span: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(uint32, tag = "4")]
    group: u32,
    #[prost(uint64, tag = "5")]
    node: u64,
    #[prost(uint64, tag = "6")]
    boot: u64,
    #[prost(uint64, tag = "7")]
    number: u64,
}

impl From<&Traced> for WireTraced {
    fn from(Traced { part, trace, span }: &Traced) -> Self {
        let (kind, group, node, boot, number) = match *part {
            TracedPart::Forward(id) => (FORWARD, 0, 0, 0, id),
            TracedPart::Entry(group, it) => (ENTRY, group.0, it.node.0, it.boot, it.request.0),
            TracedPart::ReadIndex(group, it) => (READ_INDEX, group.0, 0, it.boot, it.number),
        };
        WireTraced { trace: trace.to_vec(), span: span.get(), kind, group, node, boot, number }
    }
}

/// None if it is invalid, or of an unknown kind. Only a span is lost then.
pub(super) fn traced(encoded: WireTraced) -> Option<Traced> {
    let WireTraced { trace, span, kind, group, node, boot, number } = encoded;
    let (group, node, request) = (GroupId(group), NodeId(node), RequestId(number));
    let part = match kind {
        FORWARD => TracedPart::Forward(number),
        ENTRY => TracedPart::Entry(group, Origin { node, boot, request }),
        READ_INDEX => TracedPart::ReadIndex(group, Ticket { boot, number }),
        _ => return None,
    };
    Some(Traced { part, trace: trace.try_into().ok()?, span: NonZeroU64::new(span)? })
}

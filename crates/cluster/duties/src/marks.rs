//! The mark of a peer call: the field of a question that has the call's number. Of several marks, the highest counts.
//!
//! A question always has its own mark, because [`marked`] adds a missing one. It has no higher mark, because [`Mark::check`]
//! refuses a call with a field that has a higher call's number. So a question reaches its own handler. A lower mark is allowed:
//! it selects the handler in an earlier version that does not know the call.

use prost::encoding::{self, DecodeContext, WireType, decode_key, encode_key, skip_field};

use crate::peers::PeerCall;

/// Fields that any question may have: the cluster, its identity, padding, and the wish to keep a connection.
const SHARED_FIELDS: [u32; 4] = [1, 264, 266, 310];

/// What the check at the start needs to know of a peer call.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    pub(crate) name: &'static str,
    pub(crate) number: u32,
    encode_default: fn() -> Vec<u8>,
    decodes: fn(Vec<u8>) -> bool,
}

impl Mark {
    pub(crate) fn of<C: PeerCall>() -> Self {
        Mark {
            name: C::NAME,
            number: C::NUMBER,
            encode_default: || C::default().encode_to_vec(),
            decodes: |bytes| C::decode(bytes::Bytes::from(bytes)).is_ok(),
        }
    }

    /// Asserts that each value of the call is told apart from the calls with these numbers.
    pub(crate) fn check(&self, numbers: &mut dyn Iterator<Item = u32>) {
        let Mark { name, number, .. } = *self;
        assert!(!SHARED_FIELDS.contains(&number), "any question may have the number of {name}");
        // A field that the default value encodes is always encoded. An added mark would be read as the value of any other field.
        let is_always_encoded = fields(&(self.encode_default)()).any(|(it, _)| it == number);
        assert!(
            number == 0 || is_always_encoded || !self.has_field(number),
            "field {number} of {name} is not `required`"
        );
        for other in numbers.filter(|it| *it > number) {
            assert!(!self.has_field(other), "field {other} of {name} marks another call");
        }
    }

    /// No field is a group. So a decoder refuses a group with the number of one of its fields, and skips any other group.
    fn has_field(&self, field: u32) -> bool {
        let mut group = Vec::new();
        encode_key(field, WireType::StartGroup, &mut group);
        encode_key(field, WireType::EndGroup, &mut group);
        !(self.decodes)(group)
    }
}

/// Adds the mark to an encoded call that lacks it: the value `true`, in the order of the fields. The number 0 has no mark.
pub(crate) fn marked(number: u32, mut call: Vec<u8>) -> Vec<u8> {
    if number != 0 && fields(&call).all(|(field, _)| field != number) {
        let next = fields(&call).find(|(field, _)| *field > number);
        let rest = call.split_off(next.map_or(call.len(), |(_, start)| start));
        encoding::bool::encode(number, &true, &mut call);
        call.extend(rest);
    }
    call
}

/// The number and the offset of each field of a protocol buffer, up to the first invalid one.
pub(crate) fn fields(message: &[u8]) -> impl Iterator<Item = (u32, usize)> {
    let mut rest = message;
    std::iter::from_fn(move || {
        let start = message.len() - rest.len();
        let (field, wire_type) = decode_key(&mut rest).ok()?;
        skip_field(wire_type, field, &mut rest, DecodeContext::default()).ok()?;
        Some((field, start))
    })
}

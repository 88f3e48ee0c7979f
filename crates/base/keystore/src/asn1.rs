//! Takes DER elements from a slice, one after the other.

use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Reader, SliceReader};

use crate::Fault;

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const OCTET_STRING: u8 = 0x04;
const OBJECT_IDENTIFIER: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The tag `[0]`, on bytes and around an element.
pub(crate) const IMPLICIT: u8 = 0x80;
pub(crate) const EXPLICIT: u8 = 0xa0;

/// The elements that are left.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a>(pub(crate) &'a [u8]);

impl<'a> Fields<'a> {
    pub(crate) fn has(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// The content of the next element, which must have this tag.
    pub(crate) fn take(&mut self, tag: u8) -> Result<&'a [u8], Fault> {
        let mut reader = SliceReader::new(self.0).map_err(|_| Fault::Damaged)?;
        let element =
            AnyRef::decode(&mut reader).ok().filter(|_| self.has(tag)).ok_or(Fault::Damaged)?;
        self.0 = &self.0[u32::from(reader.position()) as usize..];
        Ok(element.value())
    }

    pub(crate) fn enter(&mut self, tag: u8) -> Result<Fields<'a>, Fault> {
        self.take(tag).map(Fields)
    }

    pub(crate) fn sequence(&mut self) -> Result<Fields<'a>, Fault> {
        self.enter(SEQUENCE)
    }

    /// An object identifier, with dots.
    pub(crate) fn id(&mut self) -> Result<String, Fault> {
        let id = ObjectIdentifier::from_bytes(self.take(OBJECT_IDENTIFIER)?);
        id.map(|it| it.to_string()).map_err(|_| Fault::Damaged)
    }

    pub(crate) fn number(&mut self) -> Result<u32, Fault> {
        let append = |number: u32, byte: &u8| Some(number.checked_mul(256)? | u32::from(*byte));
        self.take(INTEGER)?.iter().try_fold(0, append).ok_or(Fault::Damaged)
    }
}

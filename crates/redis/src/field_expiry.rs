//! Commands on fields of hashes that expire.

use bytes::Bytes;

use crate::extended::Family;

/// A command on fields of hashes that expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FieldExpiry {}

impl Family for FieldExpiry {
    fn is_read(&self) -> bool {
        match *self {}
    }

    fn gives_values(&self) -> bool {
        match *self {}
    }

    fn takes_room(&self) -> bool {
        match *self {}
    }

    fn for_each_key(&self, _: &mut dyn FnMut(&Bytes)) {}

    fn bytes(&self) -> usize {
        match *self {}
    }
}

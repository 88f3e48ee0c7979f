//! Commands on streams.

use bytes::Bytes;

use crate::extended::Family;

/// A command on streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stream {}

impl Family for Stream {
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

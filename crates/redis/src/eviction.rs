//! Commands on the memory limit.

use bytes::Bytes;

use crate::extended::Family;

/// A command on the memory limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Eviction {}

impl Family for Eviction {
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

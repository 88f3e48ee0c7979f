//! Commands on locks and leases.

use bytes::Bytes;

use crate::extended::Family;

/// A command on locks and leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lock {}

impl Family for Lock {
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

//! Commands on whole values, to export and import them.

use bytes::Bytes;

use crate::extended::Family;

/// A command on whole values, to export and import them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dump {}

impl Family for Dump {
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

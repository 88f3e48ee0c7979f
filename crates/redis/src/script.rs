//! Commands on scripts and functions.

use bytes::Bytes;

use crate::extended::Family;

/// A command on scripts and functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Script {}

impl Family for Script {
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

//! Commands on channels and notifications.

use bytes::Bytes;

use crate::extended::Family;

/// A command on channels and notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {}

impl Family for Message {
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

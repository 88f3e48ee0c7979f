//! Carries out commands on strings as arrays of bits.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::bitmap::Bitmap;
use crate::command::UnixMillis;

impl<E: Engine> Store<E> {
    pub(super) fn read_bitmap(&self, _: UnixMillis, command: &Bitmap) -> Outcome {
        match *command {}
    }

    pub(super) fn change_bitmap(&mut self, command: &Bitmap) -> Outcome {
        match *command {}
    }
}

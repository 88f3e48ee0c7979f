//! Carries out commands on streams.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::stream::Stream;

impl<E: Engine> Store<E> {
    pub(super) fn read_stream(&self, _: UnixMillis, command: &Stream) -> Outcome {
        match *command {}
    }

    pub(super) fn change_stream(&mut self, command: &Stream) -> Outcome {
        match *command {}
    }
}

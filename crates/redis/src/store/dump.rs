//! Carries out commands on whole values, to export and import them.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::dump::Dump;

impl<E: Engine> Store<E> {
    pub(super) fn read_dump(&self, _: UnixMillis, command: &Dump) -> Outcome {
        match *command {}
    }

    pub(super) fn change_dump(&mut self, command: &Dump) -> Outcome {
        match *command {}
    }
}

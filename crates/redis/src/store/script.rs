//! Carries out commands on scripts and functions.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::script::Script;

impl<E: Engine> Store<E> {
    pub(super) fn read_script(&self, _: UnixMillis, command: &Script) -> Outcome {
        match *command {}
    }

    pub(super) fn change_script(&mut self, command: &Script) -> Outcome {
        match *command {}
    }
}

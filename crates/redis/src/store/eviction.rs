//! Carries out commands on the memory limit.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::eviction::Eviction;

impl<E: Engine> Store<E> {
    pub(super) fn read_eviction(&self, _: UnixMillis, command: &Eviction) -> Outcome {
        match *command {}
    }

    pub(super) fn change_eviction(&mut self, command: &Eviction) -> Outcome {
        match *command {}
    }
}

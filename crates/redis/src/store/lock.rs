//! Carries out commands on locks and leases.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::lock::Lock;

impl<E: Engine> Store<E> {
    pub(super) fn read_lock(&self, _: UnixMillis, command: &Lock) -> Outcome {
        match *command {}
    }

    pub(super) fn change_lock(&mut self, command: &Lock) -> Outcome {
        match *command {}
    }
}

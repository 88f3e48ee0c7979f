//! Carries out commands on HyperLogLogs.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::cardinality::Cardinality;
use crate::command::UnixMillis;

impl<E: Engine> Store<E> {
    pub(super) fn read_cardinality(&self, _: UnixMillis, command: &Cardinality) -> Outcome {
        match *command {}
    }

    pub(super) fn change_cardinality(&mut self, command: &Cardinality) -> Outcome {
        match *command {}
    }
}

//! Carries out commands on values in another order.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::sort::Sort;

impl<E: Engine> Store<E> {
    pub(super) fn read_sort(&self, _: UnixMillis, command: &Sort) -> Outcome {
        match *command {}
    }

    pub(super) fn change_sort(&mut self, command: &Sort) -> Outcome {
        match *command {}
    }
}

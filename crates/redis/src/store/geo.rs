//! Carries out commands on places on the earth.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::geo::Geo;

impl<E: Engine> Store<E> {
    pub(super) fn read_geo(&self, _: UnixMillis, command: &Geo) -> Outcome {
        match *command {}
    }

    pub(super) fn change_geo(&mut self, command: &Geo) -> Outcome {
        match *command {}
    }
}

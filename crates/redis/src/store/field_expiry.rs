//! Carries out commands on fields of hashes that expire.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::field_expiry::FieldExpiry;

impl<E: Engine> Store<E> {
    pub(super) fn read_field_expiry(&self, _: UnixMillis, command: &FieldExpiry) -> Outcome {
        match *command {}
    }

    pub(super) fn change_field_expiry(&mut self, command: &FieldExpiry) -> Outcome {
        match *command {}
    }
}

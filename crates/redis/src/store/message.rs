//! Carries out commands on channels and notifications.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::message::Message;

impl<E: Engine> Store<E> {
    pub(super) fn read_message(&self, _: UnixMillis, command: &Message) -> Outcome {
        match *command {}
    }

    pub(super) fn change_message(&mut self, command: &Message) -> Outcome {
        match *command {}
    }
}

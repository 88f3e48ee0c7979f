//! Carries out commands on rate limits.

use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use crate::command::UnixMillis;
use crate::rate_limit::RateLimit;

impl<E: Engine> Store<E> {
    pub(super) fn read_rate_limit(&self, _: UnixMillis, command: &RateLimit) -> Outcome {
        match *command {}
    }

    pub(super) fn change_rate_limit(&mut self, command: &RateLimit) -> Outcome {
        match *command {}
    }
}

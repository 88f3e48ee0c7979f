//! A client: it caches where tablets are, and looks them up again when a server does not answer.

use quorate_core::{Input, NodeId, Out, RequestId, SortedMap};

use super::{Bigtable, Config, Message, Request, Tablet, Timer};

/// A client. It has no disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Client {
    /// The requests that have no answer.
    pub waiting: SortedMap<Request, RequestId>,
    /// The server of each tablet, as the root last said.
    pub locations: SortedMap<Tablet, NodeId>,
}

impl Client {
    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Bigtable>,
        out: &mut Out<'_, Bigtable>,
    ) {
        match input {
            Input::Ask { id, request } => {
                if self.waiting.is_empty() {
                    out.arm(Timer::Retry, config.reply_timeout.clone());
                }
                self.waiting.insert(request, id);
                self.send(config, request, out);
            }
            Input::Fire(_) => {
                for request in self.waiting.keys() {
                    if !config.mutants.has("keeps_an_old_location") {
                        self.locations.remove(&request.row().tablet());
                    }
                    self.send(config, *request, out);
                }
                out.arm(Timer::Retry, config.reply_timeout.clone());
            }
            Input::Deliver { message: Message::Located(tablet, server), .. }
                if self.locations.insert(tablet, server) != Some(server) =>
            {
                let requests =
                    self.waiting.keys().filter(|request| request.row().tablet() == tablet);
                requests.for_each(|request| self.send(config, *request, out));
            }
            Input::Deliver { message: Message::Answer(request, stamp), .. } => {
                if let Some(id) = self.waiting.remove(&request) {
                    out.reply(id, stamp);
                }
                if self.waiting.is_empty() {
                    out.disarm(Timer::Retry);
                }
            }
            _ => {}
        }
    }

    fn send(&self, config: &Config, request: Request, out: &mut Out<'_, Bigtable>) {
        let tablet = request.row().tablet();
        match self.locations.get(&tablet) {
            Some(server) => out.send(*server, Message::Ask(request)),
            None => out.send(config.lock_service, Message::Locate(tablet)),
        }
    }
}

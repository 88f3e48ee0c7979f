//! A server: the primary, the backup, or a spare one.

use quorate_core::{Input, NodeId, Out, RequestId, SortedMap};

use super::{Config, Entry, Message, Node, Part, Record, Timer, View};
use crate::replication::{Name, Request, Response, Server, Value, held};

/// What a server keeps on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stored {
    /// How often the server has started.
    run: u64,
    /// The newest view that it knows.
    view: View,
    /// The last view in which it was the backup and was given the whole history.
    copied_in: u64,
    /// The last view in which it was the primary and its backup had the whole history.
    backed_in: u64,
    /// All requests, in their order.
    history: Vec<Entry>,
}

impl Stored {
    /// At the beginning the backup has all that the primary has: nothing.
    pub(super) fn nothing(view: View) -> Self {
        Stored { run: 0, view, copied_in: 1, backed_in: 1, history: Vec::new() }
    }
}

/// The state of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    stored: Stored,
    /// Of a primary: how many requests its backup has confirmed in this view, or all if it has none.
    confirmed: usize,
    begun: u64,
    /// What its clients wait for.
    waiting: SortedMap<Name, (RequestId, Request)>,
}

impl Replica {
    pub(super) fn new(config: &Config, mut stored: Stored, out: &mut Out<'_, Node>) -> Self {
        stored.run += 1;
        let mut replica = Replica { stored, confirmed: 0, begun: 0, waiting: SortedMap::new() };
        replica.store(out);
        if replica.is_alone(config.me) {
            replica.confirmed = replica.stored.history.len();
        }
        out.arm(Timer::Heartbeat, config.heartbeat.clone());
        replica
    }

    /// The newest view that it knows.
    pub fn view(&self) -> View {
        self.stored.view
    }

    /// All requests that it knows, in their order.
    pub fn history(&self) -> &[Entry] {
        &self.stored.history
    }

    /// Whether it is the backup, and was given the whole history.
    pub fn is_ready_backup(&self, me: NodeId) -> bool {
        self.view().backup == Some(me) && self.stored.copied_in == self.view().number
    }

    /// Of a primary: how many requests may be answered.
    pub fn confirmed(&self) -> usize {
        self.confirmed
    }

    fn is_alone(&self, me: NodeId) -> bool {
        self.view().primary == me && self.view().backup.is_none()
    }

    /// What the register holds after so many requests.
    fn value(&self, requests: usize) -> Option<Value> {
        self.stored.history[..requests].iter().rev().find_map(|entry| match entry.request {
            Request::Write(value) => Some(value),
            Request::Read => None,
        })
    }

    fn store(&self, out: &mut Out<'_, Node>) {
        out.persist(Record::Stored(self.stored.clone()));
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Node>, out: &mut Out<'_, Node>) {
        match input {
            Input::Ask { id, request } => {
                self.begun += 1;
                let server = Server { node: config.me, run: self.stored.run };
                let name = Name { server, number: self.begun };
                self.waiting.insert(name, (id, request));
                self.ask(config, Entry { name, request }, out);
            }
            Input::Fire(Timer::Heartbeat) => self.on_heartbeat(config, out),
            Input::Deliver { from, message } => match message {
                Message::View(view) => self.on_view(config, view, out),
                Message::Request(entry) => self.on_request(config, entry, out),
                Message::Part(part) => self.on_part(config, from, part, out),
                Message::Has(view, upto) => self.on_has(config, view, upto, out),
                Message::Done(name, response) => self.answer(name, response, out),
                Message::Ping(..) => {}
            },
            Input::Fire(Timer::Look) | Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn ask(&mut self, config: &Config, entry: Entry, out: &mut Out<'_, Node>) {
        match self.view().primary {
            me if me == config.me => self.on_request(config, entry, out),
            primary => out.send(primary, Message::Request(entry)),
        }
    }

    fn answer(&mut self, name: Name, response: Response, out: &mut Out<'_, Node>) {
        if let Some((id, _)) = self.waiting.remove(&name) {
            out.reply(id, response);
        }
    }

    /// The primary gives a request its place in the history, once.
    fn on_request(&mut self, config: &Config, entry: Entry, out: &mut Out<'_, Node>) {
        if self.view().primary != config.me {
            return;
        }
        match self.stored.history.iter().position(|it| it.name == entry.name) {
            Some(place) if place < self.confirmed => self.tell(config, place, out),
            Some(_) => {}
            None => {
                self.stored.history.push(entry);
                self.store(out);
                let (place, count) = (self.stored.history.len() - 1, self.stored.history.len());
                self.pass(place, out);
                if self.is_alone(config.me) {
                    self.confirm(config, count, out);
                } else if config.mutants.has("answers_without_its_backup") {
                    self.tell(config, place, out);
                }
            }
        }
    }

    /// Sends the backup the history, from that place on.
    fn pass(&self, from: usize, out: &mut Out<'_, Node>) {
        if let Some(backup) = self.view().backup {
            let entries = self.stored.history[from..].to_vec();
            out.send(backup, Message::Part(Part { view: self.view().number, from, entries }));
        }
    }

    /// Takes what its primary has, and confirms it. A primary of an old view gets no answer, and so cannot answer its clients.
    fn on_part(&mut self, config: &Config, from: NodeId, part: Part, out: &mut Out<'_, Node>) {
        let number = self.view().number;
        let is_obeyed = part.view < number && config.mutants.has("confirms_in_an_old_view");
        if is_obeyed {
            return out.send(from, Message::Has(part.view, part.from + part.entries.len()));
        }
        if part.view != number || self.view().backup != Some(config.me) {
            return;
        }
        let is_first = self.stored.copied_in < number;
        if part.from > 0 && (is_first || part.from > self.stored.history.len()) {
            return;
        }
        // It may have been a primary, and have requests that were never confirmed. Those are not in the history.
        if is_first && !config.mutants.has("keeps_what_was_not_confirmed") {
            self.stored.history.clear();
        }
        let known = self.stored.history.len();
        self.stored.copied_in = number;
        self.stored.history.extend(part.entries.into_iter().skip(known.saturating_sub(part.from)));
        if is_first || self.stored.history.len() > known {
            self.store(out);
        }
        out.send(from, Message::Has(number, self.stored.history.len()));
    }

    /// The backup has confirmed so many requests.
    fn on_has(&mut self, config: &Config, view: u64, upto: usize, out: &mut Out<'_, Node>) {
        if view != self.view().number || self.view().primary != config.me {
            return;
        }
        // Its first word in a view: it was given the whole history, and may take over from now on.
        if self.stored.backed_in < view {
            self.stored.backed_in = view;
            self.store(out);
        }
        self.confirm(config, upto, out);
    }

    /// So many requests may be answered. A new primary does not know which answers the old one has given, and gives them again.
    fn confirm(&mut self, config: &Config, upto: usize, out: &mut Out<'_, Node>) {
        let upto = upto.min(self.stored.history.len());
        let new = self.confirmed..upto;
        self.confirmed = self.confirmed.max(upto);
        new.for_each(|place| self.tell(config, place, out));
    }

    /// Tells the server whose client asked what came of it.
    fn tell(&mut self, config: &Config, place: usize, out: &mut Out<'_, Node>) {
        let Entry { name, request } = self.stored.history[place];
        let response = match request {
            Request::Read => Response::Holds(self.value(place)),
            Request::Write(_) => Response::Written,
        };
        if name.server.node == config.me {
            self.answer(name, response, out);
        } else {
            out.send(name.server.node, Message::Done(name, response));
        }
    }

    fn on_view(&mut self, config: &Config, view: View, out: &mut Out<'_, Node>) {
        if view.number <= self.view().number {
            return;
        }
        self.stored.view = view;
        self.store(out);
        if view.primary != config.me {
            self.confirmed = 0;
        }
        if self.is_alone(config.me) {
            self.confirm(config, self.stored.history.len(), out);
        } else if view.primary == config.me {
            self.pass(0, out);
        }
    }

    fn on_heartbeat(&mut self, config: &Config, out: &mut Out<'_, Node>) {
        out.arm(Timer::Heartbeat, config.heartbeat.clone());
        let View { number, primary, .. } = self.view();
        let is_backed = self.stored.backed_in == number;
        let is_early =
            primary == config.me && config.mutants.has("calls_its_backup_ready_too_early");
        let backed_in = if is_early { number } else { self.stored.backed_in };
        out.send(config.view_service, Message::Ping(number, backed_in));
        if primary == config.me && !(is_backed && self.confirmed == self.stored.history.len()) {
            self.pass(if is_backed { self.confirmed } else { 0 }, out);
        }
        let entry =
            |(name, (_, request)): (&Name, &(_, Request))| Entry { name: *name, request: *request };
        let entries: Vec<Entry> = self.waiting.iter().map(entry).collect();
        entries.into_iter().for_each(|entry| self.ask(config, entry, out));
    }

    pub(super) fn words(&self) -> String {
        let requests = self.stored.history.len();
        let value = held(self.value(requests));
        format!("in view {:?}, holding {value} after {requests} requests", self.view())
    }
}

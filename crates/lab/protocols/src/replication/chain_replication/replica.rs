//! A server of the chain.

use quorate_core::{Input, Out, RequestId, SortedMap};

use super::{Chain, Config, Message, Node, Part, Timer, Update};
use crate::replication::{Name, Request, Response, Server, Value, held};

/// The state of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    me: Server,
    chain: Chain,
    /// Whether it has been given the history since it started.
    has_history: bool,
    /// All writes, in their order.
    history: Vec<Update>,
    /// How many of them are known to be committed.
    committed: usize,
    /// Whether the next server has confirmed anything since the chain has changed.
    has_next_confirmed: bool,
    begun: u64,
    /// What its clients wait for.
    waiting: SortedMap<Name, (RequestId, Request)>,
}

impl Replica {
    pub(super) fn new(config: &Config, run: u64, out: &mut Out<'_, Node>) -> Self {
        let is_first = run == 1;
        let chain = Chain { number: 0, servers: Vec::new() };
        let replica = Replica {
            me: Server { node: config.me, run },
            chain: if is_first { Chain::first(config) } else { chain },
            has_history: is_first || config.mutants.has("serves_without_the_history"),
            history: Vec::new(),
            committed: 0,
            has_next_confirmed: is_first,
            begun: 0,
            waiting: SortedMap::new(),
        };
        // Held back until the run is durable.
        out.send(config.master, Message::Alive(run, replica.chain.number));
        replica
    }

    /// Which server it is.
    pub fn me(&self) -> Server {
        self.me
    }

    /// The chain that it knows.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Its writes, unless it still waits for them.
    pub fn history(&self) -> Option<&[Update]> {
        self.has_history.then_some(&self.history)
    }

    /// How many of them it knows to be committed.
    pub fn committed(&self) -> usize {
        self.committed
    }

    fn is_in_chain(&self) -> bool {
        self.chain.place(self.me).is_some()
    }

    fn is_tail(&self) -> bool {
        self.has_history && self.chain.servers.last() == Some(&self.me)
    }

    fn value(&self, writes: usize) -> Option<Value> {
        self.history.get(writes.checked_sub(1)?).map(|update| update.value)
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Node>, out: &mut Out<'_, Node>) {
        match input {
            Input::Ask { id, request } => {
                self.begun += 1;
                let name = Name { server: self.me, number: self.begun };
                self.waiting.insert(name, (id, request));
                self.serve(config, name, out);
            }
            Input::Fire(Timer::Heartbeat) => self.on_heartbeat(config, out),
            Input::Fire(Timer::Look) => {}
            Input::Deliver { from, message } => match message {
                Message::Chain(chain) => self.on_chain(config, chain, out),
                Message::Write(update) => self.on_write(config, update, out),
                Message::Pass(part) => self.on_pass(config, part, out),
                Message::Committed(chain, upto) if chain == self.chain.number => {
                    self.has_next_confirmed = true;
                    self.commit(upto, out);
                }
                Message::Done(name) => self.answer(name, Response::Written, out),
                Message::Ask(name) if self.is_tail() => {
                    out.send(from, Message::Answer(name, self.committed));
                }
                // The server that asked has all that the tail had then.
                Message::Answer(name, upto) if upto <= self.history.len() => {
                    self.answer(name, Response::Holds(self.value(upto)), out);
                }
                _ => {}
            },
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    /// Sends a message, unless it is for an earlier run of this node, which is gone.
    fn send(&self, to: Server, message: Message, out: &mut Out<'_, Node>) {
        if to.node != self.me.node {
            out.send(to.node, message);
        }
    }

    /// Does what it can for a client that waits.
    fn serve(&mut self, config: &Config, name: Name, out: &mut Out<'_, Node>) {
        let Some((_, request)) = self.waiting.get(&name).copied() else { return };
        let is_clean = self.has_history && self.committed == self.history.len();
        match request {
            Request::Write(value) => match self.chain.servers.first() {
                Some(head) if *head == self.me => {
                    self.on_write(config, Update { name, value }, out);
                }
                Some(head) => self.send(*head, Message::Write(Update { name, value }), out),
                None => {}
            },
            Request::Read if is_clean || config.mutants.has("reads_what_is_not_committed") => {
                self.answer(name, Response::Holds(self.value(self.history.len())), out);
            }
            Request::Read => {
                let tail = self.chain.servers.last().copied();
                tail.into_iter().for_each(|tail| self.send(tail, Message::Ask(name), out));
            }
        }
    }

    fn answer(&mut self, name: Name, response: Response, out: &mut Out<'_, Node>) {
        if let Some((id, _)) = self.waiting.remove(&name) {
            out.reply(id, response);
        }
    }

    /// The head gives a write its place in the history, once.
    fn on_write(&mut self, config: &Config, update: Update, out: &mut Out<'_, Node>) {
        if !self.has_history || self.chain.servers.first() != Some(&self.me) {
            return;
        }
        let place = self.history.iter().position(|it| it.name == update.name);
        match place.filter(|_| !config.mutants.has("takes_a_write_twice")) {
            Some(place) if place < self.committed => self.tell(update.name, out),
            Some(_) => {}
            None => {
                self.history.push(update);
                if config.mutants.has("head_answers_first") {
                    self.tell(update.name, out);
                }
                self.spread(self.history.len() - 1, out);
            }
        }
    }

    /// Passes writes on, from that place in the history. The tail has nobody to pass them on to: they are committed.
    fn spread(&mut self, from: usize, out: &mut Out<'_, Node>) {
        if self.is_tail() {
            return self.commit(self.history.len(), out);
        }
        if let Some(next) = self.chain.after(self.me).filter(|_| self.has_history) {
            let part = Part {
                chain: self.chain.number,
                from,
                updates: self.history[from..].to_vec(),
                committed: self.committed,
            };
            self.send(next, Message::Pass(part), out);
        }
    }

    /// Takes what the server before has passed on. Only in the chain that both know: a server that has left it, or has another
    /// one before it now, may have a history that is not continued.
    fn on_pass(&mut self, config: &Config, part: Part, out: &mut Out<'_, Node>) {
        let known = self.history.len();
        // A gap is filled when the server before repeats what is not committed.
        let has_gap = part.from > known && !config.mutants.has("takes_what_comes_out_of_order");
        if part.chain != self.chain.number || !self.is_in_chain() || has_gap {
            return;
        }
        self.has_history = true;
        self.history.extend(part.updates.into_iter().skip(known.saturating_sub(part.from)));
        self.committed = self.committed.max(part.committed.min(self.history.len()));
        if self.history.len() > known {
            self.spread(known, out);
        } else if let Some(before) = self.chain.before(self.me) {
            self.send(before, Message::Committed(self.chain.number, self.committed), out);
        }
    }

    /// So many writes are at the tail, and so at every server.
    fn commit(&mut self, upto: usize, out: &mut Out<'_, Node>) {
        let upto = upto.min(self.history.len());
        if upto <= self.committed {
            return;
        }
        let new = self.committed..upto;
        self.committed = upto;
        if self.is_tail() {
            let names: Vec<Name> = self.history[new].iter().map(|update| update.name).collect();
            names.into_iter().for_each(|name| self.tell(name, out));
        }
        if let Some(before) = self.chain.before(self.me) {
            self.send(before, Message::Committed(self.chain.number, upto), out);
        }
    }

    /// Tells the server whose client wrote.
    fn tell(&mut self, name: Name, out: &mut Out<'_, Node>) {
        if name.server.node == self.me.node {
            self.answer(name, Response::Written, out);
        } else {
            out.send(name.server.node, Message::Done(name));
        }
    }

    /// The chain has changed. The next server may be new, or may lack what a server between the two has taken along.
    fn on_chain(&mut self, config: &Config, chain: Chain, out: &mut Out<'_, Node>) {
        if chain.number <= self.chain.number {
            return;
        }
        let was_in_chain = self.is_in_chain();
        self.chain = chain;
        self.has_next_confirmed = false;
        if was_in_chain && !self.is_in_chain() {
            return self.start_again(config, out);
        }
        if !config.mutants.has("forgets_the_next_server") {
            self.spread(0, out);
        }
    }

    /// It was taken for dead. What it has may differ from the history, so it comes back as a server that has stopped would.
    fn start_again(&mut self, config: &Config, out: &mut Out<'_, Node>) {
        self.me.run += 1;
        out.persist(self.me.run);
        self.has_history = false;
        self.history.clear();
        self.committed = 0;
        out.send(config.master, Message::Alive(self.me.run, self.chain.number));
    }

    fn on_heartbeat(&mut self, config: &Config, out: &mut Out<'_, Node>) {
        out.arm(Timer::Heartbeat, config.heartbeat.clone());
        out.send(config.master, Message::Alive(self.me.run, self.chain.number));
        let is_confirmed = self.has_next_confirmed && self.committed == self.history.len();
        if !is_confirmed && !config.mutants.has("forgets_the_next_server") {
            self.spread(if self.has_next_confirmed { self.committed } else { 0 }, out);
        }
        let names: Vec<Name> = self.waiting.keys().copied().collect();
        names.into_iter().for_each(|name| self.serve(config, name, out));
    }

    pub(super) fn view(&self) -> String {
        if !self.has_history {
            return "waiting for the history".to_owned();
        }
        let (writes, committed) = (self.history.len(), self.committed);
        let place = match self.chain.place(self.me) {
            None => "outside",
            Some(_) if self.is_tail() => "tail",
            Some(0) => "head",
            Some(_) => "middle",
        };
        let value = held(self.value(writes));
        format!("{place} of {:?}, holding {value}, {committed} of {writes} committed", self.chain)
    }
}

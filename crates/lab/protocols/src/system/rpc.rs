//! Remote procedure call: a client repeats a call until it is answered, and the server decides what a repeated call does.
//!
//! Source: Birrell and Nelson, "Implementing remote procedure calls", 1984, sections 2 and 3 (at most once); Lee and others,
//! "Implementing linearizability at large scale and low latency", 2015 (exactly once, by completion records).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. The procedure appends its argument to a
//! list on the server's disk and returns its position there, so it is not idempotent.
//! Safety: a call that returns has taken effect, and the result is its own. The rest depends on the [`Semantics`].
//! At least once: nothing more. The server executes each copy that arrives.
//! At most once: no call runs twice. The server keeps the last call of each client in a table in memory. A crash erases the
//! table, so each call names the incarnation of the server that it is meant for, and a later incarnation refuses it.
//! Exactly once: no call takes effect twice, and none is refused. The effect and the entry of the table are one record on disk.
//! Liveness: every call ends, unless its client crashes. Needs: a server that comes back, and messages that arrive. After a
//! restart, at most one at-most-once call of each client is refused. That may be a call that no earlier incarnation has seen.
//! Departures: there is no binding service; a client begins with the server's first incarnation, and learns of a later one when
//! a call is refused. Incarnations are counters on disk instead of clock readings. A client makes one call at a time.
//! Omitted: stubs and marshalling; acknowledgements and probes for long calls; removing idle clients from the table; resuming a
//! call after its client has crashed.
//! Cost: 2 message delays, 2 messages.
//! Boundary: only the effect in the server's own log happens exactly once. If the server crashes before the record is durable,
//! the procedure runs again, and repeats anything that it does outside the log (the trace `it_runs_twice_for_one_effect`).
//! Read next: `Server::on_call`, then the trace `reply_lost_and_server_restarts`.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::numbered::numbered;

numbered!(
    /// What the procedure is called with.
    Argument, "x"
);
numbered!(
    /// What the procedure returns: the position of its argument in the list, counted from 1.
    Position, "position "
);
numbered!(
    /// How often a node has started.
    Incarnation, "incarnation "
);

/// The name of a call. The names of one client only rise, also across its crashes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub Incarnation, pub u64);

impl fmt::Debug for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "call {}.{}", self.0.0, self.1)
    }
}

/// What the server does about repeated calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Semantics {
    /// It executes them.
    AtLeastOnce,
    /// It answers them from a table in memory, and refuses calls from before its last crash.
    AtMostOnce,
    /// It answers them from a table on disk.
    ExactlyOnce,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It has taken effect, with this result.
    Returned(Position),
    /// The server has restarted. The call may have taken effect before that.
    Unknown,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The server. All other nodes are clients.
    pub server: NodeId,
    /// What the server does about repeated calls.
    pub semantics: Semantics,
    /// After how long a client repeats a call.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the server, in that incarnation: execute this.
    Call(CallId, Argument, Incarnation),
    /// To a client: the result.
    Return(CallId, Position),
    /// To a client: the call was meant for another incarnation than this one.
    Refuse(CallId, Incarnation),
}

/// The timer of a client: its call has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What must survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started.
    Started(Incarnation),
    /// The effect of a call.
    Effect(Argument),
    /// The effect of a call of that client, together with its entry in the table.
    Completed(NodeId, CallId, Argument),
    /// The entry alone. Only a deliberate bug writes it.
    Entry(NodeId, CallId, Position),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    incarnation: Incarnation,
    list: Vec<Argument>,
    table: SortedMap<NodeId, (CallId, Position)>,
}

/// The server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Server {
    /// How often it has started.
    pub incarnation: Incarnation,
    /// The state of the application: the argument of each execution.
    pub list: Vec<Argument>,
    /// The duplicate table: the last call of each client, with its result.
    pub table: SortedMap<NodeId, (CallId, Position)>,
    /// Whether the incarnation is durable. Until then a crash would give the next incarnation the same number.
    pub is_open: bool,
}

/// A client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    /// The name of the first call in the queue.
    pub call: CallId,
    /// The calls that have not ended. The first is under way.
    pub queue: VecDeque<(RequestId, Argument)>,
    /// The incarnation of the server that its calls are meant for.
    binding: Incarnation,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Rpc {
    /// It executes calls.
    Server(Server),
    /// It makes calls.
    Client(Client),
}

impl Server {
    fn on_call(
        &mut self,
        config: &Config,
        client: NodeId,
        (call, argument, binding): (CallId, Argument, Incarnation),
        out: &mut Out<'_, Rpc>,
    ) {
        if !self.is_open {
            return;
        }
        // An earlier incarnation may have executed this call, and its table is gone.
        if config.semantics == Semantics::AtMostOnce
            && binding != self.incarnation
            && !config.mutants.has("ignores_the_incarnation")
        {
            return out.send(client, Message::Refuse(call, self.incarnation));
        }
        match self.table.get(&client) {
            Some((last, result)) if call == *last => {
                if !config.mutants.has("drops_a_repeated_call") {
                    out.send(client, Message::Return(call, *result));
                }
            }
            // The client has gone on to a later call, so it needs no answer to this one.
            Some((last, _)) if call < *last && !config.mutants.has("executes_older_calls") => {}
            _ => self.execute(config, client, (call, argument), out),
        }
    }

    fn execute(
        &mut self,
        config: &Config,
        client: NodeId,
        (call, argument): (CallId, Argument),
        out: &mut Out<'_, Rpc>,
    ) {
        self.list.push(argument);
        let result = Position(self.list.len() as u64);
        if config.semantics != Semantics::AtLeastOnce {
            self.table.insert(client, (call, result));
        }
        if config.semantics != Semantics::ExactlyOnce || config.mutants.has("loses_its_table") {
            out.persist(Record::Effect(argument));
        } else if config.mutants.has("logs_the_entry_apart") {
            out.persist(Record::Effect(argument));
            out.persist(Record::Entry(client, call, result));
        } else {
            // One record, so that a crash keeps both the effect and the entry, or neither.
            out.persist(Record::Completed(client, call, argument));
        }
        if config.mutants.has("returns_before_durable") {
            out.send_early(client, Message::Return(call, result));
        } else {
            out.send(client, Message::Return(call, result));
        }
    }
}

impl Client {
    /// Sends the first call of the queue, for the first time or again.
    fn send(&self, config: &Config, out: &mut Out<'_, Rpc>) {
        let Some((_, argument)) = self.queue.front() else { return out.disarm(Retry) };
        out.send(config.server, Message::Call(self.call, *argument, self.binding));
        out.arm(Retry, config.reply_timeout.clone());
    }

    fn on_answer(&mut self, config: &Config, answer: Message, out: &mut Out<'_, Rpc>) {
        let outcome = match answer {
            Message::Return(call, result)
                if call == self.call || config.mutants.has("takes_any_result") =>
            {
                Outcome::Returned(result)
            }
            // The call ends here. With the new binding, the server would take it for a new one.
            Message::Refuse(call, incarnation) if call == self.call => {
                if !config.mutants.has("keeps_the_old_binding") {
                    self.binding = incarnation;
                }
                if config.mutants.has("repeats_a_refused_call") {
                    return self.send(config, out);
                }
                Outcome::Unknown
            }
            _ => return,
        };
        let Some((id, _)) = self.queue.pop_front() else { return };
        out.reply(id, outcome);
        self.call.1 += 1;
        self.send(config, out);
    }
}

impl Protocol for Rpc {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    /// Call the procedure. Only clients take requests.
    type Request = Argument;
    type Response = Outcome;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        match record {
            Record::Started(incarnation) => durable.incarnation = incarnation,
            Record::Effect(argument) => durable.list.push(argument),
            Record::Completed(client, call, argument) => {
                durable.list.push(argument);
                durable.table.insert(client, (call, Position(durable.list.len() as u64)));
            }
            Record::Entry(client, call, result) => {
                durable.table.insert(client, (call, result));
            }
        }
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let Durable { incarnation, list, table } = durable;
        let incarnation = Incarnation(incarnation.0 + 1);
        if config.me == config.server {
            out.persist(Record::Started(incarnation));
            return Rpc::Server(Server { incarnation, list, table, is_open: false });
        }
        if !config.mutants.has("reuses_call_names") {
            out.persist(Record::Started(incarnation));
        }
        let call = CallId(incarnation, 1);
        Rpc::Client(Client { call, queue: VecDeque::new(), binding: Incarnation(1) })
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match (self, input) {
            (Rpc::Server(server), Input::Synced { .. }) => server.is_open = true,
            (
                Rpc::Server(server),
                Input::Deliver { from, message: Message::Call(call, argument, binding) },
            ) => {
                server.on_call(config, from, (call, argument, binding), out);
            }
            (Rpc::Client(client), Input::Ask { id, request }) => {
                client.queue.push_back((id, request));
                if client.queue.len() == 1 {
                    client.send(config, out);
                }
            }
            (Rpc::Client(client), Input::Fire(Retry)) => client.send(config, out),
            (Rpc::Client(client), Input::Deliver { message, .. }) => {
                client.on_answer(config, message, out);
            }
            _ => {}
        }
    }

    fn view(&self) -> String {
        match self {
            Rpc::Server(server) => format!("server, list {:?}", server.list),
            Rpc::Client(client) if client.queue.is_empty() => "idle".to_owned(),
            Rpc::Client(client) => format!("in {:?}", client.call),
        }
    }
}

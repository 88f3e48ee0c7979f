//! Register constructions: from bits that flicker while they are written to atomic registers and snapshots, without waiting.
//!
//! Source: Lamport, "On interprocess communication, part II", 1986, constructions 2 to 4; Attiya and Welch, "Distributed
//! computing", 2004, chapter 10 (many readers); Vitányi and Awerbuch, "Atomic shared register access by asynchronous hardware",
//! 1986 (many writers); Afek et al., "Atomic snapshots of shared memory", 1993, section 3; Herlihy and Shavit, "The art of
//! multiprocessor programming", 2008, chapter 4 (one reader).
//! Model: shared memory, asynchronous. The first node is the memory with all base registers, and the others are processes. An
//! access is a message and its answer, and each arrives once. A write to a safe or regular base register takes two steps, and
//! reads may come between them. No node crashes: to the others, a process that has crashed is one that is very slow.
//! Safety: a safe register returns the last value written to a read that overlaps no write. A regular one also returns the old or
//! a new value to a read that does overlap. An atomic register or snapshot is linearizable. `Construction` says which is which.
//! Liveness: wait-freedom: an operation ends after a bounded number of its own accesses, whatever other processes do.
//! Departures: each construction runs on base registers of the kind that it needs, not on the construction below it. Sequence
//! numbers are unbounded. The register for many writers is built from registers with many readers, as in Attiya and Welch.
//! Omitted: bounded atomic constructions; Lamport's construction 1, so safe and regular base registers have many readers.
//! Cost: 2 message delays and 2 messages for an access, twice that for a write of two steps. With r readers, the atomic register
//! for many readers takes r accesses to write and 2r − 1 to read. A snapshot of p processes takes at most p(p + 1) reads.
//! Boundary: safe is not regular (the trace `a_value_that_was_never_written`), and regular is not atomic (the trace
//! `reader_overtakes_reader`).
//! Read next: `constructions.rs` from top to bottom, then the trace `readers_tell_each_other`.

mod constructions;
mod memory;

use std::collections::VecDeque;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId};

use super::{Request, Value};
use constructions::Run;
pub use constructions::{Construction, VALUES};
pub use memory::{Level, Memory, Register, Word};

/// The node that holds the base registers.
pub const MEMORY: NodeId = NodeId(1);

/// The process that writes, where only one does.
pub const WRITER: NodeId = NodeId(2);

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes but the memory.
    pub processes: Vec<NodeId>,
    /// What is built.
    pub construction: Construction,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What a client is answered. Every register holds 0 at first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Response {
    /// To a write, or an update of a snapshot object.
    Written,
    /// To a read of a register.
    Holds(Value),
    /// To a read of a snapshot object: the value of each process.
    Snapshot(Vec<Value>),
}

/// What a process and the memory send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// What does this base register hold?
    Read(Register),
    /// This.
    Holds(Word),
    /// Write it. An atomic base register does so in one step.
    Write(Register, Word),
    /// The write has begun, and reads overlap it from now on.
    Begun(Register),
    /// End it.
    End(Register),
    /// The write has ended.
    Written,
}

/// A process. It does one operation at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Process {
    /// The first is under way.
    requests: VecDeque<(RequestId, Request)>,
    /// What each access of that operation has returned so far.
    results: Vec<Word>,
    /// What it remembers from one operation to the next.
    last: Word,
}

impl Process {
    /// The operation that is under way.
    pub fn operation(&self) -> Option<Request> {
        self.requests.front().map(|(_, request)| *request)
    }

    /// How many accesses that operation has completed.
    pub fn accesses(&self) -> usize {
        self.results.len()
    }

    /// Runs operations until one needs the memory.
    fn go_on(&mut self, config: &Config, out: &mut Out<'_, RegisterConstructions>) {
        while let Some((client, request)) = self.requests.front().copied() {
            let mut run = Run::new(config, &self.results, self.last.clone());
            match run.operate(request) {
                Err(access) => return out.send(MEMORY, access),
                Ok(response) => out.reply(client, response),
            }
            self.last = run.last;
            self.results.clear();
            self.requests.pop_front();
        }
    }

    fn on_answer(
        &mut self,
        config: &Config,
        message: Message,
        out: &mut Out<'_, RegisterConstructions>,
    ) {
        match message {
            Message::Holds(word) => self.results.push(word),
            Message::Written => self.results.push(Word::default()),
            Message::Begun(register) => return out.send(MEMORY, Message::End(register)),
            Message::Read(_) | Message::Write(..) | Message::End(_) => return,
        }
        self.go_on(config, out);
    }
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RegisterConstructions {
    /// The first node. It has no clients.
    Memory(Memory),
    /// Any other.
    Process(Process),
}

impl Protocol for RegisterConstructions {
    type Config = Config;
    type Message = Message;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Request = Request;
    type Response = Response;

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(config: &Config, (): (), _: &mut Out<'_, Self>) -> Self {
        match config.me {
            MEMORY => Self::Memory(Memory::new(config.construction.initial())),
            _ => Self::Process(Process::default()),
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match (self, input) {
            (Self::Memory(memory), Input::Deliver { from, message }) => {
                let level = config.construction.base();
                if let Some(answer) = memory.serve(level, message, &mut || out.choose(2) == 1) {
                    out.send(from, answer);
                }
            }
            (Self::Process(process), Input::Ask { id, request }) => {
                process.requests.push_back((id, request));
                if process.requests.len() == 1 {
                    process.go_on(config, out);
                }
            }
            (Self::Process(process), Input::Deliver { message, .. }) => {
                process.on_answer(config, message, out);
            }
            _ => {}
        }
    }

    fn view(&self) -> String {
        match self {
            Self::Memory(memory) => format!("holding {memory}"),
            Self::Process(process) => match process.operation() {
                None => "idle".to_owned(),
                Some(Request::Read) => "reading".to_owned(),
                Some(Request::Write(value)) => format!("writing {value:?}"),
            },
        }
    }
}

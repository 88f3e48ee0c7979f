//! A node that hosts only partitions, on a simulated disk. It is told the state of root and the time.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use quorate_core::{Input, Out, Protocol, UnixMillis};
use quorate_kafka_log::{self as log, Folders, Partitions, Reply};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{
    Config, Context, Envelope, Failure, Host, Logs, Record, RootState, Timer, Volumes,
};
use quorate_storage::vfs::MemoryVfs;

thread_local! {
    /// The threads of all nodes that have not run yet.
    static THREADS: RefCell<VecDeque<Box<dyn FnOnce() + Send>>> = RefCell::default();
}

/// What outlives a crash.
#[derive(Clone, Default)]
pub(crate) struct Machine {
    pub(crate) disk: MemoryVfs,
    boots: Rc<Cell<u64>>,
    /// The bytes of snapshots that have arrived.
    pub(crate) chunk_bytes: Rc<Cell<usize>>,
}

pub(crate) struct Node {
    host: Host,
    pub(crate) partitions: Partitions,
    now: UnixMillis,
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Log(log::Request),
    Follow(RootState, UnixMillis),
}

#[derive(Clone, Debug)]
pub(crate) enum Response {
    Log(Result<Reply, Failure>),
    DueDirectory(Option<Box<Directory>>),
}

/// Defers a thread until [`run_thread`].
pub(crate) fn spawn(work: Box<dyn FnOnce() + Send>) {
    THREADS.with_borrow_mut(|threads| threads.push_back(work));
}

/// Runs the thread that has waited longest. Returns whether there was one.
pub(crate) fn run_thread() -> bool {
    THREADS.with_borrow_mut(VecDeque::pop_front).map(|work| work()).is_some()
}

impl Protocol for Node {
    type Config = (Config, Machine);
    type Message = Envelope;
    type Timer = Timer;
    type Record = Record;
    type Durable = Logs;
    type Request = Request;
    type Response = Response;

    fn fold(logs: &mut Logs, number: u64, record: Record) {
        logs.fold(number, record);
    }

    fn recover((config, machine): &Self::Config, mut logs: Logs, out: &mut Out<'_, Self>) -> Self {
        machine.boots.set(machine.boots.get() + 1);
        machine.disk.relent();
        let (folders, found) = Folders::open(machine.disk.clone(), Path::new("partitions"), spawn)
            .expect("the disk works");
        let host =
            Host::start(Arc::new(config.clone()), found.keys().copied().collect(), &logs, out);
        let volumes = Volumes::new(Box::new(folders), found, &mut logs);
        Node { host, partitions: Partitions::new(config.clone(), volumes), now: UnixMillis(0) }
    }

    fn step(&mut self, (_, machine): &Self::Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let (partitions, mut cx) = (&mut self.partitions, Context::new(&mut self.host, out));
        let (shards, mut answers) = (&mut partitions.shards, Vec::new());
        match input {
            Input::Deliver { from, message } => {
                for (_, message) in &message.messages {
                    if let quorate_raft::Message::InstallSnapshot(chunk) = message {
                        machine.chunk_bytes.update(|bytes| bytes + chunk.bytes.len());
                    }
                }
                cx.on_envelope(&mut [shards], from, message);
            }
            Input::Fire(timer) => {
                cx.on_timer(&mut [shards], timer);
                if timer == Timer::Tick {
                    partitions.tick(self.now, &mut cx);
                }
            }
            Input::Synced { upto } => cx.on_synced(&mut [shards], upto),
            Input::Lost { peer } => cx.on_lost(&mut [shards], peer),
            Input::Ask { id, request: Request::Log(request) } => {
                partitions.ask(id, request, self.now, &mut cx)
            }
            Input::Ask { id, request: Request::Follow(root, now) } => {
                self.now = now;
                let root = RootState { run: machine.boots.get(), is_run_durable: true, ..root };
                cx.follow(&mut [shards], root);
                answers.push((
                    id,
                    Response::DueDirectory(shards.due_directory(cx.host).map(Box::new)),
                ));
            }
        }
        while let Some((id, result)) = partitions.run(&mut cx) {
            answers.push((id, Response::Log(result)));
        }
        cx.end_step();
        // Early: an answer is about committed entries, or says that nothing is known to have happened.
        answers.into_iter().for_each(|(id, answer)| out.reply_early(id, answer));
    }

    fn view(&self) -> String {
        self.partitions
            .shards
            .iter()
            .map(|(group, it)| format!("{group} {}; ", it.view()))
            .collect()
    }
}

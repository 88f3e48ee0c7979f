//! A node that hosts only counters. Like a further event loop of the server, it is told the state of root.

use std::sync::Arc;

use quorate_core::{GroupId, Input, Out, Protocol};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{
    Config, Context, Envelope, Failure, Host, Logs, Record, RootState, Timer, TypedShards,
    VolumeFactory, Volumes, recovery,
};

use crate::disk::{Disk, File, Outage};
use crate::model::{self, Client, Counter};

pub(crate) struct Node {
    pub(crate) host: Host,
    pub(crate) counters: TypedShards<Counter>,
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Add { counter: usize, amount: u64 },
    Follow(RootState),
}

#[derive(Clone, Debug)]
pub(crate) enum Response {
    Value(Result<u64, Failure>),
    DueDirectory(Option<Box<Directory>>),
}

impl Protocol for Node {
    type Config = (Config, Disk, Outage);
    type Message = Envelope;
    type Timer = Timer;
    type Record = Record;
    type Durable = Logs;
    type Request = Request;
    type Response = Response;

    fn fold(logs: &mut Logs, number: u64, record: Record) {
        logs.fold(number, record);
    }

    fn recover(
        (config, disk, outage): &Self::Config,
        mut logs: Logs,
        out: &mut Out<'_, Self>,
    ) -> Self {
        disk.0.borrow_mut().boots += 1;
        let files = disk.0.borrow().files.clone();
        let host =
            Host::start(Arc::new(config.clone()), files.keys().copied().collect(), &logs, out);
        let volumes = Volumes::new(Box::new(disk.clone()), files, &mut logs);
        Node { host, counters: TypedShards::new(config.clone(), outage.clone(), volumes) }
    }

    fn step(
        &mut self,
        (config, disk, _): &Self::Config,
        input: Input<Self>,
        out: &mut Out<'_, Self>,
    ) {
        let (counters, mut cx) = (&mut self.counters, Context::new(&mut self.host, out));
        let mut answers = Vec::new();
        match input {
            Input::Deliver { from, message } => {
                drop(cx.on_envelope(&mut [&mut **counters], from, message))
            }
            Input::Fire(timer) => cx.on_timer(&mut [&mut **counters], timer),
            Input::Synced { upto } => cx.on_synced(&mut [&mut **counters], upto),
            Input::Lost { peer } => cx.on_lost(&mut [&mut **counters], peer),
            Input::Ask { id, request: Request::Add { counter, amount } } => {
                counters.send(Client { id, counter }, amount, config.raft.request_timeout, &mut cx);
            }
            Input::Ask { id, request: Request::Follow(root) } => {
                let run = disk.0.borrow().boots;
                // The copy of a recovery has no kind until it is whole.
                let may_recover = root.level >= recovery::LEVEL;
                let is_copy = |group: &GroupId| may_recover && disk.kind(*group).is_none();
                cx.follow(&mut [&mut **counters], RootState { run, is_run_durable: true, ..root });
                let runs = |(group, file): (_, &File)| {
                    file.borrow().is_empty()
                        || is_copy(group)
                        || counters.iter().any(|(it, _)| &it == group)
                };
                assert!(
                    disk.0.borrow().files.iter().all(runs),
                    "a replica with a state runs, whatever root says"
                );
                answers.push((
                    id,
                    Response::DueDirectory(counters.due_directory(cx.host).map(Box::new)),
                ));
            }
        }
        while let Some((id, result)) = model::run(counters, &mut cx) {
            answers.push((id, Response::Value(result)));
        }
        cx.end_step();
        // Early: an answer is about committed entries, or says that nothing is known to have happened.
        answers.into_iter().for_each(|(id, answer)| out.reply_early(id, answer));
    }

    fn view(&self) -> String {
        self.counters.iter().map(|(group, it)| format!("{group} {}; ", it.view())).collect()
    }
}

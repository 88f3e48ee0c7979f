//! A node that hosts only coordinators, and its engines. Like a further event loop of the server, it is told the state of root.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use quorate_core::{GroupId, Input, Out, Protocol};
use quorate_engine::{EngineError, MemoryDisk, MemoryEngine};
use quorate_kafka_groups::{self as groups, Coordinators, Options, Reply};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{
    Config, Context, Envelope, Failure, Fill, Host, Logs, Record, RootState, Timer, VolumeFactory,
    Volumes,
};

pub(crate) struct Node {
    host: Host,
    pub(crate) coordinators: Coordinators<MemoryEngine>,
}

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Group(groups::Request),
    Follow(RootState),
}

#[derive(Clone, Debug)]
pub(crate) enum Response {
    Group(Result<Reply, Failure>),
    DueDirectory(Option<Directory>),
}

/// What outlives a node's crashes, beside its log.
#[derive(Clone, Default)]
pub(crate) struct Disk(Rc<RefCell<Contents>>);

#[derive(Default)]
struct Contents {
    engines: BTreeMap<GroupId, MemoryDisk>,
    tombstones: BTreeSet<GroupId>,
    followed: u64,
    boots: u64,
}

impl VolumeFactory<MemoryEngine> for Disk {
    fn create(
        &mut self,
        group: GroupId,
        fill: Fill<MemoryEngine>,
    ) -> Poll<Result<MemoryEngine, EngineError>> {
        Poll::Ready(fill(MemoryEngine::open(
            self.0.borrow_mut().engines.entry(group).or_default().clone(),
        )))
    }

    fn remove(&mut self, group: GroupId, _: MemoryEngine) {
        self.0.borrow_mut().engines.remove(&group);
        self.0.borrow_mut().tombstones.insert(group);
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.0.borrow().tombstones.contains(&group)
    }

    fn followed(&self) -> u64 {
        self.0.borrow().followed
    }

    fn follow(&mut self, version: u64) -> Result<(), EngineError> {
        self.0.borrow_mut().followed = version;
        Ok(())
    }
}

impl Protocol for Node {
    type Config = (Config, Options, Disk);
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
        (config, options, disk): &Self::Config,
        mut logs: Logs,
        out: &mut Out<'_, Self>,
    ) -> Self {
        disk.0.borrow_mut().boots += 1;
        let found = disk.0.borrow().engines.clone();
        let host =
            Host::start(Arc::new(config.clone()), found.keys().copied().collect(), &logs, out);
        let engines = found.into_iter().map(|(group, it)| (group, MemoryEngine::open(it)));
        let volumes = Volumes::new(Box::new(disk.clone()), engines.collect(), &mut logs);
        Node { host, coordinators: Coordinators::new(config.clone(), options.clone(), volumes) }
    }

    fn step(&mut self, (.., disk): &Self::Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let (coordinators, mut cx) = (&mut self.coordinators, Context::new(&mut self.host, out));
        let (shards, mut answers) = (&mut coordinators.shards, Vec::new());
        match input {
            Input::Deliver { from, message } => drop(cx.on_envelope(&mut [shards], from, message)),
            Input::Fire(timer) => cx.on_timer(&mut [shards], timer),
            Input::Synced { upto } => cx.on_synced(&mut [shards], upto),
            Input::Lost { peer } => cx.on_lost(&mut [shards], peer),
            Input::Ask { id, request: Request::Group(request) } => {
                coordinators.send(id, request, &mut cx)
            }
            Input::Ask { id, request: Request::Follow(root) } => {
                let run = disk.0.borrow().boots;
                cx.follow(&mut [shards], RootState { run, is_run_durable: true, ..root });
                answers.push((id, Response::DueDirectory(shards.due_directory(cx.host))));
            }
        }
        while let Some((id, result)) = coordinators.run(&mut cx) {
            answers.push((id, Response::Group(result)));
        }
        cx.end_step();
        answers.into_iter().for_each(|(id, answer)| out.reply_early(id, answer));
    }

    fn view(&self) -> String {
        self.coordinators
            .shards
            .iter()
            .map(|(group, it)| format!("{group} {}; ", it.view()))
            .collect()
    }
}

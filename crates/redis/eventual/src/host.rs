//! Runs the machine of eventual keys in the first event loop: behind the node's log, and outside Raft.
//!
//! The machine and its engine begin with the first declaration. Until then the node writes, sends and draws nothing for them.

use std::task::Poll;

use bytes::Bytes;
use quorate_core::{Effect, GroupId, Input, NodeId, Out, Protocol, RequestId, Sink};
use quorate_engine::AnyEngine;
use quorate_eventual::{
    self as eventual, Durable, Eventual, Log, Member, Message, Prefix, PrefixId, Quorums, Record,
    Request, Response, Topology,
};
use quorate_multiraft::directory::{EventualKeys, EventualPrefix, Kind};
use quorate_multiraft::{Context, EVENTUAL, EventLoop, Timer, Volumes};

use super::EventualResponse;
use super::care::Damages;
use crate::{Config, Node};

/// The machine, and what the node keeps for it.
pub(crate) struct EventualHost {
    pub(super) machine: Option<Eventual>,
    pub(super) config: eventual::Config,
    /// False in the other event loops, and in a node that is offline.
    pub(super) is_active: bool,
    /// Whether the node found an engine when it started.
    pub(super) has_kept_engine: bool,
    /// Whether no prefix was active when root had caught up. Then no key is older than this run of the node.
    pub(super) precedes_all_keys: bool,
    volumes: Volumes<AnyEngine>,
    /// The records that wait for an engine.
    log: Log,
    /// The number of a record that this version cannot read.
    unread_record: Option<u64>,
    /// The newest durable record of the node's log.
    synced: u64,
    /// The version of the directory that the machine was last told of.
    followed: u64,
    answers: Vec<Answer>,
    /// The requests that wait for another directory, each with the version that it has.
    pub(super) watchers: Vec<(RequestId, Option<u64>)>,
    pub(super) damages: Damages,
}

struct Answer {
    id: RequestId,
    response: Response,
    is_early: bool,
}

/// Turns the machine's effects into those of the node.
struct HostSink<'a, 'b> {
    cx: &'a mut Context<'b>,
    answers: &'a mut Vec<Answer>,
}

impl EventualHost {
    /// Starts from the engine and the records that the node has found. `synced` is the last record of its log.
    pub(crate) fn recover(
        config: &Config,
        (engine, records): (Option<AnyEngine>, Vec<(u64, Bytes)>),
        volumes: Volumes<AnyEngine>,
        synced: u64,
        cx: &mut Context<'_>,
    ) -> Self {
        let mut host = EventualHost {
            machine: None,
            config: eventual::Config {
                me: config.raft.me,
                tick_interval: config.upkeep_interval,
                ..config.eventual.clone()
            },
            is_active: config.event_loop == EventLoop::FIRST && !config.is_offline,
            has_kept_engine: engine.is_some(),
            precedes_all_keys: false,
            volumes,
            log: Log::default(),
            unread_record: None,
            synced,
            followed: 0,
            answers: Vec::new(),
            watchers: Vec::new(),
            damages: Damages::default(),
        };
        for (number, record) in records {
            cx.start_eventual();
            match Record::decode(record) {
                Ok(record) => host.log.fold(number, record),
                Err(_) => {
                    return EventualHost { unread_record: Some(number), is_active: false, ..host };
                }
            }
        }
        if let Some(engine) = engine {
            host.start(engine, cx);
        }
        host
    }

    pub(crate) fn why_halted(&self) -> Option<String> {
        let number = self.unread_record?;
        Some(format!(
            "record {number} of the log is about eventual keys, and this version cannot read it; upgrade this node"
        ))
    }

    pub(crate) fn into_volume(self) -> Option<(GroupId, AnyEngine)> {
        Some((EVENTUAL, self.machine?.into_engine()))
    }

    /// Returns the answer if there is no machine.
    pub(super) fn ask(
        &mut self,
        id: RequestId,
        request: Request,
        cx: &mut Context<'_>,
    ) -> Option<EventualResponse> {
        let is_taken = self.step(Input::Ask { id, request }, cx);
        (!is_taken).then_some(EventualResponse::Keys(Err(eventual::Error::NoPrefix)))
    }

    /// A message that cannot be read is lost, as any message may be.
    pub(crate) fn on_message(&mut self, from: NodeId, message: Bytes, cx: &mut Context<'_>) {
        if let Ok(message) = Message::decode(message) {
            self.step(Input::Deliver { from, message }, cx);
        }
    }

    pub(crate) fn on_synced(&mut self, upto: u64, cx: &mut Context<'_>) {
        self.synced = upto;
        self.step(Input::Synced { upto }, cx);
    }

    pub(crate) fn on_lost(&mut self, peer: NodeId, cx: &mut Context<'_>) {
        self.step(Input::Lost { peer }, cx);
    }

    pub(crate) fn work(&mut self, cx: &mut Context<'_>) {
        self.step(Input::Fire(eventual::Timer::Work), cx);
    }

    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        if !self.step(Input::Fire(eventual::Timer::Tick), cx) {
            return self.create(cx);
        }
        let Some(machine) = &mut self.machine else { return };
        self.damages.note(machine);
        cx.release_eventual(machine.oldest_needed().unwrap_or(u64::MAX).min(self.synced + 1));
        if cx.is_log_held_by_eventual() {
            machine.flush();
        }
    }

    /// Tells the machine of a new directory.
    pub(super) fn follow(&mut self, cx: &mut Context<'_>) {
        let Some(machine) = self.machine.as_mut().filter(|_| self.is_active) else { return };
        let directory = cx.host.directory();
        if std::mem::replace(&mut self.followed, directory.version) != directory.version
            && let Some(topology) = directory.eventual().map(topology)
        {
            if !self.precedes_all_keys && !topology.prefixes.is_empty() {
                machine.note_earlier_keys();
            }
            machine.configure(
                topology,
                &mut Out::new(&mut HostSink { cx, answers: &mut self.answers }),
            );
        }
    }

    /// Sends the answers of a step.
    pub(crate) fn reply(&mut self, out: &mut Out<'_, Node>) {
        for Answer { id, response, is_early } in self.answers.drain(..) {
            let response = EventualResponse::Keys(response).into();
            if is_early { out.reply_early(id, response) } else { out.reply(id, response) }
        }
    }

    /// Takes a step towards an engine, if one is needed. After an error, the next tick tries again.
    fn create(&mut self, cx: &mut Context<'_>) {
        let has_prefix = cx.host.directory().eventual().is_some_and(|it| !it.prefixes.is_empty());
        if self.is_active
            && (has_prefix || !self.log.is_empty())
            && let Poll::Ready(Ok(engine)) = self.volumes.create(EVENTUAL)
        {
            self.start(engine, cx);
        }
    }

    fn start(&mut self, engine: AnyEngine, cx: &mut Context<'_>) {
        cx.start_eventual();
        let durable = Durable { engine, log: std::mem::take(&mut self.log) };
        let mut sink = HostSink { cx, answers: &mut self.answers };
        self.machine = Some(Eventual::recover(&self.config, durable, &mut Out::new(&mut sink)));
    }

    /// Returns whether there is a machine that takes input.
    fn step(&mut self, input: Input<Eventual>, cx: &mut Context<'_>) -> bool {
        let Some(machine) = self.machine.as_mut().filter(|_| self.is_active) else { return false };
        machine.step(
            &self.config,
            input,
            &mut Out::new(&mut HostSink { cx, answers: &mut self.answers }),
        );
        true
    }
}

impl Sink<Eventual> for HostSink<'_, '_> {
    fn effect(&mut self, effect: Effect<Eventual>) {
        match effect {
            Effect::Persist(record) => {
                let mut bytes = Vec::with_capacity(record.size());
                record.encode(&mut bytes);
                self.cx.persist_eventual(bytes.into());
            }
            Effect::Send { to, message, gate } => {
                let mut bytes = Vec::with_capacity(message.size());
                message.encode(&mut bytes);
                self.cx.send_eventual(to, bytes.into(), gate);
            }
            Effect::Reply { id, response } => {
                self.answers.push(Answer { id, response, is_early: false })
            }
            Effect::Arm { timer: eventual::Timer::Work, after } => {
                self.cx.arm_once(Timer::Model(Kind::EVENTUAL), after.start)
            }
            // The node's tick is the machine's too, and releases the log. A needless `Work` does no harm.
            Effect::Arm { timer: eventual::Timer::Tick, .. }
            | Effect::Disarm(_)
            | Effect::Release { .. } => {}
        }
    }

    fn reply_early(&mut self, id: RequestId, response: Response) {
        self.answers.push(Answer { id, response, is_early: true });
    }

    fn persisted(&self) -> u64 {
        self.cx.persisted()
    }

    fn choose(&mut self, bound: u32) -> u32 {
        self.cx.choose(bound)
    }
}

pub(super) fn topology(keys: &EventualKeys) -> Topology {
    let members = keys.members().map(|node| Member { node, is_on_ring: true });
    let others = keys.off_ring().map(|node| Member { node, is_on_ring: false });
    let prefix = |it: &EventualPrefix| Prefix {
        id: PrefixId(it.id()),
        bytes: it.prefix.clone(),
        quorums: Quorums { n: it.n as u8, r: it.r as u8, w: it.w as u8 },
    };
    let (members, prefixes) =
        (members.chain(others).collect(), keys.active().map(prefix).collect());
    // The zones and the names of disks come with the same feature level.
    let (names_disks, zones) = keys.zones().map_or((false, Vec::new()), |zones| (true, zones));
    Topology { version: keys.version, members, prefixes, zones, names_disks }
}

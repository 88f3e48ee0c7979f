//! Runs the machine of eventual keys in one event loop: behind the node's log, and outside Raft.
//!
//! The machine and its engine begin with the first declaration. Until then the node writes, sends and draws nothing for them.

pub(crate) mod archive;
pub(crate) mod backup;
pub(crate) mod calls;
mod care;
pub(crate) mod hosting;

use std::task::Poll;

use bytes::Bytes;
use quorate_core::{Effect, Input, Out, Protocol, RequestId, Sink, UnixMillis};
use quorate_engine::AnyEngine;
use quorate_eventual::{
    self as eventual, Body, Durable, Eventual, Log, Member, Prefix, PrefixId, Purpose, Quorums,
    Record, Response, Topology,
};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::{Context, Host, Timer, Volumes};
use quorate_root::levels;

use crate::{EVENTUAL, EventualCatalog, EventualPrefix, PrefixDirectory};
use care::Damages;

/// The machine, and what the node keeps for it.
pub struct EventualHost {
    machine: Option<Eventual>,
    config: eventual::Config,
    /// False in the other event loops, and in a node that is offline.
    is_active: bool,
    /// Whether the node found an engine when it started.
    has_kept_engine: bool,
    /// Whether no prefix was active when root had caught up. Then no key is older than this run of the node.
    precedes_all_keys: bool,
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
    watchers: Vec<(RequestId, Option<u64>)>,
    damages: Damages,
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
    /// Starts from the engine and the records that the node has found. `synced` is the last record of its log. Unless
    /// `is_active` is set, the machine takes no input.
    fn recover(
        config: eventual::Config,
        is_active: bool,
        (engine, records): (Option<AnyEngine>, Vec<(u64, Bytes)>),
        volumes: Volumes<AnyEngine>,
        synced: u64,
        cx: &mut Context<'_>,
    ) -> Self {
        let mut host = EventualHost {
            machine: None,
            config,
            is_active,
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
            cx.start_guest();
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

    /// The machine. There is none until a prefix is declared.
    pub fn machine(&self) -> Option<&Eventual> {
        self.machine.as_ref()
    }

    /// Tells the machine the cluster time. A node that has started alone has only its `steady` time.
    fn note_time(&mut self, steady: UnixMillis, host: &Host) {
        if let Some(machine) = &mut self.machine {
            machine.note_time(host.cluster_time().unwrap_or(steady));
            machine.set_time_checked(host.clock().is_checked());
        }
    }

    /// Creates the machine or runs its maintenance, and releases the log.
    fn tick(&mut self, cx: &mut Context<'_>) {
        if !self.step(Input::Fire(eventual::Timer::Tick), cx) {
            return self.create(cx);
        }
        let Some(machine) = &mut self.machine else { return };
        self.damages.note(machine);
        cx.release_guest(machine.oldest_needed().unwrap_or(u64::MAX).min(self.synced + 1));
        if cx.is_log_held_by_guest() {
            machine.flush();
        }
    }

    /// Tells the machine of a new directory.
    fn follow(&mut self, cx: &mut Context<'_>) {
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
        cx.start_guest();
        self.config.has_newer_messages = has_newer_messages(cx.host);
        let durable = Durable { engine, log: std::mem::take(&mut self.log) };
        let mut sink = HostSink { cx, answers: &mut self.answers };
        self.machine = Some(Eventual::recover(&self.config, durable, &mut Out::new(&mut sink)));
    }

    /// Returns whether there is a machine that takes input.
    fn step(&mut self, input: Input<Eventual>, cx: &mut Context<'_>) -> bool {
        let Some(machine) = self.machine.as_mut().filter(|_| self.is_active) else { return false };
        machine.set_in_cut(cx.host.archive.present_pause().is_some());
        machine.set_newer_messages(has_newer_messages(cx.host));
        machine.hold_time(cx.host.held_time(), cx.host.lacks_directory());
        machine.hold_repairs(!cx.may_guest_repair());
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
                self.cx.persist_guest(bytes.into());
            }
            Effect::Send { to, message, gate } => {
                let mut bytes = Vec::with_capacity(message.size());
                message.encode(&mut bytes);
                if matches!(&message.body, Body::Store(_, it) if matches!(it.purpose, Purpose::Repair | Purpose::Handoff))
                {
                    self.cx.count_guest_repair(bytes.len());
                }
                self.cx.send_guest(to, bytes.into(), gate);
            }
            Effect::Reply { id, response } => {
                self.answers.push(Answer { id, response, is_early: false })
            }
            Effect::Arm { timer: eventual::Timer::Work, after } => {
                self.cx.arm_once(Timer::Model(Kind::GUEST), after.start)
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

fn has_newer_messages(host: &Host) -> bool {
    host.root().level >= levels::EVENTUAL_LIFETIMES.0
}

pub(crate) fn topology(keys: &EventualCatalog) -> Topology {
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
    let id = |it: &EventualPrefix| PrefixId(it.id());
    let expiring = keys.active().filter(|it| it.allows_expiry).map(id).collect();
    let closing = keys.active().filter(|it| it.is_closed).map(id).collect();
    Topology { version: keys.version, members, prefixes, zones, names_disks, expiring, closing }
}

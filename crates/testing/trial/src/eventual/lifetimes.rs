//! Keys that expire, and a prefix that is undeclared while a client writes to it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_redis_eventual::machine::{Command, Expiry, Reply};
use quorate_redis_eventual::{DeclarationStep, PrefixDirectory, PrefixState};
use quorate_sim::{Clients, Cluster, Workload};

use super::clients::{Losses, ask, clock_ahead_ms, declare, leader, response_in, submit};
use crate::ensemble::Part;
use crate::members;
use crate::replicas::Replicas;

/// The keys under `x` expire, and `u` is undeclared.
const PREFIXES: [(&str, [u32; 3]); 2] = [("x", [3, 2, 2]), ("u", [3, 1, 1])];
/// What keys begin with, and their time to live. The first outlasts a run, but not the error of a wrong clock.
const LONG: (&str, u64) = ("x-long", 3_600_000);
const SHORT: (&str, u64) = ("x-short", 300);
const RACING_KEY: &str = "u-racing";
const PAUSE: Duration = Duration::from_millis(150);

/// See the module.
#[derive(Default)]
pub(super) struct Lifetimes {
    losses: Losses,
    has_wrong_clock: bool,
    open: SortedMap<(NodeId, RequestId), Bytes>,
    written: u64,
    /// The acknowledged keys that have not been read in their final state yet.
    unchecked: SortedSet<Bytes>,
    has_raced: bool,
    is_race_acknowledged: bool,
    is_closed: bool,
    is_withdrawn: bool,
}

impl Lifetimes {
    pub(super) fn new(losses: Losses, has_wrong_clock: bool) -> Self {
        Lifetimes { losses, has_wrong_clock, ..Lifetimes::default() }
    }

    fn send(&mut self, key: Bytes, command: Command, clients: &mut Clients<'_, Node>) {
        let node = clients.any_machine();
        let id =
            ask(node, key.clone(), command, clock_ahead_ms(self.has_wrong_clock, node), clients);
        self.open.extend(id.map(|id| ((node, id), key)));
    }

    fn next_step(&mut self, clients: &mut Clients<'_, Node>) -> Option<DeclarationStep> {
        if !self.has_raced && (clients.is_calm() || !declare(&PREFIXES, clients)) {
            return None;
        }
        let directory = members::directory(&clients.cluster());
        let (expiring, leaving) =
            (directory.eventual_overlap(b"x")?, directory.eventual_overlap(b"u")?);
        self.is_closed = leaving.is_closed;
        self.is_withdrawn |= leaving.state() == PrefixState::Withdrawn;
        let version = directory.eventual()?.version;
        let is_vacant = |(_, node): (NodeId, &Node)| {
            node.eventual().is_some_and(|it| it.stats().vacant_in == Some(version))
        };
        let are_all_vacant = clients.cluster().live().any(is_vacant);
        if !expiring.allows_expiry {
            Some(DeclarationStep::AllowExpiry(expiring.id()))
        } else if are_all_vacant {
            Some(DeclarationStep::Withdraw(leaving.id(), version))
        } else if clients.is_calm() {
            leaving.is_closed.then(|| DeclarationStep::Reopen(leaving.id()))
        } else {
            if !self.has_raced && clients.rng().below(2) == 0 {
                self.send(RACING_KEY.into(), Command::Set("v".into()), clients);
            }
            self.has_raced = true;
            Some(DeclarationStep::Close(leaving.id()))
        }
    }
}

fn is_long(key: &[u8]) -> bool {
    key.starts_with(LONG.0.as_bytes())
}

impl Part for Lifetimes {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("keys written with a deadline", self.written),
            ("prefixes undeclared", self.is_withdrawn.into()),
        ]
    }
}

impl Workload<Node> for Lifetimes {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PAUSE, 0);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        clients.wake_after(PAUSE, token);
        if let Some(step) = self.next_step(clients)
            && let Some(leader) = leader(&clients.cluster())
        {
            submit(leader, step, clients);
        }
        // A simulated node learns the time only from requests. This key has no prefix.
        for node in clients.machines() {
            ask(
                node,
                "-".into(),
                Command::Get,
                clock_ahead_ms(self.has_wrong_clock, node),
                clients,
            );
        }
        if clients.is_calm() {
            self.unchecked.retain(|key| self.losses.of(key) < 2);
            for key in self.unchecked.clone() {
                self.send(key, Command::Get, clients);
            }
        } else if self.has_raced {
            // These runs have no cluster time. So the node with a wrong clock never starts a time to live.
            let is_long = self.has_wrong_clock || clients.rng().below(2) == 0;
            let (name, ms) = if is_long { LONG } else { SHORT };
            self.written += 1;
            let set = Command::SetExpiring("v".into(), Some(Expiry::In(ms)));
            self.send(format!("{name}{}", self.written).into(), set, clients);
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        _: &mut Clients<'_, Node>,
    ) {
        let Some(key) = self.open.remove(&(node, id)) else { return };
        match response_in(response) {
            Some(Ok(Reply::Done)) if key == RACING_KEY => self.is_race_acknowledged = true,
            Some(Ok(Reply::Done)) => _ = self.unchecked.insert(key),
            Some(Ok(Reply::Value(value))) if value.is_some() == is_long(&key) => {
                self.unchecked.remove(&key);
            }
            _ => {}
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.unchecked.is_empty() && !self.is_closed
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        let is_promised = self.is_race_acknowledged && self.losses.of(&RACING_KEY.into()) == 0;
        match self.unchecked.first() {
            _ if is_promised && self.is_withdrawn => {
                Err("a prefix with a key is undeclared".into())
            }
            Some(key) if is_long(key) => Err(format!("{key:?} is gone before its deadline")),
            Some(key) => Err(format!("{key:?} outlives its deadline")),
            None => Ok(()),
        }
    }
}

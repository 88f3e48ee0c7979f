//! Wrong system clocks, beside all other faults of the trial.
//!
//! In most runs the clock of one machine jumps by a day, forth and back, and the machine may restart with it. No key that has an
//! hour to live may vanish. In the other runs all clocks begin a day ahead, which puts the shards into the future. In the end, a
//! key with a short time to live must expire.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::event_loops::SetClocks;
use quorate_node::clock::Reading;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{Config, DEFAULT_GROUP, Node};
use quorate_redis::command::{Expiry, Set, SetCondition, UnixMillis};
use quorate_redis::{Command, Reply};
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Fault, Machines, Outcome, Plan, Workload};

use super::{ask, machines, run_beside};
use crate::all_duties::AllDuties;
use crate::ensemble::{Part, Tallies};

/// The tokens of this workload's wake-ups.
const READ_CLOCKS: u64 = 0;
const JUMP: u64 = 1;
const CLIENT: u64 = 2;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: i64 = 86_400_000;
/// What a right clock shows at the start of a run.
pub(crate) const EPOCH_MS: u64 = 1_000 * HOUR_MS;
/// When clocks that began ahead are set right.
const SET_RIGHT_AT: Duration = Duration::from_secs(5);
/// By then every node has had the time to follow them.
const EXPIRY_FROM: Duration = Duration::from_secs(18);
const SHORT_KEY: &str = "{a}short";

/// The workload of one run.
pub(crate) struct WrongClocks {
    machines: Machines,
    /// The machine whose clock jumps; none if all clocks begin ahead.
    wrong: Option<NodeId>,
    /// Whether any clock is wrong. Otherwise the clocks are only read, as in production.
    is_any_wrong: bool,
    ahead_ms: i64,
    read_every: Duration,
    /// If set, the duties read the clocks.
    duties: Option<AllDuties>,
    open: SortedMap<(NodeId, RequestId), Action>,
    /// How many keys with an hour to live were acknowledged.
    long_keys: i64,
    is_short_key_set: bool,
    has_expired: bool,
    violation: Option<String>,
    /// How often a clock has jumped.
    jumps: u64,
}

#[derive(Clone, Copy)]
enum Action {
    SetLong,
    CountLong,
    SetShort,
    ReadShort,
}

/// Runs one plan with wrong clocks, and judges it.
pub fn judge_clocks(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let configure = |config: &mut Config| config.has_clock_readings = true;
    run_beside(mutants, plan, configure, WrongClocks::new(plan.replay.seed, machines(plan)))
}

impl WrongClocks {
    pub(crate) fn new(seed: u64, machines: Machines) -> Self {
        WrongClocks {
            machines,
            wrong: (seed % 4 != 3).then_some(NodeId(1 + seed % 4)),
            is_any_wrong: true,
            ahead_ms: 0,
            // Rare readings let a node lead before it has compared its clock.
            read_every: Duration::from_millis([100, 900][(seed / 4 % 2) as usize]),
            duties: None,
            open: SortedMap::new(),
            long_keys: 0,
            is_short_key_set: false,
            has_expired: false,
            violation: None,
            jumps: 0,
        }
    }

    /// Only a minority is wrong. When all clocks are set back, nodes follow at different times, and differ by a day meanwhile.
    pub(crate) fn of_one_machine(self) -> Self {
        WrongClocks { wrong: self.wrong.or(Some(NodeId(1))), ..self }
    }

    pub(crate) fn set_right(self) -> Self {
        WrongClocks { is_any_wrong: false, read_every: Duration::from_millis(100), ..self }
    }

    pub(crate) fn read_by(self, duties: Option<AllDuties>) -> Self {
        WrongClocks { duties, ..self }
    }

    fn read_clock(&self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let ahead_ms = match self.wrong {
            Some(wrong) if wrong == self.machines.machine_of(node) => self.ahead_ms,
            None if self.is_any_wrong && clients.now().since_start() < SET_RIGHT_AT => DAY_MS,
            _ => 0,
        };
        if let Some(duties) = &self.duties {
            return duties.set_clock(self.machines.machine_of(node), ahead_ms);
        }
        let steady = UnixMillis(clients.now().0 / 1_000_000);
        let system = UnixMillis((EPOCH_MS + steady.0).saturating_add_signed(ahead_ms));
        let body = SetClocks(Reading { steady, system }).into();
        clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
    }

    /// The last jump stays when everything else heals.
    fn jump(&mut self, clients: &mut Clients<'_, Node>) {
        let Some(node) = self.wrong.filter(|_| !clients.is_healed()) else { return };
        if self.long_keys > 0 {
            self.ahead_ms = *clients.rng().pick(&[DAY_MS, DAY_MS, -DAY_MS, 0]);
            self.jumps += 1;
            if clients.rng().below(3) == 0 {
                clients.inflict(Fault::Crash { node, down: Duration::ZERO, mid_write: false });
            }
        }
        let after = clients.rng().duration(&(Duration::ZERO..Duration::from_secs(3)));
        clients.wake_after(after, JUMP);
    }

    fn act(&mut self, clients: &mut Clients<'_, Node>) {
        let long_key = |number| Bytes::from(format!("{{a}}long{number}"));
        let set = |key, ms| {
            let (expiry, condition) = (Expiry::In(ms), SetCondition::Always);
            Command::Set(Set { key, value: Bytes::new(), expiry, condition, gives_old: false })
        };
        let is_late = clients.now().since_start() > EXPIRY_FROM;
        let (action, command) = match clients.rng().below(4) {
            0 if is_late => (Action::SetShort, set(SHORT_KEY.into(), 20)),
            _ if self.is_short_key_set => {
                (Action::ReadShort, Command::Get { key: SHORT_KEY.into() })
            }
            1.. if self.long_keys > 0 => (
                Action::CountLong,
                Command::Exists { keys: (0..self.long_keys).map(long_key).collect() },
            ),
            _ => (Action::SetLong, set(long_key(self.long_keys), HOUR_MS)),
        };
        let (node, slot) = (clients.any_node(), command.slot().expect("each command has a key"));
        match ask(node, slot, command, clients) {
            Some(id) => self.open.extend([((node, id), action)]),
            None => think(clients),
        }
    }

    fn check(&mut self, action: Action, reply: &Reply) {
        match (action, reply) {
            (Action::SetLong, Reply::Done) => self.long_keys += 1,
            (Action::SetShort, Reply::Done) => self.is_short_key_set = true,
            (Action::ReadShort, Reply::Missing) => self.has_expired = true,
            (Action::CountLong, Reply::Integer(left))
                if *left < self.long_keys && self.wrong.is_some() =>
            {
                self.violation = Some(format!(
                    "{left} of {} keys with an hour to live are left",
                    self.long_keys
                ));
            }
            _ => {}
        }
    }
}

fn think(clients: &mut Clients<'_, Node>) {
    clients.wake_after(Duration::from_millis(50), CLIENT);
}

impl Part for WrongClocks {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![("system clocks that jumped", self.jumps)]
    }
}

impl Workload<Node> for WrongClocks {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        for token in [READ_CLOCKS, JUMP, CLIENT] {
            clients.wake_after(Duration::ZERO, token);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            READ_CLOCKS => {
                clients.cluster().nodes().for_each(|node| self.read_clock(node, clients));
                clients.wake_after(self.read_every, READ_CLOCKS);
            }
            _ if !self.is_any_wrong => {}
            JUMP => self.jump(clients),
            _ => self.act(clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(action) = self.open.remove(&(node, id)) else { return };
        if let Some(Ok(reply)) = response.reply::<SlotCommand>() {
            self.check(action, reply);
        }
        think(clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        if orphans.iter().any(|id| self.open.remove(&(node, *id)).is_some()) {
            think(clients);
        }
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.read_clock(node, clients);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.has_expired || !self.is_any_wrong
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.is_done().then_some(()).ok_or("a key with 20 ms to live does not expire".into())
    }
}

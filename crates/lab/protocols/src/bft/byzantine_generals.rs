//! The Byzantine generals: all loyal lieutenants obey the same order, and that of the commander if it is loyal.
//!
//! Source: Lamport, Shostak and Pease, "The Byzantine generals problem", 1982, sections 3 (oral messages, OM(m)) and 4 (signed
//! messages, SM(m)).
//! Model: synchronous rounds; every message arrives, its sender is known, and its absence is noticed; at most m traitors, who
//! share their keys; n > 3m for oral messages, n >= m + 2 for signed ones. A general that crashes counts as a traitor. A
//! signature is modelled by a flag that a traitor can set only on what it has received or can sign itself.
//! Safety: agreement (IC1), all loyal lieutenants obey the same order; validity (IC2), if the commander is loyal, they obey its
//! order.
//! Liveness: termination, every loyal lieutenant decides after m + 1 rounds. Needs: messages that arrive within a round.
//! Departures: the recursion of OM(m) is unrolled into rounds; all that one general tells another in a round is one message,
//! which may be empty; a round ends early once all its messages are there, so explorations need no clock, and an empty message
//! stands for silence there; in round r a report counts only if it names r generals.
//! Omitted: orders other than attack and retreat; generals that are not all connected (section 5).
//! Cost: m + 1 rounds, (n − 1) + m(n − 1)(n − 2) messages. Oral messages carry (n − 1)(n − 2)…(n − r) reports in round r; with
//! signatures a lieutenant relays each order once (the curve `reports`).
//! Boundary: with oral messages three generals cannot tolerate one traitor (the trace `three_generals`); signed messages fail
//! with more than m traitors (the trace `one_traitor_too_many`); a late message counts as a lie (the trace `late_messengers`).
//! Fewer than m + 1 rounds are not enough, even if the m faulty generals only crash (the trace `f_rounds_are_too_few`).
//! Read next: `General::majority`, then `General::close_round`, then the trace `traitor_commander`.

use std::fmt;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, SortedMap, SortedSet};

/// The general that gives the order. All others are lieutenants.
pub const COMMANDER: NodeId = NodeId(1);

/// What the generals agree on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    /// Attack.
    Attack,
    /// Retreat. It also stands for an order that is missing, and breaks ties.
    Retreat,
}

const ORDERS: [Order; 2] = [Order::Attack, Order::Retreat];

/// The generals that an order has passed through, from the commander on.
type Path = Vec<NodeId>;

/// How a traitor behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tactic {
    /// It sends any reports, with any paths, or stays silent.
    Arbitrary,
    /// It sends any reports that fit the round. Lieutenants drop all others, so an exploration needs no more.
    WellFormed,
    /// The last traitor tells the last of its receivers to retreat. All else that traitors say is attack.
    TwoFaced,
}

/// What a general knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This general.
    pub me: NodeId,
    /// All generals, the commander included.
    pub nodes: Vec<NodeId>,
    /// How many traitors the algorithm allows for.
    pub m: usize,
    /// Whether it is SM(m) instead of OM(m).
    pub is_signed: bool,
    /// What a loyal commander orders.
    pub order: Order,
    /// All traitors, if this is one of them. Empty for a loyal general.
    pub accomplices: Vec<NodeId>,
    /// How a traitor behaves.
    pub tactic: Tactic,
    /// How long a round lasts: longer than a message takes.
    pub round: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// With m + 1 generals on a path, one of them is loyal.
    fn rounds(&self) -> usize {
        if self.mutants.has("one_round_fewer") { self.m.max(1) } else { self.m + 1 }
    }

    /// The generals that are neither on a path nor this one.
    fn beyond<'a>(&'a self, path: &'a [NodeId]) -> impl Iterator<Item = NodeId> + use<'a> {
        self.nodes.iter().copied().filter(|node| *node != self.me && !path.contains(node))
    }

    /// All paths of so many generals that do not pass through this one.
    fn paths(&self, length: usize) -> Vec<Path> {
        let mut paths = vec![vec![COMMANDER]];
        for _ in 1..length {
            let longer = paths.iter().flat_map(|it| self.beyond(it).map(|next| extended(it, next)));
            paths = longer.collect();
        }
        paths
    }
}

/// "The last general of the path says that the one before it said … that the commander gave this order."
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Report {
    order: Order,
    path: Path,
    /// Whether a signature on it is forged. Oral messages have none.
    is_forged: bool,
}

/// All that one general tells another in a round.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Message {
    /// The round; the first is 1.
    pub round: usize,
    /// The reports.
    pub reports: Vec<Report>,
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The commander gives its order.
    Begin,
    /// A round is over: a message that is still missing was not sent.
    Deadline,
}

/// A general, loyal or not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct General {
    is_traitor: bool,
    /// How many rounds it has closed.
    closed: usize,
    /// How many deadlines have passed.
    deadlines: usize,
    /// The first message of each general for each round that is still open.
    inbox: SortedMap<(usize, NodeId), Vec<Report>>,
    /// The reports that it has accepted.
    heard: SortedSet<(Path, Order)>,
    decided: Option<Order>,
}

impl General {
    /// Each report that it has accepted: the generals that have passed it on, and the order.
    pub fn reports(&self) -> &SortedSet<(Vec<NodeId>, Order)> {
        &self.heard
    }

    /// Whether it is a traitor.
    pub fn is_traitor(&self) -> bool {
        self.is_traitor
    }

    /// The order that a loyal lieutenant obeys, or that a loyal commander has given.
    pub fn decided(&self) -> Option<Order> {
        self.decided
    }

    /// How many rounds it has closed.
    pub fn closed(&self) -> usize {
        self.closed
    }

    /// The order of each report that it has accepted.
    pub fn heard(&self) -> impl Iterator<Item = Order> {
        self.heard.iter().map(|(_, order)| *order)
    }

    fn is_round_over(&self, config: &Config) -> bool {
        let round = self.closed + 1;
        let has_sent = |node| self.inbox.contains_key(&(round, node));
        let is_complete = match round {
            1 => has_sent(COMMANDER),
            _ => config.beyond(&[COMMANDER]).all(has_sent),
        };
        let is_due = round <= self.deadlines && !config.mutants.has("waits_for_all");
        round <= config.rounds() && (is_complete || is_due)
    }

    /// Accepts the reports of a round, and then relays them or decides.
    fn close_round(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.closed += 1;
        let round = self.closed;
        // Of signed reports, the first for each order is relayed.
        let mut news = Vec::new();
        for from in config.beyond(&[]) {
            let reports = self.inbox.remove(&(round, from)).unwrap_or_default();
            for report in reports.into_iter().filter(|it| it.is_valid(config, round, from)) {
                if self.heard().all(|order| order != report.order) {
                    news.push((report.path.clone(), report.order));
                }
                self.heard.insert((report.path, report.order));
            }
        }
        if round < config.rounds() {
            if !config.is_signed {
                let paths = config.paths(round).into_iter();
                news = paths.map(|path| (path.clone(), self.told(&path))).collect();
            }
            self.send(config, round + 1, &news, out);
        } else if !self.is_traitor {
            let orders: SortedSet<Order> = self.heard().collect();
            self.decided = Some(match config.is_signed {
                false => self.majority(config, &[COMMANDER]),
                true if orders == SortedSet::from([Order::Attack]) => Order::Attack,
                // Retreat is also the choice if there is no order, or two.
                true => Order::Retreat,
            });
        }
    }

    /// The order that came along a path. If a traitor sent both, attack counts.
    fn told(&self, path: &[NodeId]) -> Order {
        let is_attack = self.heard.contains(&(path.to_vec(), Order::Attack));
        if is_attack { Order::Attack } else { Order::Retreat }
    }

    /// OM: what the last general of a path is taken to have said. That is the majority of what it told this lieutenant, and of
    /// what each other lieutenant is taken to have relayed.
    fn majority(&self, config: &Config, path: &[NodeId]) -> Order {
        if path.len() == config.rounds() {
            return self.told(path);
        }
        let relayed = config.beyond(path).map(|next| self.majority(config, &extended(path, next)));
        let orders: Vec<Order> = relayed.chain([self.told(path)]).collect();
        let attacks = orders.iter().filter(|order| **order == Order::Attack).count();
        if 2 * attacks > orders.len() { Order::Attack } else { Order::Retreat }
    }

    /// Sends each lieutenant the orders that have not passed through it, under this general's name.
    fn send(
        &self,
        config: &Config,
        round: usize,
        orders: &[(Path, Order)],
        out: &mut Out<'_, Self>,
    ) {
        for to in config.beyond(&[COMMANDER]) {
            let reports = if self.is_traitor {
                if config.tactic == Tactic::Arbitrary && out.choose(5) == 0 {
                    continue;
                }
                self.lies(config, round, to, out)
            } else {
                let report = |(path, order): &(Path, Order)| Report {
                    order: *order,
                    path: extended(path, config.me),
                    is_forged: false,
                };
                orders.iter().filter(|(path, _)| !path.contains(&to)).map(report).collect()
            };
            out.send(to, Message { round, reports });
        }
    }

    /// Any reports for one lieutenant: for each path no order, either, or both.
    fn lies(
        &self,
        config: &Config,
        round: usize,
        to: NodeId,
        out: &mut Out<'_, Self>,
    ) -> Vec<Report> {
        let before = if round == 1 { vec![Vec::new()] } else { config.paths(round - 1) };
        let before = before.iter().filter(|path| !path.contains(&to));
        let mut paths: Vec<Path> = before.map(|path| extended(path, config.me)).collect();
        if config.tactic == Tactic::Arbitrary {
            let mut any = || config.nodes[out.choose(config.nodes.len() as u32) as usize];
            let strangers: Path = (0..=round).map(|_| any()).collect();
            let mut path = extended(&[COMMANDER], config.me);
            path.splice(1..1, strangers.into_iter().take(out.choose(round as u32 + 1) as usize));
            path.truncate(path.len() - usize::from(out.choose(4) == 0));
            paths.push(path);
        }
        let all = paths.iter().flat_map(|path| ORDERS.map(|order| (path.clone(), order)));
        let report = |(path, order): (Path, Order)| Report {
            is_forged: config.is_signed && !self.can_sign(config, &path, order),
            order,
            path,
        };
        let deceives = config.accomplices.last() == Some(&config.me)
            && config.beyond(&[COMMANDER]).last() == Some(to);
        let is_sent = |(_, order): &(Path, Order)| match config.tactic {
            Tactic::TwoFaced => (*order == Order::Retreat) == deceives,
            Tactic::Arbitrary | Tactic::WellFormed => out.choose(2) == 1,
        };
        all.filter(is_sent).map(report).collect()
    }

    /// Whether a traitor has seen every loyal signature that a report needs.
    fn can_sign(&self, config: &Config, path: &[NodeId], order: Order) -> bool {
        let Some(last) = path.iter().rposition(|node| !config.accomplices.contains(node)) else {
            return true;
        };
        self.heard.iter().any(|(known, it)| *it == order && known.starts_with(&path[..=last]))
    }
}

impl Report {
    /// The order that it reports.
    pub fn order(&self) -> Order {
        self.order
    }

    fn is_valid(&self, config: &Config, round: usize, from: NodeId) -> bool {
        let names: SortedSet<&NodeId> = self.path.iter().collect();
        // An order that arrives in the last round cannot be relayed. Its m + 1 signatures show that a loyal general has done so.
        let is_on_time = self.path.len() == round || config.mutants.has("accepts_late_orders");
        is_on_time
            && (self.path.first(), self.path.last()) == (Some(&COMMANDER), Some(&from))
            && names.len() == self.path.len()
            && !names.contains(&config.me)
            && (!self.is_forged || config.mutants.has("checks_no_signature"))
    }
}

impl Protocol for General {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = ();
    type Durable = ();
    type Request = ();
    type Response = ();

    fn fold((): &mut (), _: u64, (): ()) {}

    fn recover(config: &Config, (): (), out: &mut Out<'_, Self>) -> Self {
        let (timer, after) = match config.me {
            COMMANDER => (Timer::Begin, Duration::from_millis(1)),
            _ => (Timer::Deadline, config.round),
        };
        out.arm(timer, after..after);
        General { is_traitor: !config.accomplices.is_empty(), ..General::default() }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Fire(Timer::Begin) => {
                self.decided = (!self.is_traitor).then_some(config.order);
                return self.send(config, 1, &[(Vec::new(), config.order)], out);
            }
            Input::Fire(Timer::Deadline) => {
                self.deadlines += 1;
                out.arm(Timer::Deadline, config.round..config.round);
            }
            Input::Deliver { from, message: Message { round, reports } }
                if config.me != COMMANDER && round > self.closed && round <= config.rounds() =>
            {
                self.inbox.entry((round, from)).or_insert(reports);
            }
            _ => return,
        }
        while self.is_round_over(config) {
            self.close_round(config, out);
        }
        if self.closed == config.rounds() {
            out.disarm(Timer::Deadline);
        }
    }

    fn view(&self) -> String {
        match self.decided {
            _ if self.is_traitor => "traitor".to_owned(),
            Some(order) => format!("set to {order:?}"),
            None => format!("in round {}", self.closed + 1),
        }
    }
}

impl fmt::Debug for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Order::Attack { "attack" } else { "retreat" })
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.order)?;
        self.path.iter().try_for_each(|node| write!(f, ":{node}"))?;
        f.write_str(if self.is_forged { " forged" } else { "" })
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Round{} {:?}", self.round, self.reports)
    }
}

fn extended(path: &[NodeId], next: NodeId) -> Path {
    [path, &[next]].concat()
}

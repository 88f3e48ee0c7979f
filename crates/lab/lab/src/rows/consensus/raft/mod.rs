//! Raft on show: the very code that the database runs, without the database.

mod clients;
mod curves;
mod facts;
mod mutants;
mod portrayal;
mod scenarios;
mod scopes;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_flawed::raft::{self, Config, Lease, Membership, Message, Request, Response, Timer};

use crate::about::{About, Claim, Parameter, about};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::setup::Setup;

use facts::Facts;

pub(crate) struct Raft {
    nodes: Vec<NodeId>,
    /// The voters in the beginning.
    voters: Vec<NodeId>,
    requests: u32,
    /// What clients ask first, and what then.
    kinds: (i64, i64),
    lease: Option<Lease>,
    /// How much faster than time n1's clock is, and the others'.
    rates: (f64, f64),
    entry_bytes: usize,
    /// Whether explorations begin with a leader; with 2, clients ask only the leader.
    led: i64,
    terms_max: u64,
    mutants: LabMutants,
}

impl Harness for Raft {
    type Protocol = raft::Raft;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: CLAIMS,
        mutants: mutants::MUTANTS,
        parameters: PARAMETERS,
        scenarios: scenarios::SCENARIOS,
        curves: curves::CURVES,
        is_in_production: true,
        ..about!(Consensus, "raft", "base/raft", "lib.rs")
    };

    const PORTRAYAL: Option<Portrayal<raft::Raft>> =
        Some(Portrayal { describe: clients::describe, ..portrayal::PORTRAYAL });

    /// A majority is up in every membership that a live member knows.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| {
        let mut memberships = down
            .members
            .live()
            .flat_map(|(_, raft)| [raft.membership(), raft.committed_membership()]);
        down.is_minority() && memberships.all(|it| it.has_majority(|node| down.spares(node)))
    });

    fn setup() -> Setup {
        Setup {
            requests: 12,
            lasts_ms: 4_000,
            loss: 5,
            duplicates: 5,
            crashes: 2,
            partitions: 2,
            pauses: 1,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5&spare=2", "bytes=1"], ..Allowed::default() }
    }

    /// Only reads under a lease depend on clocks.
    fn excess(setup: &Setup) -> Option<String> {
        let trusted = u64::try_from(setup.parameter(&Self::ABOUT, "lease")).ok()?;
        let off = setup.counts(&Self::ABOUT)("drift") + u64::from(setup.clocks);
        if off > trusted {
            return Some(format!(
                "clocks are off by up to {off} %, and the lease allows {trusted} %"
            ));
        }
        let jumps = setup
            .all_faults()
            .iter()
            .any(|(_, it)| matches!(it, quorate_sim::Fault::ClockJump { .. }));
        (jumps || !setup.fires.is_empty())
            .then(|| "a clock jumps, and the lease trusts it".to_owned())
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes > 9 {
            return Err(format!("nodes={}: this row shows up to 9 members", setup.nodes));
        }
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        let nodes: Vec<NodeId> = setup.ids().collect();
        let Some(voters) = setup.nodes.checked_sub(parameter("spare") as u64).filter(|n| *n > 0)
        else {
            return Err(format!("spare={}: at least one member must vote", parameter("spare")));
        };
        let kinds = parameter("kinds");
        let drift = parameter("drift") as f64 / 100.0;
        Ok(Raft {
            voters: nodes[..voters as usize].to_vec(),
            nodes,
            requests: setup.requests,
            kinds: (kinds, if parameter("then") < 0 { kinds } else { parameter("then") }),
            lease: u32::try_from(parameter("lease")).ok().map(allows_for),
            rates: (1.0 - drift, 1.0 + drift),
            entry_bytes: parameter("bytes") as usize,
            led: parameter("led"),
            terms_max: parameter("terms") as u64,
            mutants,
        })
    }

    /// A clock that is fast by a tenth is one whose timers are all shorter by that, since a member knows time by its timers
    /// alone.
    fn config(&self, me: NodeId) -> Config {
        let usual = Config::new(me, self.voters.clone());
        let rate = if me == self.nodes[0] { self.rates.0 } else { self.rates.1 };
        Config {
            bootstrap: Membership::of_voters(self.voters.clone()).into(),
            election_timeout: usual.election_timeout.div_f64(rate),
            heartbeat_interval: usual.heartbeat_interval.div_f64(rate),
            append_bytes_max: self.entry_bytes,
            lease: self.lease,
            mutants: self.mutants,
            ..usual
        }
    }

    /// If explorations begin with a leader, requests that only a leader can serve go only to it. The members stay alike all
    /// the same: the facts always contain which of them led first.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let barred = match self.led {
            1 if node != self.nodes[0] => clients::LEADERS,
            2 if node != self.nodes[0] => clients::ALL,
            _ => 0,
        };
        clients::requests(self.kinds_of(asked) & !barred, asked, node, &self.nodes)
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        clients::ask(self.kinds_of(asking.asked), asking, &self.nodes)
    }

    fn observe(
        &self,
        members: &Members<'_, raft::Raft>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.observe(members, moved)
    }

    fn vouch(&self, answer: &Answer<'_, raft::Raft>, _: &Self::Facts) -> Result<(), Broken> {
        let (Request::Propose(payload), Response::Committed(index)) =
            (answer.request, answer.response)
        else {
            return Ok(());
        };
        let entry = answer.state.log().get(*index).filter(|_| *index <= answer.state.commit());
        answer.demand("state_machine_safety", entry.is_none_or(|entry| entry.payload == *payload))
    }

    fn asked(&self, node: NodeId, id: RequestId, _: &Request, facts: &mut Facts) {
        facts.asked(node, id);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.answered(node, id, response)
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.crashed(node);
    }

    /// If there are no requests, a leader is enough.
    fn settled(&self, members: &Members<'_, raft::Raft>, facts: &Facts) -> Result<(), Broken> {
        checked_if("progress", || self.requests == 0 || members.has_answered());
        if self.requests == 0 {
            let waits = || Broken::new("progress", "no member has ever led");
            return facts.was_led().then_some(()).ok_or_else(waits);
        }
        match facts.open() {
            0 => facts::all_know(members),
            open => Err(Broken::new("progress", format!("{open} requests were not answered"))),
        }
    }

    fn hears_clients(&self) -> bool {
        (self.kinds.0 | self.kinds.1) & clients::READS.0 != 0
    }

    /// With a heartbeat, all followers know that the leader's first entry is committed.
    fn prelude(&self) -> Vec<(usize, Timer)> {
        if self.led > 0 { vec![(0, Timer::Election), (0, Timer::Heartbeat)] } else { Vec::new() }
    }

    /// A member that starts again asks what the others know of it. They tell it as well with all that they say about votes
    /// and copies, so it gets on without; with it there are many times as many states.
    fn may_arrive(&self, message: &Message) -> bool {
        !matches!(message, Message::Hello { .. })
    }

    fn is_within(&self, members: &Members<'_, raft::Raft>) -> bool {
        members.live().all(|(_, raft)| raft.term().0 <= self.terms_max)
    }

    fn scopes() -> Vec<Scope<Self>> {
        scopes::scopes()
    }
}

/// A lease that lets clocks be off by so much.
fn allows_for(percent: u32) -> Lease {
    Lease { drift_ppm: percent * 10_000 }
}

impl Raft {
    fn kinds_of(&self, asked: u32) -> i64 {
        if asked == 0 { self.kinds.0 } else { self.kinds.1 }
    }
}

const CLAIMS: &[Claim] = &[
    Claim::new("election_safety", "A term has at most one leader."),
    Claim::new(
        "leader_append_only",
        "A leader never overwrites or drops an entry of its own log; it appends.",
    ),
    Claim::new(
        "log_matching",
        "Where two logs have an entry of one term at one index, they are the same up to there.",
    ),
    Claim::new(
        "leader_completeness",
        "A leader has all entries that were committed in earlier terms.",
    ),
    Claim::new("state_machine_safety", "No two members commit different entries at one index."),
    Claim::new(
        "linearizable_reads",
        "A read is answered with an index no smaller than any that a client knew of when it was put.",
    ),
    Claim::new("at_most_once", "No proposal is committed twice."),
    Claim::new(
        "progress",
        "Once all is well, every request is answered, and all members commit the same.",
    ),
];

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "kinds",
        0..=clients::ALL,
        clients::ALL,
        "what clients ask, the sum of: 1 proposals, 2 reads, 4 transfers of leadership, 8 changes of one member, 16 of two",
    ),
    Parameter::new(
        "then",
        -1..=clients::ALL,
        -1,
        "the same of all requests but the first; -1 if it is the same",
    ),
    Parameter::new(
        "spare",
        0..=8,
        0,
        "how many of the nodes, from the last, take no part in the beginning",
    ),
    Parameter::new(
        "lease",
        -1..=40,
        -1,
        "by how many percent a lease lets clocks be off; -1 for reads without a lease",
    ),
    Parameter::new(
        "drift",
        0..=40,
        0,
        "by how many percent n1's clock is slow, and all others' fast",
    ),
    Parameter::new(
        "bytes",
        1..=1 << 20,
        1 << 20,
        "how much of payloads goes into one message, in bytes; at least one entry does",
    ),
    Parameter::new(
        "led",
        0..=2,
        0,
        "0 if explorations begin with the first election, 1 if they do when n1 leads, 2 if clients then ask only n1",
    ),
    Parameter::new("terms", 1..=1_000, 1_000, "the term behind which explorations don't go on"),
];

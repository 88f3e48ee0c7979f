//! PBFT on show. Its clients, timeouts and usual faults are those of Viewstamped Replication, so that the two can be compared.

mod facts;
mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::bft::pbft::{
    Config, Message, Operation, Pbft, REPLICAS_MAX, Replica, Response, Tactic, Timer, View, Vote,
};

use self::facts::Facts;
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{
    Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates,
};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

pub(crate) struct Practical {
    nodes: Vec<NodeId>,
    liars: Vec<NodeId>,
    tactic: Tactic,
    checkpoint_interval: u64,
    asked: Option<NodeId>,
    do_commits_arrive: bool,
    mutants: LabMutants,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "agreement",
        "No two correct replicas commit or execute different requests at one place.",
    ),
    Claim::new(
        "survival",
        "Once a request may have been committed, every later view has it at the same sequence number.",
    ),
    Claim::new("validity", "A correct replica executes only what a client has sent."),
    Claim::new("at_most_once", "No request is executed twice, however often it is ordered."),
    Claim::new(
        "bounded_log",
        "A correct replica's log ends at most two checkpoint intervals after its stable checkpoint.",
    ),
    Claim::new(
        "termination",
        "Once the network is timely, all correct replicas execute each request that waits at one, or a later one of its client.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "quorum_of_2f" breaks "agreement" in "liars=1":
        "A quorum has 2f replicas, so two quorums may share only a Byzantine one, or none.";
    "drops_prepared" breaks "survival" in "liars=1": "A new view begins without the requests that were prepared.";
    "takes_the_oldest_certificate" breaks "survival" in "liars=1&loss=40&requests=16":
        "Of two requests that were prepared at one number, a new view begins with that of the earlier view.";
    "trusts_what_is_reported" breaks "survival" in "liars=1&loss=40&requests=16":
        "A replica does not check the signatures of the prepared certificates in a view-change.";
    "trusts_any_request" breaks "validity" in "liars=1": "A replica does not check the client's signature.";
    "no_client_table" breaks "at_most_once" in "liars=1":
        "A replica executes every committed request, even one that it has executed before.";
    "trusts_one_checkpoint" breaks "agreement" in "liars=1": "A replica takes over a checkpoint that one replica has signed.";
    "no_high_watermark" breaks "bounded_log" in "liars=1": "A replica accepts any sequence number, however high.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("liars", 0..=5, 0, "how many replicas are Byzantine"),
    Parameter::new(
        "first_liar",
        1..=9,
        1,
        "the number of the first Byzantine replica; the others follow it",
    ),
    Parameter::new(
        "tactic",
        0..=2,
        0,
        "0 if a Byzantine replica may send anything; as the first primary, 1 if it only equivocates, 2 if it ignores one client",
    ),
    Parameter::new("checkpoint", 1..=1_000, 4, "the sequence numbers between two checkpoints"),
    Parameter::new(
        "asked",
        0..=9,
        0,
        "the replica that clients ask, by its number; 0 if they ask any",
    ),
    Parameter::new(
        "commits",
        0..=1,
        1,
        "1 if commits arrive in an exploration, 0 if they are lost",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "equivocating_primary" in "liars=1&tactic=1&asks=n1@0&delay=10-10&lasts=50":
        "The primary proposes a request to n2 and n3, and the null request to n4. Only the first gets a quorum, and n4 catches up.";
    "view_change_with_a_prepared_request" in "asks=n1@0&delay=10-10&lasts=400&faults=cut:n4@0+15,crash:n1@15+385":
        "n4 misses a pre-prepare, and the primary crashes. n2 and n3 are prepared, and the next view keeps the request at its number.";
    "catching_up_from_a_checkpoint" in "checkpoint=2&asks=n1@0,n1@5&delay=10-10&lasts=60&faults=cut:n4@0+60":
        "n4 misses two requests. The others have dropped them from their logs, and send it their stable checkpoint.";
    "the_primary_ignores_one_client" in
        "liars=1&tactic=2&checkpoint=8&asks=n2@0,n1@60,n1@120,n1@180,n1@240,n1@300,n1@360,n1@420,n1@480,n1@540&delay=10-10&lasts=560&patience=0":
        "The primary keeps the backups busy with one client, and ignores the other. Their timers run on, and they replace it.";
    "two_liars_among_four" breaks "agreement" in "liars=2&tactic=1&asks=n1@0&delay=10-10&lasts=50":
        "Two Byzantine replicas form a quorum with each of the two correct ones, for different requests.";
    "two_of_four_are_down" breaks "termination" in "asks=n1@0&delay=10-10&lasts=400&patience=0&faults=crash:n3@1+10000,crash:n4@1+10000":
        "Two replicas are no quorum. They execute nothing, and cannot change the view either.";
};

const EXECUTES: &[Goal<Practical>] = &[("a correct replica executes the request", |cluster| {
    correct(cluster).any(|replica| !replica.executed().is_empty())
})];

const CARRIED_OVER: &[Goal<Practical>] =
    &[("a request that may be committed in view 0 is prepared in view 1", |cluster| {
        cluster.facts().chosen.values().any(|chosen| chosen.view == View(0))
            && correct(cluster).flat_map(Replica::prepared).any(|it| it.view == View(1))
    })];

/// Of n1, n2 and n3, with n4 cut off.
const AWAITED: &[Eventually<Practical>] = &[Eventually {
    name: "termination: three replicas execute the request, and have a stable checkpoint",
    after: Some(|cluster| !cluster.facts().asked.is_empty()),
    comes: |cluster| correct(cluster).take(3).all(|replica| replica.stable() == 1),
}];

fn correct<'a>(cluster: &Moment<'a, Practical>) -> impl Iterator<Item = &'a Replica> {
    cluster.states().filter_map(Pbft::correct)
}

impl Harness for Practical {
    type Protocol = Pbft;
    type Facts = Facts;

    const ABOUT: About =
        about!(Bft, "pbft", "bft/pbft/mod.rs").with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Pbft>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|pbft, down| {
        super::coalition::is_within_a_third(pbft.nodes.len(), &pbft.liars, down.nodes)
    });

    fn setup() -> Setup {
        let faults =
            Setup { loss: 5, duplicates: 5, crashes: 2, partitions: 2, ..Setup::default() };
        Setup { nodes: 4, requests: 8, ..faults }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "liars=1",
            "liars=1&checkpoint=1",
            "liars=1&first_liar=2",
            "liars=1&first_liar=2&checkpoint=2",
            "liars=1&first_liar=3&checkpoint=2&nodes=5&lasts=500",
            "liars=2&nodes=7&requests=4&lasts=300",
            "checkpoint=2",
            "liars=1&tactic=2",
            "liars=1&nodes=6&checkpoint=1&requests=4&lasts=300",
            "nodes=2&checkpoint=1",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        super::coalition::too_many_liars(setup, &Self::ABOUT)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let number = |name| setup.parameter(&Self::ABOUT, name) as u64;
        let (nodes, liars, first) = (setup.nodes, number("liars"), number("first_liar"));
        if !(2..=REPLICAS_MAX).contains(&nodes) {
            return Err(format!("nodes={nodes}: there are 2 to {REPLICAS_MAX} replicas"));
        }
        if liars >= nodes {
            return Err(format!("liars={liars}: of {nodes} replicas one has to be correct"));
        }
        if let Some(name) = ["first_liar", "asked"].into_iter().find(|name| number(name) > nodes) {
            return Err(format!("{name}={}: there are only {nodes} replicas", number(name)));
        }
        Ok(Practical {
            nodes: setup.ids().collect(),
            liars: (0..liars).map(|next| NodeId((first - 1 + next) % nodes + 1)).collect(),
            tactic: [Tactic::Arbitrary, Tactic::Equivocates, Tactic::Censors]
                [number("tactic") as usize],
            checkpoint_interval: number("checkpoint"),
            asked: Some(NodeId(number("asked"))).filter(|node| node.0 > 0),
            do_commits_arrive: number("commits") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            checkpoint_interval: self.checkpoint_interval,
            view_timeout: ms(150)..ms(300),
            resend_interval: ms(100)..ms(150),
            accomplices: if self.liars.contains(&me) { self.liars.clone() } else { Vec::new() },
            tactic: self.tactic,
            mutants: self.mutants,
        }
    }

    /// Two clients take turns. Instead of a new request, the one before may be sent again.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Operation> {
        let turns = (asked.saturating_sub(1)..=asked).rev().map(u64::from);
        let turns = turns.filter(|_| self.asked.is_none_or(|only| only == node));
        turns.map(|turn| Operation { client: turn % 2 + 1, request: turn / 2 + 1 }).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Operation)> {
        // The first is put to the primary, so that a run of one request shows what it costs.
        let first = (asking.asked == 0).then_some(NodeId(1));
        let node = self.asked.or(first).unwrap_or_else(|| asking.any_node());
        let requests = self.requests(asking.asked, node);
        (node.0 <= asking.nodes).then(|| (node, *asking.rng.pick(&requests)))
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn asked(&self, node: NodeId, id: RequestId, operation: &Operation, facts: &mut Facts) {
        facts.asked.insert(*operation);
        if !self.liars.contains(&node) {
            facts.open.insert((node, id), *operation);
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.due.extend(facts.open.remove(&(node, id)));
        match response {
            Response::Executed(operation, at) => facts.executed(node, at.0, *operation),
            Response::Outdated(_) => Ok(()),
        }
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.open.retain(|(at, _), _| *at != node);
    }

    fn observe(
        &self,
        members: &Members<'_, Pbft>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(replica) = members.state(moved).and_then(Pbft::correct) else { return Ok(()) };
        checked_if("agreement", || {
            members
                .live()
                .filter(|(_, it)| it.correct().is_some_and(|it| !it.executed().is_empty()))
                .count()
                > 1
        });
        checked_if("bounded_log", || replica.accepted().next().is_some());
        facts.agree(moved, replica)?;
        let n = self.nodes.len();
        let quorum = (n + (n - 1) / 3) / 2 + 1;
        facts.survive(moved, replica, quorum.saturating_sub(self.liars.len()))?;
        let stable = replica.stable();
        let mut log = replica.accepted().chain(replica.prepared()).chain(replica.committed());
        match log.find(|it| it.seq <= stable || it.seq > stable + 2 * self.checkpoint_interval) {
            Some(it) => {
                let what = format!("{moved} keeps ({it:?}), and its checkpoint is at {stable}");
                Err(Broken::new("bounded_log", what))
            }
            None => Ok(()),
        }
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Pbft>, facts: &Facts) -> Result<(), Broken> {
        checked_if("termination", || !facts.due.is_empty());
        facts.served()?;
        let mut correct = members.live().filter_map(|(node, it)| Some((node, it.correct()?)));
        // What a replica executes is judged once it is durable. A run must not end before that.
        correct.find(|(_, it)| !facts.is_all(it.executed())).map_or(Ok(()), |(node, _)| {
            Err(Broken::new("termination", format!("{node} has not executed all that others have")))
        })
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope =
            |what, setup| Scope::new(what, setup, Bounds { requests: 1, ..Bounds::default() });
        vec![
            Scope {
                goals: EXECUTES,
                ..scope("one request of an equivocating primary", "liars=1&tactic=1&asked=1")
            },
            Scope {
                timers: vec![(Timer::Suspect, 2)],
                goals: CARRIED_OVER,
                ..scope(
                    "the same with a view change, and all commits are lost",
                    "liars=1&tactic=1&asked=1&commits=0",
                )
            },
            Scope {
                awaited: AWAITED,
                ..scope(
                    "one request and its checkpoint, and a backup is silent",
                    "checkpoint=1&asked=2&faults=cut:n4@0+0",
                )
            },
            Scope {
                breaks: Some("agreement"),
                ..scope("two Byzantine replicas of four", "liars=2&tactic=1&asked=1")
            },
        ]
    }

    fn may_arrive(&self, message: &Message) -> bool {
        self.do_commits_arrive
            || !matches!(message, Message::Vote(vote) if matches!(vote.what(), Vote::Commit(_)))
    }

    fn measures(&self, members: &Members<'_, Pbft>, _: &Facts) -> Vec<(&'static str, f64)> {
        let views = members.live().filter_map(|(_, node)| Some(node.correct()?.view().0));
        vec![("view", views.max().unwrap_or(0) as f64)]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        // With f = 0 a pre-prepare makes a backup prepared.
        Some((if nodes < 4 { 2.0 } else { 3.0 }, 2 * nodes * (nodes - 1)))
    }
}

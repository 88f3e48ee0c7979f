//! The replicated log on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::replicated_log::{
    Config, Entry, Epoch, Group, ReplicatedLog as Node, Request, Response, Timer, Value,
};
use quorate_sim::Ppm;

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const CONTROLLER: NodeId = NodeId(1);

pub(crate) struct ReplicatedLog {
    brokers: Vec<NodeId>,
    clients: Vec<NodeId>,
    is_unclean: bool,
    has_group: bool,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The records that were acknowledged or consumed, with their offsets.
    visible: SortedSet<(usize, Value)>,
    /// The offsets that each consumer has processed.
    processed: SortedSet<(usize, NodeId)>,
    /// The offset of the group when it was last seen.
    offset: usize,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "durability",
        "Every in-sync replica has every record that was acknowledged or consumed, at its offset.",
    ),
    Claim::new("once", "No log has a record twice."),
    Claim::new(
        "order",
        "A log has the records of one producer in the order in which they were sent.",
    ),
    Claim::new("at_least_once", "The offset of the group passes only records that were processed."),
    Claim::new("fenced", "Only the member that owns the partition moves the offset of the group."),
    Claim::new(
        "progress",
        "In the end every record is acknowledged, and a group that has a member has consumed it.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "truncates_to_the_high_watermark" breaks "durability":
        "A follower that restarts or has a new leader drops all records beyond its high watermark, without asking for the epoch.";
    "compares_only_offsets" breaks "durability": "The leader takes a follower's log for a prefix of its own if it is not longer.";
    "lets_any_follower_join" breaks "durability": "A follower is in sync again as soon as it fetches.";
    "shrinks_by_itself" breaks "durability": "The leader commits without a slow follower before the controller has agreed.";
    "counts_a_new_member_late" breaks "durability":
        "The leader waits for a follower that rejoins only when the controller has confirmed it.";
    "serves_uncommitted" breaks "durability": "Consumers get records beyond the high watermark.";
    "appends_a_retry" breaks "once": "The leader appends a record that it has already.";
    "allows_gaps" breaks "order": "The leader appends a record although an earlier one of its producer is missing.";
    "commits_before_processing" breaks "at_least_once": "A consumer commits the offset of a record when it receives it.";
    "takes_any_commit" breaks "fenced": "The coordinator takes the commit of a member that was replaced.";
    "never_retries" breaks "progress": "A producer sends a record again only when the partition changes.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "brokers",
        1..=9,
        3,
        "how many nodes have a replica; the nodes after them are clients, and at least one is left for that",
    ),
    Parameter::new("unclean", 0..=1, 0, "1 if a replica that is not in sync may be elected"),
    Parameter::new("group", 0..=1, 1, "1 if clients also join the consumer group"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "the_old_leader_truncates" in "nodes=5&brokers=2&asks=n4@0,n4@60,n5@280&delay=10-10&lasts=650&faults=unheard:n2@65+400,crash:n4@75+100":
        "n2 appends v2, but its messages are lost, and the producer dies. n3 is elected, and puts v3 at that offset. The epochs show n2 where the logs diverge: it drops v2, fetches v3, and is in sync again.";
    "a_retry_finds_its_record" in "nodes=4&brokers=2&asks=n4@0&delay=10-10&lasts=500&faults=crash:n2@25+450":
        "The leader dies when its follower has a record, and before it acknowledges that. The producer sends it again. The new leader knows its sequence number, and does not append it twice.";
    "two_elections_in_a_row" in "nodes=7&asks=n5@0,n5@60,n6@330,n7@700&delay=10-10&lasts=1500&faults=unheard:n2@65+800,crash:n5@75+100,unheard:n3@335+600,crash:n6@345+100":
        "n2 and then n3 lead, and each appends a record that no follower gets. n4 leads third. Both drop their records, which have the same offset and different epochs.";
    "the_high_watermark_is_behind" breaks "durability" in "nodes=4&brokers=2&asks=n4@0&delay=10-10&lasts=300&faults=crash:n3@50+20&mutant=truncates_to_the_high_watermark":
        "v1 is acknowledged, but the follower has not heard the new high watermark. It restarts and drops v1, while it is still in sync and may be elected.";
    "an_unclean_election" breaks "durability" in "nodes=4&brokers=2&unclean=1&asks=n4@0&delay=10-10&lasts=900&faults=link:n2.n3@0+400,crash:n2@350+500":
        "n3 cannot reach the leader and is no longer in sync. n2 commits v1 alone, and dies. The controller elects n3, and v1 is lost.";
    "a_consumer_is_replaced" in "nodes=4&brokers=1&asks=n3@0,n3.1@30,n4.1@40&delay=10-10&lasts=600&faults=pause:n3@72+450":
        "n3 is paused while it processes v1. Its session expires, and n4 takes over from the committed offset. Both process v1, and the late commit of n3 is ignored.";
};

/// Whether a log has no record twice, and those of each producer in order. Clients are asked for rising values.
fn is_in_order(node: NodeId, log: &[Entry]) -> Result<(), Broken> {
    // A log is judged after each record that a leader appends, and followers only copy.
    let Some((last, earlier)) = log.split_last() else { return Ok(()) };
    checked("once");
    checked_if("order", || earlier.iter().any(|it| it.sequence.producer == last.sequence.producer));
    if earlier.iter().any(|entry| entry.value == last.value) {
        return Err(Broken::new("once", format!("{node} has {:?} twice", last.value)));
    }
    let mut own = earlier.iter().filter(|it| it.sequence.producer == last.sequence.producer);
    match own.find(|entry| entry.value > last.value) {
        Some(later) => {
            let what = format!("{node} has {:?} before {:?}", later.value, last.value);
            Err(Broken::new("order", what))
        }
        None => Ok(()),
    }
}

/// Whether the offset of the group has moved as it may.
fn has_moved_rightly(group: Group, facts: &mut Facts) -> Result<(), Broken> {
    for offset in std::mem::replace(&mut facts.offset, group.offset)..group.offset {
        checked("at_least_once");
        checked("fenced");
        if !facts.processed.iter().any(|(processed, _)| *processed == offset) {
            let what = format!("the group has passed offset {offset}, which was not processed");
            return Err(Broken::new("at_least_once", what));
        }
        if !group.owner.is_some_and(|owner| facts.processed.contains(&(offset, owner))) {
            let what =
                format!("a member that was replaced has moved the group past offset {offset}");
            return Err(Broken::new("fenced", what));
        }
    }
    Ok(())
}

fn epoch(controller: &Node) -> Epoch {
    match controller {
        Node::Controller(controller) => controller.partition().epoch,
        _ => Epoch(0),
    }
}

const ELECTED: &[Goal<ReplicatedLog>] =
    &[("a record is acknowledged, and there is a new leader", |cluster| {
        !cluster.facts().visible.is_empty() && epoch(cluster.state(0)) > Epoch(1)
    })];

const ACKNOWLEDGED: &[Goal<ReplicatedLog>] =
    &[("a record is acknowledged", |cluster| !cluster.facts().visible.is_empty())];

const CONSUMED: &[Goal<ReplicatedLog>] =
    &[("the group commits an offset", |cluster| cluster.facts().offset > 0)];

impl Harness for ReplicatedLog {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = about!(System, "replicated_log", "system/replicated_log/mod.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// The controller and an in-sync replica are up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| {
        let Some(Node::Controller(controller)) = down.members.state(CONTROLLER) else {
            return false;
        };
        controller.partition().isr.iter().any(|node| down.spares(*node))
    });

    fn setup() -> Setup {
        Setup {
            nodes: 6,
            requests: 12,
            lasts_ms: 1_500,
            patience_ms: 20_000,
            loss: 20,
            duplicates: 10,
            crashes: 2,
            partitions: 2,
            pauses: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5&brokers=2", "nodes=4&brokers=1"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 3 {
            return Err(format!(
                "nodes={}: a controller, a broker and a client are three",
                setup.nodes
            ));
        }
        let parameter = setup.counts(&Self::ABOUT);
        let mut brokers: Vec<NodeId> = setup.ids().skip(1).collect();
        let clients = brokers.split_off(parameter("brokers").min(setup.nodes - 2) as usize);
        let (is_unclean, has_group) = (parameter("unclean") == 1, parameter("group") == 1);
        Ok(ReplicatedLog { brokers, clients, is_unclean, has_group, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            controller: CONTROLLER,
            brokers: self.brokers.clone(),
            clients: self.clients.clone(),
            is_unclean: self.is_unclean,
            tick: Duration::from_millis(100),
            session_timeout: Duration::from_millis(250),
            processing: Duration::from_millis(15),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        if !self.clients.contains(&node) {
            return Vec::new();
        }
        let subscribe = self.has_group.then_some(Request::Subscribe);
        [Request::Produce(Value(asked + 1))].into_iter().chain(subscribe).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let subscribes = self.has_group && asking.asked > 0 && asking.rng.happens(Ppm::percent(25));
        let request =
            if subscribes { Request::Subscribe } else { Request::Produce(Value(asking.asked + 1)) };
        Some((*asking.rng.pick(&self.clients), request))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        match members.state(moved) {
            Some(Node::Controller(controller)) => has_moved_rightly(controller.group(), facts)?,
            Some(Node::Broker(broker)) => is_in_order(moved, broker.log())?,
            Some(Node::Client(client)) => {
                facts.visible.extend(client.processed());
                facts.processed.extend(client.processed().map(|(offset, _)| (offset, moved)));
            }
            None => {}
        }
        let Some(Node::Controller(controller)) = members.state(CONTROLLER) else { return Ok(()) };
        for replica in &controller.partition().isr {
            let Some(Node::Broker(broker)) = members.state(*replica) else { continue };
            checked_if("durability", || !facts.visible.is_empty());
            let has = |offset: usize| broker.log().get(offset).map(|entry| entry.value);
            if let Some((offset, value)) = facts.visible.iter().find(|it| has(it.0) != Some(it.1)) {
                let what = format!("{replica} is in sync, and lacks {value:?} at offset {offset}");
                return Err(Broken::new("durability", what));
            }
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, Node>, _: &Self::Facts) -> Result<(), Broken> {
        let (Request::Produce(asked), Response::Committed(value, _)) =
            (answer.request, answer.response)
        else {
            return Ok(());
        };
        answer.demand("durability", asked == value)
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if let Response::Committed(value, offset) = *response {
            facts.visible.insert((offset, value));
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        let is_consumed = facts.visible.last().is_none_or(|(offset, _)| *offset < facts.offset);
        for node in &self.clients {
            let Some(Node::Client(client)) = members.state(*node) else { continue };
            if client.unacknowledged() > 0 {
                return Err(Broken::new("progress", "a record is not acknowledged"));
            }
            if client.is_subscribed() && !is_consumed {
                return Err(Broken::new("progress", "the group has not consumed every record"));
            }
        }
        members.are_answered("progress")
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope =
            |what, setup, (crashes, repeats, requests), timers: &[(Timer, u8)], goals| Scope {
                timers: timers.to_vec(),
                goals,
                ..Scope::new(what, setup, Bounds { crashes, repeats, requests, hints: 0 })
            };
        let (two, first) = ("nodes=4&brokers=2&group=0", (Timer::Session(NodeId(2)), 1));
        vec![
            scope(
                "two replicas, one record, an election and a crash",
                two,
                (1, 0, 1),
                &[first],
                ELECTED,
            ),
            scope("two replicas, two records and an election", two, (0, 0, 2), &[first], ELECTED),
            scope(
                "two replicas, two records, and a follower that leaves and rejoins",
                two,
                (0, 0, 2),
                &[(Timer::Lag, 1)],
                ACKNOWLEDGED,
            ),
            scope(
                "one replica, three requests of two clients, and a consumer that is replaced",
                "nodes=4&brokers=1",
                (0, 0, 3),
                &[(Timer::Process, 2), (Timer::Session(NodeId(3)), 1)],
                CONSUMED,
            ),
            scope(
                "three replicas, one record and an election",
                "nodes=5&group=0",
                (0, 0, 1),
                &[first],
                ELECTED,
            ),
            Scope {
                breaks: Some("durability"),
                ..scope(
                    "two replicas, one record, and an unclean election",
                    "nodes=4&brokers=2&group=0&unclean=1",
                    (0, 0, 1),
                    &[first, (Timer::Lag, 1)],
                    &[],
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        let followers = (nodes - 2).min(3) - 1;
        Some((if followers == 0 { 2.0 } else { 4.0 }, 2 + 3 * followers))
    }
}

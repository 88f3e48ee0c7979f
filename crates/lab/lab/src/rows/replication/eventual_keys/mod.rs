//! The database's eventual keys on show. There is no exploration: a node counts ticks, so its states have no end.

mod portrayal;
mod server;

use bytes::Bytes;
use quorate_core::quorum::majority;
use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_flawed::eventual::{Config, Member, Prefix, PrefixId, Quorums, Topology};

use self::server::{CART, Item, Request, Response, Server, VISITS};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Broken, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

pub(crate) struct EventualKeys {
    topology: Topology,
    mutants: LabMutants,
}

/// What clients have asked and heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Clients {
    open: SortedMap<(NodeId, RequestId), Request>,
    /// The items whose addition was acknowledged.
    added: SortedSet<Item>,
    /// The items that a client has asked to remove, and those that an answer said were removed.
    unwanted: SortedSet<Item>,
    removed: SortedSet<Item>,
    /// The visits that were asked for and not refused, and those that were acknowledged.
    visits_possible: u32,
    visits_certain: u32,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "no_loss",
        "An acknowledged item is in the cart in the end, unless a client removes it.",
    ),
    Claim::new(
        "exact_count",
        "In the end the counter has each acknowledged visit, and no visit twice.",
    ),
    Claim::new(
        "no_return",
        "An item that was removed stays away, also after its tombstone is dropped.",
    ),
    Claim::new(
        "convergence",
        "In the end the homes of a key are equal, and no hint and no tombstone is left.",
    ),
];

const PARAMETERS: &[Parameter] = &[
    Parameter::new("replicas", 1..=100, 3, "N: how many homes a key has"),
    Parameter::new(
        "read_quorum",
        0..=100,
        0,
        "R: how many nodes answer a read; 0 for a majority of N",
    ),
    Parameter::new(
        "write_quorum",
        0..=100,
        0,
        "W: how many nodes store a write; 0 for a majority of N",
    ),
];

const SLOW_DISKS: &str = "nodes=2&replicas=1&sync=50&crashes=6&lasts=300";
/// A home is away for longer than a tombstone would live.
const LONG_CUT: &str =
    "nodes=3&asks=n1@60,n2.1@300&lasts=1800&crashes=0&partitions=0&faults=cut:n3@200+1500";

const SCENARIOS: &[Scenario] = scenarios! {
    "a_tombstone_comes_and_goes" in "asks=n1@60,n2.1@150,n3.4@250&delay=10-10&lasts=300":
        "An item is added and removed. Its tombstone is dropped when six epochs have shown that no node has the item any more.";
    "a_removal_during_a_partition" in "read_quorum=1&write_quorum=1&asks=n1@60,n1@600,n2.2@700,n1.4@1400&delay=10-10&lasts=1500&faults=cut:n1@150+900":
        "One node is cut off and takes a write, while the others remove an item that it still has. Both changes survive.";
};

impl Harness for EventualKeys {
    type Protocol = Server;
    type Facts = Clients;

    const ABOUT: About = About {
        is_in_production: true,
        ..about!(Replication, "eventual_keys", "base/eventual", "lib.rs").with(
            CLAIMS,
            mutants! {
                "confirms_before_sync" breaks "no_loss" in SLOW_DISKS:
                    "A node confirms a write that is not on its disk yet.";
                "counts_on_from_read" breaks "exact_count":
                    "A node adds to its total as the read has found it, which may lack its last visit.";
                "ignores_silent_members" breaks "no_return" in LONG_CUT:
                    "Tombstones are dropped although a member is silent, as a timer would do it.";
                "skips_anti_entropy" breaks "convergence":
                    "Homes do not compare their trees.";
                "keeps_hints" breaks "convergence":
                    "A node that stood in for a home keeps what it has.";
            },
            PARAMETERS,
            SCENARIOS,
        )
    };

    const PORTRAYAL: Option<Portrayal<Server>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 20, lasts_ms: 600, patience_ms: 15_000, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &["", "nodes=3", "replicas=1", "read_quorum=1&write_quorum=1"];
        Allowed { settings, harsh: &[SLOW_DISKS, LONG_CUT], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let count = setup.counts(&Self::ABOUT);
        let n = count("replicas").min(setup.nodes) as u8;
        let [r, w] = ["read_quorum", "write_quorum"].map(|name| match count(name) {
            0 => majority(n.into()) as u8,
            some => some as u8,
        });
        let quorums = Quorums { n, r, w };
        if !quorums.is_valid() {
            return Err(format!(
                "read_quorum={r} and write_quorum={w}, but a key has only {n} homes"
            ));
        }
        let members = setup.ids().map(|node| Member { node, is_on_ring: true }).collect();
        let prefixes = vec![Prefix { id: PrefixId(0), bytes: Bytes::new(), quorums }];
        Ok(EventualKeys {
            topology: Topology { version: 1, members, prefixes, ..Topology::default() },
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> (Config, Topology) {
        let config = Config {
            tick_interval: ms(50),
            heartbeat_interval: ms(100),
            suspect_after: ms(300),
            retry_after: ms(50),
            request_timeout: ms(1_000),
            repair_interval: ms(100),
            mutants: self.mutants,
            ..Config::new(me)
        };
        (config, self.topology.clone())
    }

    /// Each item is added once, so a removal that finds it has seen all of it.
    fn requests(&self, asked: u32, _: NodeId) -> Vec<Request> {
        let [last, earlier] = [0, 1].map(|back| Request::Remove(Item(asked.saturating_sub(back))));
        vec![Request::Add(Item(asked + 1)), last, earlier, Request::Visit, Request::Read]
    }

    fn observe(&self, _: &Members<'_, Server>, _: NodeId, _: &mut Clients) -> Result<(), Broken> {
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, clients: &mut Clients) {
        clients.open.insert((node, id), *request);
        clients.visits_possible += u32::from(*request == Request::Visit);
        if let Request::Remove(item) = request {
            clients.unwanted.insert(*item);
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        clients: &mut Clients,
    ) -> Result<(), Broken> {
        match (clients.open.remove(&(node, id)), response) {
            (Some(Request::Add(item)), Response::Done(_)) => clients.added.extend([item]),
            (Some(Request::Remove(item)), Response::Done(1)) => clients.removed.extend([item]),
            (Some(Request::Visit), Response::Done(_)) => clients.visits_certain += 1,
            (Some(Request::Visit), Response::Refused) => clients.visits_possible -= 1,
            _ => {}
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Server>, clients: &Clients) -> Result<(), Broken> {
        members.are_answered("convergence")?;
        let (cart, visits) = converged(members).map_err(|what| Broken::new("convergence", what))?;
        let mut kept = clients.added.difference(&clients.unwanted);
        checked_if("no_loss", || kept.clone().next().is_some());
        if let Some(item) = kept.find(|item| !cart.contains(item)) {
            return Err(Broken::new(
                "no_loss",
                format!("{item:?} was added, and is not in the cart"),
            ));
        }
        checked_if("no_return", || !clients.removed.is_empty());
        if let Some(item) = clients.removed.intersection(&cart).next() {
            return Err(Broken::new(
                "no_return",
                format!("{item:?} was removed, and is in the cart again"),
            ));
        }
        let (least, most) = (clients.visits_certain, clients.visits_possible);
        checked_if("exact_count", || least > 0);
        if !(least..=most).contains(&visits) {
            return Err(Broken::new(
                "exact_count",
                format!("the counter is {visits} after {least} to {most} visits"),
            ));
        }
        Ok(())
    }

    fn scopes() -> Vec<Scope<Self>> {
        Vec::new()
    }
}

/// The cart and the counter that all homes have, or what is still missing.
fn converged(members: &Members<'_, Server>) -> Result<(SortedSet<Item>, u32), String> {
    for (node, server) in members.live() {
        let stats = server.0.stats();
        if stats.hints + stats.tombstones > 0 {
            return Err(format!(
                "{node} still has {} hints and {} tombstones",
                stats.hints, stats.tombstones
            ));
        }
    }
    let state = |node: NodeId| members.state(node).ok_or_else(|| format!("{node} is down"));
    let first_home = |key: &str| {
        let homes = state(NodeId(1))?.0.homes(key.as_bytes());
        let first = state(homes[0])?;
        for home in &homes[1..] {
            if state(*home)?.elements(key) != first.elements(key) {
                return Err(format!("{home} does not have what {} has under {key}", homes[0]));
            }
        }
        Ok(first)
    };
    (1..=members.count()).try_for_each(|node| state(NodeId(node)).map(drop))?;
    Ok((first_home(CART)?.cart(), first_home(VISITS)?.visits()))
}

//! Scripts in which a cluster is set up twice with the same members, and a machine gets its disk of the first time back.
//!
//! The machines run the server's check at the start and its duty. Their messages pass the rule of the peer port.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, SortedMap};
use quorate_duties::BoxFuture;
use quorate_duties::cluster_identity::{DiskIdentity, KnownDisks};
use quorate_duties::root_calls::TransferLeadership;
use quorate_members::cluster_identity::{self, Refusal, check_at_start};
use quorate_node::members::listed;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Fault, Workload};

use super::script::{Stage, Step};
use super::{Scenario, leader_of};
use crate::duties::{Duties, lock};
use crate::member_checks::member_of;

/// The scenarios of a cluster's identity.
pub const FOREIGN_DISK_SCENARIOS: [Scenario; 4] = [
    Scenario::of("accepts_another_identity", 3, |_| {}, OTHER_IDENTITY),
    Scenario::of("accepts_a_holder_without_identity", 3, |_| {}, NO_IDENTITY),
    Scenario::of("takes_the_votes_of_a_majority", 3, |_| {}, NO_IDENTITIES),
    Scenario::of("refuses_a_member_that_missed_the_draw", 3, |_| {}, MISSED_DRAW)
        .breaking("the others hold an identity"),
];

const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SOUND: [NodeId; 2] = [NodeId(1), NodeId(2)];
const VICTIM: NodeId = NodeId(3);
const RESTART: Duration = Duration::from_millis(100);

const OTHER_IDENTITY: &[Step] = &[
    ("the machines start", |it| begin(true, it)),
    ("all hold an identity", |it| hold(&ALL, it)),
    ("all get empty disks", |it| swap(&ALL, true, it)),
    ("all hold an identity again", |it| hold(&ALL, it)),
    ("one gets its old disk", |it| swap(&[VICTIM], true, it)),
    ("it is refused, and the others keep their votes", is_refused),
];

const NO_IDENTITY: &[Step] = &[
    ("the machines start", |it| begin(false, it)),
    ("all have their votes", |it| serve(&ALL, it)),
    ("all get empty disks, and draw an identity", |it| swap(&ALL, true, it)),
    ("all hold it", |it| hold(&ALL, it)),
    ("one gets its old disk", |it| swap(&[VICTIM], true, it)),
    ("it is refused, and the others keep their votes", is_refused),
];

const NO_IDENTITIES: &[Step] = &[
    ("the machines start", |it| begin(false, it)),
    ("all have their votes", |it| serve(&ALL, it)),
    ("all restart", |it| restart(&ALL, RESTART, it)),
    ("one leads, and so hears of the others' restarts", |it| lead(VICTIM, it)),
    ("it keeps leading for a second", |it| lead(VICTIM, it)),
    ("all get empty disks", |it| swap(&ALL, false, it)),
    ("all have votes in the new cluster", |it| serve(&ALL, it)),
    ("another node leads", |it| lead(SOUND[0], it)),
    ("one gets its old disk", |it| swap(&[VICTIM], false, it)),
    ("it is refused, and the others keep their votes", is_refused),
];

const MISSED_DRAW: &[Step] = &[
    ("the machines start", |it| begin(false, it)),
    ("all have their votes", |it| serve(&ALL, it)),
    ("one stays down while the others restart to draw", |it| {
        lock(&machines(it)).draws = true;
        restart(&[VICTIM], Duration::from_secs(8), it) && restart(&SOUND, RESTART, it)
    }),
    ("the others hold an identity before it is back", |it| {
        hold(&SOUND, it) && it.clients.cluster().state(VICTIM).is_none()
    }),
    ("it holds the identity too", |it| hold(&ALL, it)),
];

/// The duties of all machines.
pub(super) struct Identities {
    pub(super) duties: Duties,
    machines: Arc<Mutex<Machines>>,
}

#[derive(Default)]
struct Machines {
    /// Whether a machine that boots runs the duty. If not, it stands for a node below the feature level.
    draws: bool,
    by_node: SortedMap<NodeId, Machine>,
}

struct Machine {
    saved: DiskIdentity,
    /// What the machine's other disk has.
    spare: DiskIdentity,
    /// The duty of the present run, until the check at the start has begun.
    duty: Option<BoxFuture<'static, Refusal>>,
    /// None while the peer port is closed: before that check has passed, and after a refusal.
    port: Option<Arc<KnownDisks>>,
    is_refused: bool,
}

impl Identities {
    /// Starts the duties of a machine, and its check.
    pub(super) fn booted(&mut self, me: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(me, clients);
        let root = clients.cluster().state(me).and_then(|it| it.shard(DEFAULT_GROUP));
        let (Some(node), Some(root)) = (self.duties.node(me), root) else { return };
        let (machines, disks) = (self.machines.clone(), node.state::<KnownDisks>());
        let (saved, duty) = with(&machines, me, |it| (it.saved, it.duty.take()));
        let check = check_at_start(node, root, saved);
        node.spawn("identity", async move {
            if check.await.is_ok() {
                with(&machines, me, |it| it.port = Some(disks));
                let Some(duty) = duty else { return };
                duty.await;
            }
            with(&machines, me, |it| (it.port, it.is_refused) = (None, true));
        });
        self.duties.run(clients);
    }
}

fn begin(draws: bool, stage: &mut Stage<'_, '_>) -> bool {
    let machines = Arc::new(Mutex::new(Machines { draws, ..Machines::default() }));
    let (booted, screened) = (machines.clone(), machines.clone());
    let duties = Duties::new(stage.notes.mutants, move |node, services| {
        let (me, draws, saving) = (node.me(), lock(&booted).draws, booted.clone());
        let save = move |own| {
            with(&saving, me, |it| it.saved = own);
            Ok(())
        };
        let member = member_of(node);
        member.start(None, Default::default(), services);
        with(&booted, me, |it| {
            if !draws {
                it.saved = DiskIdentity::Missing;
            }
            let duty = cluster_identity::start(&member, (it.saved, Arc::new(save)), services);
            (it.duty, it.port) = (draws.then_some(duty), None);
        });
    });
    stage.clients.screen(move |from, to| {
        let [sender, receiver] = [from, to].map(|node| with(&screened, node, |it| it.port.clone()));
        sender.zip(receiver).is_some_and(|(sender, it)| !it.is_foreign(from, sender.claim_for(to)))
    });
    let mut identities = Identities { duties, machines };
    ALL.into_iter().for_each(|node| identities.booted(node, stage.clients));
    stage.notes.identities = Some(identities);
    true
}

/// Restarts machines with their other disks, which are empty at first.
fn swap(nodes: &[NodeId], draws: bool, stage: &mut Stage<'_, '_>) -> bool {
    let machines = machines(stage);
    lock(&machines).draws = draws;
    for node in nodes {
        with(&machines, *node, |it| std::mem::swap(&mut it.saved, &mut it.spare));
        stage.notes.word.swap_disk_of(*node);
    }
    restart(nodes, RESTART, stage)
}

fn restart(nodes: &[NodeId], down: Duration, stage: &mut Stage<'_, '_>) -> bool {
    for &node in nodes {
        with(&machines(stage), node, |it| it.port = None);
        stage.clients.inflict(Fault::Crash { node, down, mid_write: false });
    }
    true
}

/// Whether these machines have had a second, follow one of them, and have never lost their votes.
fn serve(nodes: &[NodeId], stage: &Stage<'_, '_>) -> bool {
    let serves = |node: &NodeId| {
        let root = stage.clients.cluster().state(*node).and_then(|it| it.shard(DEFAULT_GROUP));
        root.map(|it| it.status()).is_some_and(|it| {
            it.is_counted && it.incarnation == 0 && it.leader.is_some_and(|it| nodes.contains(&it))
        })
    };
    stage.clients.now().since_start() > stage.notes.step_began + Duration::from_secs(1)
        && nodes.iter().all(serves)
}

/// Moves root's leadership. The result is whether all machines follow that node.
fn lead(to: NodeId, stage: &mut Stage<'_, '_>) -> bool {
    if leader_of(DEFAULT_GROUP, stage) != Some(to) {
        stage.ask_leader(TransferLeadership { to }.into());
    }
    let follows = |node: &NodeId| {
        let root = stage.clients.cluster().state(*node).and_then(|it| it.shard(DEFAULT_GROUP));
        root.is_some_and(|it| it.status().leader == Some(to))
    };
    ALL.iter().all(follows) && serve(&ALL, stage)
}

fn hold(nodes: &[NodeId], stage: &Stage<'_, '_>) -> bool {
    let holders = || listed(&stage.root()).into_iter().filter(|it| it.info.holds_identity);
    serve(nodes, stage) && holders().map(|it| it.node).eq(nodes.iter().copied())
}

fn is_refused(stage: &mut Stage<'_, '_>) -> bool {
    let refused = ALL.map(|node| with(&machines(stage), node, |it| it.is_refused));
    refused == ALL.map(|node| node == VICTIM) && serve(&SOUND, stage)
}

fn machines(stage: &Stage<'_, '_>) -> Arc<Mutex<Machines>> {
    stage.notes.identities.as_ref().expect("the first step starts the machines").machines.clone()
}

fn with<T>(machines: &Mutex<Machines>, node: NodeId, act: impl FnOnce(&mut Machine) -> T) -> T {
    let (saved, spare) = (DiskIdentity::Blank, DiskIdentity::Blank);
    let new = || Machine { saved, spare, duty: None, port: None, is_refused: false };
    act(lock(machines).by_node.entry(node).or_insert_with(new))
}

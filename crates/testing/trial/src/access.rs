//! The lease on the users, and the barrier after a change of them.
//!
//! Safety: once a change has passed its barrier, no member holds a lease on an older copy.
//! Liveness: after the faults, all voters hold their leases.
//!
//! Each change adds an unused role, so the rights of other parts' clients stay as they are. Some runs also enable authentication,
//! and give and revoke the grants of `access/grants.rs`.

pub(crate) mod grants;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_access::{AuthCache, UsersBarrier};
use quorate_core::{Mutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::LocalNode;
use quorate_kv::auth::AuthCommand;
use quorate_kv::request::{Command, Response};
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Fault, Outcome, Plan, Workload};

use crate::administrator::Administrator;
use crate::database::{self, Addition};
use crate::duties::{Duties, lock};
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::members;
use crate::testbed::Testbed;
use grants::Grants;

/// The deliberate bugs that [`cut_link`] catches if the cut outlasts a lease.
pub const MUTANTS: [&str; 2] =
    ["renews_the_lease_without_a_majority", "ends_the_barrier_before_the_lease"];

const TICK: u64 = 0;
const CHANGE_EVERY: Duration = Duration::from_millis(400);

/// Runs lease and barrier on all machines, and changes the users through each machine in turn.
pub(crate) struct UserLeases {
    duties: Duties,
    shared: Arc<Mutex<Shared>>,
    /// For how long to cut a link to root's leader, once all voters hold their leases.
    cut: Option<Duration>,
    grants: Option<Grants>,
    changes: usize,
    holders: SortedSet<NodeId>,
    lost_leases: u64,
    violation: Option<String>,
    is_done: bool,
}

/// The state that the part shares with its tasks.
#[derive(Default)]
struct Shared {
    /// The copy and the barrier of each machine's newest process.
    copies: SortedMap<NodeId, (Arc<AuthCache>, UsersBarrier)>,
    /// For each member, the newest revision of the users that has passed a barrier.
    in_force: SortedMap<NodeId, u64>,
    barriers: u64,
}

impl UserLeases {
    pub(crate) fn new(mutants: Mutants, election_timeout: Duration) -> Self {
        let shared = Arc::<Mutex<Shared>>::default();
        let of_boot = shared.clone();
        let duties = Duties::new(mutants, move |node, services| {
            let cache = AuthCache::new(node.clone(), election_timeout);
            let barrier = UsersBarrier::start(cache.clone(), services, true, false);
            lock(&of_boot).copies.insert(node.me(), (cache, barrier));
        });
        let (cut, changes, holders, lost_leases, violation, is_done) = Default::default();
        let grants = None;
        UserLeases {
            duties,
            shared,
            cut,
            grants,
            changes,
            holders,
            lost_leases,
            violation,
            is_done,
        }
    }

    /// The same, with authentication and grants if they are wanted. Then etcd clients of other parts need a user.
    pub(crate) fn with_grants(self, are_wanted: bool) -> Self {
        UserLeases { grants: are_wanted.then(Grants::default), ..self }
    }

    /// The grants of this run, which may be none.
    pub(crate) fn grants(&self) -> Grants {
        self.grants.clone().unwrap_or_default()
    }

    fn tick(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(CHANGE_EVERY, TICK);
        let (machines, cluster) = (clients.machines(), clients.cluster());
        let rafts = members::rafts(DEFAULT_GROUP, &cluster);
        let leader = rafts.into_iter().find(|(_, raft)| raft.is_leader()).map(|(node, _)| node);
        let all_hold = members::committed(DEFAULT_GROUP, &cluster).is_some_and(|root| {
            machines.iter().all(|it| !root.is_voter(*it) || self.holders.contains(it))
        });
        if clients.is_healed() {
            self.is_done |= all_hold;
            return;
        }
        if let Some(leader) = leader.filter(|_| all_hold)
            && let Some(&follower) = machines.iter().find(|it| **it != leader)
            && let Some(lasts) = self.cut.take()
        {
            clients.inflict(Fault::Flap { ends: (leader, follower), period: lasts, lasts });
        }
        self.changes += 1;
        if let Some(node) = self.duties.node(machines[self.changes % machines.len()]) {
            let administrator = node.on_behalf_of(Administrator::principal());
            node.spawn("change of users", change(administrator, self.changes, self.shared.clone()));
        }
        let Some(grants) = &self.grants else { return };
        // Two operators, so that their changes meet.
        for machine in [(); 2].map(|()| *clients.rng().pick(&machines)) {
            if let Some(node) = self.duties.node(machine) {
                let barrier = lock(&self.shared).copies[&machine].1.clone();
                grants.read_key(node, clients.rng());
                grants.operate(node, barrier, clients.rng());
            }
        }
    }

    fn check(&mut self, clients: &mut Clients<'_, Node>) {
        // This also sets the clocks by which the leases end.
        self.duties.run(clients);
        let shared = lock(&self.shared);
        for (machine, (cache, _)) in &shared.copies {
            if self.duties.node(*machine).is_none() || !cache.has_lease() {
                self.lost_leases += u64::from(self.holders.remove(machine));
                continue;
            }
            self.holders.insert(*machine);
            if let Some((grants, table)) = self.grants.as_ref().zip(cache.table()) {
                grants.check_kafka(*machine, &table);
            }
            let held = cache.table().map_or(0, |table| table.revision());
            if let Some(due) = shared.in_force.get(machine).filter(|due| held < **due) {
                self.violation = Some(format!(
                    "{machine} holds a lease on revision {held} of the users after the barrier of {due}"
                ));
            }
        }
    }
}

impl Workload<Node> for UserLeases {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.duties.start(clients);
        clients.wake_after(CHANGE_EVERY, TICK);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(node, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            TICK => self.tick(clients),
            _ => self.duties.wake(token, clients),
        }
        self.check(clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.reply(node, id, response, clients);
        self.check(clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.crashed(node, orphans, clients);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        let of_grants = || self.grants.as_ref()?.take_violation();
        self.violation.take().or_else(of_grants).map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(0), cluster)?;
        let stuck =
            (!self.is_done).then(|| format!("only {:?} hold a lease on the users", self.holders));
        stuck.map_or(Ok(()), Err)
    }
}

impl Part for UserLeases {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let own = [
            ("barriers passed", lock(&self.shared).barriers),
            ("leases on the users lost", self.lost_leases),
        ];
        own.into_iter().chain(self.grants.iter().flat_map(Grants::tally)).collect()
    }
}

/// Runs one plan of the [whole database](database) with lease and barrier, and checks it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    database::run(mutants, plan, false, Addition::UserLeases)
}

/// Runs three nodes whose only fault is a cut link between root's leader and a follower.
///
/// The simulator has no detours. A short cut stands for the time until the runtime has made one.
pub fn cut_link(mutants: Mutants, lasts: Duration) -> Outcome<Tallies> {
    let bounds = Bounds { nodes: 3, safety: Duration::from_secs(12), ..Bounds::default() };
    let timeout = Duration::from_millis(500);
    let part = UserLeases { cut: Some(lasts), ..UserLeases::new(mutants, timeout) };
    Testbed::new(&Plan::calm(1, &bounds), 1, LEVEL)
        .run(Ensemble::of(part), &|config| config.raft.election_timeout = timeout)
}

async fn change(node: LocalNode, number: usize, shared: Arc<Mutex<Shared>>) -> Option<()> {
    let command = Command::Auth(AuthCommand::AddRole(format!("unused {number}")));
    let (_, Response::Auth(done)) = node.command(command).await.ok()? else { return None };
    let passed = lock(&shared).copies[&node.me()].1.pass();
    passed.await.ok()?;
    // The barrier does not wait for a node that was removed.
    let members = node.members(false).await.ok()?.members;
    let mut shared = lock(&shared);
    shared.barriers += 1;
    for member in members {
        let revision = shared.in_force.entry(member.node).or_default();
        *revision = done.auth_revision.max(*revision);
    }
    Some(())
}

//! The server's survey, corruption check and removal of members, on all machines.
//!
//! No fault changes data behind its checksums, so a comparison that finds a difference is a false alarm, or has found a bug.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_duties::LocalNode;
use quorate_duties::table::CallTable;
use quorate_keyspaces::KEYSPACES;
use quorate_members::LocalMember;
use quorate_members::vitals::Vitals;
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_sim::{Clients, Cluster, Workload};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::duties::{Duties, FIRST_TOKEN, Gauges};
use crate::ensemble::Part;

const POLL: u64 = FIRST_TOKEN - 1;
const POLL_EVERY: Duration = Duration::from_millis(100);
const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// The survey only derives its patience from this, so it need not be the run's.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

/// The member that an operator wants removed. Each request leads to at most one attempt, through a random node.
pub(crate) type WantedRemoval = Rc<Cell<Option<NodeId>>>;

/// See the module.
pub(crate) struct MemberChecks {
    pub(crate) wanted: WantedRemoval,
    /// The outcomes of the removals so far.
    pub(crate) removals: Vec<Result<(), Error>>,
    in_flight: Option<oneshot::Receiver<Result<(), Error>>>,
    duties: Duties,
    /// The findings of each process that has ever run.
    findings: Rc<RefCell<Vec<Vitals>>>,
}

impl MemberChecks {
    pub(crate) fn new(mutants: Mutants) -> Self {
        Self::with(mutants, |_, _| {})
    }

    /// The same, with more duties that each process starts.
    pub(crate) fn with(mutants: Mutants, start_more: fn(&LocalMember, &mut CallTable)) -> Self {
        Self::starting(mutants, move |local, services| {
            local.start(Some(COMPARE_EVERY), Default::default(), services);
            start_more(local, services);
        })
    }

    /// The same, with a function that starts all duties of a process.
    pub(crate) fn starting(
        mutants: Mutants,
        start: impl Fn(&LocalMember, &mut CallTable) + 'static,
    ) -> Self {
        let findings = Rc::<RefCell<Vec<Vitals>>>::default();
        let booted = findings.clone();
        let duties = Duties::new(mutants, move |node, services| {
            let local = member_of(node);
            start(&local, services);
            booted.borrow_mut().push(local.vitals);
        });
        MemberChecks {
            wanted: Rc::default(),
            removals: Vec::new(),
            in_flight: None,
            duties,
            findings,
        }
    }

    /// For processes that start all duties of a server.
    pub(crate) fn with_all_duties(mut self, gauges: Arc<Mutex<Gauges>>) -> Self {
        (self.duties.gauges, self.duties.has_all) = (Some(gauges), true);
        self
    }

    /// The node of a machine that is up.
    pub(crate) fn node(&self, machine: NodeId) -> Option<&LocalNode> {
        self.duties.node(machine)
    }

    /// Asks a machine to remove a member, unless the machine is down.
    pub(crate) fn remove(
        &mut self,
        member: NodeId,
        through: NodeId,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(node) = self.duties.node(through) else { return };
        let (local, (sender, outcome)) = (member_of(node), oneshot::channel());
        node.spawn("removal", async move { sender.send(local.give_up(member).await.map(drop)) });
        self.in_flight = Some(outcome);
        self.duties.run(clients);
    }
}

impl Workload<Node> for MemberChecks {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.duties.start(clients);
        clients.wake_after(POLL_EVERY, POLL);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token != POLL {
            return self.duties.wake(token, clients);
        }
        match (self.in_flight.as_mut().map(|it| it.try_recv()), self.wanted.take()) {
            (Some(Err(TryRecvError::Empty)), _) | (None, None) => {}
            (Some(outcome), _) => {
                self.removals.extend(outcome.ok());
                self.in_flight = None;
            }
            (None, Some(member)) => {
                let machines = clients.machines();
                let through = *clients.rng().pick(&machines);
                self.remove(member, through, clients);
            }
        }
        clients.wake_after(POLL_EVERY, POLL);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.reply(node, id, response, clients);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(node, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.crashed(node, orphans, clients);
    }

    /// This is no final verdict, because an alarm would first break the rules of other parts.
    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        let mismatched = |it: &Vitals| it.integrity.borrow().mismatched.first().copied();
        let Some(group) = self.findings.borrow().iter().find_map(mismatched) else { return Ok(()) };
        Err(format!("the corruption check finds that the replicas of {group} differ"))
    }

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}

impl Part for MemberChecks {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let sum = |count: fn(&Vitals) -> u64| self.findings.borrow().iter().map(count).sum::<u64>();
        let removals = |outcome: Result<(), Error>| {
            self.removals.iter().filter(|it| **it == outcome).count() as u64
        };
        vec![
            ("keyspaces surveyed", sum(|it| it.survey.borrow().health.keyspaces.len() as u64)),
            ("comparisons of root", sum(|it| it.integrity.borrow().root_comparisons)),
            ("comparisons of shards", sum(|it| it.integrity.borrow().comparisons)),
            ("checked removals granted", removals(Ok(()))),
            ("checked removals refused", removals(Err(Error::MemberHasReplicas))),
        ]
    }

    fn handles_locks(&self) -> bool {
        true
    }
}

pub(crate) fn member_of(node: &LocalNode) -> LocalMember {
    LocalMember {
        node: node.clone(),
        vitals: Vitals::clone(&node.state::<Vitals>()),
        election_timeout: ELECTION_TIMEOUT,
        serves_redis: true,
        removal_checks: KEYSPACES.removal_checks().into(),
    }
}

//! The clients of the run: they propose, change the members, and strike at leaders and disks.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_flawed::raft::{Change, Membership, Request, Response, Standing};
use quorate_sim::{Clients, Cluster, Fault, Workload};

use crate::observed::Observed;
use crate::recorder::Recorder;

const PAUSES: std::ops::Range<Duration> = Duration::ZERO..Duration::from_millis(300);
const OUTAGES: std::ops::Range<Duration> = Duration::from_millis(10)..Duration::from_millis(900);

pub(crate) struct Operator(pub(crate) Rc<RefCell<Recorder>>);

impl Workload<Observed> for Operator {
    fn start(&mut self, clients: &mut Clients<'_, Observed>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Observed>) {
        let (pause, lasts) = (clients.rng().duration(&PAUSES), clients.rng().duration(&OUTAGES));
        clients.wake_after(pause, 0);
        let leaders = clients.cluster().live().filter(|(_, it)| it.0.is_leader());
        let leader = leaders.max_by_key(|(_, it)| it.0.term());
        let Some((leader, members)) = leader.map(|(node, it)| (node, it.0.membership().clone()))
        else {
            return;
        };
        let (one, other) = (clients.any_node(), clients.any_node());
        let value = (clients.last_request().0 + 1).to_string();
        let change = |node| change(&members, node);
        let (node, request) = match clients.rng().below(24) {
            0..3 => return clients.inflict(Fault::Partition { side: vec![leader], lasts }),
            3..5 => {
                return clients.inflict(Fault::Crash {
                    node: leader,
                    down: lasts,
                    mid_write: true,
                });
            }
            5 => return clients.inflict(Fault::Crash { node: one, down: lasts, mid_write: true }),
            6 if members.voters().len() > 2 && !clients.is_healed() => {
                self.0.borrow_mut().wipe(one);
                return clients.inflict(Fault::Crash {
                    node: one,
                    down: lasts / 4,
                    mid_write: false,
                });
            }
            7 => (leader, Request::Transfer(one)),
            8..11 => (leader, Request::ChangeMembership(change(one))),
            11..14 => {
                (leader, Request::ChangeMembership(Change::All(vec![change(one), change(other)])))
            }
            14 if !members.is_voter(one) => {
                (leader, Request::ChangeMembership(Change::Remove { node: one }))
            }
            _ => (one, Request::Propose(value.into())),
        };
        clients.ask(node, request);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: Response, _: &mut Clients<'_, Observed>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Observed>) {}

    fn verdict(&mut self, _: &Cluster<'_, Observed>) -> Result<(), String> {
        Ok(())
    }
}

fn change(members: &Membership, node: NodeId) -> Change {
    match members.get(node).map(|member| member.standing) {
        None => Change::AddLearner { node, context: Default::default() },
        Some(Standing::Voter) => Change::Demote { node },
        Some(_) => Change::Promote { node },
    }
}

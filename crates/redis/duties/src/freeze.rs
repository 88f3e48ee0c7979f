//! Keeps all Redis keys from changing for a moment, as a transaction that reads every shard whole.
//!
//! A shard grants the lock when its earlier writes are applied and no transaction is prepared there, and it does not split under
//! the lock. So views that the leaders take while all locks are held show one moment, which no transaction crosses.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use quorate_frontend::node_client::NodeClient;
use quorate_node::exports::StateInfo;
use quorate_redis::cross_shard::{AfterRun, Granted, Run, Step, TransactionId};
use quorate_redis::footprint::Footprint;
use quorate_redis::{Refusal, Reply, SlotRange};
use quorate_redis_duties::SlotsClient;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A lease lasts four times as long.
const RENEW_EVERY: Duration = Duration::from_millis(300);
/// For how long one shard is tried alone. Transactions there wait meanwhile, and other requests do not.
const PROBE_WITHIN: Duration = Duration::from_secs(2);

/// The locks. Dropping it releases them.
pub(super) struct Freeze {
    participants: Vec<Participant>,
    /// The grants of the first participants.
    grants: Vec<Granted>,
    renewals: JoinSet<()>,
}

#[derive(Clone)]
struct Participant {
    node: NodeClient,
    id: TransactionId,
    slots: SlotRange,
}

impl Freeze {
    /// Checks that each shard can be locked by itself. A long script or a dead shard would keep the others locked in vain.
    pub(super) async fn prepare(node: &NodeClient) -> Result<Self, String> {
        let shards = SlotsClient(node).shards().await.map_err(|error| error.to_string())?;
        let probes = shards.iter().map(|shard| Freeze::of(node, [shard.slots]).probe());
        probes.collect::<JoinSet<_>>().join_all().await.into_iter().collect::<Result<(), _>>()?;
        Ok(Freeze::of(node, shards.iter().map(|shard| shard.slots)))
    }

    fn of(node: &NodeClient, shards: impl IntoIterator<Item = SlotRange>) -> Self {
        let id = TransactionId(RandomState::new().hash_one(0));
        let participant = |slots| Participant { node: node.clone(), id, slots };
        let participants = shards.into_iter().map(participant).collect();
        Freeze { participants, grants: Vec::new(), renewals: JoinSet::new() }
    }

    async fn probe(mut self) -> Result<(), String> {
        let locked = timeout(PROBE_WITHIN, self.lock()).await;
        locked.unwrap_or_else(|_| Err(self.participants[0].failed("it is busy, or has no leader")))
    }

    /// Locks one shard after the other, in the order in which transactions wait, so there is no deadlock.
    pub(super) async fn lock(&mut self) -> Result<(), String> {
        for participant in &self.participants {
            let lock = Step::Lock {
                slots: participant.slots,
                footprint: Footprint { is_whole: true, ..Footprint::default() },
                waits: true,
                is_open: false,
                has_offer: false,
            };
            let granted = Granted::from_reply(&participant.ask(lock).await?);
            self.grants.push(granted.ok_or_else(|| participant.failed("it is busy, or splits"))?);
            let participant = participant.clone();
            self.renewals.spawn(async move {
                loop {
                    tokio::time::sleep(RENEW_EVERY).await;
                    // The confirmation fails if the lease has ended.
                    participant.ask(Step::Renew).await.ok();
                }
            });
        }
        Ok(())
    }

    /// Whether a leader's state is that of the leader that has granted a lock.
    pub(super) fn covers(&self, state: &StateInfo) -> bool {
        self.participants.iter().zip(&self.grants).any(|(participant, granted)| {
            state.description.first_slot == u32::from(participant.slots.first.number())
                && state.term == granted.grant.term
        })
    }

    /// Releases the locks. It succeeds only if each was held all the time, by a replica that still leads.
    pub(super) async fn confirm(&self) -> Result<(), String> {
        let release = |(participant, granted): (&Participant, &Granted)| {
            let (grant, at, then) = (granted.grant, granted.now, AfterRun::Release);
            // The memory limit does not stop a run that has written.
            let run = Run { grant, number: 1, at, has_written: true, then, ..Run::default() };
            (participant.clone(), Step::Run(run))
        };
        ask_all(self.participants.iter().zip(&self.grants).map(release)).await
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        // The next shard may have the request in its queue. A lock whose release is lost ends with its lease.
        for participant in self.participants.drain(..).take(self.grants.len() + 1) {
            tokio::spawn(async move { participant.ask(Step::Release).await.ok() });
        }
    }
}

impl Participant {
    /// Repeats a request while it is in progress. The leader holds each for a while, so this does not spin.
    async fn ask(&self, step: Step) -> Result<Reply, String> {
        let shard = self.slots.first;
        loop {
            match SlotsClient(&self.node).command(shard, step.clone().to(shard, self.id)).await {
                Ok(Reply::Refused(Refusal::Locked)) => {}
                outcome => return outcome.map_err(|error| self.failed(&error.to_string())),
            }
        }
    }

    fn failed(&self, why: &str) -> String {
        let SlotRange { first, last } = self.slots;
        format!("the shard with slots {first}-{last} cannot be locked: {why}")
    }
}

async fn ask_all(steps: impl Iterator<Item = (Participant, Step)>) -> Result<(), String> {
    let ask = async |(participant, step): (Participant, Step)| match participant.ask(step).await? {
        Reply::Done | Reply::List(_) => Ok(()),
        _ => Err(participant.failed("its leader or its slots have changed")),
    };
    steps.map(ask).collect::<JoinSet<_>>().join_all().await.into_iter().collect()
}

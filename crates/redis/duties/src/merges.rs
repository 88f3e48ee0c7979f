//! Copies the upper shard of a planned merge into the lower one. `merge.rs` of `quorate-redis-keyspace` has the protocol.
//!
//! The duty runs at the upper shard's leader, and tries each merge once. It decides nothing: the lower shard lets only one node
//! begin, and cancels the merge if a duty gives up, or if that node falls silent. So a change of leader ends the merge.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, SortedSet};
use quorate_duties::rest::Changing;
use quorate_duties::{LocalNode, calls};
use quorate_multiraft::care::Parcel;
use quorate_multiraft::directory::ShardEntry;
use quorate_redis::extended::Family;
use quorate_redis::merge::{Merge, MergeStep, NOT_YET};
use quorate_redis::store::MergePage;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_keyspace::{MergeAnswer, MergeQuestion};

use crate::SlotsClient;

const NAME: &str = "Redis merges";
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often the slots are passed before the freeze. Each pass has the slots that were written during the one before.
const PASSES: usize = 3;
/// The most bytes to copy from a frozen shard. Its clients wait meanwhile.
const FROZEN_BYTES_MAX: usize = 16 << 20;
/// How often and after which pause a step is tried that waits for a feed, a listener or a transaction.
const TRIES_MAX: usize = 75;
const PAUSE: Duration = Duration::from_millis(20);

const NOT_LED: &str = "the shard has another leader, or cannot be read";

calls! {
    /// Asks the replica of the upper shard in an event loop.
    AskUpperShard {
        /// The shard, and the id of its merge.
        merge: (GroupId, u32),
        /// The question.
        question: MergeQuestion,
    } -> Parcel<MergeAnswer>;
}

/// One merge. The shards are named by their first slots.
struct Merger {
    node: LocalNode,
    id: u32,
    group: GroupId,
    lower: Slot,
    upper: Slot,
}

/// Takes part in merges until the node stops.
pub fn start(node: &LocalNode) {
    node.spawn(NAME, run(node.clone()));
}

async fn run(node: LocalNode) {
    let mut tried = SortedSet::new();
    while let Ok(cluster) = node.cluster(false).await {
        let merges = || cluster.directory.merges().filter(|(plan, ..)| !plan.is_cancelled);
        tried.retain(|id| merges().any(|(plan, ..)| plan.id == *id));
        for (plan, lower, upper) in merges() {
            let first = |shard: &ShardEntry| Slot::new(*shard.slots().start());
            if let Some((first_lower, first_upper)) = first(lower).zip(first(upper))
                && !tried.contains(&plan.id)
                && is_ready(&node, upper.group()).await
            {
                tried.insert(plan.id);
                let (id, group) = (plan.id, upper.group());
                let merger = Merger {
                    node: node.clone(),
                    id,
                    group,
                    lower: first_lower,
                    upper: first_upper,
                };
                node.spawn(NAME, merger.run());
            }
        }
        node.rest_if(merges().next().is_none(), LOOK_EVERY, Changing::CLUSTER).await;
    }
}

/// Whether this node leads a shard. The next shard must have begun too, because its first state may come from this one.
async fn is_ready(node: &LocalNode, group: GroupId) -> bool {
    let shards = SlotsClient(node).shards().await.unwrap_or_default();
    let mut from_here = shards.iter().skip_while(|it| it.group != group);
    from_here.next().is_some_and(|it| it.leader == Some(node.me()))
        && from_here.next().is_none_or(|it| it.leader.is_some())
}

impl Merger {
    async fn run(self) {
        if let Err(why) = self.merge().await {
            tracing::info!(shard = self.group.0, why, "a merge of Redis shards is given up");
            self.step(self.lower, MergeStep::Cancel).await;
        }
        self.ask(MergeQuestion::End).await;
    }

    async fn merge(&self) -> Result<(), &'static str> {
        const DIFFER: &str = "a Redis replica follows the shards, their settings or feeds differ, or one has no leader or no space";
        let mut answer = self.ask(MergeQuestion::Begin).await;
        if matches!(answer, MergeAnswer::NotYet) {
            // Any write gives a store the rules of the cluster's level, and an unused shard may have had none.
            SlotsClient(&self.node).command(self.upper, Command::Tick).await.or(Err(NOT_LED))?;
            answer = self.ask(MergeQuestion::Begin).await;
        }
        let MergeAnswer::Summary(summary) = answer else { return Err(NOT_LED) };
        self.step(self.lower, MergeStep::Begin { summary }).await.filter(|it| *it).ok_or(DIFFER)?;
        // Even an empty shard must not freeze before the lower one is ready for pages.
        self.store(MergeStep::Store { restarted: Vec::new(), records: Vec::new() }).await?;
        for _ in 0..PASSES {
            self.copy_pass(usize::MAX).await?;
        }
        self.freeze().await?;
        let summary = self.drain().await?;
        let skips_pass = self.node.mutants().has("merges_without_the_last_writes");
        while !skips_pass && !self.copy_pass(FROZEN_BYTES_MAX).await? {}
        self.step(self.lower, MergeStep::Commit { summary })
            .await
            .filter(|it| *it)
            .ok_or("a database or a setting has changed during the copy, or the lower shard has no leader or no space")
            .map(drop)
    }

    /// Copies the slots that the lower shard lacks, up to the last one. Returns whether it has lacked none.
    async fn copy_pass(&self, mut bytes_left: usize) -> Result<bool, &'static str> {
        loop {
            let MergeAnswer::Page(MergePage { step, ends_pass }) =
                self.ask(MergeQuestion::Page).await
            else {
                return Err(NOT_LED);
            };
            let Some(step) = step else { return Ok(true) };
            let page = Merge { id: self.id, step };
            bytes_left =
                bytes_left.checked_sub(page.bytes()).ok_or("large values are being written")?;
            self.store(page.step).await?;
            if ends_pass {
                return Ok(false);
            }
        }
    }

    async fn store(&self, page: MergeStep) -> Result<(), &'static str> {
        match self.step(self.lower, page).await {
            Some(true) => Ok(()),
            _ => Err("the lower shard has cancelled it, or has no leader or no space"),
        }
    }

    async fn freeze(&self) -> Result<(), &'static str> {
        for _ in 0..TRIES_MAX {
            if self
                .step(self.upper, MergeStep::Freeze)
                .await
                .ok_or("the shard is busy with transactions")?
            {
                return Ok(());
            }
            self.node.sleep(PAUSE).await;
        }
        Err("a feed has not delivered the shard's changes, or a transaction awaits its recovery")
    }

    /// Waits until the frozen shard owes nothing, and returns its summary.
    async fn drain(&self) -> Result<Bytes, &'static str> {
        for _ in 0..TRIES_MAX {
            match self.ask(MergeQuestion::IsDrained).await {
                MergeAnswer::Summary(summary) => return Ok(summary),
                MergeAnswer::NotYet => self.node.sleep(PAUSE).await,
                _ => return Err(NOT_LED),
            }
        }
        Err("a transaction that the shard has decided is not finished")
    }

    /// Sends a step to the shard of a slot. Returns whether it was done; none if that is not known.
    async fn step(&self, slot: Slot, step: MergeStep) -> Option<bool> {
        let command = step.of(self.id);
        loop {
            let reply = SlotsClient(&self.node).command(slot, command.clone()).await.ok()?;
            if reply != NOT_YET {
                return Some(reply == Reply::Done);
            }
            self.node.sleep(PAUSE).await;
        }
    }

    async fn ask(&self, question: MergeQuestion) -> MergeAnswer {
        let call = AskUpperShard { merge: (self.group, self.id), question };
        let answer = self.node.call_loop(self.node.loop_of_slot(self.upper.number()), call).await;
        answer.ok().and_then(|it| it.take()).unwrap_or(MergeAnswer::Refused)
    }
}

//! The corruption check of shards: each leader regularly compares the digests of its shard's voters at one entry.
//!
//! A node gives up only its own replica, and only after its own comparison has shown a majority with another digest. So a leader
//! merely asks an outvoted node to compare, and no message can destroy data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_core::{CollectMap, GroupId, NodeId};
use quorate_duties::replicas::LocalReplica;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_node::care::{Position, Task};
use quorate_node::error::Error;
use quorate_raft::Index;
use tokio::task::JoinSet;
use tracing::{error, info, warn};

use super::digests::{ShardDigest, ShardQuestion};
use crate::membership::MembershipService;

/// For how long a shard's progress is observed, to choose an entry that its replicas will come to soon.
const OBSERVED_FOR: Duration = Duration::from_millis(250);
const ASK_EVERY: Duration = Duration::from_millis(100);
const COMPUTED_WITHIN: Duration = Duration::from_secs(30 * 60);
/// How many entries are tried, if replicas miss them.
const ATTEMPTS: u64 = 4;

/// The first and the second digest of each replica.
type Hashes = BTreeMap<NodeId, (u64, Option<u64>)>;

/// What the digests of a shard show.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// All are equal.
    Agreed,
    /// A majority of the voters has one digest, and these have others.
    Outvoted(Vec<NodeId>),
    /// They differ, and it is unknown which is right.
    Disputed,
}

struct ShardCheck {
    membership: MembershipService,
    vitals: Vitals,
}

/// Compares the shards that are led here with a pause of `period`, and those that a leader suspects.
/// Ends when the node has stopped.
pub(super) async fn run(
    period: Option<Duration>,
    client: NodeClient,
    membership: MembershipService,
    vitals: Vitals,
) -> Result<(), Error> {
    let check = ShardCheck { membership, vitals };
    let suspected = async {
        loop {
            let suspects = check.membership.digests.suspects().await;
            check.compare_all(&client, &suspects, false).await?;
        }
    };
    let regular = async {
        let Some(period) = period else { return std::future::pending().await };
        loop {
            tokio::time::sleep(period).await;
            // Only a comparison ends a dispute, also after the leadership has moved.
            let disputed = check.vitals.integrity.borrow().disputed.clone();
            check.compare_all(&client, &disputed, true).await?;
        }
    };
    tokio::select! {
        stopped = suspected => stopped,
        stopped = regular => stopped,
    }
}

impl ShardCheck {
    async fn compare_all(
        &self,
        client: &NodeClient,
        named: &BTreeSet<GroupId>,
        includes_led: bool,
    ) -> Result<(), Error> {
        for replica in client.replicas().await?.iter().filter(|it| it.info.kind.is_some()) {
            let is_led = |it: Position| it.is_leader && it.voters.len() > 1;
            if named.contains(&replica.info.group)
                || (includes_led && replica.position().await.is_some_and(is_led))
            {
                self.compare(replica).await;
            }
        }
        Ok(())
    }

    async fn compare(&self, replica: &LocalReplica) {
        let group = replica.info.group;
        let Some((hashes, voters)) = self.gather(replica).await else {
            return info!(shard = group.0, "the replicas of a shard are not compared this time");
        };
        let verdict = verdict_on_both(&hashes, voters);
        self.vitals.integrity.send_modify(|integrity| {
            integrity.comparisons += 1;
            if verdict == Verdict::Disputed {
                integrity.damage_found += u64::from(integrity.disputed.insert(group));
            } else {
                integrity.disputed.remove(&group);
            }
        });
        match verdict {
            Verdict::Agreed => {}
            Verdict::Disputed => error!(
                shard = group.0,
                ?hashes,
                "the replicas of a shard differ, and no majority says which is right"
            ),
            Verdict::Outvoted(nodes) => {
                for node in nodes {
                    warn!(shard = group.0, %node, "a replica's data differs from that of the majority");
                    if node == self.membership.me {
                        replica.ask(Task::Replace).await;
                    } else {
                        self.membership.ask_about_shard(node, ShardQuestion::Compare(group)).await;
                    }
                }
            }
        }
    }

    /// The digests at one entry, and the number of voters. None unless at least two are there, or all.
    async fn gather(&self, replica: &LocalReplica) -> Option<(Hashes, usize)> {
        let mut found = None;
        for attempt in 1..=ATTEMPTS {
            let before = replica.position().await?.applied;
            tokio::time::sleep(OBSERVED_FOR).await;
            let Position { applied, voters, .. } = replica.position().await?;
            let index = Index(applied.0 + attempt * applied.0.saturating_sub(before.0));
            let (question, mut asked) =
                (ShardQuestion::Digest(replica.info.group, index), JoinSet::new());
            for &node in &voters {
                let membership = self.membership.clone();
                asked.spawn(async move { (node, await_digest(&membership, node, question).await) });
            }
            let answers = asked.join_all().await;
            let hash = |(node, digest): &(NodeId, ShardDigest)| match digest {
                ShardDigest::Hash(first, second) => Some((*node, (*first, *second))),
                _ => None,
            };
            let hashes = answers.iter().filter_map(hash).collect_map();
            if hashes.len() >= voters.len().min(2) {
                found = Some((hashes, voters.len()));
            }
            if answers.iter().all(|(_, digest)| *digest != ShardDigest::Missed) {
                break;
            }
        }
        found
    }
}

async fn await_digest(
    membership: &MembershipService,
    node: NodeId,
    question: ShardQuestion,
) -> ShardDigest {
    let began = Instant::now();
    loop {
        let digest = membership.ask_about_shard(node, question).await;
        if digest != ShardDigest::Pending || began.elapsed() >= COMPUTED_WITHIN {
            return digest;
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// A replica of an earlier version gives no second digest, and has no say about it.
fn verdict_on_both(hashes: &Hashes, voters: usize) -> Verdict {
    let firsts = hashes.iter().map(|(node, (first, _))| (*node, *first)).collect();
    let seconds =
        hashes.iter().filter_map(|(node, (_, second))| Some((*node, (*second)?))).collect();
    match (verdict(&firsts, voters), verdict(&seconds, voters)) {
        (Verdict::Agreed, second) => second,
        (Verdict::Outvoted(some), Verdict::Outvoted(others)) => Verdict::Outvoted(
            BTreeSet::from_iter(some.into_iter().chain(others)).into_iter().collect(),
        ),
        (first, _) => first,
    }
}

fn verdict(hashes: &BTreeMap<NodeId, u64>, voters: usize) -> Verdict {
    let holders = |hash: &u64| hashes.values().filter(|other| *other == hash).count();
    if hashes.values().all(|hash| holders(hash) == hashes.len()) {
        return Verdict::Agreed;
    }
    match hashes.values().find(|hash| holders(hash) * 2 > voters) {
        Some(right) => Verdict::Outvoted(
            hashes.iter().filter(|(_, it)| *it != right).map(|(node, _)| *node).collect(),
        ),
        None => Verdict::Disputed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_all_voters_outvotes_a_replica() {
        let of = |hashes: &[u64], voters| {
            verdict(&(1..).map(NodeId).zip(hashes.iter().copied()).collect(), voters)
        };
        assert_eq!(of(&[7, 7], 3), Verdict::Agreed);
        assert_eq!(of(&[8, 7, 7], 3), Verdict::Outvoted(vec![NodeId(1)]));
        assert_eq!(of(&[8, 7, 7], 5), Verdict::Disputed);
        assert_eq!(of(&[8, 7], 2), Verdict::Disputed);
        assert_eq!(of(&[8, 7, 9], 3), Verdict::Disputed);
    }

    #[test]
    fn second_digests_are_compared_among_the_replicas_that_give_one() {
        let of = |firsts: [u64; 3], seconds: [Option<u64>; 3]| {
            verdict_on_both(&(1..).map(NodeId).zip(firsts.into_iter().zip(seconds)).collect(), 3)
        };
        let outvoted =
            |nodes: &[u64]| Verdict::Outvoted(nodes.iter().copied().map(NodeId).collect());
        for seconds in [[None; 3], [Some(1), None, None], [Some(1), Some(1), None], [Some(1); 3]] {
            assert_eq!(of([7; 3], seconds), Verdict::Agreed);
        }
        assert_eq!(of([7; 3], [1, 2, 1].map(Some)), outvoted(&[2]));
        assert_eq!(of([7, 7, 8], [1, 2, 1].map(Some)), outvoted(&[2, 3]));
        assert_eq!(of([7; 3], [Some(1), Some(2), None]), Verdict::Disputed);
        assert_eq!(of([8, 7, 7], [Some(1), Some(2), None]), outvoted(&[1]));
    }
}

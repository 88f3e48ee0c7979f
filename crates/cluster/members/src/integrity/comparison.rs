//! The corruption check: each leader regularly compares the digests of its group's replicas at one [`DigestPoint`].
//!
//! | group | the majority is one of | an outvoted replica | without a majority |
//! |---|---|---|---|
//! | root | the members that were compared | gets etcd's alarm `CORRUPT`, which stops all changes | the leader gets that alarm |
//! | a shard | all its voters | is replaced | the shard counts as damaged |
//!
//! A node gives up only its own replica, and only after its own comparison has shown a majority with another digest. So a leader
//! merely asks an outvoted node to compare, and no message can destroy data.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_duties::peers::PeerError;
use quorate_duties::replicas::LocalReplica;
use quorate_duties::service::{Alarm, MemberChange};
use quorate_duties::table::CallTable;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_multiraft::ROOT;
use quorate_multiraft::care::{Position, Task};
use quorate_raft::Index;
use quorate_root::error::Error;
use tracing::{error, info, warn};

use super::digests::{self, DigestPoint, DigestState, Fingerprint};
use crate::{LocalMember, known_members};

/// For how long a shard's progress is observed, to choose an entry that its replicas will come to soon.
const OBSERVED_FOR: Duration = Duration::from_millis(250);
const ASK_EVERY: Duration = Duration::from_millis(100);
const COMPUTED_WITHIN: Duration = Duration::from_secs(30 * 60);
/// How many entries are tried, if replicas miss them.
const ATTEMPTS: u64 = 4;
/// How long a member may take to reach the leader's revision. A member that is further behind is compared the next time.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(10);
const NAME: &str = "replica comparison";

type Fingerprints = SortedMap<NodeId, Fingerprint>;
type DigestAnswer = (NodeId, Result<DigestState, PeerError>);

/// What the digests of a group show.
#[derive(Debug, PartialEq, Eq)]
enum Agreement {
    /// All are equal.
    Unanimous,
    /// A majority of the voters has one digest, and these have others.
    Outvoted(Vec<NodeId>),
    /// They differ, and it is unknown which is right.
    Disputed,
}

impl LocalMember {
    /// Compares the groups that are led here with a pause of `period`, and the shards that a peer suspects.
    pub(crate) fn start_comparisons(&self, period: Option<Duration>, services: &mut CallTable) {
        digests::serve(&self.node, services);
        self.node.spawn(NAME, self.clone().compare_suspects());
        if let Some(period) = period {
            // A digest may take minutes, so root and the shards do not wait for each other.
            self.node.spawn(NAME, self.clone().compare_root_every(period));
            self.node.spawn(NAME, self.clone().compare_shards_every(period));
        }
    }

    async fn compare_suspects(self) -> Result<(), Error> {
        loop {
            self.compare_shards(&digests::await_suspects(&self.node).await, false).await?;
        }
    }

    async fn compare_root_every(self, period: Duration) -> Result<(), Error> {
        loop {
            self.node.sleep(period).await;
            let status = self.node.status().await?;
            if status.leader == Some(self.node.me()) {
                self.compare_root(status.revision).await;
            }
        }
    }

    async fn compare_shards_every(self, period: Duration) -> Result<(), Error> {
        loop {
            self.node.sleep(period).await;
            // Only a comparison ends a dispute, also after the leadership has moved.
            let disputed = self.vitals.integrity.borrow().disputed.clone();
            self.compare_shards(&disputed, true).await?;
        }
    }

    async fn compare_root(&self, upto: Revision) {
        let members = Vec::from_iter(known_members(&self.node).await.iter().map(|it| it.node));
        let answers = self.gather(&members, DigestPoint::Root(upto)).await;
        for (node, answer) in &answers {
            let why = match answer {
                Ok(DigestState::Computed(_)) => continue,
                Ok(_) => "it takes too long".into(),
                Err(error) => error.to_string(),
            };
            info!(%node, why, "a member's data is not compared this time");
        }
        let found = computed(&answers);
        let accused = accused(self.node.me(), &found);
        self.vitals.integrity.send_modify(|integrity| {
            integrity.root_comparisons += u64::from(found.len() > 1);
            integrity.mismatched.extend((!accused.is_empty()).then_some(ROOT));
        });
        if accused.is_empty() {
            info!(members = found.len(), revision = upto.0, "compared the members' data");
        }
        for node in accused {
            error!(
                %node, revision = upto.0, ?found,
                "a member's data differs from that of the others; writes are refused until the alarm is cleared"
            );
            let change = MemberChange::SetAlarm { node, alarm: Alarm::Corrupt, is_raised: true };
            if let Err(error) = self.change(change).await {
                warn!(%node, %error, "could not raise the alarm; it is tried again after the next comparison");
            }
        }
    }

    async fn compare_shards(
        &self,
        named: &SortedSet<GroupId>,
        includes_led: bool,
    ) -> Result<(), Error> {
        for replica in self.node.replicas().await?.iter().filter(|it| it.info.kind.is_some()) {
            let is_led = |it: Position| it.is_leader && it.voters.len() > 1;
            if named.contains(&replica.info.group)
                || (includes_led && replica.position().await.is_some_and(is_led))
            {
                self.compare_shard(replica).await;
            }
        }
        Ok(())
    }

    async fn compare_shard(&self, replica: &LocalReplica) {
        let group = replica.info.group;
        let Some((hashes, voters)) = self.gather_shard(replica).await else {
            return info!(shard = group.0, "the replicas of a shard are not compared this time");
        };
        let mut verdict = verdict_on_both(&hashes, voters);
        if self.node.mutants().has("trusts_its_own_digest")
            && let Agreement::Outvoted(nodes) = &mut verdict
        {
            let own = hashes.get(&self.node.me());
            *nodes = hashes.keys().copied().filter(|node| hashes.get(node) != own).collect();
        }
        self.vitals.integrity.send_modify(|integrity| {
            integrity.comparisons += 1;
            integrity.mismatched.extend((verdict != Agreement::Unanimous).then_some(group));
            if verdict == Agreement::Disputed {
                integrity.damage_found += u64::from(integrity.disputed.insert(group));
            } else {
                integrity.disputed.remove(&group);
            }
        });
        match verdict {
            Agreement::Unanimous => {}
            Agreement::Disputed => error!(
                shard = group.0,
                ?hashes,
                "the replicas of a shard differ, and no majority says which is right"
            ),
            Agreement::Outvoted(nodes) => {
                for node in nodes {
                    warn!(shard = group.0, %node, "a replica's data differs from that of the majority");
                    if node == self.node.me() {
                        replica.ask(Task::Replace).await;
                    } else {
                        digests::suspect(&self.node, node, group).await;
                    }
                }
            }
        }
    }

    /// The digests at one entry, and the number of voters. None unless at least two are there, or all.
    async fn gather_shard(&self, replica: &LocalReplica) -> Option<(Fingerprints, usize)> {
        let mut found = None;
        for attempt in 1..=ATTEMPTS {
            let before = replica.position().await?.applied;
            self.node.sleep(OBSERVED_FOR).await;
            let Position { applied, voters, .. } = replica.position().await?;
            let index = Index(applied.0 + attempt * applied.0.saturating_sub(before.0));
            let answers = self.gather(&voters, DigestPoint::Shard(replica.info.group, index)).await;
            let hashes = computed(&answers);
            if hashes.len() >= voters.len().min(2) {
                found = Some((hashes, voters.len()));
            }
            if answers.iter().all(|(_, digest)| *digest != Ok(DigestState::Missed)) {
                break;
            }
        }
        found
    }

    async fn gather(&self, members: &[NodeId], at: DigestPoint) -> Vec<DigestAnswer> {
        let asked = Vec::from_iter(members.iter().map(|member| self.await_digest(*member, at)));
        join_all(asked).await
    }

    /// Asks a member until its digest is computed. The digest is still pending if that takes too long.
    async fn await_digest(&self, member: NodeId, at: DigestPoint) -> DigestAnswer {
        let began = self.node.uptime();
        loop {
            let within = match digests::ask(&self.node, member, at).await {
                Ok(DigestState::Pending) => COMPUTED_WITHIN,
                Err(PeerError::Refused(Error::Store(StoreError::FutureRevision))) => {
                    CAUGHT_UP_WITHIN
                }
                answer => return (member, answer),
            };
            if self.node.uptime() >= began + within {
                return (member, Ok(DigestState::Pending));
            }
            self.node.sleep(ASK_EVERY).await;
        }
    }
}

fn computed(answers: &[DigestAnswer]) -> Fingerprints {
    let fingerprint = |(node, answer): &DigestAnswer| match answer {
        Ok(DigestState::Computed(fingerprint)) => Some((*node, *fingerprint)),
        _ => None,
    };
    answers.iter().filter_map(fingerprint).collect::<SortedMap<_, _>>()
}

/// The members that get root's alarm.
fn accused(leader: NodeId, found: &Fingerprints) -> Vec<NodeId> {
    let mut compared = found.clone();
    compared.retain(|_, it| found.get(&leader).is_some_and(|own| are_comparable(own, it)));
    let users_version = found.get(&leader).map(|own| own.users_version);
    for other in compared.values_mut().filter(|it| Some(it.users_version) != users_version) {
        other.second_hash = None;
    }
    match verdict_on_both(&compared, compared.len()) {
        Agreement::Unanimous => Vec::new(),
        Agreement::Outvoted(nodes) => nodes,
        // An alarm needs a member, and the leader's data differs from that of some others.
        Agreement::Disputed => vec![leader],
    }
}

/// A compaction and the move of the keys into shards both change the digest at a revision.
fn are_comparable(one: &Fingerprint, other: &Fingerprint) -> bool {
    one.compacted == other.compacted
        && one.is_sharded.zip(other.is_sharded).is_none_or(|(one, other)| one == other)
}

/// A replica of an earlier version gives no second digest, and has no say about it.
fn verdict_on_both(hashes: &Fingerprints, voters: usize) -> Agreement {
    let firsts = hashes.iter().map(|(node, it)| (*node, it.hash)).collect::<SortedMap<_, _>>();
    let seconds = hashes
        .iter()
        .filter_map(|(node, it)| Some((*node, it.second_hash?)))
        .collect::<SortedMap<_, _>>();
    match (verdict(&firsts, voters), verdict(&seconds, voters)) {
        (Agreement::Unanimous, second) => second,
        (Agreement::Outvoted(some), Agreement::Outvoted(others)) => Agreement::Outvoted(
            SortedSet::from_iter(some.into_iter().chain(others)).into_iter().collect(),
        ),
        (first, _) => first,
    }
}

fn verdict(hashes: &SortedMap<NodeId, u64>, voters: usize) -> Agreement {
    let holders = |hash: &u64| hashes.values().filter(|other| *other == hash).count();
    if hashes.values().all(|hash| holders(hash) == hashes.len()) {
        return Agreement::Unanimous;
    }
    match hashes.values().find(|hash| holders(hash) * 2 > voters) {
        Some(right) => Agreement::Outvoted(
            hashes.iter().filter(|(_, it)| *it != right).map(|(node, _)| *node).collect(),
        ),
        None => Agreement::Disputed,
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
        assert_eq!(of(&[7, 7], 3), Agreement::Unanimous);
        assert_eq!(of(&[8, 7, 7], 3), Agreement::Outvoted(vec![NodeId(1)]));
        assert_eq!(of(&[8, 7, 7], 5), Agreement::Disputed);
        assert_eq!(of(&[8, 7], 2), Agreement::Disputed);
        assert_eq!(of(&[8, 7, 9], 3), Agreement::Disputed);
    }

    #[test]
    fn second_digests_are_compared_among_the_replicas_that_give_one() {
        let of = |firsts: [u64; 3], seconds: [Option<u64>; 3]| {
            let of = |(hash, second_hash)| Fingerprint {
                compacted: Revision(0),
                is_sharded: None,
                users_version: 0,
                hash,
                second_hash,
            };
            verdict_on_both(
                &(1..).map(NodeId).zip(firsts.into_iter().zip(seconds).map(of)).collect(),
                3,
            )
        };
        let outvoted =
            |nodes: &[u64]| Agreement::Outvoted(nodes.iter().copied().map(NodeId).collect());
        for seconds in [[None; 3], [Some(1), None, None], [Some(1), Some(1), None], [Some(1); 3]] {
            assert_eq!(of([7; 3], seconds), Agreement::Unanimous);
        }
        assert_eq!(of([7; 3], [1, 2, 1].map(Some)), outvoted(&[2]));
        assert_eq!(of([7, 7, 8], [1, 2, 1].map(Some)), outvoted(&[2, 3]));
        assert_eq!(of([7; 3], [Some(1), Some(2), None]), Agreement::Disputed);
        assert_eq!(of([8, 7, 7], [Some(1), Some(2), None]), outvoted(&[1]));
    }

    const LEADER: NodeId = NodeId(1);

    /// Whom the leader accuses if the members, from the first on, have these: a compaction and a hash.
    fn accused_of(found: &[(i64, u64)]) -> Vec<u64> {
        let found = (1..).zip(found).map(|(node, (compacted, hash))| {
            (
                NodeId(node),
                Fingerprint {
                    compacted: Revision(*compacted),
                    is_sharded: None,
                    users_version: 0,
                    hash: *hash,
                    second_hash: None,
                },
            )
        });
        accused(LEADER, &found.collect()).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn nobody_is_accused_where_all_are_alike() {
        assert_eq!(accused_of(&[]), [0; 0]);
        assert_eq!(accused_of(&[(1, 7)]), [0; 0]);
        assert_eq!(accused_of(&[(1, 7), (1, 7), (1, 7)]), [0; 0]);
    }

    #[test]
    fn the_minority_is_accused_be_it_the_leader() {
        assert_eq!(accused_of(&[(1, 7), (1, 7), (1, 8)]), [3]);
        assert_eq!(accused_of(&[(1, 8), (1, 7), (1, 7)]), [1]);
        assert_eq!(accused_of(&[(1, 8), (1, 7), (1, 7), (1, 9), (1, 7)]), [1, 4]);
    }

    #[test]
    fn where_nobody_can_say_who_is_right_the_leader_is_accused() {
        assert_eq!(accused_of(&[(1, 7), (1, 8)]), [1]);
        assert_eq!(accused_of(&[(1, 7), (1, 7), (1, 8), (1, 8)]), [1]);
        assert_eq!(accused_of(&[(1, 7), (1, 8), (1, 9)]), [1]);
    }

    #[test]
    fn what_was_compacted_elsewhere_is_not_compared() {
        assert_eq!(accused_of(&[(1, 7), (2, 8), (1, 7)]), [0; 0]);
        assert_eq!(accused_of(&[(1, 7), (2, 8), (2, 8)]), [0; 0]);
        assert_eq!(accused_of(&[(1, 7), (1, 7), (1, 8), (2, 9), (2, 9)]), [3]);
    }

    #[test]
    fn quotas_are_compared_at_one_version_of_the_users() {
        let one = |users_version, quotas| Fingerprint {
            compacted: Revision(1),
            is_sharded: None,
            hash: 7,
            second_hash: Some(quotas),
            users_version,
        };
        let with = |third| {
            accused(LEADER, &(1..).map(NodeId).zip([one(4, 1), one(4, 1), third]).collect())
        };
        assert_eq!(with(one(4, 2)), [NodeId(3)]);
        assert_eq!(with(one(6, 2)), []);
    }

    #[test]
    fn without_the_leaders_own_nothing_is_compared() {
        let one = |hash| Fingerprint {
            compacted: Revision(1),
            is_sharded: None,
            users_version: 0,
            hash,
            second_hash: None,
        };
        let found = SortedMap::from([(NodeId(2), one(7)), (NodeId(3), one(8))]);
        assert_eq!(accused(LEADER, &found), []);
    }
}

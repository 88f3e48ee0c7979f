//! Before a member is removed, its shards must show that they work.
//!
//! Root knows which members are up, but not which replicas vote. After a lost disk, a member votes in root before it votes in
//! its shards. A removal cannot be undone, and a shard that needed the member's vote would never have a leader again.
//! So each shard of the member must answer a linearizable read. The member may take part, if only root's leader misses it.
//! So the other members must also report a majority of working replicas.

use std::fmt::Debug;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, ok};
use futures_util::stream::FuturesUnordered;
use quorate_core::NodeId;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::health::{Health, KeyspaceHealth, can_do_without};
use quorate_root::error::Error;

use crate::LocalMember;
use crate::vitals::Reports;

/// Long enough for an election, and less than a client waits for the removal.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(200);

/// A running check. Its error refuses the removal.
pub type Checking<'a> = BoxFuture<'a, Result<(), Error>>;

/// A keyspace's part in the check before a removal.
pub trait RemovalCheck: Debug + Sync {
    /// Reads each shard that has a replica at a member, linearizably. Root's leader runs this.
    fn read_shards<'a>(&self, _node: &'a LocalNode, _member: NodeId) -> Checking<'a> {
        Box::pin(ok(()))
    }

    /// Checks that keys outside of shards can do without a member. The node that the operator has asked runs this.
    fn check_unsharded<'a>(
        &self,
        _local: &'a LocalMember,
        _member: NodeId,
        _may_lose_keys: bool,
    ) -> Checking<'a> {
        Box::pin(ok(()))
    }

    /// The health of keys outside of shards, for a survey.
    fn assess_unsharded(
        &self,
        _directory: &Directory,
        _reports: &Reports,
    ) -> Option<KeyspaceHealth> {
        None
    }

    /// Sees the result of each survey, because a member that is down later cannot say what it had.
    fn note_health(&self, _node: &LocalNode, _directory: &Directory, _health: &Health) {}
}

impl LocalMember {
    /// Fails with [`Error::MemberHasReplicas`] unless each shard of `member` shows in time that it works without that member.
    /// A member without shards may go while it runs, so root must work without it too.
    pub(crate) async fn check_shards_of(&self, member: NodeId) -> Result<(), Error> {
        let (node, deadline) = (&self.node, self.node.uptime() + ANSWERS_WITHIN);
        // The reads wake the shards that sleep, so that their reports are current.
        let reads =
            Vec::from_iter(self.removal_checks.iter().map(|it| it.read_shards(node, member)));
        let reads = node.timeout(ANSWERS_WITHIN, join_all(reads)).await;
        if reads.is_none_or(|reads| reads.iter().any(Result::is_err)) {
            return Err(Error::MemberHasReplicas);
        }
        loop {
            let directory = node.cluster(false).await?.directory;
            if !directory.placed().any(|shard| shard.is_at(member)) {
                return self.check_voters_without(member).await;
            } else if node.mutants().has("trusts_the_reads_before_a_removal") {
                return Ok(());
            }
            let reports = self.vitals.ask_members().await.ok_or(Error::NoLeader)?;
            if can_do_without(member, &directory, &reports) {
                return Ok(());
            } else if node.uptime() >= deadline {
                return Err(Error::MemberHasReplicas);
            }
            node.sleep(ASK_EVERY).await;
        }
    }

    /// Fails with [`Error::MemberNotEnoughStarted`] if too many of the other voters are found to be down.
    ///
    /// Raft counts a voter as running for up to two election timeouts after its end. A silent voter is left to Raft if this
    /// wait was long enough for Raft to miss it. Otherwise it counts as down.
    async fn check_voters_without(&self, member: NodeId) -> Result<(), Error> {
        let members = self.node.members(false).await?.members;
        let (mut answers, mut is_voter) = (FuturesUnordered::new(), false);
        for voter in &members {
            if voter.node == member {
                is_voter = !voter.is_learner;
            } else if !voter.is_learner {
                answers.push(self.is_running(voter));
            }
        }
        let mut needed = answers.len() / 2 + 1;
        let lacks_majority = async {
            while needed > 0 {
                let Some(is_running) = answers.next().await else { return true };
                needed -= usize::from(is_running);
            }
            false
        };
        let silent_is_down = self.election_timeout >= ANSWERS_WITHIN / 2;
        if is_voter
            && self.node.timeout(ANSWERS_WITHIN, lacks_majority).await.unwrap_or(silent_is_down)
        {
            return Err(Error::MemberNotEnoughStarted);
        }
        Ok(())
    }
}

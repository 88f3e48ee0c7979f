//! Changes of the members in a storm: they are added and removed, and lose their disks.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_raft::{Change, Member as Named, Membership, Raft, Request, Standing};

use crate::dice::Dice;
use crate::member::Member;
use crate::storm::Storm;

/// The context of members that are added.
const SPARE: Bytes = Bytes::from_static(b"spare");

impl Storm {
    /// Some change of who takes part, whether it makes sense or not. There are always three voters before and
    /// after it, so that one of them may be lost.
    pub(crate) fn churn(&mut self, at: usize) -> Result<(), String> {
        let leads = |member: &Member| member.raft().is_some_and(Raft::is_leader);
        let leader = self.members.iter().position(leads).filter(|_| self.dice.chance(800));
        let at = leader.unwrap_or(at);
        let Some(raft) = self.members[at].raft() else { return Ok(()) };
        let voters = raft.membership().voters();
        let learners: Vec<NodeId> =
            raft.membership().nodes().into_iter().filter(|node| !voters.contains(node)).collect();
        let strange: Vec<NodeId> =
            self.members.iter().map(Member::id).filter(|id| !voters.contains(id)).collect();
        if voters.len() < 3 {
            return Ok(());
        }
        let may_lose = voters.len() > 3;
        let mut changes = Vec::new();
        let pick = |dice: &mut Dice, of: &[NodeId]| of.get(dice.below(of.len().max(1))).copied();
        let voters: Vec<NodeId> = voters.into_iter().collect();
        if let Some(node) = pick(&mut self.dice, &learners) {
            changes.push(Change::Promote { node });
        }
        if let Some(node) = pick(&mut self.dice, &voters)
            && (may_lose || !changes.is_empty())
            && self.dice.chance(500)
        {
            let is_demoted = self.dice.chance(300);
            changes.push(if is_demoted {
                Change::Demote { node }
            } else {
                Change::Remove { node }
            });
        }
        if let Some(node) = pick(&mut self.dice, &strange)
            && self.dice.chance(500)
        {
            changes = vec![Change::AddLearner { node, context: SPARE }];
        }
        // An entry that removes a member must not also give a vote to its new incarnation.
        if let Some(node) = self.reborn_voter(at)
            && self.dice.chance(500)
        {
            let taken_in = Change::AddLearner { node, context: SPARE };
            changes = vec![Change::Remove { node }, taken_in, Change::Promote { node }];
        }
        let change = if changes.len() == 1 { changes.remove(0) } else { Change::All(changes) };
        self.put(at, Request::ChangeMembership(change))
    }

    /// Checks that a member with a new incarnation votes only after a committed entry has named that incarnation.
    pub(crate) fn votes_only_once_it_is_known(&mut self, at: usize) -> Result<(), String> {
        let Some(raft) = self.members[at].raft() else { return Ok(()) };
        let named = |membership: &Membership| -> Vec<(NodeId, Named)> {
            let nodes = membership.nodes().into_iter();
            nodes.filter_map(|node| Some((node, membership.get(node)?.clone()))).collect()
        };
        let committed = named(raft.committed_membership());
        self.incarnations
            .extend(committed.into_iter().map(|(node, member)| (node, member.incarnation)));
        let is_unknown = |(node, member): &(NodeId, Named)| {
            member.standing == Standing::Voter
                && member.incarnation > 0
                && !self.incarnations.contains(&(*node, member.incarnation))
        };
        match named(raft.membership()).into_iter().find(is_unknown) {
            Some((node, _)) => {
                Err(format!("{node} votes in an incarnation that no committed entry names"))
            }
            None => Ok(()),
        }
    }

    /// A voter that has lost its memory and begun a new incarnation, which the membership at `at` does not name yet.
    fn reborn_voter(&self, at: usize) -> Option<NodeId> {
        let membership = self.members[at].raft()?.membership();
        let lives_another = |member: &&Member| {
            let named = membership.get(member.id());
            let incarnation = member.raft().map(Raft::incarnation);
            named.is_some_and(|named| {
                incarnation.is_some_and(|incarnation| incarnation != named.incarnation)
            }) && membership.is_voter(member.id())
        };
        self.members.iter().find(lives_another).map(Member::id)
    }

    /// A member that all agree on loses its disk, unless another has not recovered from such a loss yet. If that were the
    /// only other one with all committed entries, no member could lead.
    pub(crate) fn wipe(&mut self, at: usize) -> Result<(), String> {
        if !self.all_are_well() {
            return Ok(());
        }
        self.crash(at)?;
        self.members[at].replace_disk(None, true);
        // The application's state may be elsewhere.
        if self.dice.chance(500) {
            self.members[at].replace_saved(None);
        }
        self.damaged = Some(at);
        self.wiped.insert(at);
        self.tally.wipes += 1;
        Ok(())
    }

    /// Whether every member is up, and the membership in its log names this one as it is, or not at all. Then the same is
    /// true of any membership that may ever be committed.
    pub(crate) fn is_whole_to_all(&self, at: usize) -> bool {
        let Some(incarnation) = self.members[at].raft().map(Raft::incarnation) else {
            return false;
        };
        self.members.iter().map(Member::raft).all(|raft| {
            let member = raft.map(|raft| raft.membership().get(self.members[at].id()));
            let is_whole =
                |m: &Named| m.incarnation == incarnation && m.standing != Standing::Recovering;
            member.is_some_and(|member| member.is_none_or(is_whole))
        })
    }

    /// Whether the newest membership that any member knows to be committed names the member as it is, or not at all.
    pub(crate) fn is_whole(&self, at: usize) -> bool {
        let Some(raft) = self.members[at].raft() else { return false };
        let rafts = self.members.iter().filter_map(Member::raft);
        let newest = rafts.max_by_key(|raft| raft.commit());
        let membership = newest.map(|raft| raft.committed_membership());
        let member = membership.and_then(|membership| membership.get(self.members[at].id()));
        member.is_none_or(|m| {
            m.incarnation == raft.incarnation() && m.standing != Standing::Recovering
        })
    }

    /// The members that take part in the end, all of them whole.
    pub(crate) fn inside(&self) -> Vec<usize> {
        let rafts = self.members.iter().filter_map(Member::raft);
        let newest = rafts.max_by_key(|raft| raft.commit());
        let Some(membership) = newest.map(|raft| raft.committed_membership()) else {
            return Vec::new();
        };
        (0..self.members.len())
            .filter(|at| membership.get(self.members[*at].id()).is_some())
            .collect()
    }
}

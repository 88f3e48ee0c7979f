//! Kafka's classic group protocol. Members join a generation, one of them assigns, and all ask for their assignments.
//!
//! Eager and cooperative rebalancing differ only in what members put into their metadata. Each method changes a copy of the
//! group, which the store drops after a refusal.

use std::sync::Arc;

use quorate_core::{Mutants, SortedMap};

use crate::group::{Group, Member};
use crate::limits::ensure;
use crate::{Identity, Join, Joined, Leave, Outcomes, Phase, Refusal, Reply, Sync};

impl Group {
    pub(crate) fn join(&mut self, join: Join, members_max: usize) -> Result<Reply, Refusal> {
        self.head.has_consumer_protocol &= !self.members.is_empty();
        let who = join.who.clone();
        let holder = who.instance.as_ref().and_then(|it| self.holder_of(it)).cloned();
        let is_reserved = who.instance.is_none() && self.reserved.remove(&who.member).is_some();
        let is_known = self.members.contains_key(&who.member) || !(join.is_new || is_reserved);
        if is_known {
            self.member(&who)?;
        }
        let former_id = if is_known { Some(who.member.clone()) } else { holder };
        self.check_protocols(&join, former_id.as_ref())?;
        let former = former_id.and_then(|id| self.members.remove_entry(&id));
        ensure(
            self.members.len() + self.reserved.len() < members_max,
            Refusal::GROUP_MAX_SIZE_REACHED,
        )?;
        if join.is_new && join.confirms_id && !is_known && who.instance.is_none() {
            // A client that never gets this answer leaves no member behind.
            let session_timeout_ms = join.session_timeout_ms;
            self.reserved
                .insert(who.member, Arc::new(Member { session_timeout_ms, ..Member::default() }));
            return Ok(Reply::Refused(Refusal::MEMBER_ID_REQUIRED));
        }
        let can_skip_assignment = join.can_skip_assignment;
        self.admit(join, former.as_ref().map(|(_, it)| &**it));
        if self.head.has_consumer_protocol && !self.try_downgrade() {
            return self.advance_classic(&who.member);
        }
        if let Some((former_id, former)) = former {
            let leads = self.head.leader == former_id;
            if leads {
                self.head.leader = who.member.clone();
            }
            if self.keeps_generation(&who.member, &former, is_known) {
                let joined = self.generation_for(&who.member);
                // The new instance of a static leader must not assign. An older client is told that another member leads.
                return Ok(Reply::Joined(match (leads && !is_known, can_skip_assignment) {
                    (false, _) => joined,
                    (true, true) => Joined { skips_assignment: true, ..joined },
                    (true, false) => Joined { leader: former_id, members: Vec::new(), ..joined },
                }));
            }
        }
        self.prepare();
        let next = self.next_generation();
        self.change(&who.member, |member| member.joined = next);
        self.complete_if_ready();
        self.joined(&who)
    }

    /// All classic members must have a protocol in common.
    fn check_protocols(&self, join: &Join, former: Option<&String>) -> Result<(), Refusal> {
        let others = || {
            self.members.iter().filter(|(id, it)| Some(*id) != former && !it.protocols.is_empty())
        };
        let is_shared = |name: &str| others().all(|(_, it)| it.metadata(name).is_some());
        ensure(
            (self.members.is_empty() || join.protocol_type == self.head.protocol_type)
                && join.protocols.iter().any(|it| is_shared(&it.name)),
            Refusal::INCONSISTENT_GROUP_PROTOCOL,
        )
    }

    fn admit(&mut self, join: Join, former: Option<&Member>) {
        let former = former.cloned().unwrap_or_default();
        let member = Member {
            instance: join.who.instance.or(former.instance),
            client_id: join.client_id,
            client_host: join.client_host,
            session_timeout_ms: join.session_timeout_ms,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            protocols: join.protocols,
            ..former
        };
        self.head.protocol_type = join.protocol_type;
        self.members.insert(join.who.member, Arc::new(member));
    }

    /// Whether a member that joins again, or the new instance of a static one, needs no rebalance.
    fn keeps_generation(&self, id: &str, former: &Member, has_same_id: bool) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        let is_unchanged = member.protocols == former.protocols;
        match (self.phase(), has_same_id) {
            (Phase::CompletingRebalance, true) => is_unchanged,
            // The leader joins again when it wants to assign again.
            (Phase::Stable, true) => is_unchanged && self.head.leader != id,
            // A new instance has other metadata, such as no owned partitions.
            (Phase::Stable, false) => {
                self.vote() == self.head.protocol
                    && (!self.is_of_consumers() || member.topics() == former.topics())
            }
            _ => false,
        }
    }

    pub(crate) fn sync(&mut self, sync: Sync, mutants: Mutants) -> Result<Reply, Refusal> {
        let (mut membership, generation) = (sync.membership, self.head.generation);
        if self.head.has_consumer_protocol {
            return self.assigned(&membership);
        }
        if mutants.has("takes_assignments_of_old_generation") {
            membership.generation = generation;
        }
        self.current(&membership)?;
        ensure(
            sync.protocol_type.is_none_or(|it| it == self.head.protocol_type)
                && sync.protocol.is_none_or(|it| it == self.head.protocol),
            Refusal::INCONSISTENT_GROUP_PROTOCOL,
        )?;
        self.change(&membership.who.member, |member| member.synced = generation);
        if self.phase() == Phase::CompletingRebalance && membership.who.member == self.head.leader {
            let mut given = sync
                .assignments
                .into_iter()
                .map(|it| (it.member, it.assignment))
                .collect::<SortedMap<_, _>>();
            for (id, member) in &mut self.members {
                Arc::make_mut(member).assignment = given.remove(id).unwrap_or_default();
            }
            self.head.topics_at_assignment = sync.topics_created;
            self.head.set_phase(Phase::Stable);
        }
        self.assigned(&membership)
    }

    pub(crate) fn leave(&mut self, leave: &Leave) -> Reply {
        let before = self.members.len();
        let each = leave.members.iter().map(|who| self.remove(who).err().unwrap_or(Refusal::NONE));
        let each = each.collect();
        self.after_removals(before);
        Reply::Outcomes(Outcomes { each })
    }

    fn remove(&mut self, who: &Identity) -> Result<(), Refusal> {
        if self.reserved.remove(&who.member).is_some() {
            return Ok(());
        }
        let id = match &who.instance {
            Some(instance) if who.member.is_empty() => {
                self.holder_of(instance).ok_or(Refusal::UNKNOWN_MEMBER_ID)?
            }
            _ => self.member(who).map(|_| &who.member)?,
        };
        self.members.remove(&id.clone());
        Ok(())
    }

    pub(crate) fn end_session(&mut self, member: &str) {
        let before = self.members.len();
        self.members.remove(member);
        self.reserved.remove(member);
        self.after_removals(before);
    }

    /// Goes on without the members that have not joined again. Static ones stay until their sessions end.
    pub(crate) fn end_joining(&mut self, generation: i32) {
        if (self.phase(), self.head.generation) == (Phase::PreparingRebalance, generation) {
            let next = self.next_generation();
            self.members.retain(|_, it| it.joined == next || it.instance.is_some());
            self.complete();
        }
    }

    /// Removes the members that have not asked for their assignments.
    pub(crate) fn end_syncing(&mut self, generation: i32) {
        let is_syncing =
            !self.head.has_consumer_protocol && self.phase() != Phase::PreparingRebalance;
        if is_syncing && self.head.generation == generation {
            let before = self.members.len();
            self.members.retain(|_, it| it.synced == generation);
            self.after_removals(before);
        }
    }

    /// Removes all members, after a restore. The cluster's count of topics may have gone back too.
    pub(crate) fn dismiss(&mut self) {
        self.head.newest_topic = 0;
        let before = std::mem::take(&mut self.members).len();
        self.reserved.clear();
        self.after_removals(before);
    }

    fn after_removals(&mut self, members_before: usize) {
        if self.members.len() < members_before {
            match self.head.has_consumer_protocol {
                true => self.reassign(),
                false => self.prepare(),
            }
        }
        self.complete_if_ready();
    }

    pub(crate) fn prepare(&mut self) {
        self.head.is_gathering |= self.phase() == Phase::Empty;
        self.head.set_phase(Phase::PreparingRebalance);
    }

    fn complete_if_ready(&mut self) {
        let is_ready = !self.head.is_gathering
            && self.reserved.is_empty()
            && self.members.values().all(|it| self.has_joined(it));
        if self.phase() == Phase::PreparingRebalance && (is_ready || self.members.is_empty()) {
            self.complete();
        }
    }

    /// Begins the next generation, unless no member has joined that could lead it.
    fn complete(&mut self) {
        let present = self.members.get_key_value(&self.head.leader).into_iter();
        let leader = present.chain(&self.members).find(|(_, it)| self.has_joined(it));
        let (leader, phase) = match leader {
            Some((id, _)) => (id.clone(), Phase::CompletingRebalance),
            None if self.members.is_empty() => (String::new(), Phase::Empty),
            None => return,
        };
        (self.head.generation, self.head.protocol) = (self.next_generation(), self.vote());
        (self.head.leader, self.head.is_gathering) = (leader, false);
        self.head.set_phase(phase);
        for member in self.members.values_mut().filter(|it| it.last_epoch.is_some()) {
            Arc::make_mut(member).last_epoch = None;
        }
    }

    /// Of the protocols that all members support, the one that most prefer.
    fn vote(&self) -> String {
        let members = || self.members.values();
        let names = members().take(1).flat_map(|it| &it.protocols).map(|it| it.name.as_str());
        let mut votes: SortedMap<&str, usize> = names
            .filter(|name| members().all(|it| it.metadata(name).is_some()))
            .map(|name| (name, 0))
            .collect::<SortedMap<_, _>>();
        for member in members() {
            if let Some(choice) = member.protocols.iter().find(|it| votes.contains_key(&*it.name)) {
                *votes.entry(&choice.name).or_default() += 1;
            }
        }
        votes.into_iter().max_by_key(|(_, votes)| *votes).map_or("", |(name, _)| name).into()
    }

    pub(crate) fn change(&mut self, id: &str, change: impl FnOnce(&mut Member)) {
        if let Some(member) = self.members.get_mut(id) {
            change(Arc::make_mut(member));
        }
    }
}

//! Nodes that lose their memory: when each is whole again, and whether another member could detect the loss.
//!
//! The simulator ruins one disk at a time, and no other before it is told that the node is whole. A node is whole once every
//! replica of it has another incarnation than before, is named under that incarnation, or not at all, in every member's log,
//! and has caught up with the rest: from then on, whatever is committed is held by a majority that has forgotten nothing.
//!
//! Nodes count their runs, and a wiped node starts the count again. Its loss must be detected even if the new count has
//! passed the old one. That hardly ever happens by chance, so some of the node's first runs are cut short: after they are
//! recorded on the disk, and before another node can have told it anything.

mod ends;
mod shards;
mod waits;

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_node::{Envelope, Node};
use quorate_raft::{Raft, Standing};
use quorate_sim::{Clients, Cluster, Fault, Rng, Ruin};

use self::ends::{End, Ends};
pub(crate) use self::shards::LostDisks;
use self::waits::Waits;
use crate::disk::Word;
use crate::members;

/// A follower loses the end of its log at one of so many steps.
const STEPS_PER_END: u64 = 4_000;

/// Sets what is drawn here apart from all else that the seed decides.
const PURPOSE: u64 = 0x6c_6f_73_73;

/// What the judges know of losses.
pub(crate) struct Losses {
    groups: Vec<GroupId>,
    word: Word,
    /// The node that has lost its memory, and the ended incarnation of each of its replicas.
    lost: Option<(NodeId, SortedMap<GroupId, u64>)>,
    /// Nodes that lost their memory, were not told, and found it out with the help of others.
    pub(crate) found_out: u64,
    /// Nodes that were told because no other member could have known.
    pub(crate) told: u64,
    /// Runs of such nodes that were cut short before.
    pub(crate) cut_short: u64,
    is_in_the_dark: bool,
    /// Whether it takes, in this step, a message that hides its loss.
    is_misled: bool,
    /// Whether the node came back when faults were over. Then it can't be restarted to be told of its loss.
    is_excused: bool,
    /// What is left to the leaders of a node that has lost the end of its log.
    ends: Option<Ends>,
    /// Nodes that lost the ends of their logs, and learned it from a leader.
    pub(crate) ends_found_out: u64,
    /// The nodes that have ever lost their memory.
    ever_lost: SortedSet<NodeId>,
    /// The replicas that have waited for a founding member.
    waits: Waits,
    /// Who began another incarnation without such a reason.
    reborn_for_nothing: Option<NodeId>,
    /// How many runs of the node that lost its memory are yet to be cut short.
    to_cut_short: u64,
    /// Whether followers lose the ends of their logs under the eyes of a leader, which chance hardly ever brings about.
    are_ends_at_risk: bool,
    /// Whether a group other than `groups` could not bear a loss now.
    is_any_shard_in_doubt: bool,
    rng: Rng,
}

impl Losses {
    pub(crate) fn new(
        seed: u64,
        groups: Vec<GroupId>,
        heartbeat_interval: Duration,
        word: Word,
    ) -> Self {
        Losses {
            groups,
            word,
            lost: None,
            found_out: 0,
            told: 0,
            cut_short: 0,
            is_in_the_dark: false,
            is_misled: false,
            is_excused: false,
            ends: None,
            ends_found_out: 0,
            ever_lost: SortedSet::new(),
            waits: Waits::new(heartbeat_interval),
            reborn_for_nothing: None,
            to_cut_short: 0,
            are_ends_at_risk: false,
            is_any_shard_in_doubt: false,
            rng: Rng::for_purpose(seed, PURPOSE),
        }
    }

    pub(crate) fn risking_ends(self, are_ends_at_risk: bool) -> Self {
        Losses { are_ends_at_risk, ..self }
    }

    /// A node has booted and has lost its memory.
    pub(crate) fn note(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        let over = self.groups.iter().map(|group| {
            let named =
                members::committed(*group, &cluster).and_then(|m| Some(m.get(node)?.incarnation));
            (*group, named.unwrap_or_default())
        });
        let over: SortedMap<GroupId, u64> = over.collect();
        self.lost = Some((node, over.clone()));
        self.to_cut_short = 0;
        self.is_excused = false;
        self.ends = None;
        if self.word.has_lost_end(node) {
            self.is_in_the_dark = false;
            self.ends = Ends::look(node, &over, &cluster);
            if self.ends.is_none() {
                self.tell(node, clients);
            }
            return;
        }
        self.is_in_the_dark = !self.knows(node, &cluster);
        // Raft promises to detect a loss only if the members that rely on the node have heard of a run before the loss. A
        // member that is down may not have heard of any.
        let has_met = |other: NodeId, group: &GroupId| {
            members::raft(*group, other, &cluster).is_some_and(|raft| raft.known_boot(node) > 0)
        };
        let is_known = cluster
            .nodes()
            .filter(|other| *other != node)
            .all(|other| self.groups.iter().all(|group| has_met(other, group)));
        if self.is_in_the_dark && !is_known {
            self.is_in_the_dark = false;
            self.tell(node, clients);
        }
        let is_spared = !self.is_in_the_dark || self.rng.below(2) == 0;
        self.to_cut_short = if is_spared { 0 } else { self.rng.within(1..16) };
    }

    /// A message reaches the node that has lost its memory. One from before its sender heard of the forgotten run passes for
    /// what the sender knows now, and Raft does not promise to detect the loss then.
    pub(crate) fn look_at_message(
        &mut self,
        from: NodeId,
        envelope: &Envelope,
        cluster: &Cluster<'_, Node>,
    ) {
        let Some((node, _)) = self.lost.as_ref().filter(|_| self.is_in_the_dark) else { return };
        self.is_misled = envelope.messages.iter().any(|(group, message)| {
            let raft = members::raft(*group, *node, cluster).filter(|raft| raft.incarnation() == 0);
            let (Some(raft), Some(handshake)) = (raft, message.handshake()) else { return false };
            // What a member knows that is down can't be seen.
            let known =
                members::raft(*group, from, cluster).map_or(u64::MAX, |it| it.known_boot(*node));
            raft.would_be_reborn(from, known) && !raft.would_be_reborn(from, handshake.known)
        });
    }

    /// The disk of a follower answers its next sync and writes nothing, and the node stops soon.
    fn perhaps_take_end(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        if !self.are_ends_at_risk || self.rng.below(STEPS_PER_END) > 0 || clients.is_healed() {
            return;
        }
        let cluster = clients.cluster();
        let is_followed = |group: &GroupId| {
            let raft = members::raft(*group, node, &cluster);
            raft.is_some_and(|raft| !raft.is_leader()) && ends::leader(*group, &cluster).is_some()
        };
        if self.groups.iter().all(is_followed) {
            let (after, down) = (Duration::from_secs(1), Duration::from_millis(20));
            clients.inflict(Fault::Ruin { node, ruin: Ruin::Phantom, after, down });
        }
    }

    /// No other member could have known: the node is told at its next boot, which follows immediately.
    fn tell(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        if clients.is_healed() {
            // Nodes aren't restarted any more. A member that has met this node tells it that it has forgotten something. If
            // no member has, none relies on it.
            self.is_excused = true;
            return;
        }
        self.told += 1;
        self.word.leave_for(node);
        // Nothing that it says leaves before its next sync.
        let down = Duration::from_millis(1);
        clients.inflict(Fault::Crash { node, down, mid_write: false });
    }

    /// Whether all replicas of a node know that they have lost their memory.
    fn knows(&self, node: NodeId, cluster: &Cluster<'_, Node>) -> bool {
        let of_node = |group: &GroupId| members::raft(*group, node, cluster);
        self.groups.iter().filter_map(of_node).all(|raft| raft.incarnation() != 0)
    }

    /// Looks whether the node that is damaged is whole again, or its run is to be cut short.
    pub(crate) fn stepped(&mut self, stepped: NodeId, clients: &mut Clients<'_, Node>) {
        self.look_at_incarnation(stepped, clients);
        self.waits.settle(&clients.cluster());
        clients.spare_disks(self.is_any_vote_in_doubt() || self.is_any_shard_in_doubt);
        let Some(node) = clients.damaged() else {
            self.perhaps_take_end(stepped, clients);
            return;
        };
        if std::mem::take(&mut self.is_misled) && !self.knows(node, &clients.cluster()) {
            (self.is_in_the_dark, self.to_cut_short) = (false, 0);
            self.tell(node, clients);
            return;
        }
        if node == stepped && self.to_cut_short > 0 {
            self.cut_short(node, clients);
        }
        if let Some(ends) = &mut self.ends
            && !ends.are_watched(node, &clients.cluster())
        {
            if clients.is_healed() {
                // Nodes can't be restarted any more. All that are up have the same data.
                ends.excuse(node, &clients.cluster());
            } else {
                self.ends = None;
                self.tell(node, clients);
                return;
            }
        }
        // Once the faults are over, no other loss can follow.
        let is_untold = || {
            !clients.is_healed()
                && self.groups.iter().any(|group| may_be_told(node, *group, &clients.cluster()))
        };
        if self.is_whole(node, &clients.cluster()) && !is_untold() {
            self.found_out += u64::from(std::mem::take(&mut self.is_in_the_dark));
            let ends = self.ends.take();
            self.ends_found_out += u64::from(ends.is_some_and(|ends| ends.is_any_known()));
            self.lost = None;
            clients.mark_whole(node);
        }
    }

    fn look_at_incarnation(&mut self, node: NodeId, clients: &Clients<'_, Node>) {
        // One that lost it more than once may be told late what it knew before the first loss, and then begins yet another
        // incarnation.
        if clients.damaged() == Some(node) {
            self.ever_lost.insert(node);
        }
        let cluster = clients.cluster();
        for &group in &self.groups {
            let Some(raft) = members::raft(group, node, &cluster) else { continue };
            self.waits.look_at(node, group, raft, clients);
            if raft.incarnation() != 0
                && !self.ever_lost.contains(&node)
                && !self.waits.was_long(node, group)
            {
                self.reborn_for_nothing = Some(node);
            }
        }
    }

    /// Whether a replica that has waited for a founding member has no vote, or may yet lose it.
    pub(crate) fn is_any_vote_in_doubt(&self) -> bool {
        self.waits.is_any_in_doubt()
    }

    /// A node that has forgotten nothing keeps its first incarnation. A node that begins another has no vote for a while.
    pub(crate) fn invariant(&self) -> Result<(), String> {
        match self.reborn_for_nothing {
            Some(node) => {
                Err(format!("{node} has never lost its memory, and began another incarnation"))
            }
            None => Ok(()),
        }
    }

    /// Ends the run of a node as soon as it is on the disk.
    fn cut_short(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        let is_on_disk = cluster.host(node).is_some_and(|host| host.durable() == host.persisted());
        let is_over = clients.is_healed() || self.knows(node, &cluster);
        if is_over {
            self.to_cut_short = 0;
        } else if is_on_disk {
            self.to_cut_short -= 1;
            self.cut_short += 1;
            let down = self.rng.duration(&(Duration::from_micros(100)..Duration::from_millis(5)));
            clients.inflict(Fault::Crash { node, down, mid_write: false });
        }
    }

    /// Why a member is still not whole, if so. In groups of which it is no member, it need not be told anything.
    pub(crate) fn unsettled(&self, cluster: &Cluster<'_, Node>) -> Option<String> {
        let (node, over) = self.lost.as_ref()?;
        let is_waiting = |(group, incarnation): (&GroupId, &u64)| {
            members::is_member(*node, *group, cluster)
                && !self.is_whole_in(*group, *node, *incarnation, cluster)
        };
        over.iter()
            .any(is_waiting)
            .then(|| format!("{node} has lost its memory and was not taken in again"))
    }

    fn is_whole(&self, node: NodeId, cluster: &Cluster<'_, Node>) -> bool {
        let Some((lost, over)) = &self.lost else { return false };
        *lost == node
            && over
                .iter()
                .all(|(group, incarnation)| self.is_whole_in(*group, node, *incarnation, cluster))
    }

    fn is_whole_in(
        &self,
        group: GroupId,
        node: NodeId,
        over: u64,
        cluster: &Cluster<'_, Node>,
    ) -> bool {
        match self.ends.as_ref().and_then(|ends| ends.of(group)) {
            Some(End::Missed) => ends::is_level(node, group, cluster),
            _ if self.is_excused
                && members::raft(group, node, cluster)
                    .is_some_and(|raft| raft.incarnation() == over) =>
            {
                ends::is_level(node, group, cluster)
            }
            _ => is_whole(node, over, group, cluster),
        }
    }
}

/// Whether a member may still hear that it has forgotten something, and lose its vote. Another loss would then be one too
/// many. What a member knows that is down can't be seen.
fn may_be_told(node: NodeId, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
    let (Some(raft), Some(membership)) =
        (members::raft(group, node, cluster), members::committed(group, cluster))
    else {
        return true;
    };
    let is_down = |other: NodeId| members::raft(group, other, cluster).is_none();
    let may_tell = |(peer, other): (NodeId, &Raft)| {
        other.may_yet_tell(node, raft.boot()) || raft.would_be_reborn(peer, other.known_boot(node))
    };
    members::is_member(node, group, cluster)
        && (membership.nodes().into_iter().any(is_down)
            || members::rafts(group, cluster).into_iter().any(may_tell))
}

/// Whether all members are up, count on the node as it is or don't count on it, and the node has caught up. `over` is
/// the incarnation that it had before. What those think who take no part doesn't matter: they may never hear of anything.
fn is_whole(node: NodeId, over: u64, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
    let Some(raft) = members::raft(group, node, cluster) else { return false };
    let incarnation = raft.incarnation();
    if incarnation == 0 || incarnation == over || raft.needs_snapshot() {
        return false;
    }
    let agrees = |other: &Raft| {
        let named = other.membership().get(node);
        let is_whole = named
            .is_none_or(|m| m.incarnation == incarnation && m.standing != Standing::Recovering);
        is_whole && (named.is_none() || other.commit() <= raft.commit())
    };
    members::committed(group, cluster).is_some_and(|membership| {
        let mut others = membership.nodes().into_iter();
        others.all(|other| members::raft(group, other, cluster).is_some_and(agrees))
    })
}

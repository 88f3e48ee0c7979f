//! What the directory says about placement: the keyspace's settings, and the changes that operators and the balancer make.
//!
//! All of it belongs to feature level 3. A directory has no [`Placement`] before that level,
//! and without one, none of the other fields of that level are set.

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet, StableSort};
use quorate_placement::balancer::{self, Health, Rules, Step};
use quorate_raft::Membership;

use super::{Directory, Kind, ShardEntry};
use crate::member::holders;
use crate::{EventLoop, LoopLayout};

/// How many replicas a shard has, unless the operator says otherwise.
pub const REPLICAS: u32 = 5;
/// The most replicas that an operator can ask for.
const REPLICAS_MAX: u32 = 15;
/// The size above which a shard splits, unless the operator says otherwise.
const SPLIT_BYTES: u64 = 512 << 20;

/// How the shards of all keyspaces are placed.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Placement {
    /// The replica count of the slot and the range keyspace, unless they have their own.
    #[prost(uint32, tag = "1")]
    pub replicas: u32,
    /// Whether the balancer does more than a drain, a removal or a [raised count](Directory::wanted_replicas) needs.
    #[prost(bool, tag = "2")]
    pub is_balancing: bool,
    /// A shard that occupies more than this splits; 0 if none does.
    #[prost(uint64, tag = "3")]
    pub split_bytes: u64,
    /// The members that are to have no replicas.
    #[prost(uint64, repeated, tag = "4")]
    pub draining: Vec<u64>,
    /// The [load](crate::load) from which on a shard may split, if an operator has chosen it; 0 if none does. Since level 21.
    #[prost(uint32, optional, tag = "15")]
    pub split_load: Option<u32>,
    /// How many bytes a second each copy for a move may take; 0 if only the node's limit holds. Since level 21.
    #[prost(uint64, tag = "16")]
    pub move_bytes_per_second: u64,
    /// For how many seconds neighbours are quiet until they merge, if an operator has chosen it; 0 if none do. Since level 21.
    #[prost(uint32, optional, tag = "17")]
    pub merge_after_seconds: Option<u32>,
}

/// What an operator can change about placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlacementChange {
    /// Sets [`Placement::replicas`], and has the slot and the range keyspace follow it.
    Replicas(u32),
    /// Sets [`Placement::is_balancing`].
    Balancing(bool),
    /// Sets [`Placement::split_bytes`].
    SplitBytes(u64),
    /// Sets [`Placement::split_load`].
    SplitLoad(u32),
    /// Sets [`Placement::move_bytes_per_second`].
    MoveRate(u64),
    /// A member is to give up its replicas.
    Drain(NodeId),
    /// A member may have replicas again.
    Undrain(NodeId),
    /// The balancer may again move the replicas of a shard that was moved by hand, or assigned.
    Unpin(GroupId),
    /// Sets [`Placement::merge_after_seconds`].
    MergeAfter(u32),
    /// See [`Directory::plan_merge`].
    Merge(GroupId),
    /// See [`Directory::plan_cancellation`].
    Cancel(GroupId),
    /// See [`Directory::plan_loop_move`].
    MoveToLoop(GroupId, u32),
}

impl Placement {
    /// Whether a member is to have no replicas.
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.draining.contains(&node.0)
    }
}

impl Directory {
    /// How shards are placed; none until all members know the balancer.
    pub fn placement(&self) -> Option<&Placement> {
        self.placement.as_ref()
    }

    /// This directory with the usual settings, and so many replicas.
    pub fn with_placement(self, replicas: u32) -> Directory {
        let placement = Placement {
            replicas,
            is_balancing: true,
            split_bytes: SPLIT_BYTES,
            ..Placement::default()
        };
        Directory { placement: Some(placement), ..self }
    }

    /// The next directory, for one from before there was a balancer. What its operator has chosen stays, as far as it shows: a
    /// number of replicas that left out some voters, and replicas that were moved by hand.
    pub fn adopt(&self) -> Directory {
        let bootstraps = || self.shards.iter().filter_map(|shard| shard.bootstrap.as_ref());
        let founders = bootstraps().flat_map(|bootstrap| &bootstrap.members);
        let founders: SortedSet<u64> = founders.map(|founder| founder.node).collect();
        let count = self.shards.iter().map(|shard| shard.nodes.len()).max().unwrap_or_default();
        let replicas = if count < founders.len() { count } else { count.max(REPLICAS as usize) };
        let mut next = self.clone().with_placement(replicas as u32);
        for shard in &mut next.shards {
            let origin = bootstraps().find(|it| it.slots().contains(shard.slots().start()));
            let Some(origin) = origin else { continue };
            let is_new = |node: &u64| origin.members.iter().all(|founder| founder.node != *node);
            let newcomer = shard.nodes.iter().copied().find(is_new);
            shard.is_pinned = newcomer.is_some();
            shard.joining_node = newcomer.filter(|_| !shard.leaving.is_empty());
        }
        next.version += 1;
        next
    }

    /// The next directory, with an operator's change. The error completes the words "refused:".
    pub fn change_placement(
        &self,
        change: PlacementChange,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        let mut next = self.clone();
        let placement = next.placement.as_mut().ok_or(
            "placement before there are shards, and all members run a version with the balancer",
        )?;
        match change {
            PlacementChange::Replicas(replicas) => {
                placement.replicas = checked_replicas(replicas)?;
                (next.slot_replicas, next.range_replicas) = (None, None);
            }
            PlacementChange::Balancing(is_balancing) => placement.is_balancing = is_balancing,
            PlacementChange::SplitBytes(bytes) => placement.split_bytes = bytes,
            PlacementChange::SplitLoad(load) => placement.split_load = Some(load),
            PlacementChange::MoveRate(bytes) => placement.move_bytes_per_second = bytes,
            PlacementChange::MergeAfter(seconds) => placement.merge_after_seconds = Some(seconds),
            PlacementChange::Merge(group) => return self.plan_merge(group),
            PlacementChange::Cancel(group) => return self.plan_cancellation(group),
            PlacementChange::MoveToLoop(group, to) => return self.plan_loop_move(group, to),
            PlacementChange::Drain(node) => {
                root.get(node).ok_or("draining a node that is no member")?;
                placement.draining.retain(|other| *other != node.0);
                placement.draining.push(node.0);
                if holders(root)
                    .iter()
                    .all(|it| it.health != Health::Up || placement.is_draining(it.node))
                {
                    return Err(
                        "draining the last voter or data node that can have replicas; add another first",
                    );
                }
                // The drain of a member that is down makes nothing worse.
                let (mut up, _) = self.data_holders(root);
                up.retain(|it| !self.unavailable.contains(it));
                if up.contains(&node.0) {
                    self.catalog().check_drain(up.len() - 1)?;
                }
            }
            PlacementChange::Undrain(node) => placement.draining.retain(|other| *other != node.0),
            PlacementChange::Unpin(group) => {
                self.placed_shard(group).ok_or("a shard that does not exist")?;
                next.change_shard(group, &mut |shard| {
                    (shard.is_pinned, shard.assignment) = (false, None)
                });
            }
        }
        next.version += 1;
        Ok(next)
    }

    /// The [placed](Directory::placed) shards, as the balancer sees them.
    pub fn for_balancer(&self) -> Vec<balancer::Shard> {
        let shards = self.keyspaces().zip(0..).flat_map(|(keyspace, number)| {
            let (replicas, servers) = (keyspace.replicas, self.catalog().servers_of(keyspace.kind));
            keyspace.shards.iter().map(move |it| balancer::Shard {
                replicas: it.assigned_replicas().unwrap_or(replicas) as usize,
                must_grow: keyspace.is_count_raised,
                servers: servers.clone(),
                model: keyspace.kind.0,
                keyspace: number,
                ..it.for_balancer()
            })
        });
        shards.collect()
    }

    /// The same, for a balancer that may also change a shard whose planned split waits for a replica that is gone for good.
    pub fn for_repair(&self, members: &[balancer::Member]) -> Vec<balancer::Shard> {
        let is_gone = |node| members.iter().all(|it| it.node != node || it.health == Health::Lost);
        let mut shards = self.for_balancer();
        for (shard, entry) in shards.iter_mut().zip(self.placed()) {
            shard.is_splitting &= !(entry.plan.is_some() && entry.nodes().any(is_gone));
        }
        shards
    }

    /// Whether the balancer has no step to begin while all members are up.
    pub fn is_balanced(&self, root: &Membership, impaired: &[NodeId], follows_load: bool) -> bool {
        let Some(placement) = self.placement() else { return true };
        let mut members = self.complete_members(holders(root));
        members.iter_mut().for_each(|it| it.is_impaired = impaired.contains(&it.node));
        let rules = Rules { is_balancing: placement.is_balancing, follows_load, ..Rules::DEFAULT };
        balancer::next_steps(&members, &self.for_balancer(), &rules).is_empty()
    }

    /// How many bytes a second a copy of a shard to a node may take, if that is bounded. A repair is never slowed down.
    pub(crate) fn move_rate(&self, group: GroupId, to: NodeId, root: &Membership) -> Option<u64> {
        let rate = Some(self.placement()?.move_bytes_per_second).filter(|it| *it > 0)?;
        let shard = self.placed_shard(group).filter(|it| it.is_joining(to))?;
        let mut others = shard.nodes().chain(shard.leaving()).filter(|node| *node != to);
        others.all(|node| root.get(node).is_some() && !self.is_unavailable(node)).then_some(rate)
    }

    /// The nodes for so many new shards; all that can hold a replica if `replicas` is 0.
    ///
    /// A shard that starts without a live majority needs an operator, and a member may have died a moment ago. But a majority of
    /// root's voters is alive if this directory commits. So shards start on the voters, and the balancer spreads them later. If a
    /// voter is draining or the balancer is off, they start on any members. Those that are recorded as unavailable come last,
    /// and only fill up the replica count: with fewer replicas, the loss of one disk could end the shard.
    pub(super) fn place_new(
        &self,
        kind: Kind,
        count: usize,
        replicas: u32,
        root: &Membership,
    ) -> Vec<Vec<NodeId>> {
        let mut members = holders(root);
        let is_draining = |node| self.placement().is_some_and(|it| it.is_draining(node));
        let is_unavailable = |it: &balancer::Member| self.unavailable.contains(&it.node.0);
        let needs_data_nodes = self.placement().is_some_and(|it| !it.is_balancing)
            && members.iter().any(|it| !root.is_voter(it.node));
        let starts_on_voters = !needs_data_nodes
            && !members.iter().any(|it| root.is_voter(it.node) && is_draining(it.node));
        members.retain(|it| !is_draining(it.node) && (!starts_on_voters || root.is_voter(it.node)));
        let replicas = if replicas == 0 { members.len() } else { replicas as usize };
        let (loads, servers) = (self.loads(), self.catalog().servers_of(kind));
        let placed = balancer::place_new(&members, &loads, count, replicas, &servers);
        if starts_on_voters && placed.iter().all(|nodes| nodes.len() == members.len()) {
            return placed;
        }
        members.stable_sort_by_key(|it| (is_unavailable(it), !root.is_voter(it.node)));
        let available = members.partition_point(|it| !is_unavailable(it));
        let is_full =
            |nodes: &Vec<Vec<NodeId>>| nodes.first().map(Vec::len) == placed.first().map(Vec::len);
        let on_first =
            |so_many| balancer::place_new(&members[..so_many], &loads, count, replicas, &servers);
        (available..members.len()).map(on_first).find(is_full).unwrap_or(placed)
    }

    /// This directory, with a record of which members are not up. The version stays. It needs level 8.
    pub fn with_health(mut self, members: &[balancer::Member]) -> Directory {
        if let Some(catalog) = &mut self.catalog {
            catalog.note_health(|node| {
                members.iter().any(|it| it.node == node && it.health == Health::Up)
            });
        }
        let unavailable = members.iter().filter(|it| it.health != Health::Up);
        Directory { unavailable: unavailable.map(|it| it.node.0).collect(), ..self }
    }

    /// Whether an event loop has a shard of which no node but this one is known to have a whole replica.
    pub(crate) fn has_only_replica(
        &self,
        node: NodeId,
        layout: &LoopLayout,
        event_loop: EventLoop,
    ) -> bool {
        let all =
            self.keyspaces().flat_map(|it| it.shards.iter().map(move |shard| (it.kind, shard)));
        let here = all.filter(|(kind, it)| layout.of_shard(self, *kind, it) == event_loop);
        let mut own = here.map(|(_, shard)| shard).filter(|it| it.is_at(node));
        own.any(|shard| shard.nodes().all(|it| it == node || shard.is_joining(it)))
    }

    /// The next directory, with new sizes of some shards.
    pub(crate) fn with_sizes(&self, sizes: &SortedMap<GroupId, u64>) -> Directory {
        let mut next = self.clone();
        for (group, bytes) in sizes {
            next.change_shard(*group, &mut |shard| shard.bytes = *bytes);
        }
        next.version += 1;
        next
    }

    /// The next directory, which says whether the only replica of a shard is damaged. Damage cancels a copy of the shard.
    pub(crate) fn with_damage(&self, group: GroupId, is_damaged: bool) -> Directory {
        let mut next = self.clone();
        next.change_shard(group, &mut |shard| {
            shard.is_damaged = is_damaged;
            if is_damaged && shard.joining_node.is_some() {
                let stays = shard.leaving().next();
                shard.begin(Step::Cancel { stays });
            }
        });
        next.version += 1;
        next
    }

    /// The next directory, in which the balancer's steps have begun and only members are draining or have disks; none if
    /// nothing changes.
    pub fn begin_steps(&self, steps: &[(usize, Step)], root: &Membership) -> Option<Directory> {
        let mut next = self.clone();
        next.placement.as_mut()?.draining.retain(|node| root.get(NodeId(*node)).is_some());
        next.disks.retain(|disk| root.get(NodeId(disk.node)).is_some());
        let groups: Vec<GroupId> = self.placed().map(ShardEntry::group).collect();
        for (place, step) in steps {
            next.change_shard(*groups.get(*place)?, &mut |shard| shard.begin(*step));
        }
        next.end_stranded_reassignments(root);
        (next != *self).then(|| Directory { version: self.version + 1, ..next })
    }
}

impl ShardEntry {
    /// Those of its nodes that are being given a replica: at most two.
    pub fn joining(&self) -> impl Iterator<Item = NodeId> + use<> {
        self.joining_node.into_iter().chain(self.second_joining_node).map(NodeId)
    }

    /// Whether a node is being given a replica.
    pub fn is_joining(&self, node: NodeId) -> bool {
        self.joining().any(|it| it == node)
    }

    /// The nodes that are giving their replicas up.
    pub fn leaving(&self) -> impl ExactSizeIterator<Item = NodeId> + '_ {
        self.leaving.iter().copied().map(NodeId)
    }

    /// The node that should lead it.
    pub fn preferred_leader(&self) -> Option<NodeId> {
        let is_settled = |node: &u64| self.nodes.contains(node) && !self.is_joining(NodeId(*node));
        self.assigned().next().map(|it| it.0).filter(is_settled).or(self.leader).map(NodeId)
    }

    /// Whether a replica was moved by hand or assigned, so that the balancer moves none for the sake of balance.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned || self.assignment.is_some()
    }

    /// Whether its only replica is damaged, so that it gets no other.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// The size of a replica, as its leader has last reported it. Small shards report none.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// As the balancer sees it, with its present replica count. Its place on the ring is that of its group, which a split leaves
    /// to the lower half.
    pub fn for_balancer(&self) -> balancer::Shard {
        balancer::Shard {
            key: self.group,
            replicas: self.nodes.len(),
            bytes: self.bytes,
            load: self.load,
            nodes: self.nodes().collect(),
            joining: self.joining().collect(),
            leaving: self.leaving().collect(),
            leader: self.preferred_leader(),
            is_pinned: self.is_pinned(),
            is_splitting: self.plan.is_some()
                || self.merge.is_some()
                || self.halves.is_some()
                || self.parent != 0
                || self.recovery.is_some()
                || self.is_damaged,
            assigned: self.assigned().collect(),
            ..balancer::Shard::default()
        }
    }

    pub(super) fn begin(&mut self, step: Step) {
        let mut shard = self.for_balancer();
        shard.begin(step);
        self.nodes = shard.nodes.iter().map(|node| node.0).collect();
        self.leaving = shard.leaving.iter().map(|node| node.0).collect();
        [self.joining_node, self.second_joining_node] =
            [0, 1].map(|it| shard.joining.get(it).map(|node| node.0));
        self.leader = shard.leader.map(|node| node.0);
    }
}

pub(super) fn checked_replicas(replicas: u32) -> Result<u32, &'static str> {
    match replicas {
        1..=REPLICAS_MAX => Ok(replicas),
        _ => Err("so many replicas; a shard has 1 to 15"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_raft::{Member, Standing};

    use super::*;
    use crate::member::MemberInfo;

    const FIRST: GroupId = GroupId(1024);

    fn root(voters: u64) -> Membership {
        Membership::of_voters((1..=voters).map(NodeId))
    }

    fn create_slots(replicas: u32, voters: u64) -> Directory {
        Directory::default().create_slots(4, replicas, &root(voters))
    }

    #[test]
    fn an_old_directory_keeps_a_number_of_replicas_that_was_chosen() {
        for (chosen, voters, expected) in [(0, 1, 5), (0, 3, 5), (0, 7, 7), (3, 5, 3)] {
            let adopted = create_slots(chosen, voters).adopt();
            assert_eq!(adopted.placement().map(|it| it.replicas), Some(expected), "{voters}");
            assert!(!adopted.shards().iter().any(ShardEntry::is_pinned));
        }
    }

    #[test]
    fn a_move_by_hand_pins_its_shard_and_sets_no_new_field_before_the_level() {
        let by_hand = |it: Directory| it.plan_move(FIRST, NodeId(1), NodeId(5)).expect("it moves");
        let old = by_hand(create_slots(3, 5));
        assert_eq!((old.shards[0].joining_node, old.shards[0].is_pinned), (None, false));
        for moving in [old.adopt(), by_hand(create_slots(3, 5).adopt())] {
            assert_eq!(
                (moving.shards[0].joining_node, moving.shards[0].is_pinned),
                (Some(5), true)
            );
            let unpinned = moving.change_placement(PlacementChange::Unpin(FIRST), &root(5));
            assert_eq!(unpinned.map(|it| it.shards[0].is_pinned), Ok(false));
        }
    }

    #[test]
    fn a_damaged_shard_loses_its_planned_copy_and_gets_no_other() {
        let sound = create_slots(1, 1).adopt();
        let moving = sound.plan_move(FIRST, NodeId(1), NodeId(2)).expect("it moves");
        let damaged = moving.with_damage(FIRST, true).complete_moves(&[FIRST].into());
        assert_eq!(damaged.shards[0].nodes, [1]);
        assert!(damaged.plan_move(FIRST, NodeId(1), NodeId(2)).is_err());
        let is_copied = |it: &Directory| {
            let mut shards = it.for_balancer();
            shards.truncate(1);
            shards[0].replicas = 3;
            let steps = balancer::next_steps(&holders(&root(3)), &shards, &Rules::DEFAULT);
            steps.iter().any(|(_, step)| matches!(step, Step::Add(_)))
        };
        let unpin = |it: Directory| it.change_placement(PlacementChange::Unpin(FIRST), &root(1));
        let damaged = unpin(damaged).expect("it is valid");
        assert!(!is_copied(&damaged) && is_copied(&damaged.with_damage(FIRST, false)));
    }

    #[test]
    fn only_the_copy_of_a_move_between_members_that_are_up_is_bounded() -> Result<(), &'static str>
    {
        let moving = create_slots(3, 3).adopt().plan_move(FIRST, NodeId(1), NodeId(4))?;
        let bounded = moving.change_placement(PlacementChange::MoveRate(9), &root(4))?;
        let rate = |it: &Directory, to| it.move_rate(FIRST, NodeId(to), &root(4));
        assert_eq!([rate(&moving, 4), rate(&bounded, 4), rate(&bounded, 2)], [None, Some(9), None]);
        for down in 1..=3 {
            assert_eq!(rate(&Directory { unavailable: vec![down], ..bounded.clone() }, 4), None);
        }
        let without_first = Membership::of_voters((2..=4).map(NodeId));
        assert_eq!(bounded.move_rate(FIRST, NodeId(4), &without_first), None);
        Ok(())
    }

    #[test]
    fn changes_that_leave_no_place_for_replicas_are_refused() {
        let drain = |node| PlacementChange::Drain(NodeId(node));
        assert!(
            create_slots(0, 2).change_placement(drain(1), &root(2)).is_err(),
            "it has no level"
        );
        let drained =
            create_slots(0, 2).adopt().change_placement(drain(1), &root(2)).expect("2 stays");
        for change in [drain(2), drain(3), PlacementChange::Replicas(0)] {
            assert!(drained.change_placement(change, &root(2)).is_err(), "{change:?}");
        }
    }

    fn with_data_nodes(voters: u64, members: u64) -> Membership {
        let info = MemberInfo { name: "n".into(), is_data_node: true, ..MemberInfo::default() };
        let member =
            Member { standing: Standing::Learner, incarnation: 0, context: info.encode_to_bytes() };
        let mut root = root(voters);
        root.members.extend((voters + 1..=members).map(|node| (NodeId(node), member.clone())));
        root
    }

    /// Asserts where new shards of each kind start, after root's leader has found some members silent.
    #[track_caller]
    fn assert_starts_on(
        directory: Directory,
        root: &Membership,
        silent: &[u64],
        expected: [u64; 3],
    ) {
        let mut members = holders(root);
        members
            .iter_mut()
            .filter(|it| silent.contains(&it.node.0))
            .for_each(|it| it.health = Health::Silent);
        let replicas = directory.replicas_or_default(None);
        let next = directory.with_health(&members).create_slots(4, replicas, root);
        let next = next.first_ranges(&["m".into()], replicas, root).expect("there is room");
        let next = next.create_keyspace(("k", Kind(1)), 2, replicas, root).expect("there is room");
        assert_eq!(next.placed().map(|it| &it.nodes[..]).collect::<Vec<_>>(), [expected; 8]);
    }

    #[test]
    fn new_shards_start_on_the_voters_because_data_nodes_may_have_died_unnoticed() {
        for (replicas, silent) in [(3, &[][..]), (5, &[]), (5, &[3])] {
            let directory = Directory::default().with_placement(replicas);
            assert_starts_on(directory, &with_data_nodes(3, 6), silent, [1, 2, 3]);
        }
    }

    #[test]
    fn new_shards_that_cannot_start_on_all_voters_avoid_silent_members() {
        let (empty, mixed) = (Directory::default().with_placement(3), with_data_nodes(3, 6));
        let changed = |change| empty.change_placement(change, &mixed).expect("it is valid");
        assert_starts_on(changed(PlacementChange::Drain(NodeId(1))), &mixed, &[4, 5], [2, 3, 6]);
        assert_starts_on(changed(PlacementChange::Balancing(false)), &mixed, &[2, 4, 5], [1, 3, 6]);
        assert_starts_on(empty, &root(5), &[1, 2], [3, 4, 5]);
    }

    #[test]
    fn silent_members_fill_up_the_replica_count_of_new_shards() {
        let (empty, mixed) = (Directory::default().with_placement(3), with_data_nodes(3, 6));
        let unbalanced = empty.change_placement(PlacementChange::Balancing(false), &mixed);
        assert_starts_on(unbalanced.expect("it is valid"), &mixed, &[2, 3, 4, 5], [1, 2, 6]);
        assert_starts_on(empty, &root(4), &[1, 4], [1, 2, 3]);
    }

    #[test]
    fn a_replica_is_the_only_one_until_a_copy_in_its_event_loop_is_complete() {
        let is_only = |it: &Directory| {
            [0, 1].map(|n| it.has_only_replica(NodeId(1), &LoopLayout::Uniform, EventLoop(n)))
        };
        let mut directory = Directory::default().with_event_loops(2).create_slots(2, 3, &root(1));
        directory.shards[0].begin(Step::Add(NodeId(2)));
        assert_eq!(is_only(&directory), [true, true]);
        assert_eq!(is_only(&directory.complete_moves(&[FIRST].into())), [false, true]);
    }
}

//! The zone rule: no zone has more replicas of a shard than the sizes of the zones make necessary.

use quorate_core::SortedSet;

use super::{Health, Member, Zone};

/// The zones of the members, which are named by their positions.
pub(super) struct Zones {
    of_member: Vec<Option<Zone>>,
    capacities: Capacities,
}

/// At position `n`: how many replicas of one shard fit on some members if no zone has more than `n`.
pub(super) struct Capacities(Vec<usize>);

impl Capacities {
    pub(super) fn of<'a>(members: impl Iterator<Item = &'a Member>) -> Self {
        let sizes = sizes(members.map(|member| member.zone).collect());
        let largest = sizes.iter().copied().max().unwrap_or(0);
        let capacity = |limit: usize| sizes.iter().map(|size| limit.min(*size)).sum();
        Capacities((0..=largest).map(capacity).collect())
    }

    /// The largest replica count up to `wanted` that survives the loss of any zone. If none does, the largest that fits.
    pub(super) fn replicas(&self, wanted: usize) -> usize {
        let most = wanted.min(self.members());
        (3..=most).rfind(|count| 2 * self.limit(*count) < *count).unwrap_or(most)
    }

    pub(super) fn members(&self) -> usize {
        self.0.last().copied().unwrap_or(0)
    }

    fn limit(&self, replicas: usize) -> usize {
        self.0.iter().position(|capacity| *capacity >= replicas).unwrap_or(replicas)
    }
}

/// How many replicas the balancer gives a shard that asks for `wanted`, while all members are up.
pub fn replica_count(members: &[Member], wanted: usize) -> usize {
    Capacities::of(members.iter().filter(|member| !member.is_draining)).replicas(wanted)
}

impl Zones {
    pub(super) fn new(members: &[Member]) -> Self {
        let holders = members.iter().filter(|it| !it.is_draining && it.health != Health::Lost);
        Zones {
            of_member: members.iter().map(|member| member.zone).collect(),
            capacities: Capacities::of(holders),
        }
    }

    /// The most replicas that one zone should have of a shard with so many.
    pub(super) fn limit(&self, replicas: usize) -> usize {
        self.capacities.limit(replicas)
    }

    /// How many replicas the zone of `member` has if the member and `others` have one each.
    pub(super) fn share(&self, member: usize, others: impl IntoIterator<Item = usize>) -> usize {
        let Some(zone) = self.of_member[member] else { return 1 };
        let is_neighbour = |other: &usize| *other != member && self.of_member[*other] == Some(zone);
        1 + others.into_iter().filter(is_neighbour).count()
    }

    /// How many zones a shard with replicas on these members can lose, whichever they are, and keep its majority.
    pub(super) fn losable(&self, members: &mut dyn Iterator<Item = usize>) -> usize {
        let mut sizes = sizes(members.map(|member| self.of_member[member]).collect());
        sizes.sort_unstable();
        let (all, mut lost) = (sizes.iter().sum::<usize>(), 0);
        let keeps_majority = |size: &&usize| {
            lost += **size;
            2 * lost < all
        };
        sizes.iter().rev().take_while(keeps_majority).count()
    }
}

/// How many of some members each zone has. A member without a zone counts as a zone by itself.
fn sizes(mut zones: Vec<Option<Zone>>) -> Vec<usize> {
    zones.sort_unstable();
    zones.chunk_by(|one, other| one.is_some() && one == other).map(<[_]>::len).collect()
}

/// The zones without any one of which a group has no majority. `voters` has the zone of each voter.
pub fn critical_zones<Z: Ord + Copy>(voters: &[Option<Z>]) -> SortedSet<Z> {
    let size = |zone: &Z| voters.iter().flatten().filter(|other| *other == zone).count();
    voters.iter().flatten().copied().filter(|zone| 2 * size(zone) >= voters.len()).collect()
}

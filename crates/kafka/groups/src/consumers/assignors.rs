//! Spreads partitions over members, which are numbered from 0. Replicas run this at apply, so a change needs a feature level.

use quorate_core::{SortedMap, SortedSet};

use super::{PartitionId, TopicId};

/// A topic with its subscribers.
pub(super) struct Demand {
    pub(super) topic: TopicId,
    pub(super) partitions: usize,
    /// At least one, in order.
    pub(super) members: Vec<usize>,
}

/// An assignment in the making.
struct Spread {
    owners: SortedMap<PartitionId, usize>,
    /// How many partitions each member has.
    loads: Vec<usize>,
}

impl Demand {
    fn all(&self) -> impl Iterator<Item = PartitionId> {
        let topic = self.topic;
        (0..).take(self.partitions).map(move |index| PartitionId { topic, index })
    }
}

impl Spread {
    /// Gives a topic's least loaded subscriber each partition that has no owner, or whose owner has more than `kept` partitions
    /// and at least two more than that subscriber.
    fn level(&mut self, demand: &Demand, kept: usize) {
        let mut by_load = SortedSet::new();
        by_load.extend(demand.members.iter().map(|it| (self.loads[*it], *it)));
        for partition in demand.all() {
            let Some(&(least, taker)) = by_load.first() else { return };
            if self.owners.get(&partition).is_some_and(|it| self.loads[*it] <= kept.max(least + 1))
            {
                continue;
            }
            let giver = self.owners.insert(partition, taker).map(|it| (it, self.loads[it] - 1));
            for (member, load) in giver.into_iter().chain([(taker, least + 1)]) {
                by_load.remove(&(std::mem::replace(&mut self.loads[member], load), member));
                by_load.insert((load, member));
            }
        }
    }
}

/// Members keep their previous targets as far as the balance allows. With equal subscriptions, loads differ by at most one.
pub(super) fn uniform(
    mut demands: Vec<Demand>,
    previous: &[&[PartitionId]],
) -> Vec<Vec<PartitionId>> {
    let mut former = SortedMap::new();
    for (member, target) in previous.iter().enumerate() {
        former.extend(target.iter().map(|it| (*it, member)));
    }
    let mut spread = Spread { owners: SortedMap::new(), loads: vec![0; previous.len()] };
    for demand in &demands {
        for partition in demand.all() {
            if let Some(&owner) = former.get(&partition)
                && demand.members.binary_search(&owner).is_ok()
            {
                spread.owners.insert(partition, owner);
                spread.loads[owner] += 1;
            }
        }
    }
    // Topics with few subscribers leave the least choice.
    demands.sort_unstable_by_key(|it| (it.members.len(), it.topic));
    let share = demands.iter().map(|it| it.partitions).sum::<usize>() / previous.len().max(1);
    // The most loaded members give first, so no member gives a partition and then needs another. The last rounds are for
    // unequal subscriptions.
    for kept in [usize::MAX, share + 1, share, 0, 0, 0] {
        demands.iter().for_each(|demand| spread.level(demand, kept));
        if spread.loads.iter().all(|it| (share..=share + 1).contains(it)) {
            break;
        }
    }
    let mut targets = vec![Vec::new(); previous.len()];
    spread.owners.into_iter().for_each(|(partition, owner)| targets[owner].push(partition));
    targets
}

/// Cuts each topic into ranges. Static members come in the order of their instance ids, so they keep their ranges over restarts.
pub(super) fn range(demands: Vec<Demand>, instances: &[Option<&str>]) -> Vec<Vec<PartitionId>> {
    let mut targets = vec![Vec::new(); instances.len()];
    for mut demand in demands {
        demand.members.sort_unstable_by_key(|it| (instances[*it].is_none(), instances[*it], *it));
        let (count, mut rest) = (demand.members.len(), demand.all());
        for (place, member) in demand.members.iter().enumerate() {
            let length = demand.partitions / count + usize::from(place < demand.partitions % count);
            targets[*member].extend(rest.by_ref().take(length));
        }
    }
    targets
}

//! The running hash of a chain, and the replicas that have been found to match it.
//!
//! Root's [record](crate::records) proves only root's own history. The snapshots of several volumes are not of one moment, so
//! a shard may go back further than root, or alone. Only a replica that matches the hash may therefore continue a chain. It
//! matches until its process ends, because a running replica never takes a committed entry back.

use quorate_multiraft::archive::LogPosition;
use quorate_multiraft::log_hash::LogHash;

/// A group has few replicas. The hashes of those that are long gone make room.
const HASHES_MAX: usize = 8;

/// The hash of a shard's log at one index.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ChainHash {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// One hash for each index at which a replica has begun its hash. Usually all have begun at the same one.
    #[prost(message, repeated, tag = "2")]
    hashes: Vec<LogHash>,
}

/// The hash of a chain that grows.
#[derive(Default)]
pub(crate) struct TrackHash {
    /// None for root, for a member's own chain, and below level 21.
    pub(crate) chain: Option<ChainHash>,
    /// The members whose replicas match, each with its run.
    matched: Vec<(u64, u64)>,
}

/// A replica that has reported in this round.
pub(crate) struct HashedReplica<'a> {
    pub(crate) node: u64,
    pub(crate) run: u64,
    pub(crate) position: &'a LogPosition,
    /// The sum of its entries after the index that [`TrackHash::wanted_after`] has named.
    pub(crate) sum: Option<u64>,
}

impl ChainHash {
    fn comparable_to(&self, hash: LogHash) -> Option<LogHash> {
        self.hashes.iter().copied().find(|it| it.since == hash.since)
    }

    /// A replica's hash at this index, if that can be told.
    fn of_replica(&self, replica: &HashedReplica<'_>) -> Option<LogHash> {
        let sum = if replica.position.commit == self.index { 0 } else { replica.sum? };
        Some(replica.position.hash?.minus(sum))
    }
}

impl TrackHash {
    /// The hash in a manifest, which no replica has matched yet.
    pub(crate) fn unmatched(chain: Option<ChainHash>) -> Self {
        TrackHash { chain, matched: Vec::new() }
    }

    pub(crate) fn is_matched_by(&self, node: u64) -> bool {
        self.chain.is_none() || self.matched.iter().any(|it| it.0 == node)
    }

    pub(crate) fn is_unmatched(&self) -> bool {
        self.chain.is_some() && self.matched.is_empty()
    }

    /// Forgets the members that have restarted. `is_over` gets a member and a run.
    pub(crate) fn forget_runs(&mut self, is_over: &dyn Fn(u64, u64) -> bool) {
        self.matched.retain(|&(node, run)| !is_over(node, run));
    }

    /// The index after which a replica's committed entries must be summed up, if it is yet to be compared and has them.
    pub(crate) fn wanted_after(&self, node: u64, position: &LogPosition) -> Option<u64> {
        let (chain, hash) = (self.chain.as_ref()?, position.hash?);
        let is_known = self.is_matched_by(node) && chain.comparable_to(hash).is_some();
        let has_entries = hash.since <= chain.index && position.first <= chain.index + 1;
        (!is_known && has_entries && chain.index < position.commit).then_some(chain.index)
    }

    /// Takes the hash of a chain that has none from its replicas.
    pub(crate) fn begin(&mut self, replicas: &[HashedReplica<'_>]) {
        if self.chain.is_none() && replicas.iter().any(|it| it.position.hash.is_some()) {
            self.matched = replicas.iter().map(|it| (it.node, it.run)).collect();
            self.chain = Some(ChainHash::default());
            self.advance(replicas);
        }
    }

    /// Compares the replicas, and then follows them. Returns false if one of them has another history.
    pub(crate) fn compare(&mut self, replicas: &[HashedReplica<'_>]) -> bool {
        let Some(chain) = &mut self.chain else { return true };
        let (mut matching, mut incomparable) = (Vec::new(), Vec::new());
        for replica in replicas {
            let Some(hash) = chain.of_replica(replica) else { continue };
            match chain.comparable_to(hash) {
                Some(known) if known != hash => return false,
                Some(_) => matching.push((replica.node, replica.run)),
                None => incomparable.push((replica, hash)),
            }
        }
        matching.append(&mut self.matched);
        for (replica, hash) in incomparable {
            // The replicas of one term have their entries from one leader.
            let shares_term = replicas.iter().any(|it| {
                matching.contains(&(it.node, it.run))
                    && it.position.state.term == replica.position.state.term
            });
            if shares_term {
                matching.push((replica.node, replica.run));
                chain.hashes.retain(|it| it.since != hash.since);
                chain.hashes.insert(0, hash);
                chain.hashes.truncate(HASHES_MAX);
            }
        }
        matching.sort_unstable();
        matching.dedup();
        self.matched = matching;
        self.advance(replicas);
        true
    }

    /// Moves the hash to the highest commit index of a matching replica. No upload of this round goes beyond that.
    fn advance(&mut self, replicas: &[HashedReplica<'_>]) {
        let matching = replicas.iter().filter(|it| self.is_matched_by(it.node));
        let hashed = matching.filter_map(|it| Some((it.position.commit, it.position.hash?)));
        let Some((index, hash)) = hashed.max_by_key(|it| it.0) else { return };
        let Some(chain) = self.chain.as_mut().filter(|it| it.index < index) else { return };
        match chain.comparable_to(hash) {
            Some(known) => {
                let sum = hash.value.wrapping_sub(known.value);
                chain.hashes.iter_mut().for_each(|it| *it = it.plus(sum));
            }
            None => chain.hashes = vec![hash],
        }
        chain.index = index;
    }
}

#[cfg(test)]
mod tests {
    use quorate_multiraft::backup::StateInfo;

    use super::*;

    /// A log in which each entry adds 10 to the hash.
    fn position(term: u64, since: u64, commit: u64) -> LogPosition {
        let hash = Some(LogHash { since, value: 10 * (commit - since) });
        let state = StateInfo { term, ..StateInfo::default() };
        LogPosition { state, commit, hash, ..LogPosition::default() }
    }

    fn compare(track: &mut TrackHash, positions: &[(u64, LogPosition)]) -> bool {
        let replicas = Vec::from_iter(positions.iter().map(|(node, position)| {
            let sum = track.wanted_after(*node, position).map(|it| 10 * (position.commit - it));
            HashedReplica { node: *node, run: 1, position, sum }
        }));
        track.compare(&replicas)
    }

    fn at_index_5() -> TrackHash {
        let hashes = vec![LogHash { since: 2, value: 30 }];
        TrackHash::unmatched(Some(ChainHash { index: 5, hashes }))
    }

    #[test]
    fn other_entries_at_the_same_indexes_are_another_history() {
        let mut other = position(1, 2, 9);
        assert!(compare(&mut at_index_5(), &[(1, other.clone())]));
        other.hash = other.hash.map(|it| it.plus(1));
        assert!(!compare(&mut at_index_5(), &[(1, other)]));
    }

    #[test]
    fn a_replica_that_began_elsewhere_matches_only_beside_one_that_does() {
        let mut track = at_index_5();
        assert!(compare(&mut track, &[(2, position(1, 3, 6))]) && track.is_unmatched());
        let all = [(1, position(1, 2, 8)), (2, position(1, 3, 6)), (3, position(2, 4, 6))];
        assert!(compare(&mut track, &all));
        assert_eq!([1, 2, 3].map(|it| track.is_matched_by(it)), [true, true, false]);
        // The next leader of root finds only the second replica.
        let mut next = TrackHash::unmatched(track.chain);
        assert!(compare(&mut next, &[(2, position(3, 3, 12))]) && next.is_matched_by(2));
    }
}

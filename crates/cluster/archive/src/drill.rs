//! Compares the states that a replay has passed with the [hashes](crate::hashes) that the cluster has recorded.

use quorate_catalog::GUEST_KEYSPACE;
use quorate_core::SortedMap;
use quorate_multiraft::directory::Directory;

use crate::{ArchiveError, ChainId, PointSource};

/// What a drill has found in one keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyspaceComparison {
    /// How many chains gave the recorded hash.
    pub agreed: u64,
    /// The chains that gave another hash.
    pub differing: Vec<ChainId>,
    /// The chains without a recorded hash, or whose replay did not come to its entry.
    pub uncompared: Vec<ChainId>,
    /// The cluster time up to which all compared chains were compared; none if no entry follows their hashes.
    pub compared_until_ms: Option<u64>,
    /// How many entries follow the hashes. They were only replayed.
    pub later_entries: u64,
}

impl PointSource<'_> {
    /// The results by keyspace, after all chains were replayed [with probes](Self::with_probes). `directory` is the point's.
    pub fn compare(
        &self,
        directory: &Directory,
    ) -> Result<SortedMap<String, KeyspaceComparison>, ArchiveError> {
        let (mut names, mut results) = (SortedMap::new(), SortedMap::new());
        for keyspace in directory.keyspaces() {
            names.extend(keyspace.shards.iter().map(|it| (it.group().0, keyspace.name)));
        }
        for (&id, chain) in &self.point.chains {
            let outside_shards = if id.1 == 0 { "root" } else { GUEST_KEYSPACE };
            let name = names.get(&id.0).copied().unwrap_or(outside_shards);
            let result: &mut KeyspaceComparison = results.entry(name.to_owned()).or_default();
            let found = self.probes.get(&id).and_then(|it| it.found.get());
            let Some((recorded, found)) = chain.hash.as_ref().zip(found) else {
                result.uncompared.push(id);
                continue;
            };
            if self.reader.borrow().unseal(&recorded.value)? == found.to_le_bytes() {
                result.agreed += 1;
            } else {
                result.differing.push(id);
            }
            if recorded.index < chain.state.applied {
                result.later_entries += chain.state.applied - recorded.index;
                let until_ms = result.compared_until_ms.get_or_insert(recorded.taken_ms);
                *until_ms = recorded.taken_ms.min(*until_ms);
            }
        }
        Ok(results)
    }
}

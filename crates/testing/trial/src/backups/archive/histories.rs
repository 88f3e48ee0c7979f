//! A point has the entries that the cluster has committed on its present disks, and no others.

use quorate_archive::{Archive, PointReader, RestorePoint};
use quorate_backup::text;
use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_node::Node;
use quorate_raft::{Entry, Index, Raft};

use super::store::immediately;
use crate::replicas::Replicas;

#[derive(Default)]
pub(super) struct HistoryJudge {
    /// The entry that was last committed at each index of each group.
    entries: SortedMap<(u32, u64), Entry>,
    /// How far each replica's entries are noted.
    noted: SortedMap<(NodeId, u32), u64>,
}

impl HistoryJudge {
    /// To be called after each step of a node. The scripts that change disks write only to root and to Redis.
    pub(super) fn note_commits(&mut self, id: NodeId, node: &Node) {
        let mut note = |group: GroupId, raft: &Raft| {
            let noted = self.noted.insert((id, group.0), raft.commit().0).unwrap_or(0);
            for index in noted + 1..=raft.commit().0 {
                self.entries
                    .extend(raft.log().get(Index(index)).map(|it| ((group.0, index), it.clone())));
            }
        };
        node.shards().for_each(|(group, it)| note(group, it.raft()));
        node.slot_shards().for_each(|(group, it)| note(group, it.raft()));
    }

    /// To be called when disks change places.
    pub(super) fn read_logs_again(&mut self) {
        self.noted.clear();
    }

    pub(super) fn check(&self, archive: &Archive, point: &RestorePoint) -> Result<(), String> {
        let mut reader = PointReader::new(archive, &point.head, &[]).map_err(text)?;
        for chain in point.chains.values() {
            let (group, mut index) = (chain.state.group, chain.base_index);
            while index < chain.state.applied {
                for entry in immediately(reader.entries(chain, index)).map_err(text)? {
                    index += 1;
                    let committed = self.entries.get(&(group, index));
                    if committed
                        .is_some_and(|it| (it.term, &it.payload) != (entry.term, &entry.payload))
                    {
                        return Err(format!(
                            "entry {index} of group {group} is of another history"
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

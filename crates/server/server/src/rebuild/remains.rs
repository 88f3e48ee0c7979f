//! Chooses the newest sound replica of each group among some stopped members.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use quorate_backup::{Assessment, Concern, Manifest};
use quorate_core::{SortedMap, StableSort};
use quorate_engine::EngineError;
use quorate_keyspaces::exports::{BackupSummary, Exported, StateInfo};
use quorate_keyspaces::ranges::salvage::Source;
use quorate_node::backup::Backup;
use quorate_redis_eventual::EventualBackup;

use super::replay::{Entries, Replayed};
use super::{RebuildError, Remains};
use crate::keyspaces::KEYSPACES;

/// The replicas that a new cluster begins with. Each was read to its end.
pub(super) struct Survivors {
    pub(super) remains: Remains,
    pub(super) root: Backup,
    /// The view of each state in the manifest.
    pub(super) views: Vec<Exported>,
    /// About how much space they occupy.
    pub(super) bytes: u64,
    /// They are closed after their views.
    _nodes: Vec<Replayed>,
}

impl Survivors {
    /// Applies these entries in all directories. `committed` has the states of an earlier pass over only the committed entries.
    pub(super) fn open(
        data_dir: &Path,
        entries: Entries,
        others: &[PathBuf],
        committed: Option<&[StateInfo]>,
    ) -> Result<Self, RebuildError> {
        let mut nodes = vec![Replayed::open(data_dir, entries)?];
        for path in others {
            let other = Replayed::open_other(path, entries)?;
            if other.cluster != nodes[0].cluster {
                return Err(RebuildError::OtherCluster(path.clone()));
            }
            nodes.push(other);
        }
        let mut notes = Vec::new();
        if nodes[0].has_lost_log {
            notes.push(
                "this node's log was damaged: it lacks all writes since its last flush".into(),
            );
        }
        let (mut sources, mut range_bytes) = (Vec::new(), SortedMap::new());
        for source in nodes.iter_mut().flat_map(Replayed::sources) {
            if is_sound(source.group.0, source.check(), &mut notes)? {
                range_bytes.insert(source.group, source.bytes);
                sources.push(source);
            }
        }
        let mut exported: Vec<(_, Exported)> = Vec::new();
        for node in &mut nodes {
            let id = node.id();
            exported.extend(node.export().into_iter().map(|view| (id, view)));
        }
        exported.stable_sort_by_key(|(_, view)| Reverse(view.info.recency()));
        let (mut by_group, mut chosen) = (SortedMap::new(), SortedMap::new());
        let check = |view: &Exported| view.chunks().try_for_each(|chunk| chunk.map(drop));
        let mut damaged = Vec::new();
        for (node, view) in exported {
            let (group, mut said) = (view.info.group, Vec::new());
            if by_group.contains_key(&group) {
                continue;
            }
            if is_sound(group, check(&view), &mut said)? {
                chosen.insert(group, (node, view.info));
                by_group.insert(group, view);
            } else {
                damaged.push((node, view, said));
            }
        }
        // Without a sound replica, the rest of a damaged one is better than nothing.
        for (node, mut view, said) in damaged {
            view.skip_damage();
            view.info.description.keys = view.keys_left().unwrap_or(view.info.description.keys);
            if !by_group.contains_key(&view.info.group) && check(&view).is_ok() {
                chosen.insert(view.info.group, (node, view.info));
                by_group.insert(view.info.group, view);
            } else {
                notes.extend(said);
            }
        }
        let mut views: Vec<Exported> = by_group.into_values().collect();
        // Each member has other eventual keys, and they merge.
        let mut given = Vec::new();
        for node in &mut nodes {
            for view in node.export_unsharded() {
                if is_sound(view.info.group, check(&view), &mut notes)? {
                    given.push((node.id(), view.info));
                    views.push(view);
                }
            }
        }
        let root = newest_root(&mut nodes, &sources)?;

        let states: Vec<_> = views.iter().map(|view| view.info).collect();
        let mut manifest = Manifest::salvaged(&root, &states);
        EventualBackup::note_gaps(&mut manifest, &given);
        manifest.notes.extend(notes);
        views.iter().for_each(|view| manifest.note_skipped(view.info.group, &view.skipped()));
        let assessment = Assessment::of_salvage(&manifest, root.gaps(), &chosen);
        manifest.concerns = concerns(assessment, &mut nodes, committed.unwrap_or(&states));
        let summary = BackupSummary::of(&manifest, &|place| views[place].chunks());
        let summary = summary.map_err(|error| RebuildError::Unusable(error.to_string()))?;
        let bytes = states.iter().map(|it| it.bytes).chain(range_bytes.into_values()).sum::<u64>()
            + nodes[0].root_bytes();
        let ((me, others), uncommitted) =
            (nodes[0].members(), nodes.iter().map(Replayed::uncommitted).sum());
        let remains = Remains { me, others, revision: root.revision(), summary, uncommitted };
        Ok(Survivors { remains, root, views, bytes, _nodes: nodes })
    }
}

/// The keys and partitions that may be inconsistent in the new cluster.
fn concerns(
    mut assessment: Assessment,
    nodes: &mut [Replayed],
    committed: &[StateInfo],
) -> Vec<Concern> {
    // The lost majority may have given the offsets of uncommitted entries to other records.
    let mut ends = SortedMap::new();
    ends.extend(committed.iter().map(|it| (it.group, it.description.end_offset)));
    for shard in assessment.shards.values_mut() {
        shard.description.end_offset = ends.get(&shard.group).copied().unwrap_or(0);
    }
    nodes.iter_mut().for_each(|node| node.examine(&mut assessment));
    if let Some(node) = nodes.iter_mut().max_by_key(|it| it.root_recency()) {
        node.examine_root(&mut assessment);
    }
    assessment.concerns(&KEYSPACES.backup_parts())
}

/// Whether a replica was read without an error. Only damage is a reason to go on without it.
fn is_sound(
    group: u32,
    read: Result<(), EngineError>,
    notes: &mut Vec<String>,
) -> Result<bool, RebuildError> {
    match read {
        Ok(()) => Ok(true),
        Err(error) if error.is_damage() => {
            notes.push(format!("a replica of shard {group} is damaged, and is left out: {error}"));
            Ok(false)
        }
        Err(error) => Err(RebuildError::Unusable(error.to_string())),
    }
}

/// The newest sound replica of root, with etcd's keys from these sources. The error is that of the first node.
fn newest_root(nodes: &mut [Replayed], sources: &[Source]) -> Result<Backup, RebuildError> {
    let sound = nodes.iter_mut().map(|node| {
        let root = node.salvage(sources.to_vec())?;
        root.check_root().map_err(|error| RebuildError::Unusable(error.to_string()))?;
        Ok((node.root_recency(), root))
    });
    let newest = sound
        .min_by_key(|found: &Result<_, RebuildError>| Reverse(found.as_ref().ok().map(|it| it.0)));
    newest.expect("there is a first node").map(|(_, root)| root)
}

//! Keeps the engine in which a standby's member merges the [guests](quorate_node::directory::Kind::GUEST) of all old members.
//!
//! | name | content |
//! |---|---|
//! | `applied` | the number of the engine, and then a line for each old member with the last record that the engine has durably |
//! | `NUMBER/` | an engine; a new one is built beside the one that serves |

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_archive::{ChainId, PointSource, RestorePoint};
use quorate_core::{SortedMap, SortedSet, UnixMillis};
use quorate_duties::LocalNode;
use quorate_engine::{AnyEngine, Engine, EngineError, Resources};
use quorate_keyspaces::exports::merged_guests::{merge_records, merge_state, publish};
use quorate_keyspaces::exports::replay_guest;
use quorate_node::GUEST;
use quorate_node::directory::Directory;
use quorate_raft::Index;

use super::StandbyError;
use crate::files::replace_file;
use crate::restore::{Engines, clear, guest_chains, not_written, pause};

const APPLIED: &str = "applied";

/// The memory and the threads of the node's Redis shards, among the node's [states](LocalNode::state).
#[derive(Default)]
pub(crate) struct ShardResources(pub(crate) OnceLock<Resources>);

/// See the module.
pub(super) struct GuestMirror {
    dir: PathBuf,
    engines: Engines,
    /// The number of the engine, and the last record of each old member in it; none before the first engine.
    progress: Option<(u64, SortedMap<u64, u64>)>,
    engine: Option<AnyEngine>,
    /// Whether the file lacks some of that progress.
    has_changed: bool,
}

impl GuestMirror {
    pub(super) fn new(dir: PathBuf, node: &LocalNode) -> Self {
        let resources = node.state::<ShardResources>().0.get().cloned().unwrap_or_default();
        let (progress, engines) = (read_progress(&dir), Engines::within(dir.clone(), resources));
        GuestMirror { dir, engines, progress, engine: None, has_changed: false }
    }

    /// The engine in a folder, if it has exactly the keys of a point that it has followed.
    pub(super) fn engine_at(
        dir: &Path,
        point: &RestorePoint,
        outdated: &SortedSet<ChainId>,
    ) -> Option<PathBuf> {
        let (number, applied) = read_progress(dir)?;
        let is_there = guest_chains(point).iter().all(|it| {
            !outdated.contains(&it.id()) && applied.get(&it.member) == Some(&it.state.applied)
        });
        is_there.then(|| dir.join(number.to_string()).join(GUEST.0.to_string()))
    }

    /// Merges what a point adds. Readers see none of it yet.
    pub(super) fn catch_up(
        &mut self,
        source: &PointSource<'_>,
        outdated: &SortedSet<ChainId>,
    ) -> Result<(), StandbyError> {
        let chains = guest_chains(source.point);
        let goes_on = self.progress.as_ref().is_some_and(|(_, applied)| {
            chains.iter().all(|it| {
                !outdated.contains(&it.id())
                    && applied.get(&it.member).is_some_and(|at| it.leads_from(*at))
            })
        });
        match goes_on.then(|| self.merge_records(source)) {
            Some(Err(error)) if !error.is_damage() => Err(error.into()),
            Some(Ok(())) => Ok(()),
            None if chains.is_empty() => Ok(()),
            _ => self.build(source),
        }
    }

    /// Has the node answer reads from the keys as they are now.
    pub(super) fn publish(&self, node: &LocalNode, directory: &Directory, time: UnixMillis) {
        self.engine.iter().for_each(|it| publish(node, it, directory, time));
    }

    /// Makes the keys durable, and deletes the earlier engines.
    pub(super) fn flush(&mut self) -> Result<(), StandbyError> {
        let (Some(engine), Some((number, applied)), true) =
            (&mut self.engine, &self.progress, self.has_changed)
        else {
            return Ok(());
        };
        engine.flush();
        while engine.poll().map(|_| engine.size().unflushed_bytes)? > 0 {
            pause();
        }
        let lines = applied.iter().map(|(member, applied)| format!("{member} {applied}\n"));
        replace_file(&self.dir, APPLIED, format!("{number}\n") + &String::from_iter(lines))?;
        self.has_changed = false;
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.is_dir() && !path.ends_with(number.to_string()) {
                clear(&path)?;
            }
        }
        Ok(())
    }

    fn merge_records(&mut self, source: &PointSource<'_>) -> Result<(), EngineError> {
        let Some((number, applied)) = &mut self.progress else { return Ok(()) };
        let open = || self.engines.beside(self.dir.join(number.to_string())).open(GUEST);
        let engine = self.engine.take().map_or_else(open, Ok)?;
        let engine = self.engine.insert(engine);
        for chain in guest_chains(source.point) {
            let at = applied.entry(chain.member).or_default();
            if *at < chain.state.applied {
                merge_records(engine, &source.history(chain.id())?.after(Index(*at)))?;
                (*at, self.has_changed) = (chain.state.applied, true);
            }
        }
        Ok(())
    }

    /// Builds a new engine. Each old member's records are replayed before they are merged, as in a restore.
    fn build(&mut self, source: &PointSource<'_>) -> Result<(), StandbyError> {
        fs::create_dir_all(&self.dir)?;
        // The background work of an engine may outlast its handle, so no folder is used twice.
        let folders =
            fs::read_dir(&self.dir)?.filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
        let number = folders.max().unwrap_or(0_u64) + 1;
        let (dir, mut applied) = (self.dir.join(number.to_string()), SortedMap::new());
        fs::create_dir(&dir).map_err(not_written)?;
        let mut engine = self.engines.beside(dir.clone()).open(GUEST)?;
        for chain in guest_chains(source.point) {
            let folder = dir.join(format!("member-{:x}", chain.member));
            let mut scratch = self.engines.beside(folder.clone()).open(GUEST)?;
            merge_state(
                &mut engine,
                replay_guest(&mut scratch, source.history(chain.id())?)?.chunks(),
                &pause,
            )?;
            scratch.close()?;
            clear(&folder)?;
            applied.insert(chain.member, chain.state.applied);
        }
        (self.engine, self.progress, self.has_changed) =
            (Some(engine), Some((number, applied)), true);
        Ok(())
    }
}

fn read_progress(dir: &Path) -> Option<(u64, SortedMap<u64, u64>)> {
    let text = fs::read_to_string(dir.join(APPLIED)).ok()?;
    let (number, lines) = text.split_once('\n')?;
    let pair =
        |line: &str| line.split_once(' ').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
    Some((number.parse().ok()?, lines.lines().map(pair).collect::<Option<_>>()?))
}

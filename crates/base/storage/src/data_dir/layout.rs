//! The layout of a node's event loops, and the plan by which its files move into a new layout.
//!
//! The layout is a line of `IDENTITY`, so it cannot be lost by itself, and earlier versions refuse the directory. That line is
//! `loops 0 8192`, with a number for each loop beside the first. It is `moving 0 8192` while the renames in `MOVES` are due:
//!
//! ```text
//! quorate moves
//! engine/1024 loop-1/engine/1024
//! crc32c 5d2a91f3
//! ```

use std::path::PathBuf;

use super::{
    Attempt, DataDir, DataDirError, Result, checked_lines, with_checksum, write_identity,
    write_whole,
};
use crate::vfs::{Vfs, VfsFile};

const MOVES_NAME: &str = "MOVES";
const MOVES_TEMPORARY_NAME: &str = "MOVES.tmp";
const TITLE: &str = "quorate moves";

/// One rename of a plan. The paths are relative to the data directory, and have no white space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    /// The old path.
    pub from: PathBuf,
    /// The new path.
    pub to: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LayoutLine {
    pub(super) loops: Vec<u16>,
    pub(super) is_moving: bool,
}

impl<V: Vfs> DataDir<V> {
    /// The stored layout: the caller's number for each event loop beside the first.
    pub fn layout(&self) -> Option<&[u16]> {
        self.layout.as_ref().map(|line| &line.loops[..])
    }

    /// Stores a layout for which no file has to move. It is durable when this returns.
    pub fn set_layout(&mut self, vfs: &V, loops: &[u16]) -> Result<()> {
        self.write_layout(vfs, LayoutLine { loops: loops.to_vec(), is_moving: false })
    }

    /// Commits a layout together with its moves. After an error or a crash, the next opening finds both or neither.
    pub fn commit_moves(&mut self, vfs: &V, loops: &[u16], moves: &[PlannedMove]) -> Result<()> {
        let mut text = format!("{TITLE}\n");
        text.extend(moves.iter().map(|it| format!("{} {}\n", it.from.display(), it.to.display())));
        write_whole(vfs, &self.path, (MOVES_TEMPORARY_NAME, MOVES_NAME), &with_checksum(text))?;
        self.write_layout(vfs, LayoutLine { loops: loops.to_vec(), is_moving: true })
    }

    /// The committed moves, until [`DataDir::end_moves`]. Some of them may have been made.
    pub fn due_moves(&self, vfs: &V) -> Result<Vec<PlannedMove>> {
        if !self.layout.as_ref().is_some_and(|line| line.is_moving) {
            return Ok(Vec::new());
        }
        let path = self.path.join(MOVES_NAME);
        let file = vfs.open(&path).attempt("open", &path)?;
        let mut bytes = vec![0; file.len().attempt("read", &path)? as usize];
        file.read_at(&mut bytes, 0).attempt("read", &path)?;
        let decode = |line: &str| {
            let paths = line.split_once(' ').ok_or("a line has only one path");
            paths.map(|(from, to)| PlannedMove { from: from.into(), to: to.into() })
        };
        checked_lines(&bytes, TITLE)
            .and_then(|lines| lines.map(decode).collect())
            .map_err(|what| DataDirError::Corrupt { path, what })
    }

    /// Notes that all committed moves are made and durable.
    pub fn end_moves(&mut self, vfs: &V) -> Result<()> {
        let Some(line) = self.layout.clone().filter(|line| line.is_moving) else { return Ok(()) };
        self.set_layout(vfs, &line.loops)?;
        let path = self.path.join(MOVES_NAME);
        vfs.remove(&path).attempt("remove", &path)
    }

    fn write_layout(&mut self, vfs: &V, line: LayoutLine) -> Result<()> {
        write_identity(vfs, &self.path, &self.identity, self.log_id, Some(&line))?;
        self.layout = Some(line);
        Ok(())
    }
}

impl LayoutLine {
    pub(super) fn encode(&self) -> String {
        let numbers: Vec<String> = self.loops.iter().map(u16::to_string).collect();
        format!("{} {}\n", if self.is_moving { "moving" } else { "loops" }, numbers.join(" "))
    }

    pub(super) fn decode(line: &str) -> Option<Self> {
        let (word, numbers) = line.split_once(' ')?;
        let loops = numbers.split(' ').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        ["moving", "loops"]
            .contains(&word)
            .then_some(LayoutLine { loops, is_moving: word == "moving" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Identity, LogId, MemoryVfs, Origin};

    fn open(vfs: &MemoryVfs) -> Result<DataDir<MemoryVfs>> {
        let identity = Identity { cluster_id: 1, node_id: 2, origin: Origin::Joined };
        DataDir::open(vfs, "data".as_ref(), &identity, LogId(3))
    }

    #[test]
    fn a_power_cut_keeps_a_layout_and_its_moves_or_neither() -> Result<()> {
        let moves = [PlannedMove { from: "a/1".into(), to: "b/1".into() }];
        for (changes, choice) in (0..20).flat_map(|changes| [0, 1, 2].map(|it| (changes, it))) {
            let vfs = MemoryVfs::new();
            let mut dir = open(&vfs)?;
            vfs.stop_after(changes);
            let is_committed = dir.commit_moves(&vfs, &[0, 7], &moves).is_ok();
            drop(dir);
            vfs.crash(&mut |bound| choice % bound);
            vfs.resume();
            let dir = open(&vfs)?;
            match dir.layout() {
                Some(loops) => assert!(loops == [0, 7] && dir.due_moves(&vfs)? == moves),
                None => assert!(!is_committed && dir.due_moves(&vfs)?.is_empty()),
            }
        }
        Ok(())
    }

    #[test]
    fn a_layout_outlives_a_damaged_log() -> Result<()> {
        let vfs = MemoryVfs::new();
        open(&vfs)?.set_layout(&vfs, &[0])?;
        open(&vfs)?.set_aside(&vfs, LogId(4), "damage")?;
        assert_eq!(open(&vfs)?.layout(), Some(&[0][..]));
        Ok(())
    }
}

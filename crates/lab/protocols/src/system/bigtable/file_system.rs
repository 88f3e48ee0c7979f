//! The file system: the commit log and the SSTables of each tablet. It outlives the servers that write them.

use std::fmt;

use quorate_core::{Input, Out, SortedMap};

use super::{Bigtable, Config, Epoch, Message, Record, Row, Stamp, Table, Tablet};

/// What a server does with the files of a tablet. Positions in the commit log are counted from 0, and never used again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Read them, and shut earlier epochs out.
    Open,
    /// Put a write at this position, which is the end of the log.
    Log(u64, Row, Stamp),
    /// Add an SSTable, which replaces the log before this position.
    Compact(u64, Vec<(Row, Stamp)>),
}

/// The files of a tablet.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Files {
    /// The highest epoch that has opened them.
    pub epoch: Epoch,
    /// The SSTables, oldest first.
    pub sstables: Vec<Table>,
    /// The redo point: the position of the first write that is in no SSTable.
    pub redo: u64,
    /// The commit log from there on.
    pub log: Vec<(Row, Stamp)>,
}

impl Files {
    /// The position of the next write.
    pub fn end(&self) -> u64 {
        self.redo + self.log.len() as u64
    }
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SSTables {}, log {}", self.sstables.len(), self.log.len())
    }
}

/// The file system. All of it is on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FileSystem {
    /// The files of each tablet that has been opened.
    pub tablets: SortedMap<Tablet, Files>,
}

impl FileSystem {
    pub(super) fn apply(&mut self, tablet: Tablet, epoch: Epoch, change: Change) {
        let files = self.tablets.entry(tablet).or_default();
        match change {
            Change::Open => files.epoch = epoch,
            Change::Log(_, row, stamp) => files.log.push((row, stamp)),
            Change::Compact(redo, rows) => {
                files.sstables.push(rows.into_iter().collect());
                files.log.drain(..(redo - files.redo) as usize);
                files.redo = redo;
            }
        }
    }

    pub(super) fn step(
        &mut self,
        config: &Config,
        input: Input<Bigtable>,
        out: &mut Out<'_, Bigtable>,
    ) {
        let Input::Deliver { from, message: Message::Change(tablet, epoch, mut change) } = input
        else {
            return;
        };
        let files = self.tablets.entry(tablet).or_default();
        // The next server has read the files, and would not see this change.
        if epoch < files.epoch && !config.mutants.has("log_is_not_fenced") {
            return;
        }
        let is_open = change == Change::Open;
        let is_new = match &mut change {
            Change::Open => epoch > files.epoch,
            Change::Log(position, ..) => *position == files.end(),
            Change::Compact(redo, _) => {
                let is_new = files.redo < *redo && *redo <= files.end();
                if config.mutants.has("drops_the_whole_log") {
                    *redo = files.end();
                }
                is_new
            }
        };
        if is_new {
            self.apply(tablet, epoch, change.clone());
            out.persist(Record::Changed(tablet, epoch, change));
        }
        let files = &self.tablets[&tablet];
        if is_open {
            out.send(from, Message::Files(tablet, epoch, files.clone()));
        } else {
            out.send(from, Message::Stored(tablet, epoch, files.end(), files.redo));
        }
    }
}

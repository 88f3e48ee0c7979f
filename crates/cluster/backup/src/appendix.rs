//! The part of a backup file that follows etcd's database. It is a sequence of frames, each a length in 4 bytes, the lowest
//! first, and so many bytes.
//!
//! | frames | content |
//! |---|---|
//! | one | the [`Manifest`] |
//! | for each of its states | the chunks of an [export](quorate_multiraft::backup), and an empty frame |
//!
//! Zeros follow up to a multiple of 512 bytes.

use std::io::{self, Read};

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{GroupId, SortedMap};
use quorate_engine::EngineError;
use quorate_kv::request::{KeyRange, Level, RangeEnd};
use quorate_multiraft::backup::{ChunkStream, StateInfo};
use quorate_multiraft::directory::{ArchiveOmissions, Directory, Kind, RANGE_KEYSPACE};
use quorate_root::backup::{Backup, Gaps};
use quorate_root::levels::LEVEL;
use thiserror::Error;

use crate::Concern;

/// A later format is refused.
const FORMAT: u32 = 1;
const LENGTH_BYTES: u64 = 4;
/// No manifest and no chunk is longer.
const FRAME_BYTES_MAX: u32 = 64 << 20;

/// Why an appendix cannot be read.
#[derive(Debug, Error)]
pub enum AppendixError {
    /// The system failed.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The appendix is not as a node writes it.
    #[error("it is damaged or cut short: {0}; save it again, or use another copy")]
    Damaged(&'static str),
    /// The format or the feature level is unknown.
    #[error("it was saved by a later version of Quorate; use that version")]
    Newer,
}

/// What a backup holds beside the data of the etcd API.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Manifest {
    #[prost(uint32, tag = "1")]
    format: u32,
    /// The feature level of the cluster.
    #[prost(uint32, tag = "2")]
    level: u32,
    /// The cluster's directory, with the keyspaces, the ranges of etcd's shards, and the settings.
    #[prost(message, required, tag = "3")]
    pub directory: Directory,
    /// The states whose chunks follow.
    #[prost(message, repeated, tag = "4")]
    pub states: Vec<StateInfo>,
    /// Whether the states are of any replicas, at different moments.
    #[prost(bool, tag = "5")]
    is_salvaged: bool,
    /// The ranges of etcd keys that are missing, in words.
    #[prost(string, repeated, tag = "6")]
    lost_ranges: Vec<String>,
    /// Further warnings.
    #[prost(string, repeated, tag = "7")]
    pub notes: Vec<String>,
    /// The keyspaces that the client has left out.
    #[prost(message, required, tag = "8")]
    pub left_out: ArchiveOmissions,
    /// The keys and partitions that may be inconsistent in a salvaged backup.
    #[prost(message, repeated, tag = "9")]
    pub concerns: Vec<Concern>,
    /// The cluster time just before the states were taken; 0 if it is not known. Earlier versions skip it.
    #[prost(uint64, tag = "19")]
    pub time_ms: u64,
}

/// A keyspace of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackedUpKeyspace {
    /// The keyspace's name.
    pub name: String,
    /// How many shards the keyspace had.
    pub shards: usize,
    /// How many keys the backup has of it. Expired ones may count.
    pub keys: u64,
    /// Whether some keys count twice, because a replica has missed a split.
    pub is_overcounted: bool,
}

/// An appendix whose frames were found to be complete.
pub struct Appendix<'a> {
    manifest: Manifest,
    frames: Frames<'a>,
    /// Where the chunks of each state begin.
    offsets: Vec<u64>,
}

/// Fills a buffer with the bytes of a file from an offset on.
type ReadFile<'a> = Box<dyn Fn(&mut [u8], u64) -> io::Result<()> + 'a>;

struct Frames<'a> {
    file: ReadFile<'a>,
    end: u64,
}

impl Manifest {
    pub(crate) fn of(root: &Backup, states: &[StateInfo]) -> Self {
        Manifest {
            format: FORMAT,
            level: root.level().0,
            directory: Directory::read(root.directory().clone()).unwrap_or_default(),
            states: states.to_vec(),
            is_salvaged: false,
            lost_ranges: root.gaps().lost.iter().map(in_words).collect(),
            notes: notes_on(root),
            left_out: ArchiveOmissions::default(),
            concerns: Vec::new(),
            time_ms: 0,
        }
    }

    /// The manifest of states that are no cut.
    pub fn salvaged(root: &Backup, states: &[StateInfo]) -> Self {
        Manifest { is_salvaged: true, ..Manifest::of(root, states) }
    }

    /// Whether the backup was taken without a majority, or without locks.
    pub fn is_salvaged(&self) -> bool {
        self.is_salvaged
    }

    /// The keyspaces other than etcd's.
    pub fn keyspaces(&self) -> Vec<BackedUpKeyspace> {
        let keyspaces = self.directory.keyspaces().filter(|it| it.kind != Kind::RANGES);
        let (used, is_overlapping) = self.directory.used_for_slots(&self.states);
        let keys = self
            .states
            .iter()
            .map(|it| (it.group, it.description.keys))
            .collect::<SortedMap<_, _>>();
        let summaries = keyspaces.map(|keyspace| BackedUpKeyspace {
            name: keyspace.name.into(),
            shards: keyspace.shards.len(),
            keys: match keyspace.kind {
                Kind::SLOTS => sum(used.iter().map(|place| self.states[*place].description.keys)),
                _ => sum(keyspace.shards.iter().filter_map(|it| keys.get(&it.group().0).copied())),
            },
            is_overcounted: keyspace.kind == Kind::SLOTS && is_overlapping,
        });
        summaries.collect()
    }

    /// How many shards etcd's keyspace had; 0 if root had the keys.
    pub fn etcd_shards(&self) -> usize {
        self.directory.ranges().len()
    }

    /// What is or may be missing, one sentence for each, with the keyspaces' own warnings.
    pub fn warnings(&self, of_keyspaces: impl Iterator<Item = String>) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.is_salvaged {
            warnings
                .push("no majority has confirmed this data: the last writes may be missing".into());
        }
        let left_out = self.left_out.names().join(", ");
        if !left_out.is_empty() {
            warnings.push(format!(
                "the backup leaves out {left_out}: that data is empty after a restore"
            ));
        }
        warnings.extend(of_keyspaces);
        let missing = |what| format!("no usable replica was found of {what}: that data is missing");
        let replaced = |what| {
            format!(
                "{what} are as before the recovery of their shard: all later writes are missing"
            )
        };
        let replaced = self.directory.replaced(&self.states).into_iter().map(replaced);
        warnings
            .extend(self.missing().map(missing).chain(replaced).chain(self.notes.iter().cloned()));
        warnings
    }

    /// The keys of which the backup has nothing although they were not left out, in words.
    pub fn missing(&self) -> impl Iterator<Item = String> {
        self.lost_ranges.iter().cloned().chain(self.directory.lost(&self.states, &self.left_out))
    }

    /// Adds a warning for each piece of damaged data that a state leaves out.
    pub fn note_skipped(&mut self, group: u32, skipped: &[String]) {
        for lost in skipped {
            let name = self.directory.name_of(GroupId(group));
            self.notes.push(format!("{name} is damaged, so this data is missing: {lost}"));
        }
    }

    /// The feature level of the cluster.
    pub fn level(&self) -> Level {
        Level(self.level)
    }

    /// The space that the states occupied.
    pub fn occupied_bytes(&self) -> u64 {
        sum(self.states.iter().map(|state| state.bytes))
    }

    pub(crate) fn to_frame(&self) -> Bytes {
        frame(&self.encode_to_vec())
    }
}

impl<'a> Appendix<'a> {
    /// Opens the appendix between two offsets of a file.
    ///
    /// # Errors
    /// If a frame is missing, or the manifest is none that this version knows.
    pub fn open(file: ReadFile<'a>, mut offset: u64, end: u64) -> Result<Self, AppendixError> {
        let frames = Frames { file, end };
        let invalid = || AppendixError::Damaged("its list of shards is invalid");
        let manifest = Manifest::decode(frames.read(&mut offset)?).map_err(|_| invalid())?;
        if manifest.format > FORMAT || manifest.level() > LEVEL {
            return Err(AppendixError::Newer);
        }
        Directory::read(manifest.directory.to_bytes()).map_err(|_| invalid())?;
        let mut offsets = Vec::new();
        for _ in &manifest.states {
            offsets.push(offset);
            while frames.skip(&mut offset)? > 0 {}
        }
        Ok(Appendix { manifest, frames, offsets })
    }

    /// As [`Appendix::open`], for an appendix in memory.
    pub fn from_bytes(bytes: &'a [u8]) -> Result<Self, AppendixError> {
        let read =
            |buffer: &mut [u8], at| bytes.get(at as usize..).unwrap_or_default().read_exact(buffer);
        Appendix::open(Box::new(read), 0, bytes.len() as u64)
    }

    /// What the appendix holds.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The chunks of the state at a place in the manifest.
    pub fn chunks(&self, state: usize) -> ChunkStream<'_> {
        let mut offset = self.offsets[state];
        let failed = |error: AppendixError| EngineError::Io {
            action: "restore",
            what: "the backup".into(),
            why: error.to_string(),
        };
        Box::new(std::iter::from_fn(move || match self.frames.read(&mut offset) {
            Ok(chunk) if chunk.is_empty() => None,
            read => Some(read.map_err(failed)),
        }))
    }
}

impl Frames<'_> {
    /// Passes over the frame at an offset, and returns its length.
    fn skip(&self, offset: &mut u64) -> Result<u32, AppendixError> {
        let cut_short = || AppendixError::Damaged("a shard is incomplete");
        let left =
            self.end.checked_sub(offset.saturating_add(LENGTH_BYTES)).ok_or_else(cut_short)?;
        let mut length = [0; LENGTH_BYTES as usize];
        (self.file)(&mut length, *offset)?;
        let length = u32::from_le_bytes(length);
        if u64::from(length) > left || length > FRAME_BYTES_MAX {
            return Err(cut_short());
        }
        *offset += LENGTH_BYTES + u64::from(length);
        Ok(length)
    }

    fn read(&self, offset: &mut u64) -> Result<Bytes, AppendixError> {
        let length = self.skip(offset)?;
        let mut content = vec![0; length as usize];
        (self.file)(&mut content, *offset - u64::from(length))?;
        Ok(content.into())
    }
}

pub(crate) fn frame(content: &[u8]) -> Bytes {
    [&(content.len() as u32).to_le_bytes(), content].concat().into()
}

fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

fn notes_on(root: &Backup) -> Vec<String> {
    let Gaps { stale, missing, damaged, .. } = root.gaps();
    let early = missing.map(|(upto, newest)| {
        format!(
            "the etcd keys end at revision {} of {}, because a replica lacks later writes",
            upto.0, newest.0
        )
    });
    let stale = stale.iter().map(|(keys, last)| {
        format!("{} lack the writes after revision {}: a later transaction may be in only some of its shards", in_words(keys), last.0)
    });
    let no_history = damaged.as_ref().map(|_| {
        format!("the store of the etcd keys is damaged, so the history up to revision {} may be missing", root.revision().0)
    });
    let damaged = damaged
        .iter()
        .flatten()
        .map(|keys| format!("damage may have taken any of {}", in_words(keys)));
    early.into_iter().chain(stale).chain(no_history).chain(damaged).collect()
}

fn in_words(range: &KeyRange) -> String {
    // A key with a zero byte added is the next key.
    let bound = |key: &[u8], [as_it_is, of_previous]: [&str; 2]| match key.strip_suffix(&[0]) {
        Some(previous) if !previous.is_empty() => {
            format!("{of_previous} \"{}\"", previous.escape_ascii())
        }
        _ => format!("{as_it_is} \"{}\"", key.escape_ascii()),
    };
    let end = match &range.end {
        RangeEnd::Before(end) => bound(end, ["to before", "up to"]),
        _ => "on".into(),
    };
    format!("the keys of {RANGE_KEYSPACE} {} {end}", bound(&range.start, ["from", "from after"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(manifest: &Manifest) -> Vec<u8> {
        let frames = ["a", "bc", "", "d", ""].map(|content| frame(content.as_bytes()));
        [&manifest.to_frame()[..], &frames.concat()].concat()
    }

    fn open(file: &[u8]) -> Result<Appendix<'_>, AppendixError> {
        Appendix::from_bytes(file)
    }

    #[test]
    fn an_appendix_is_read_only_if_it_is_complete_and_of_a_known_version() {
        let manifest = Manifest { states: vec![StateInfo::default(); 2], ..Manifest::default() };
        let whole = file(&manifest);
        let appendix = open(&whole).expect("it is whole");
        let chunks = |state| appendix.chunks(state).flatten().collect::<Vec<_>>();
        assert_eq!((chunks(0), chunks(1)), (vec!["a".into(), "bc".into()], vec!["d".into()]));
        for length in 0..whole.len() {
            assert!(matches!(open(&whole[..length]), Err(AppendixError::Damaged(_))), "{length}");
        }
        for newer in [
            Manifest { format: FORMAT + 1, ..manifest.clone() },
            Manifest { level: LEVEL.0 + 1, ..manifest },
        ] {
            assert!(matches!(open(&file(&newer)), Err(AppendixError::Newer)));
        }
    }
}

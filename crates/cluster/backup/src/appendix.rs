//! The part of a backup file that follows etcd's database. It is a sequence of frames, each a length in 4 bytes, the lowest
//! first, and so many bytes.
//!
//! | frames | content |
//! |---|---|
//! | one | the [`Manifest`] |
//! | for each of its states | the chunks of an [export](quorate_node::exports), and an empty frame |
//!
//! Zeros follow up to a multiple of 512 bytes.

use std::io;

use bytes::Bytes;
use prost::Message as _;
use quorate_bolt::ReadAt;
use quorate_engine::EngineError;
use quorate_kv::request::{KeyRange, Level, RangeEnd};
use quorate_node::backup::{Backup, Gaps};
use quorate_node::directory::{Directory, Kind, RANGE_KEYSPACE};
use quorate_node::exports::{ChunkStream, StateInfo};
use quorate_node::levels::LEVEL;
use thiserror::Error;

/// A later one is refused.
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
    /// It is not as a node writes it.
    #[error("it is damaged or cut short: {0}; save it again, or use another copy")]
    Damaged(&'static str),
    /// Its format or its feature level is unknown.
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
    /// Its directory, with the keyspaces, the ranges of etcd's shards, and the settings.
    #[prost(message, required, tag = "3")]
    pub(crate) directory: Directory,
    #[prost(message, repeated, tag = "4")]
    pub(crate) states: Vec<StateInfo>,
    /// Whether the states are of any replicas, at different moments.
    #[prost(bool, tag = "5")]
    is_salvaged: bool,
    /// The ranges of etcd keys that are missing, in words.
    #[prost(string, repeated, tag = "6")]
    lost_ranges: Vec<String>,
    /// Further warnings.
    #[prost(string, repeated, tag = "7")]
    pub(crate) notes: Vec<String>,
}

/// A keyspace of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceSummary {
    /// Its name.
    pub name: String,
    /// How many shards it had.
    pub shards: usize,
    /// How many keys the backup has of it. Expired ones may count.
    pub keys: u64,
    /// Whether some keys count twice, because a replica has missed a split.
    pub is_overcounted: bool,
}

/// An appendix whose frames were found to be complete.
#[derive(Debug)]
pub struct Appendix<R> {
    manifest: Manifest,
    frames: Frames<R>,
    /// Where the chunks of each state begin.
    offsets: Vec<u64>,
}

#[derive(Debug)]
struct Frames<R> {
    file: R,
    end: u64,
}

impl Manifest {
    /// Each eventual prefix as text, with its W.
    pub fn eventual_prefixes(&self) -> Vec<(String, u32)> {
        let active = self.directory.eventual().into_iter().flat_map(|it| it.active());
        active.map(|it| (it.prefix.escape_ascii().to_string(), it.w)).collect()
    }

    pub(crate) fn of(root: &Backup, states: &[StateInfo]) -> Self {
        Manifest {
            format: FORMAT,
            level: root.level().0,
            directory: Directory::read(root.directory().clone()).unwrap_or_default(),
            states: states.to_vec(),
            is_salvaged: false,
            lost_ranges: root.gaps().lost.iter().map(in_words).collect(),
            notes: notes_on(root),
        }
    }

    pub(crate) fn salvaged(root: &Backup, states: &[StateInfo]) -> Self {
        Manifest { is_salvaged: true, ..Manifest::of(root, states) }
    }

    /// Whether it was taken without a majority, or without locks.
    pub fn is_salvaged(&self) -> bool {
        self.is_salvaged
    }

    /// The keyspaces other than etcd's.
    pub fn keyspaces(&self) -> Vec<KeyspaceSummary> {
        let keyspaces = self.directory.keyspaces().filter(|it| it.kind != Kind::RANGES);
        let (used, is_overlapping) = self.directory.used_for_slots(&self.states);
        let summaries = keyspaces.map(|keyspace| {
            let is_own = |(place, state): &(usize, &StateInfo)| match keyspace.kind {
                Kind::SLOTS => used.contains(place),
                _ => keyspace.shards.iter().any(|shard| shard.group().0 == state.group),
            };
            KeyspaceSummary {
                name: keyspace.name.into(),
                shards: keyspace.shards.len(),
                keys: sum(self
                    .states
                    .iter()
                    .enumerate()
                    .filter(is_own)
                    .map(|(_, it)| it.description.keys)),
                is_overcounted: keyspace.kind == Kind::SLOTS && is_overlapping,
            }
        });
        summaries.collect()
    }

    /// How many shards etcd's keyspace had; 0 if root had the keys.
    pub fn etcd_shards(&self) -> usize {
        self.directory.ranges().len()
    }

    /// What is or may be missing, one sentence for each.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.is_salvaged {
            warnings
                .push("no majority has confirmed this data: the last writes may be missing".into());
        }
        if self.is_salvaged && self.directory.shards().len() > 1 {
            warnings.push(
                "a Redis transaction among the last writes may be in only some of its shards"
                    .into(),
            );
        }
        if self.is_salvaged && self.directory.topics().next().is_some() {
            warnings.push("a Kafka group's offset may be beyond the end of its partition".into());
            if self.level() >= quorate_node::levels::KAFKA_TRANSACTIONS {
                let torn = "a Kafka transaction among the last writes may be in only some of its partitions";
                warnings.push(torn.into());
            }
        }
        let prepared = sum(self.states.iter().map(|state| state.description.prepared));
        if prepared > 0 {
            warnings.push(format!(
                "Redis transactions are in doubt ({prepared} prepared in all shards): the new cluster commits those whose \
                 decision it has, and aborts the others"
            ));
        }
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

    /// The keys of which it has nothing, in words.
    pub fn missing(&self) -> impl Iterator<Item = String> {
        self.lost_ranges.iter().cloned().chain(self.directory.lost(&self.states))
    }

    pub(crate) fn level(&self) -> Level {
        Level(self.level)
    }

    pub(super) fn occupied_bytes(&self) -> u64 {
        sum(self.states.iter().map(|state| state.bytes))
    }

    pub(super) fn to_frame(&self) -> Bytes {
        frame(&self.encode_to_vec())
    }
}

impl<R: ReadAt> Appendix<R> {
    /// Opens the appendix between two offsets of a file.
    ///
    /// # Errors
    /// If a frame is missing, or the manifest is none that this version knows.
    pub fn open(file: R, mut offset: u64, end: u64) -> Result<Self, AppendixError> {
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

    /// What it holds.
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

impl<R: ReadAt> Frames<R> {
    /// Passes over the frame at an offset, and returns its length.
    fn skip(&self, offset: &mut u64) -> Result<u32, AppendixError> {
        let cut_short = || AppendixError::Damaged("a shard is incomplete");
        let left =
            self.end.checked_sub(offset.saturating_add(LENGTH_BYTES)).ok_or_else(cut_short)?;
        let mut length = [0; LENGTH_BYTES as usize];
        self.file.read_at(&mut length, *offset)?;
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
        self.file.read_at(&mut content, *offset - u64::from(length))?;
        Ok(content.into())
    }
}

pub(super) fn frame(content: &[u8]) -> Bytes {
    [&(content.len() as u32).to_le_bytes(), content].concat().into()
}

fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

fn notes_on(root: &Backup) -> Vec<String> {
    let Gaps { stale, missing, .. } = root.gaps();
    let early = missing.map(|(upto, newest)| {
        format!(
            "the etcd keys end at revision {} of {}, because a replica lacks later writes",
            upto.0, newest.0
        )
    });
    let stale = stale.iter().map(|(keys, last)| {
        format!("{} lack the writes after revision {}: a later transaction may be in only some of its shards", in_words(keys), last.0)
    });
    early.into_iter().chain(stale).collect()
}

fn in_words(range: &KeyRange) -> String {
    let end = match &range.end {
        RangeEnd::Before(end) => format!("to before \"{}\"", end.escape_ascii()),
        _ => "on".into(),
    };
    format!("the keys of {RANGE_KEYSPACE} from \"{}\" {end}", range.start.escape_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(manifest: &Manifest) -> Vec<u8> {
        let frames = ["a", "bc", "", "d", ""].map(|content| frame(content.as_bytes()));
        [&manifest.to_frame()[..], &frames.concat()].concat()
    }

    fn open(file: &[u8]) -> Result<Appendix<&[u8]>, AppendixError> {
        Appendix::open(file, 0, file.len() as u64)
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

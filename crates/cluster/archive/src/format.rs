//! The archive's objects, in versions 1 and 2. An archive goes on in version 2 once its cluster has [`LEAN_ARCHIVE`].
//!
//! | name | content |
//! |---|---|
//! | `owner` | one line that names the format and the cluster's random number |
//! | `points/NUMBER` | a [`PointManifest`], followed by its SHA-256 |
//! | `thinned/NUMBER`, `kept/NUMBER` | version 2: a full manifest of a point that outlasts its neighbours |
//! | `data/NUMBER-SHA256` | one or more [pieces](Piece), perhaps compressed, as one file of age if the point has recipients |
//!
//! A piece is a sequence of frames, each a varint length and so many bytes. A frame is a chunk of a base, or a log entry.

use std::fmt::Write as _;

use bytes::Bytes;
use prost::Message as _;
use quorate_catalog::archive::{ArchiveOmissions, Thinning};
use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::wire::{decode_snapshot, encode_snapshot};
use quorate_raft::{Entry, Origin, Snapshot, Term};
use quorate_root::levels::{LEAN_ARCHIVE, LEVEL};

use crate::chain_hash::ChainHash;
use crate::compression::{compress, inflate};
use crate::{ArchiveError, Promotion, StateHash};

pub(crate) const OWNER: &str = "owner";
pub(crate) const POINTS: &str = "points/";
pub(crate) const DATA: &str = "data/";
pub(crate) const THINNED: &str = "thinned/";
pub(crate) const KEPT: &str = "kept/";
/// The newest version. Each manifest names its own.
pub(crate) const FORMAT: u32 = 2;
/// The object `owner` is never changed, so it names this version in all archives.
const FIRST_FORMAT: u32 = 1;
const DIGEST_BYTES: usize = 32;
const NUMBER_DIGITS: usize = 20;
/// About how much an entry takes beside its payload.
const ENTRY_OVERHEAD_BYTES: usize = 16;

/// Names a [`Chain`]: its group, and its member or 0.
pub type ChainId = (u32, u64);

/// All that a restore to one moment reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestorePoint {
    /// The point's times and settings.
    pub head: PointHead,
    /// Root, each archived shard, and each member's data outside the shards.
    pub chains: SortedMap<ChainId, Chain>,
}

/// The description of a restore point. Times are cluster time, in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PointHead {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    /// The cluster's feature level.
    #[prost(uint32, tag = "2")]
    pub level: u32,
    #[prost(fixed64, tag = "3")]
    pub(crate) owner: u64,
    /// The cluster's id.
    #[prost(fixed64, tag = "4")]
    pub cluster: u64,
    /// Points are numbered from 1.
    #[prost(uint64, tag = "5")]
    pub number: u64,
    /// The point has each write that was acknowledged before this time.
    #[prost(uint64, tag = "6")]
    pub start_ms: u64,
    /// The point has no write that began after this time. It rises with the number, unless the clock was set back.
    #[prost(uint64, tag = "7")]
    pub end_ms: u64,
    /// The end of the point before; 0 for the first.
    #[prost(uint64, tag = "8")]
    pub previous_end_ms: u64,
    /// The first point after the last gap.
    #[prost(uint64, tag = "9")]
    pub first_after_gap: u64,
    /// The last point whose manifest lists all chains.
    #[prost(uint64, tag = "10")]
    pub(crate) last_full: u64,
    /// No later point names a data object with a lower number, unless this point names it too.
    #[prost(uint64, tag = "11")]
    pub(crate) floor: u64,
    /// The setting at that time.
    #[prost(uint64, tag = "12")]
    pub interval_ms: u64,
    /// The setting at that time.
    #[prost(uint64, tag = "13")]
    pub retention_ms: u64,
    /// The public keys that all of the point's data is encrypted to.
    #[prost(string, repeated, tag = "14")]
    pub recipients: Vec<String>,
    /// The keyspaces that the operator has left out.
    #[prost(message, required, tag = "15")]
    pub left_out: ArchiveOmissions,
    /// The data that was unavailable.
    #[prost(message, repeated, tag = "16")]
    pub lacking: Vec<Lacking>,
    /// The random number under which root has [recorded](crate::records) the point; 0 below level 21.
    #[prost(fixed64, tag = "17")]
    pub(crate) stamp: u64,
    /// The [setting](crate::ArchiveSettings::rebase) at that time.
    #[prost(fixed64, tag = "18")]
    pub(crate) rebase: u64,
    /// See [`Self::elapsed_ms`]; 0 in version 1.
    #[prost(uint64, tag = "20")]
    pub(crate) elapsed_ms: u64,
    /// The first point since the clock was last set back; 0 if it never was.
    #[prost(uint64, tag = "21")]
    pub(crate) first_after_set_back: u64,
    /// The setting at that time.
    #[prost(message, optional, tag = "22")]
    pub thinning: Option<Thinning>,
    /// The [fence](crate::WriteFence) behind which the point has all writes that were ever acknowledged; else 0.
    #[prost(fixed64, tag = "23")]
    pub sealed_by: u64,
    /// Set in the *end* of a timeline, which repeats the point before it. No point follows the end.
    #[prost(message, optional, boxed, tag = "24")]
    pub promotion: Option<Box<Promotion>>,
}

/// Data that is not of a point's moment. Its chains are those of an earlier point, or absent.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Lacking {
    /// The name of the topic, or of the member.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The member whose data outside the shards is meant; 0 for a topic.
    #[prost(fixed64, tag = "2")]
    pub member: u64,
    /// The groups of the chains.
    #[prost(uint32, repeated, tag = "3")]
    pub groups: Vec<u32>,
    /// The chains have the writes from before this time; 0 if one is absent.
    #[prost(uint64, tag = "4")]
    pub complete_until_ms: u64,
}

/// A base, and the log entries since.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Chain {
    /// The group at the point. A restore replays up to `applied`. The size and the description may be a few entries older.
    #[prost(message, required, tag = "1")]
    pub state: StateInfo,
    /// The member, for data outside the shards; else 0.
    #[prost(fixed64, tag = "2")]
    pub member: u64,
    /// The last entry whose effect is in the base.
    #[prost(uint64, tag = "3")]
    pub base_index: u64,
    /// The chunks of an export.
    #[prost(message, repeated, tag = "4")]
    pub base: Vec<Piece>,
    /// Consecutive entries. They may begin before the base and end after the point.
    #[prost(message, repeated, tag = "5")]
    pub changes: Vec<Piece>,
    /// In a manifest: whether `changes` are added to the chain of the point before, whose base stays.
    #[prost(bool, tag = "6")]
    pub(crate) is_extension: bool,
    /// The hash of the shard's log, up to the chain's end or beyond. Since level 21.
    #[prost(message, optional, tag = "7")]
    pub(crate) log_hash: Option<ChainHash>,
    /// In an extension: so many of the last pieces are dropped first, because `changes` has their entries too.
    #[prost(uint64, tag = "10")]
    pub(crate) merged_pieces: u64,
    /// The newest hash of a state between the base and the point. An extension has one only if it is new.
    #[prost(message, optional, tag = "13")]
    pub hash: Option<StateHash>,
    /// Whether `changes` go back to the first state of the group's log. Since level 21.
    #[prost(bool, tag = "14")]
    pub has_first_entries: bool,
}

/// A part of a data object.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Piece {
    /// The number of the next point when the upload was ordered.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// The SHA-256 of the object as it is stored.
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) digest: Vec<u8>,
    /// The size of the object as it is stored.
    #[prost(uint64, tag = "3")]
    pub object_bytes: u64,
    /// Where the piece begins in the decrypted and inflated object.
    #[prost(uint64, tag = "4")]
    pub(crate) offset: u64,
    /// The piece's size.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// The index of the last entry; 0 in a base.
    #[prost(uint64, tag = "6")]
    pub last: u64,
    /// The size of the object before its compression; 0 if it is not compressed.
    #[prost(uint64, tag = "10")]
    pub(crate) inflated_bytes: u64,
}

/// A point as it is stored: with all chains, or with those that differ from the point before.
#[derive(prost::Message)]
pub(crate) struct PointManifest {
    #[prost(message, required, tag = "1")]
    pub(crate) head: PointHead,
    #[prost(message, repeated, tag = "2")]
    pub(crate) chains: Vec<Chain>,
    /// The chains that have ended, without their pieces.
    #[prost(message, repeated, tag = "3")]
    pub(crate) removed: Vec<Chain>,
    /// The whole manifest, compressed. Beside it there is only the head, which every version can read.
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) compressed: Vec<u8>,
    #[prost(uint64, tag = "8")]
    pub(crate) inflated_bytes: u64,
}

#[derive(prost::Message)]
struct ArchivedEntry {
    #[prost(uint64, tag = "1")]
    term: u64,
    /// Whether it is Raft's own entry, or a record of the guest machine.
    #[prost(bool, tag = "2")]
    has_no_origin: bool,
    #[prost(bytes = "bytes", tag = "3")]
    payload: Bytes,
    /// The new members, encoded as a state's marker.
    #[prost(bytes = "bytes", optional, tag = "4")]
    membership: Option<Bytes>,
}

impl RestorePoint {
    /// The pieces of all chains. Several may be in one object.
    pub fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.chains.values().flat_map(|it| it.base.iter().chain(&it.changes))
    }

    /// The manifest that lists all chains, as it is stored.
    pub(crate) fn full_manifest(&self) -> Bytes {
        let head = PointHead { last_full: self.head.number, ..self.head.clone() };
        let chains = self.chains.values().cloned().collect();
        PointManifest { head, chains, ..PointManifest::default() }.to_bytes()
    }

    /// Becomes the point of a stored manifest, which must be full or the next one.
    pub(crate) fn follow(&mut self, manifest: PointManifest) -> Result<(), ArchiveError> {
        let (head, number) = (&manifest.head, manifest.head.number);
        if head.last_full == number {
            *self = RestorePoint::default();
        } else if head.last_full != self.head.last_full || !head.follows(&self.head) {
            return Err(ArchiveError::Damaged(point_name(number)));
        }
        self.advance(manifest).ok_or_else(|| ArchiveError::Damaged(point_name(number)))
    }

    /// Becomes the next point. Returns none if the manifest extends a chain, or merges pieces, that do not exist.
    pub(crate) fn advance(&mut self, manifest: PointManifest) -> Option<()> {
        self.head = manifest.head;
        for chain in manifest.removed {
            self.chains.remove(&chain.id());
        }
        for chain in manifest.chains {
            if chain.is_extension {
                let known = self.chains.get_mut(&chain.id())?;
                let merged = usize::try_from(chain.merged_pieces).ok()?;
                known.changes.truncate(known.changes.len().checked_sub(merged)?);
                // A merged piece begins at the base at the earliest.
                known.has_first_entries &= merged == 0 || !known.changes.is_empty();
                known.state = chain.state;
                known.log_hash = chain.log_hash;
                known.hash = chain.hash.or(known.hash.take());
                known.changes.extend(chain.changes);
            } else {
                self.chains.insert(chain.id(), chain);
            }
        }
        Some(())
    }
}

impl PointHead {
    /// The archive has a *gap* if the next point ends after this time.
    pub fn covers_until_ms(&self) -> u64 {
        self.end_ms.saturating_add(self.interval_ms.saturating_mul(2)).saturating_add(20_000)
    }

    /// The time by which points expire. It advances as the ends do, but by only one interval across a gap.
    ///
    /// A clock that jumps looks like a gap, so it cannot make points old.
    pub fn elapsed_ms(&self) -> u64 {
        if self.is_of_first_format() { self.end_ms } else { self.elapsed_ms }
    }

    pub(crate) fn is_of_first_format(&self) -> bool {
        self.format <= FIRST_FORMAT
    }

    /// One sentence for each topic or member whose data is not of this moment.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |it: &Lacking| {
            let writes = match it.complete_until_ms {
                0 => "all writes".into(),
                until => format!(
                    "the writes of the last {} s",
                    self.end_ms.saturating_sub(until).div_ceil(1000)
                ),
            };
            let (name, count) = (&it.name, it.groups.len());
            match it.member {
                0 => format!(
                    "topic {name:?} was unavailable in {count} of its partitions: {writes} may be missing there, also those of \
                     committed transactions"
                ),
                _ => format!(
                    "member {name} gave no keys from outside the shards: {writes} may be missing, unless another member has them"
                ),
            }
        };
        self.lacking.iter().map(warning).collect()
    }

    pub(crate) fn follows(&self, previous: &PointHead) -> bool {
        self.number.checked_sub(1) == Some(previous.number)
            && self.previous_end_ms == previous.end_ms
    }
}

impl Chain {
    /// The chain's key in its point.
    pub fn id(&self) -> ChainId {
        (self.state.group, self.member)
    }

    /// The last entry that the chain has.
    pub(crate) fn end(&self) -> u64 {
        self.changes.last().map_or(self.base_index, |it| it.last)
    }

    /// Whether the chain has all entries from a state of its history up to the point.
    pub fn leads_from(&self, applied: u64) -> bool {
        let first =
            if self.has_first_entries { quorate_multiraft::FIRST_INDEX.0 } else { self.base_index };
        (first..=self.state.applied).contains(&applied)
    }
}

impl Piece {
    /// The name of the piece's object.
    pub fn object(&self) -> String {
        let mut name = format!("{DATA}{:0NUMBER_DIGITS$}-", self.number);
        for byte in &self.digest {
            write!(name, "{byte:02x}").expect("a string takes any text");
        }
        name
    }
}

impl PointManifest {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut bytes = self.encode_to_vec();
        if !self.head.is_of_first_format()
            && let Some(compressed) = compress(&bytes)
        {
            let (head, inflated_bytes) = (self.head.clone(), bytes.len() as u64);
            let outer =
                PointManifest { head, compressed, inflated_bytes, ..PointManifest::default() };
            if outer.encoded_len() < bytes.len() {
                bytes = outer.encode_to_vec();
            }
        }
        bytes.extend(digest_of(&bytes));
        bytes.into()
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.chains.iter().flat_map(|it| it.base.iter().chain(&it.changes))
    }

    /// Checks a stored manifest and its head. The chains may still be [compressed](Self::inflated).
    pub(crate) fn read(name: &str, owner: u64, bytes: &[u8]) -> Result<Self, ArchiveError> {
        let damaged = || ArchiveError::Damaged(name.into());
        let (body, digest) = bytes.split_at(bytes.len().saturating_sub(DIGEST_BYTES));
        if digest_of(body) != digest {
            return Err(damaged());
        }
        let manifest = PointManifest::decode(body).map_err(|_| damaged())?;
        let head = &manifest.head;
        if head.format > FORMAT || head.level > LEVEL.0 {
            return Err(ArchiveError::Newer);
        }
        if head.owner != owner {
            return Err(ArchiveError::OtherCluster);
        }
        let linked = head.last_full.max(head.first_after_gap).max(head.first_after_set_back);
        let is_sound = number_in(name) == Some(head.number) && linked <= head.number;
        if is_sound { Ok(manifest) } else { Err(damaged()) }
    }

    /// The manifest with its chains; none if they are damaged.
    pub(crate) fn inflated(self) -> Option<Self> {
        if self.compressed.is_empty() {
            return Some(self);
        }
        let inner = PointManifest::decode(&inflate(&self.compressed, self.inflated_bytes)?[..]);
        inner.ok().filter(|it| it.head == self.head)
    }
}

pub(crate) fn point_name(number: u64) -> String {
    manifest_name(POINTS, number)
}

pub(crate) fn manifest_name(folder: &str, number: u64) -> String {
    format!("{folder}{number:0NUMBER_DIGITS$}")
}

/// Where a listing of a folder begins that skips all names with a lower number, whatever follows those numbers.
pub(crate) fn before_number(folder: &str, number: u64) -> String {
    match number.checked_sub(1) {
        Some(lower) => manifest_name(folder, lower) + &"9".repeat(NUMBER_DIGITS),
        None => folder.into(),
    }
}

/// The version that a cluster writes.
pub(crate) fn format_at(level: u32) -> u32 {
    if level >= LEAN_ARCHIVE.0 { FORMAT } else { FIRST_FORMAT }
}

/// The number of a manifest or a data object; none for any other name.
pub(crate) fn number_in(name: &str) -> Option<u64> {
    let of_data =
        || name.strip_prefix(DATA)?.split_once('-').filter(|it| it.1.len() == 2 * DIGEST_BYTES);
    let of_copy = || name.strip_prefix(THINNED).or_else(|| name.strip_prefix(KEPT));
    let digits = name.strip_prefix(POINTS).or_else(of_copy).or_else(|| Some(of_data()?.0))?;
    digits.parse().ok().filter(|it| digits.len() == NUMBER_DIGITS && *it < u64::MAX - 1)
}

pub(crate) fn owner_line(owner: u64) -> Bytes {
    format!("quorate-archive {FIRST_FORMAT} {owner:016x}\n").into()
}

pub(crate) fn read_owner(line: &[u8]) -> Result<u64, ArchiveError> {
    let line = std::str::from_utf8(line)
        .ok()
        .and_then(|it| it.strip_prefix("quorate-archive ")?.strip_suffix('\n'));
    let fields = line.and_then(|it| it.split_once(' '));
    match fields.map(|(format, owner)| (format.parse::<u32>(), u64::from_str_radix(owner, 16))) {
        Some((Ok(FIRST_FORMAT), Ok(owner))) => Ok(owner),
        Some((Ok(format), _)) if format > FIRST_FORMAT => Err(ArchiveError::Newer),
        _ => Err(ArchiveError::Damaged(OWNER.into())),
    }
}

pub(crate) fn digest_of(bytes: &[u8]) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().to_vec()
}

/// A message, followed by its SHA-256.
pub(crate) fn with_digest(message: &impl prost::Message) -> Bytes {
    let mut bytes = message.encode_to_vec();
    bytes.extend(digest_of(&bytes));
    bytes.into()
}

/// The reverse of [`with_digest`]; none if the bytes are damaged.
pub(crate) fn read_checked<M: prost::Message + Default>(bytes: &[u8]) -> Option<M> {
    let (body, digest) = bytes.split_at(bytes.len().saturating_sub(DIGEST_BYTES));
    (digest_of(body) == digest).then(|| M::decode(body).ok())?
}

pub(crate) fn put_frame(content: &[u8], piece: &mut Vec<u8>) {
    prost::encoding::encode_varint(content.len() as u64, piece);
    piece.extend_from_slice(content);
}

pub(crate) fn frames_of(mut piece: Bytes) -> Option<Vec<Bytes>> {
    let mut frames = Vec::new();
    while !piece.is_empty() {
        let length =
            prost::decode_length_delimiter(&mut piece).ok().filter(|it| *it <= piece.len())?;
        frames.push(piece.split_to(length));
    }
    Some(frames)
}

pub(crate) fn encode_entries(entries: Vec<Entry>) -> Vec<u8> {
    let mut piece =
        Vec::with_capacity(entries.iter().map(|it| it.payload.len() + ENTRY_OVERHEAD_BYTES).sum());
    for Entry { term, origin, payload, membership } in entries {
        let membership = membership.map(|membership| {
            encode_snapshot(&Snapshot { membership, ..Snapshot::default() }).into()
        });
        let entry =
            ArchivedEntry { term: term.0, has_no_origin: origin.is_none(), payload, membership };
        entry.encode_length_delimited(&mut piece).expect("a vector grows");
    }
    piece
}

/// No state depends on who has proposed an entry, so all proposals get the same origin.
pub(crate) fn decode_entry(frame: Bytes) -> Option<Entry> {
    let ArchivedEntry { term, has_no_origin, payload, membership } =
        ArchivedEntry::decode(frame).ok()?;
    let origin =
        (!has_no_origin).then_some(Origin { node: NodeId(0), boot: 0, request: RequestId(0) });
    let membership = membership.map(decode_snapshot).transpose().ok()?.map(|it| it.membership);
    Some(Entry { term: Term(term), origin, payload, membership })
}

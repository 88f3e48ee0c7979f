//! Names the keys and partitions that a recovery may leave inconsistent.
//!
//! Every kind of recovery fills in an [`Assessment`]: the shards that go on from a survivor, and the [`Evidence`] of one replica
//! of each shard. Each keyspace then [finds its concerns](BackupPart::concerns).

use std::ops::RangeInclusive;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::{NodeId, SortedMap};
use quorate_multiraft::backup::{Description, StateInfo};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::evidence::{Evidence, TransactionPart};
use quorate_root::backup::Gaps;

use crate::{BackupPart, Manifest};

/// The most transactions that one keyspace names.
const TRANSACTIONS_MAX: usize = 200;
/// The most keys, and the most places, of one concern.
const NAMES_MAX: usize = 32;
/// Evidence beyond this much memory is dropped.
const EVIDENCE_BYTES_MAX: usize = 32 << 20;

/// Something that an operator must check after a recovery. The strings are not yet quoted for a terminal.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Concern {
    /// A fixed word for scripts.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// What may be wrong, in words that the places can follow.
    #[prost(string, tag = "2")]
    pub text: String,
    /// The recovered shards that cause the concern; none if it is about the whole report.
    #[prost(uint32, repeated, tag = "3")]
    pub shards: Vec<u32>,
    /// The slots and partitions concerned, as in [`AssessedShard::place`].
    #[prost(string, repeated, tag = "4")]
    pub places: Vec<String>,
    /// The keys that the survivors know.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub keys: Vec<Bytes>,
    /// The transaction's name, if the concern is about a transaction.
    #[prost(string, optional, tag = "6")]
    pub transaction: Option<String>,
    /// The first offset that may be used again.
    #[prost(int64, optional, tag = "7")]
    pub first_offset: Option<i64>,
    /// Whether further keys or places were left out.
    #[prost(bool, tag = "8")]
    pub is_cut: bool,
}

/// What is known of the shards of a recovery.
#[derive(Default)]
pub struct Assessment {
    /// The directory before the recovery.
    pub directory: Directory,
    /// The recovered shards, and the shards that may share transactions with them, by their groups.
    pub shards: SortedMap<u32, AssessedShard>,
    /// The evidence of root, which commits the writes of ranges.
    pub root: Evidence,
    /// The ranges that a salvage lacks.
    pub gaps: Gaps,
    evidence_bytes: usize,
}

/// One shard of an [`Assessment`].
pub struct AssessedShard {
    /// The shard's group.
    pub group: u32,
    /// The shard's data model.
    pub kind: Kind,
    /// The keyspace with the slots or the number of the shard, such as `redis:0-4095` or `topic/orders:3`.
    pub place: String,
    /// The shard's slots, in a keyspace of slots.
    pub slots: RangeInclusive<u16>,
    /// Whether the shard may lack its last writes.
    pub is_recovered: bool,
    /// The member and the group of the replica that stands for the shard; none if no replica is left.
    pub replica: Option<(NodeId, u32)>,
    /// The applied state of that replica, if the shard is recovered.
    pub description: Description,
    /// The index at which a backup has copied the replica. Without one, the replica's whole log counts.
    pub copied_at: Option<u64>,
    /// None if the replica was not examined.
    pub evidence: Option<Evidence>,
}

impl Concern {
    /// A concern without places.
    pub fn new(kind: &str, text: String) -> Self {
        Concern { kind: kind.into(), text, ..Concern::default() }
    }

    /// Names a shard.
    pub fn add_shard(&mut self, shard: &AssessedShard) {
        if shard.is_recovered && !self.shards.contains(&shard.group) {
            self.shards.push(shard.group);
        }
        self.add_place(&shard.place);
    }

    /// Names a place, if there is room.
    pub fn add_place(&mut self, place: &str) {
        if self.places.iter().all(|it| it != place) {
            let has_room = self.places.len() < NAMES_MAX;
            self.places.extend(has_room.then(|| place.to_owned()));
            self.is_cut |= !has_room;
        }
    }

    /// Names the keys of a part, as far as there is room.
    pub fn add_keys(&mut self, part: &TransactionPart) {
        self.keys.extend_from_slice(&part.names);
        self.is_cut |= part.is_cut || self.keys.len() > NAMES_MAX;
        self.keys.truncate(NAMES_MAX);
    }
}

impl AssessedShard {
    /// The shard's parts in transactions, as far as they are known.
    pub fn parts(&self) -> &[TransactionPart] {
        self.evidence.as_ref().map(|it| it.parts.as_slice()).unwrap_or_default()
    }
}

impl Assessment {
    /// Begins with the shards of the wanted keyspaces. No shard is recovered or has a replica yet.
    pub fn new(directory: &Directory, is_wanted: &dyn Fn(Kind, &str) -> bool) -> Self {
        let mut shards = SortedMap::new();
        for keyspace in directory.keyspaces().filter(|it| is_wanted(it.kind, it.name)) {
            for (number, entry) in keyspace.shards.iter().enumerate() {
                let (group, slots) = (entry.group().0, entry.slots());
                let place = match keyspace.kind {
                    Kind::SLOTS => format!("{}:{}-{}", keyspace.name, slots.start(), slots.end()),
                    _ => format!("{}:{number}", keyspace.name),
                };
                let shard = AssessedShard {
                    group,
                    kind: keyspace.kind,
                    place,
                    slots,
                    is_recovered: false,
                    replica: None,
                    description: Description::default(),
                    copied_at: None,
                    evidence: None,
                };
                shards.insert(group, shard);
            }
        }
        Assessment { directory: directory.clone(), shards, ..Assessment::default() }
    }

    /// Begins with all shards recovered from these states, which are listed by their groups with their members.
    pub fn of_salvage(
        manifest: &Manifest,
        gaps: &Gaps,
        states: &SortedMap<u32, (NodeId, StateInfo)>,
    ) -> Self {
        let is_wanted = |kind: Kind, name: &str| {
            kind != Kind::RANGES && !manifest.left_out.contains(kind, name)
        };
        let mut assessment = Assessment::new(&manifest.directory, &is_wanted);
        assessment.gaps = gaps.clone();
        for shard in assessment.shards.values_mut() {
            let slot = u32::from(*shard.slots.start());
            let state = match shard.kind {
                // A survivor may have missed a split. As in a restore, the latest state with the slot counts.
                Kind::SLOTS => states
                    .values()
                    .filter(|(_, it)| {
                        it.kind == u32::from(Kind::SLOTS.0)
                            && (it.description.first_slot..=it.description.last_slot)
                                .contains(&slot)
                    })
                    .max_by_key(|(_, it)| it.slots_since()),
                _ => states.get(&shard.group),
            };
            shard.is_recovered = true;
            shard.replica = state.map(|(node, it)| (*node, it.group));
            shard.description = state.map(|(_, it)| it.description).unwrap_or_default();
        }
        assessment
    }

    /// Takes a shard's evidence, unless memory is short or the replica has moved on since it was copied.
    pub fn add_evidence(&mut self, group: u32, evidence: Option<Evidence>) {
        let (Some(shard), Some(evidence)) = (self.shards.get_mut(&group), evidence) else { return };
        let names: usize = evidence.parts.iter().map(|it| size_of_val(it.names.as_slice())).sum();
        let bytes = evidence.encoded_len() + size_of_val(evidence.parts.as_slice()) + names;
        if self.evidence_bytes + bytes <= EVIDENCE_BYTES_MAX
            && shard.copied_at.is_none_or(|index| index == evidence.applied)
        {
            self.evidence_bytes += bytes;
            shard.evidence = Some(evidence);
        }
    }

    /// The concerns of all keyspaces, followed by the gaps in that list.
    pub fn concerns(&self, parts: &[&dyn BackupPart]) -> Vec<Concern> {
        let (mut all, mut omitted) = (Vec::new(), 0_usize);
        for part in parts {
            let mut transactions = 0;
            part.concerns(self, &mut |concern: Concern| {
                transactions += usize::from(concern.transaction.is_some());
                match concern.transaction.is_some() && transactions > TRANSACTIONS_MAX {
                    true => omitted += 1,
                    false => all.push(concern),
                }
            });
        }
        if omitted > 0 {
            let text = format!("{omitted} more transactions may be torn, and are not listed");
            all.push(Concern::new("unlisted", text));
        }
        let text = "the transactions of these shards could not be examined";
        let mut unexamined = Concern::new("unexamined", text.into());
        for shard in self.shards.values().filter(|it| it.kind != Kind::RANGES) {
            let is_gone = shard.is_recovered && shard.replica.is_none();
            if shard.evidence.is_none() && !is_gone {
                unexamined.add_place(&shard.place);
            }
        }
        if !unexamined.places.is_empty() {
            all.push(unexamined);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Flood;

    impl BackupPart for Flood {
        fn concerns(&self, _: &Assessment, report: &mut dyn FnMut(Concern)) {
            for number in 0..TRANSACTIONS_MAX + 3 {
                report(Concern { transaction: Some(number.to_string()), ..Concern::default() });
            }
            report(Concern::new("offsets", String::new()));
        }
    }

    #[test]
    fn a_long_report_counts_further_transactions_and_drops_no_shard() {
        let concerns = Assessment::default().concerns(&[&Flood]);
        let [shard, rest] = &concerns[TRANSACTIONS_MAX..] else { panic!("{concerns:?}") };
        assert_eq!(shard.kind, "offsets");
        assert!(rest.text.starts_with("3 more"));
    }

    #[test]
    fn keys_are_bounded_in_length_and_number() {
        let (mut part, mut concern) = (TransactionPart::default(), Concern::default());
        (0..100).for_each(|_| part.add_name(&[0; 1000]));
        assert_eq!((part.names.len(), part.names[0].len(), part.is_cut), (1, 259, false));
        (0..100).for_each(|byte| part.add_name(&[byte]));
        (0..3).for_each(|_| concern.add_keys(&part));
        assert_eq!((concern.keys.len(), concern.is_cut), (NAMES_MAX, true));
    }
}

//! Points are published, read and pruned in a store in memory. The simulator runs the duties.

mod old_points;
mod standby;

use std::future::ready;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_core::{Mutants, SortedMap};
use quorate_multiraft::archive::LogPosition;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::Kind;
use quorate_raft::{Entry, Term};

use crate::cut::{ArchiveCut, Reported, Reports, WantedChain};
use crate::format::{POINTS, digest_of, encode_entries, point_name};
use crate::tracks::{Track, Tracks};
use crate::{
    Archive, ArchiveError, ArchiveFuture, ChainId, Lacking, ObjectInfo, ObjectStore, Page, Piece,
    PointHead, PointReader, StoreError, StoreFuture,
};

const ID: ChainId = (1024, 0);
const PAGE_OBJECTS: usize = 4;

/// The objects, and how many reads and listings there were.
#[derive(Default)]
struct Objects(Mutex<SortedMap<String, Bytes>>, Mutex<usize>);

/// Writes one chain, as root's leader does.
#[derive(Default)]
struct Writer {
    objects: Arc<Objects>,
    tracks: Tracks,
}

impl Objects {
    fn insert(&self, name: &str, bytes: Bytes) {
        self.0.lock().unwrap().insert(name.into(), bytes);
    }
}

impl ObjectStore for Objects {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.insert(name, bytes);
        ready(Ok(())).boxed()
    }

    fn put_if_absent<'a>(&'a self, name: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        let is_taken = self.0.lock().unwrap().get(name).is_some_and(|it| *it != bytes);
        match is_taken {
            true => ready(Err(StoreError::AlreadyExists(name.into()))).boxed(),
            false => self.put(name, bytes),
        }
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        *self.1.lock().unwrap() += 1;
        ready(self.0.lock().unwrap().get(name).cloned().ok_or(StoreError::NotFound(name.into())))
            .boxed()
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> StoreFuture<'a, Page> {
        let all = self.0.lock().unwrap();
        *self.1.lock().unwrap() += 1;
        let next =
            all.range::<str, _>((Bound::Excluded(after.unwrap_or(folder)), Bound::Unbounded));
        let next = next.take_while(|it| it.0.starts_with(folder)).take(PAGE_OBJECTS);
        let objects = Vec::from_iter(
            next.map(|it| ObjectInfo { name: it.0.clone(), bytes: it.1.len() as u64 }),
        );
        ready(Ok(Page { has_more: objects.len() == PAGE_OBJECTS, objects })).boxed()
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        self.0.lock().unwrap().remove(name);
        ready(Ok(())).boxed()
    }
}

impl Writer {
    fn archive(&self) -> Archive {
        Archive { store: self.objects.clone(), owner: 0 }
    }

    fn numbers(&self, folder: &str) -> Vec<u64> {
        self.archive().numbers_in(folder, 1, u64::MAX).now_or_never().unwrap().unwrap()
    }

    fn track(&mut self) -> &mut Track {
        self.tracks.open.entry(ID).or_default()
    }

    fn piece(&self, content: Vec<u8>, last: u64) -> Piece {
        let (number, bytes) = (self.tracks.point.head.number + 1, content.len() as u64);
        let piece = Piece {
            number,
            digest: digest_of(&content),
            object_bytes: bytes,
            bytes,
            last,
            ..Piece::default()
        };
        self.objects.insert(&piece.object(), content.into());
        piece
    }

    fn base(&mut self, index: u64) -> Piece {
        let piece = self.piece(vec![1, index as u8], 0);
        self.track().base = Some((index, vec![piece.clone()]));
        piece
    }

    /// Publishes a point at an index. Its changes go one entry further.
    fn point(&mut self, applied: u64, seconds: u64, uploading: Option<u64>) {
        let after = std::mem::replace(&mut self.track().end, applied + 1);
        let piece =
            self.piece(encode_entries((after + 1..=applied + 1).map(entry).collect()), applied + 1);
        self.track().changes.push(piece);
        let state = StateInfo { group: ID.0, applied, ..StateInfo::default() };
        self.publish(
            ArchiveCut { head: head(seconds), positions: [(ID, Some(state))].into() },
            uploading,
        );
    }

    fn publish(&mut self, cut: ArchiveCut, uploading: Option<u64>) {
        assert_eq!(self.tracks.has_data_of(&cut), Some(true));
        let (manifest, number) =
            (self.tracks.publish(cut, uploading), self.tracks.point.head.number);
        self.objects.insert(&point_name(number), manifest);
        assert_eq!(done(self.archive().find(None)), Ok(self.tracks.point.clone()));
    }

    /// The index of the base, and the last entry that a restore applies.
    fn restore(&self, seconds: u64) -> Result<(u64, u64), ArchiveError> {
        let point = done(self.archive().find(Some(seconds * 1000)))?;
        let (chain, mut reader) =
            (&point.chains[&ID], PointReader::new(&self.archive(), &point.head, &[])?);
        let mut applied = u64::from(done(reader.chunks(&chain.base[0]))?[0][0]);
        while applied < chain.state.applied {
            for read in done(reader.entries(chain, applied))? {
                applied += 1;
                assert_eq!(read, entry(applied));
            }
        }
        Ok((chain.base_index, applied))
    }
}

fn done<T>(work: ArchiveFuture<'_, T>) -> Result<T, ArchiveError> {
    work.now_or_never().expect("the store answers immediately")
}

fn entry(index: u64) -> Entry {
    Entry { term: Term(1), origin: None, payload: index.to_string().into(), membership: None }
}

fn head(seconds: u64) -> PointHead {
    PointHead {
        start_ms: seconds * 1000 - 1,
        end_ms: seconds * 1000,
        retention_ms: 80_000,
        ..PointHead::default()
    }
}

#[test]
fn a_time_gives_its_entries_or_the_reason_why_not() {
    let mut writer = Writer::default();
    writer.base(0);
    writer.point(3, 10, None);
    let base = writer.base(8);
    writer.point(6, 15, None);
    writer.point(9, 20, None);
    writer.point(12, 100, None);
    assert_eq!(
        [14, 15, 21, 100].map(|it| writer.restore(it)),
        [(0, 3), (0, 6), (8, 9), (8, 12)].map(Ok)
    );
    let refusals = [ArchiveError::TooEarly(1), ArchiveError::InGap(40), ArchiveError::TooLate(50)];
    assert_eq!([9, 60, 150].map(|it| writer.restore(it)), refusals.map(Err));
    let periods = done(writer.archive().list(None, 0)).unwrap().periods;
    assert!(periods.iter().map(|it| (it.first.number, it.last.number)).eq([(1, 3), (4, 4)]));
    for name in [base.object(), point_name(4)] {
        writer.objects.insert(&name, "altered".into());
        assert_eq!(writer.restore(100), Err(ArchiveError::Damaged(name)));
    }
}

#[test]
fn pruning_keeps_the_data_of_remaining_points_and_of_uploads_in_flight() {
    let mut writer = Writer::default();
    let first = writer.base(0);
    writer.point(3, 10, None);
    let slow = writer.piece(vec![1, 5], 0);
    for number in 2..8 {
        writer.point(3 * number, 100 * number, Some(slow.number));
        done(writer.archive().prune(None, Mutants::NONE)).unwrap();
    }
    assert_eq!(writer.numbers(POINTS), [6, 7]);
    assert_eq!(writer.restore(600), Ok((0, 18)));
    writer.track().base = Some((5, vec![slow]));
    writer.point(30, 800, None);
    assert_eq!(done(writer.archive().prune(Some(0), Mutants::NONE)).unwrap().objects, 2);
    assert_eq!(writer.restore(800), Ok((5, 30)));
    assert!(done(writer.archive().object(&first)).is_err());
}

#[test]
fn verifying_names_each_missing_or_altered_object() {
    let mut writer = Writer::default();
    writer.base(0);
    (1..=20).for_each(|number| writer.point(3 * number, number, None));
    let verify = || done(writer.archive().verify(None, &[], &mut |_| {})).unwrap();
    assert_eq!((verify().points, verify().objects, verify().faults.len()), (20, 21, 0));
    let objects = writer.objects.0.lock().unwrap().clone();
    for (name, bytes) in objects {
        writer.objects.insert(&name, bytes.slice(1..));
        assert_eq!(
            Vec::from_iter(verify().faults.into_keys()),
            [ArchiveError::Damaged(name.clone()).to_string()]
        );
        writer.objects.0.lock().unwrap().remove(&name);
        // No object names the newest manifest.
        assert!(
            name == point_name(20)
                || verify().faults.contains_key(&StoreError::NotFound(name.clone()).to_string()),
            "{name}"
        );
        writer.objects.insert(&name, bytes);
    }
}

#[test]
fn an_unavailable_partition_keeps_its_chain_and_tells_its_age() {
    let mut writer = Writer::default();
    writer.base(0);
    writer.point(3, 10, None);
    for seconds in [15, 20] {
        let lacking = vec![Lacking { groups: vec![ID.0], ..Lacking::default() }];
        writer.publish(
            ArchiveCut {
                head: PointHead { lacking, ..head(seconds) },
                positions: [(ID, None)].into(),
            },
            None,
        );
        assert_eq!(writer.tracks.point.head.lacking[0].complete_until_ms, 9_999);
        assert_eq!(writer.restore(seconds), Ok((0, 3)));
    }
}

#[test]
fn a_position_needs_a_paused_leader_and_a_majority_in_its_term() {
    let replica = |term, voters: &[u64]| {
        let state = StateInfo { group: ID.0, term, ..StateInfo::default() };
        LogPosition {
            state,
            commit: 7,
            is_voter: true,
            voters: voters.to_vec(),
            ..LogPosition::default()
        }
    };
    let wanted = WantedChain { id: ID, kind: Kind::TOPIC, keyspace: "", shard: None };
    for (was_paused, node, term, expected) in
        [(true, 2, 5, Some(7)), (false, 2, 5, None), (true, 2, 6, None), (true, 4, 5, None)]
    {
        let (leader, other) = (replica(5, &[1, 2, 3]), replica(term, &[]));
        let reports = Reports::new(vec![
            Reported::new(1, &leader, was_paused, None),
            Reported::new(node, &other, true, None),
        ]);
        assert_eq!(reports.position(&wanted, Mutants::NONE).ok().map(|it| it.applied), expected);
    }
}

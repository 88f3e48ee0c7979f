//! Long archives: merged pieces, searches, damage, wrong clocks, thinning and kept points.

use quorate_root::levels::LEVEL;

use super::*;
use crate::Thinning;
use crate::format::{DATA, KEPT, THINNED, manifest_name};

const YEAR_S: u64 = 365 * 86_400;
const START_S: u64 = 1_000;

impl Writer {
    /// An archive whose point N has N entries, and ends N seconds after the start.
    fn with(count: u64, settings: &PointHead) -> Self {
        let mut writer = Writer::default();
        writer.base(0);
        (1..=count).for_each(|number| writer.tick(START_S + number, settings));
        writer
    }

    /// Publishes a point with one more entry, and merges as root's leader does.
    fn tick(&mut self, seconds: u64, settings: &PointHead) {
        let applied = self.track().end + 1;
        let after = self.tracks.next_upload_after(ID, &self.tracks.open[&ID], 1);
        let piece = self.piece(encode_entries((after + 1..=applied).map(entry).collect()), applied);
        self.tracks.add_changes(ID, after, vec![piece]);
        let state = StateInfo { group: ID.0, applied, ..StateInfo::default() };
        let head =
            PointHead { start_ms: seconds * 1000 - 1, end_ms: seconds * 1000, ..settings.clone() };
        let manifest =
            self.tracks.publish(ArchiveCut { head, positions: [(ID, Some(state))].into() }, None);
        self.objects.insert(&point_name(self.tracks.point.head.number), manifest);
    }

    fn prune(&self) -> crate::Pruned {
        done(self.archive().prune(None, Mutants::NONE)).unwrap()
    }

    fn requests(&self) -> usize {
        std::mem::take(&mut *self.objects.1.lock().unwrap())
    }

    /// The whole points, each of which is restored.
    fn whole(&self) -> Vec<u64> {
        let points = done(self.archive().list(None, usize::MAX)).unwrap().points;
        for head in &points {
            assert_eq!(self.restore(head.end_ms / 1000), Ok((0, head.number)));
        }
        points.iter().map(|it| it.number).collect()
    }

    /// The data objects that no point names.
    fn garbage(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.objects.0.lock().unwrap().keys().cloned());
        names.retain(|it| it.starts_with(DATA));
        for number in [POINTS, THINNED, KEPT].into_iter().flat_map(|it| self.numbers(it)) {
            let point = done(self.archive().point(number)).unwrap();
            let named = Vec::from_iter(point.pieces().map(Piece::object));
            names.retain(|it| !named.contains(it));
        }
        names
    }
}

fn settings(retention_s: u64) -> PointHead {
    PointHead {
        level: LEVEL.0,
        interval_ms: 1000,
        retention_ms: retention_s * 1000,
        ..PointHead::default()
    }
}

fn thinning(retention_s: u64, after_s: u64, every_s: u64) -> PointHead {
    let thinning = Some(Thinning { after_ms: after_s * 1000, every_ms: every_s * 1000 });
    PointHead { thinning, ..settings(retention_s) }
}

#[test]
fn small_pieces_are_merged_once_the_level_allows_it() {
    let mut writer = Writer::with(40, &PointHead { level: 20, ..settings(YEAR_S) });
    assert_eq!((writer.tracks.point.head.format, writer.tracks.point.pieces().count()), (1, 41));
    assert!(done(writer.archive().keep(40)).is_err());
    for number in 41..=600 {
        writer.tick(START_S + number, &settings(YEAR_S));
        assert!(!writer.tracks.is_outweighed(ID));
    }
    assert!(writer.tracks.point.pieces().count() < 30);
    for number in [1, 40, 41, 48, 49, 333, 600] {
        assert_eq!(writer.restore(START_S + number), Ok((0, number)));
    }
    let objects = writer.objects.0.lock().unwrap();
    let uploaded: usize =
        objects.iter().filter(|it| it.0.starts_with(DATA)).map(|it| it.1.len()).sum();
    assert!(uploaded < 4 * encode_entries((1..=600).map(entry).collect()).len());
}

#[test]
fn a_kept_point_keeps_its_number_when_the_last_manifests_are_lost() {
    let writer = Writer::with(5, &settings(YEAR_S));
    let archive = writer.archive();
    done(archive.keep(4)).unwrap();
    assert_eq!(done(Box::pin(archive.highest_number(0))).unwrap(), Some(5));
    for number in 3..=5 {
        writer.objects.0.lock().unwrap().remove(&point_name(number));
    }
    assert_eq!(done(Box::pin(archive.highest_number(5))).unwrap(), Some(4));
}

#[test]
fn a_merge_that_ends_early_is_dropped() {
    let mut writer = Writer::with(10, &settings(YEAR_S));
    let piece = writer.piece(encode_entries((1..=9).map(entry).collect()), 9);
    writer.tracks.add_changes(ID, 0, vec![piece]);
    assert_eq!((writer.track().end, writer.track().merged_after), (10, None));
}

#[test]
fn the_newest_point_is_found_among_any_numbers_with_few_requests() {
    let sets: [Vec<u64>; 5] = [
        vec![],
        vec![1],
        (1..20_000).collect(),
        (9_000_000..9_000_100).collect(),
        (1..9).chain([77_777]).collect(),
    ];
    for numbers in sets {
        let writer = Writer::default();
        numbers.iter().for_each(|it| writer.objects.insert(&point_name(*it), Bytes::new()));
        for known in [0, 5, 1 << 40] {
            assert_eq!(done(writer.archive().newest_number(known)), Ok(numbers.last().copied()));
            assert!(writer.requests() < 50);
        }
    }
}

#[test]
fn pruning_and_finding_do_not_read_all_points() {
    let writer = Writer::with(2_000, &settings(1_900));
    assert!((1..=100).contains(&writer.prune().points));
    assert!(writer.requests() < 150);
    assert_eq!(done(writer.archive().find_number(Some((START_S + 777) * 1000))), Ok(777));
    assert!(writer.requests() < 50);
    let periods = done(writer.archive().list(None, 10)).unwrap().periods;
    assert!(periods.iter().map(|it| it.is_checked).eq([false, true]));
    assert_eq!(periods[0].count + periods[1].count, writer.numbers(POINTS).len() as u64);
}

#[test]
fn a_damaged_manifest_costs_only_the_points_that_need_it() {
    for (damaged, is_missing) in (2..=24).flat_map(|it| [(it, false), (it, true)]) {
        let writer = Writer::with(40, &settings(10));
        let full_of = |number| done(writer.archive().head(number)).unwrap().last_full;
        let lost = Vec::from_iter((damaged..=40).filter(|it| full_of(*it) <= damaged));
        writer.objects.insert(&point_name(damaged), "altered".into());
        if is_missing {
            writer.objects.0.lock().unwrap().remove(&point_name(damaged));
        }
        let mut whole = Vec::from_iter((1..=40).filter(|it| !lost.contains(it)));
        assert_eq!(writer.whole(), whole);
        let between = (START_S + damaged) * 1000 - 500;
        assert_eq!(done(writer.archive().find_number(Some(between))), Ok(damaged - 1));
        assert!(writer.restore(START_S + damaged).is_err_and(|it| it.is_damage()));
        let before = done(writer.archive().whole_before(lost[lost.len() - 1] + 1)).unwrap();
        assert_eq!(before.unwrap().number, damaged - 1);
        writer.prune();
        let left = writer.whole();
        assert!(whole.ends_with(&left) && (damaged > 10 || left.len() < whole.len()));
        whole.retain(|it| *it >= 30);
        assert!(left.ends_with(&whole));
    }
}

#[test]
fn a_copy_that_lags_in_its_data_lists_only_its_whole_points() {
    let writer = Writer::with(27, &settings(YEAR_S));
    writer
        .objects
        .0
        .lock()
        .unwrap()
        .retain(|name, _| !name.starts_with(DATA) || *name < manifest_name(DATA, 18));
    let listing = done(writer.archive().list(None, 3)).unwrap();
    assert!(listing.points.iter().map(|it| it.number).eq(15..=17));
    assert!(listing.periods.iter().map(|it| (it.first.number, it.count)).eq([(1, 17)]));
    assert!(listing.broken.iter().map(|it| (it.first, it.last)).eq([(18, 27)]));
}

#[test]
fn the_search_for_a_whole_point_skips_those_with_the_same_lost_object() {
    let mut writer = Writer::with(20, &settings(YEAR_S));
    let base = writer.base(20);
    (21..=3_000).for_each(|number| writer.tick(START_S + number, &settings(YEAR_S)));
    writer.objects.0.lock().unwrap().remove(&base.object());
    assert_eq!(done(writer.archive().whole_before(u64::MAX)).unwrap().unwrap().number, 20);
    assert!(writer.requests() < 1_500);
}

#[test]
fn a_wrong_clock_prunes_nothing_and_leaves_later_times_right() {
    for error_s in [YEAR_S.cast_signed(), -900] {
        let mut writer = Writer::with(50, &settings(100));
        for number in 51..=90 {
            let error_s = if number <= 70 { error_s } else { 0 };
            writer.tick((START_S + number).wrapping_add_signed(error_s), &settings(100));
            assert_eq!(writer.prune().points, 0);
        }
        assert_eq!(writer.whole(), Vec::from_iter(1..=90));
        assert_eq!(writer.tracks.point.head.end_ms, (START_S + 90) * 1000);
        assert_eq!(done(writer.archive().find_number(Some((START_S + 80) * 1000 + 500))), Ok(80));
        (91..=250).for_each(|number| writer.tick(START_S + number, &settings(100)));
        writer.prune();
        assert!((100..=150).contains(&writer.numbers(POINTS)[0]));
    }
}

#[test]
fn a_time_that_the_clock_has_shown_twice_is_refused() {
    let mut writer = Writer::with(50, &settings(YEAR_S));
    (30..=60).for_each(|second| writer.tick(START_S + second, &settings(YEAR_S)));
    assert_eq!(writer.restore(START_S + 40), Err(ArchiveError::Twice(40, 61)));
    assert_eq!([20, 55].map(|it| writer.restore(START_S + it)), [Ok((0, 20)), Ok((0, 76))]);
}

#[test]
fn thinning_leaves_one_point_in_each_step_and_only_their_data() {
    let (mut writer, mut pruned) =
        (Writer::with(1, &thinning(200, 40, 20)), crate::Pruned::default());
    for number in 2..=400 {
        writer.tick(START_S + number, &thinning(200, 40, 20));
        if number % 25 == 0 {
            pruned = done(writer.archive().prune_after(pruned, None, Mutants::NONE)).unwrap();
            assert_eq!(writer.garbage(), [""; 0]);
        }
    }
    let first = writer.numbers(POINTS)[0];
    assert!((330..=360).contains(&first));
    let expected = Vec::from_iter((200..first).step_by(20).chain(first..=400));
    assert_eq!((writer.whole(), pruned.oldest_ms), (expected, (START_S + 200) * 1000));
    assert_eq!(writer.restore(START_S + 259), Ok((0, 240)));
    let verified = done(writer.archive().verify(None, &[], &mut |_| {})).unwrap();
    assert!(verified.faults.is_empty() && verified.points > 45);

    writer.tick(START_S + 401, &thinning(200, 40, 100));
    done(writer.archive().prune_after(pruned, None, Mutants::NONE)).unwrap();
    assert_eq!((writer.numbers(THINNED), writer.garbage()), (vec![200, 300], vec![]));
}

#[test]
fn a_kept_point_outlasts_the_retention_until_it_is_released() {
    let mut writer = Writer::with(10, &settings(20));
    assert_eq!(done(writer.archive().keep(7)).unwrap().number, 7);
    (11..=100).for_each(|number| writer.tick(START_S + number, &settings(20)));
    let (name, manifest) =
        (manifest_name(KEPT, 7), done(writer.archive().point(7)).unwrap().full_manifest());
    writer.objects.insert(&name, "altered".into());
    assert!(done(writer.archive().prune(None, Mutants::NONE)).is_err());
    writer.objects.insert(&name, manifest);
    writer.prune();
    assert!(writer.whole()[0] == 7 && writer.whole()[1] > 70);
    assert!(done(writer.archive().keep(8)).is_err_and(|it| it.is_missing()));
    done(writer.archive().release(7)).unwrap();
    assert!(done(writer.archive().release(7)).is_err());
    assert!(writer.prune().objects > 0 && writer.garbage().is_empty());
}

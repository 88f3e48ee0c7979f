//! A standby's way through an archive, and the end of a timeline.

use std::sync::Arc;

use super::{ID, Writer, done};
use crate::format::{OWNER, owner_line, point_name};
use crate::{
    ArchiveError, ArchiveTail, ObjectStore, Promotion, StandbyRecord, StandbyStep, Standbys,
    StoreError,
};

const STANDBY: u64 = 7;

struct Member {
    tail: ArchiveTail,
    record: StandbyRecord,
}

impl Member {
    fn of(writer: &Writer, delay_seconds: u64) -> Option<Self> {
        let tail = ArchiveTail::new(writer.objects.clone(), delay_seconds * 1000);
        let record = done(tail.first_record(STANDBY)).unwrap()?;
        Some(Member { tail, record })
    }

    fn step(&mut self, seconds: u64) -> StandbyStep {
        done(self.tail.step(&self.record, seconds * 1000)).unwrap()
    }

    /// Goes to the point that is due. Returns its number, and whether the state goes on.
    fn follow(&mut self, seconds: u64) -> Option<(u64, bool)> {
        let StandbyStep::Apply(timeline, number) = self.step(seconds) else { return None };
        let next = done(self.tail.read(&self.record, (timeline, number))).unwrap();
        self.record = next.record;
        Some((number, next.continued.contains(&ID)))
    }
}

/// An archive with one point, at the index 2 and the time 1 s.
fn writer() -> Writer {
    let mut writer = Writer::default();
    writer.objects.insert(OWNER, owner_line(0));
    writer.base(0);
    writer.point(2, 1, None);
    writer
}

fn promotion(standby_id: u64) -> Promotion {
    Promotion { id: standby_id, standby_id, timeline: 1, point: 1, ..Promotion::default() }
}

#[test]
fn a_state_goes_on_unless_its_base_is_newer_than_its_point() {
    let mut writer = writer();
    let mut member = Member::of(&writer, 0).unwrap();
    assert_eq!([member.follow(1), member.follow(1)], [Some((1, false)), None]);
    writer.point(4, 2, None);
    writer.point(6, 3, None);
    assert_eq!(member.follow(3), Some((3, true)));

    // The upload of this base lasts beyond the next point.
    writer.base(7);
    let slow = writer.track().base.take();
    writer.point(8, 4, Some(4));
    assert_eq!(member.follow(4), Some((4, true)));
    writer.track().base = slow;
    writer.point(10, 5, None);
    assert_eq!(member.follow(5), Some((5, true)));

    // The same index may be of another history.
    writer.base(10);
    writer.point(12, 6, None);
    assert_eq!(member.follow(6), Some((6, false)));
}

#[test]
fn no_state_goes_on_in_a_store_that_has_other_points_with_the_same_numbers() {
    let writer = writer();
    let mut member = Member::of(&writer, 0).unwrap();
    member.follow(1);
    let mut other = Writer { objects: writer.objects.clone(), ..Writer::default() };
    other.base(0);
    other.point(3, 50, None);
    assert_eq!(member.follow(50), Some((1, false)));
}

#[test]
fn a_delayed_member_takes_the_last_point_whose_delay_is_over() {
    let mut writer = writer();
    (2..=9).for_each(|it| writer.point(2 * it, it, None));
    let mut member = Member::of(&writer, 10).unwrap();
    let numbers = [10, 11, 11, 12, 17, 60].map(|it| member.follow(it).map(|it| it.0));
    assert_eq!(numbers, [None, Some(1), None, Some(2), Some(7), Some(9)]);
}

#[test]
fn a_timeline_has_one_end_and_only_its_standby_is_promoted() {
    let writer = writer();
    let (archive, mut member) = (writer.archive(), Member::of(&writer, 3_600).unwrap());
    let last = done(archive.last_head(0)).unwrap();
    done(archive.end_after(&last, &promotion(STANDBY))).unwrap();
    let taken = ArchiveError::Store(StoreError::AlreadyExists(point_name(2)));
    assert_eq!(done(archive.end_after(&last, &promotion(8))), Err(taken));
    assert_eq!(member.step(2), StandbyStep::Promote(promotion(STANDBY)));
    assert_eq!(done(archive.find(None)).unwrap().chains, writer.tracks.point.chains);
    // With an empty disk, it may have voted in the new cluster already.
    assert!(Member::of(&writer, 0).is_none());
    assert!(done(member.tail.first_record(8)).unwrap().is_some());
}

#[test]
fn a_rehearsal_does_not_promote_the_next_standby_with_its_name() {
    let writer = writer();
    let mut earlier = Member::of(&writer, 0).unwrap();
    let store: Arc<dyn ObjectStore> = writer.objects.clone();
    done(Standbys(store).detach(&promotion(STANDBY))).unwrap();
    assert_eq!(earlier.step(1), StandbyStep::Promote(promotion(STANDBY)));
    assert_eq!(Member::of(&writer, 0).unwrap().step(1), StandbyStep::Apply(1, 1));
}

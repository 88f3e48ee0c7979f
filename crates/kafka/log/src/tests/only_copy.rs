//! A partition without another replica goes on beside its damage.

use super::*;

fn only_copy(disk: &MemoryVfs) -> Replica {
    let replica = Replica::open(disk);
    replica.state.volume.folder.set_only_copy(true);
    replica
}

impl Replica {
    /// The offsets at which a fetch is refused. Each other fetch must give the right batch.
    fn refused(&self) -> Vec<i64> {
        let is_refused = |offset: &i64| match self.read(*offset, 1) {
            Ok(records) => {
                assert_eq!(records[0], record(offset / 3 * 3));
                false
            }
            Err(error) => error.is_lost(),
        };
        (self.state.start_offset()..self.state.end_offset()).filter(is_refused).collect()
    }
}

#[test]
fn a_bad_byte_costs_one_batch_until_it_is_deleted() {
    let (sound, path) = (MemoryVfs::new(), Path::new("p/7/3.log"));
    filled(&sound).settle().unwrap();
    let bytes = sound.open(path).unwrap().len().unwrap();
    for at in [0, 1, 4, 6, 12, 20, bytes / 2, bytes - 1] {
        let disk = sound.duplicate();
        disk.corrupt(path, at, 4);
        let mut replica = only_copy(&disk);
        assert_eq!(replica.scrub(), Ok(()));
        let [first, _, last] = replica.refused()[..] else { panic!("{at}") };
        assert_eq!(replica.state.losses(), Some(vec![format!("offsets {first} to {last}")]));
        assert!(replica.state.poll().is_err_and(|it| it.is_damage()));

        replica.append(2, Compression::None);
        replica.state.flush();
        assert!(replica.state.poll_despite_damage(true).is_ok());
        assert_eq!(only_copy(&disk.duplicate()).refused(), [first, first + 1, last]);
        replica.trim(last);
        assert_eq!(replica.state.losses(), Some(vec![format!("offset {last}")]));
        replica.trim(last + 1);
        assert_eq!((replica.settle(), replica.state.losses()), (Ok(()), Some(Vec::new())));
        let mut copy = Replica::open(&MemoryVfs::new());
        assert_eq!(copy.install(&chunks(replica.state.export(50_000).unwrap())), Ok(true));
        assert_eq!(copy.all(), (last + 1..336).map(record).collect::<Vec<_>>());
    }
}

#[test]
fn a_missing_file_costs_its_segment() {
    let disk = MemoryVfs::new();
    filled(&disk).settle().unwrap();
    disk.remove(Path::new("p/7/2.log")).unwrap();
    let replica = only_copy(&disk);
    let span = replica.state.volume.log().segments[1].span;
    assert_eq!(replica.refused(), Vec::from_iter(span.base_offset..span.end_offset));
}

#[test]
fn compaction_goes_on_around_a_damaged_batch_and_its_offsets_stay_refused() {
    let disk = MemoryVfs::new();
    filled(&disk).settle().unwrap();
    disk.corrupt(Path::new("p/7/1.log"), 30_000, 4);
    let mut replica = only_copy(&disk);
    let [first, _, last] = replica.refused()[..] else { panic!("one batch is lost") };
    for upto in [150, i64::MAX] {
        replica.clean(upto, upto);
        replica.state.commit(None);
        let is_done = |_| {
            replica.state.poll_despite_damage(true).unwrap();
            !replica.state.size().is_merging
        };
        assert!((0..10_000).any(is_done));
        let [lost] = &replica.state.losses().unwrap()[..] else { panic!("it is still named") };
        assert_eq!(*lost, format!("offsets {first} to {last}"));
    }
    let replica = only_copy(&disk.duplicate());
    assert!((first..=last).all(|it| replica.read(it, 1).is_err_and(|it| it.is_lost())));
    let upto = replica.state.volume.log().goal.upto;
    let stays = |&(offset, _, key, has_value): &Seen| {
        offset >= upto || (has_value && (offset + 1..upto).all(|later| record(later).2 != key))
    };
    let expected = Vec::from_iter((last + 1..330).map(record).filter(stays));
    assert_eq!(replica.read(last + 1, 1 << 20), Ok(expected));
}

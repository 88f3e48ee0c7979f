//! Records of another cluster.

use quorate_multiraft::directory::Keyspace;

use super::*;
use crate::Stretch;
use crate::copies::Copied;

/// Copies a batch of one record at each of some offsets. Returns the partition's end.
fn copy(replica: &mut Replica, start_offset: i64, range: std::ops::Range<i64>, at: &[i64]) -> i64 {
    let batch = |offset: &i64| {
        let mut one = Builder::default().record(1, Some(b"k"), None).finish(Compression::None);
        batch::assign(&mut one, *offset, 9).unwrap();
        one
    };
    let (source, base_offset) = (Vec::from_iter(at.iter().flat_map(batch)), range.start);
    let batches = batch::copy(&source, range, batch::INFLATED_BYTES_MAX).unwrap().into();
    let settings = Settings::of(&Keyspace::default());
    let copied = Copied::new(Stretch { start_offset, base_offset, batches }, &settings, 0);
    let stamp = Stamp { term: 2, time_ms: 0 };
    let reply = replica.state.volume.change(|log, at| log.copy(copied, stamp, at, Mutants::NONE));
    let Ok(Reply::Copied { end_offset }) = reply else { panic!("{reply:?}") };
    replica.state.commit(Some(&end_offset.to_be_bytes()));
    end_offset
}

fn offsets(replica: &Replica, from: i64) -> Vec<i64> {
    let all = replica.read(from, 1 << 20).unwrap();
    all.into_iter().filter(|it| it.2 == b'k').map(|it| it.0).collect()
}

#[test]
fn a_copy_is_taken_only_at_the_end_or_at_the_start_of_the_source() {
    const FAR: i64 = 1 << 40;
    let disk = MemoryVfs::new();
    let mut replica = Replica::open(&disk);
    assert_eq!(copy(&mut replica, 0, 0..10, &[2, 5]), 10);
    for range in [0..10, 5..20, 11..20] {
        assert_eq!(copy(&mut replica, 3, range.clone(), &[range.end - 1]), 10);
    }
    assert_eq!((replica.state.start_offset(), offsets(&replica, 0)), (0, vec![2, 5]));
    assert_eq!(copy(&mut replica, 3, 10..12, &[11]), 12);
    assert_eq!((replica.state.start_offset(), offsets(&replica, 3)), (3, vec![5, 11]));
    replica.settle().unwrap();

    assert_eq!(copy(&mut replica, FAR, FAR..FAR + 9, &[FAR + 4]), FAR + 9);
    replica.settle().unwrap();
    let mut other = Replica::open(&MemoryVfs::new());
    assert_eq!(other.install(&chunks(replica.state.export(100).unwrap())), Ok(true));
    drop(replica);
    for replica in [Replica::open(&disk), other] {
        assert_eq!((replica.state.start_offset(), replica.state.end_offset()), (FAR, FAR + 9));
        assert_eq!(offsets(&replica, FAR), [FAR + 4]);
    }
}

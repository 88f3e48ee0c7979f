//! The reader returns what the writer wrote. It refuses a damaged file, or reads it to an end.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_bolt::{Bolt, BoltError, Entry, Extent, Writer};

type Bucket = BTreeMap<Vec<u8>, Vec<u8>>;

const PAGE: usize = 4096;

fn write(buckets: &BTreeMap<&str, Bucket>) -> Vec<u8> {
    let extents: Vec<Extent> = buckets
        .values()
        // Backwards: the order does not matter.
        .map(|bucket| bucket.iter().rev().map(|(key, value)| (key.len(), value.len())).collect())
        .collect();
    let mut writer = Writer::new(&extents);
    let (mut file, file_bytes) = (Vec::new(), writer.file_bytes());
    for (name, bucket) in buckets {
        for (key, value) in bucket {
            writer.add(key, value);
            file.append(&mut writer.take());
        }
        writer.end_bucket(name.as_bytes());
    }
    while !writer.finish().expect("it is as planned") {
        assert!(writer.ready_bytes() < 1 << 20, "what is left over is written in small pieces");
        file.append(&mut writer.take());
    }
    file.append(&mut writer.take());
    assert_eq!(file.len() as u64, file_bytes, "it is as long as it was said to be");
    file
}

fn read(file: &[u8]) -> Result<BTreeMap<String, Bucket>, BoltError> {
    let bolt = Bolt::open(file, file.len() as u64)?;
    let mut buckets = BTreeMap::new();
    for entry in bolt.buckets() {
        let Entry { key, bucket, .. } = entry?;
        let bucket = bucket.expect("the root holds buckets alone");
        let pairs = bolt.entries(&bucket).map(|entry| {
            let Entry { key, value, .. } = entry?;
            Ok((key.to_vec(), value.to_vec()))
        });
        let name = String::from_utf8_lossy(&key).into_owned();
        buckets.insert(name, pairs.collect::<Result<_, BoltError>>()?);
    }
    Ok(buckets)
}

fn numbered(keys: u64, value: impl Fn(u64) -> Vec<u8>) -> Bucket {
    (0..keys).map(|number| (number.to_be_bytes().to_vec(), value(number))).collect()
}

fn any_bucket() -> impl Strategy<Value = Bucket> {
    let value_bytes = prop_oneof![0..40_usize, 3_000..5_000_usize, 200_000..300_000_usize];
    let value = (any::<u8>(), value_bytes).prop_map(|(byte, bytes)| vec![byte; bytes]);
    let key = prop::collection::vec(any::<u8>(), 1..30);
    prop::collection::btree_map(key, value, 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_was_written_is_read(a in any_bucket(), b in any_bucket(), c in any_bucket()) {
        let buckets = BTreeMap::from([("a", a), ("b", b), ("c", c)]);
        let found = read(&write(&buckets)).expect("it is whole");
        prop_assert_eq!(found.len(), 3);
        for (name, bucket) in &buckets {
            prop_assert!(found[*name] == *bucket, "bucket {}", name);
        }
    }

    #[test]
    fn a_damaged_file_is_refused_or_read_to_an_end(
        changes in prop::collection::vec((0..20_usize, 0..200_usize, any::<u8>()), 1..6),
        bytes in 0..30 * PAGE,
    ) {
        let buckets = BTreeMap::from([("a", numbered(400, |number| vec![7; number as usize]))]);
        let mut file = write(&buckets);
        for (page, at, byte) in changes {
            let place = page * PAGE + at;
            if let Some(byte_there) = file.get_mut(place) {
                *byte_there = byte;
            }
        }
        file.truncate(file.len().saturating_sub(bytes / 2));
        let _ = read(&file);
    }
}

#[test]
fn trees_of_every_height_have_branches_of_two_children_at_least() {
    // Each leaf has one key.
    let value = |_| vec![1; 1 << 18];
    for keys in [0, 1, 2, 117, 118, 119, 120, 121, 236, 237, 238, 239] {
        let bucket = numbered(keys, value);
        let file = write(&BTreeMap::from([("key", bucket.clone())]));
        assert!(read(&file).expect("it is whole")["key"] == bucket, "{keys} keys");
        for page in file.chunks(PAGE).filter(|page| page[8..10] == [1, 0]) {
            let children = u16::from_le_bytes([page[10], page[11]]);
            assert!((2..=119).contains(&children), "{keys} keys: a branch of {children}");
        }
    }
}

#[test]
fn a_large_bucket_takes_little_more_room_than_its_content() {
    let bucket = numbered(400_000, |number| vec![0; (number % 150) as usize]);
    let content: usize = bucket.iter().map(|(key, value)| 16 + key.len() + value.len()).sum();
    let file = write(&BTreeMap::from([("key", bucket.clone())]));
    assert!(file.len() < content + content / 32, "{} bytes for {content}", file.len());
    assert!(read(&file).expect("it is whole")["key"] == bucket);
}

#[test]
fn more_than_was_planned_is_told_of_at_the_end() {
    let mut writer = Writer::new(&[Extent::default()]);
    for number in 0..3_000_u64 {
        writer.add(&number.to_be_bytes(), &[0; 100]);
    }
    writer.end_bucket(b"key");
    assert!(writer.finish().is_err());
}

#[test]
fn either_meta_page_is_enough_and_none_is_none() {
    let buckets = BTreeMap::from([("a", numbered(3, |_| vec![1]))]);
    let file = write(&buckets);
    for page in [0, 1] {
        let mut damaged = file.clone();
        damaged[page * PAGE + 40] ^= 1;
        assert!(read(&damaged).expect("the other is there")["a"] == buckets["a"]);
        damaged[(1 - page) * PAGE + 40] ^= 1;
        assert!(matches!(read(&damaged), Err(BoltError::NotBolt)));
    }
    assert!(matches!(read(b""), Err(BoltError::NotBolt)));
    assert!(matches!(read(&[0; 9000]), Err(BoltError::NotBolt)));
}

/// The same database with larger pages, as some machines have.
fn with_pages_of(page_bytes: usize, file: &[u8]) -> Vec<u8> {
    let number = |bytes: &[u8]| u64::from_le_bytes(*bytes.first_chunk().expect("there are eight"));
    let mut runs = Vec::new();
    let mut new_ids = BTreeMap::new();
    let (mut at, mut next) = (2 * PAGE, 2);
    while at < file.len() {
        let overflow = u32::from_le_bytes(*file[at + 12..].first_chunk().expect("there are four"));
        let run = &file[at..at + (overflow as usize + 1) * PAGE];
        new_ids.insert(number(run), next);
        next += run.len().div_ceil(page_bytes) as u64;
        at += run.len();
        runs.push(run.to_vec());
    }
    let move_to = |place: &mut [u8]| {
        let new_id: u64 = new_ids[&number(place)];
        place[..8].copy_from_slice(&new_id.to_le_bytes());
    };
    let mut moved = vec![0; next as usize * page_bytes];
    for mut run in runs {
        let (kind, count) = (run[8], usize::from(run[10]) + 256 * usize::from(run[11]));
        for element in (0..count).map(|number| 16 + 16 * number) {
            let [flags, start, key] = [0, 4, 8].map(|field| run[element + field] as usize);
            match (kind, flags) {
                (1, _) => move_to(&mut run[element + 8..]),
                (2, 1) => move_to(&mut run[element + start + key..]),
                _ => {}
            }
        }
        move_to(&mut run);
        let overflow = run.len().div_ceil(page_bytes) as u32 - 1;
        run[12..16].copy_from_slice(&overflow.to_le_bytes());
        let at = number(&run) as usize * page_bytes;
        moved[at..at + run.len()].copy_from_slice(&run);
    }
    for id in 0..2 {
        let mut meta = file[id * PAGE..][..80].to_vec();
        meta[24..28].copy_from_slice(&(page_bytes as u32).to_le_bytes());
        move_to(&mut meta[32..]);
        let sum = meta[16..72].iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
        });
        meta[72..].copy_from_slice(&sum.to_le_bytes());
        moved[id * page_bytes..][..80].copy_from_slice(&meta);
    }
    moved
}

#[test]
fn pages_of_every_size_are_read_and_either_meta_page_tells_it() {
    let buckets = BTreeMap::from([
        ("a", numbered(300_000, |number| vec![7; number as usize % 30])),
        ("b", numbered(3, |_| vec![1; 100_000])),
    ]);
    let file = write(&buckets);
    for page_bytes in [4 << 10, 16 << 10, 64 << 10] {
        let mut moved = with_pages_of(page_bytes, &file);
        for damage in ["none", "the first meta page"] {
            let found = read(&moved).unwrap_or_else(|error| panic!("{page_bytes}: {error}"));
            assert!(
                found["a"] == buckets["a"] && found["b"] == buckets["b"],
                "{page_bytes}, {damage}"
            );
            moved[40] ^= 1;
        }
    }
}

#[test]
fn a_tree_that_comes_back_to_a_page_or_leaves_the_file_is_refused() {
    let buckets = BTreeMap::from([("a", numbered(2, |_| vec![1; 1 << 18]))]);
    let file = write(&buckets);
    let branch = file.chunks(PAGE).position(|page| page[8..10] == [1, 0]).unwrap();
    // The page of the second child, and its own one.
    let second = branch * PAGE + 16 + 16 + 8;
    for (child, why) in [(branch as u64, "comes back"), (1 << 40, "cut short"), (0, "neither")] {
        let mut damaged = file.clone();
        damaged[second..second + 8].copy_from_slice(&child.to_le_bytes());
        let refused = read(&damaged).expect_err("it was taken").to_string();
        assert!(refused.contains(why), "{child}: {refused}");
    }
    let refused = read(&file[..file.len() - PAGE]).expect_err("it was taken").to_string();
    assert!(refused.contains("cut short"), "{refused}");
}

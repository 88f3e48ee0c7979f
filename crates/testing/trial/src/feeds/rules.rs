//! What a feed's topic must hold.
//!
//! Each write counts its key up: with `INCR` in Redis, and as the version of an etcd key. So the records of a key must count up
//! by one, whatever became of the writes that were not answered.

use quorate_core::SortedMap;
use quorate_kafka_keyspace::log::Partition;
use quorate_kafka_wire::batch::{self, Records};
use serde_json::Value;

/// What the names of the counters begin with.
pub(super) const COUNTERS: &str = "feed:n";

/// What clients were told of the counters of one feed.
#[derive(Default)]
pub(super) struct Acknowledged(SortedMap<String, Counts>);

#[derive(Default)]
struct Counts {
    /// The lowest count of a write that was sent after the feed had started.
    first_in_feed: Option<u64>,
    last: u64,
}

impl Acknowledged {
    pub(super) fn note(&mut self, key: &str, count: u64, was_started: bool) {
        let counts = self.0.entry(key.into()).or_default();
        counts.last = counts.last.max(count);
        if was_started {
            counts.first_in_feed = Some(counts.first_in_feed.map_or(count, |it| it.min(count)));
        }
    }

    /// Checks the records of a topic, each partition's in their order. Returns a key whose last write is not among them.
    pub(super) fn check(
        &self,
        records: &[Value],
        has_contents: bool,
    ) -> Result<Option<&str>, String> {
        let mut counted = SortedMap::<&str, Vec<u64>>::new();
        for record in records {
            let Some(key) = record["key"].as_str().filter(|it| it.starts_with(COUNTERS)) else {
                continue;
            };
            let count =
                record["version"].as_u64().or_else(|| record["value"].as_str()?.parse().ok());
            let count = count.ok_or_else(|| format!("{record} has no count"))?;
            let (counts, is_contents) =
                (counted.entry(key).or_default(), record["txn"] == "contents");
            let first = match has_contents {
                true => (!is_contents).then_some(1),
                false => self.0.get(key).and_then(|it| it.first_in_feed),
            };
            if counts.is_empty() && first.is_some_and(|first| count > first) {
                return Err(format!("{key} has a gap before its first record, {count}"));
            } else if is_contents && !(has_contents && counts.is_empty()) {
                return Err(format!("{key} has contents after {counts:?}"));
            }
            counts.push(count);
        }
        counted.iter().try_for_each(|(key, counts)| check_counts(key, counts))?;
        let is_missing = |(key, counts): &(&String, &Counts)| {
            let last = counted.get(key.as_str()).and_then(|it| it.last());
            (has_contents || counts.first_in_feed.is_some())
                && last.is_none_or(|it| *it < counts.last)
        };
        Ok(self.0.iter().find(is_missing).map(|(key, _)| key.as_str()))
    }
}

fn check_counts(key: &str, counts: &[u64]) -> Result<(), String> {
    let mut sorted = counts.to_vec();
    sorted.sort_unstable();
    let what = if sorted.windows(2).any(|it| it[0] == it[1]) {
        "a record twice"
    } else if sorted != counts {
        "records out of order"
    } else if counts.windows(2).any(|it| it[0] + 1 != it[1]) {
        "a gap"
    } else {
        return Ok(());
    };
    Err(format!("{key} has {what}: {counts:?}"))
}

/// All records of a partition; none if they cannot be read.
pub(super) fn records_of(partition: &Partition) -> Option<Vec<Value>> {
    const BYTES: u32 = 64 << 10;
    let (mut all, mut offset) = (Vec::new(), partition.start_offset());
    while offset < partition.end_offset() {
        let bytes = partition.records(offset, BYTES).read(BYTES as usize, true).ok()?;
        offset = batch::split(&bytes).flatten().last()?.0.last_offset() + 1;
        for (_, batch) in batch::split(&bytes).flatten() {
            for record in Records::of(batch).expect("a fetched batch is sound").iter() {
                let value = record.expect("it is sound").value.expect("a record has a value");
                all.push(serde_json::from_slice(value).expect("it is JSON"));
            }
        }
    }
    Some(all)
}

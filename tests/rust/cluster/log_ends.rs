//! A follower is killed, and the end of its log is removed, as by a disk that acknowledged its last writes too early before
//! a power failure. The follower comes back, and no acknowledged write is lost.
//!
//! `QUORATE_LOG_ENDS=50` damages so many logs, instead of two in each way.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_torture::load_test::{assert_stood, load_on, serves};
use quorate_torture::{Cluster, LoadOptions, NodeIndex};

/// Where the records of a segment begin.
const SEGMENT_HEADER_BYTES: usize = 512;
const RECORD_HEADER_BYTES: usize = 32;

/// What happens to the end of a log.
#[derive(Clone, Copy, Debug)]
enum Damage {
    /// The file ends before the last record does.
    Cut,
    /// The last thirty bytes were never written.
    Zeroed,
    /// One bit of the last batch is another.
    Flipped,
    /// The last batch was never written.
    BatchGone,
}

const WAYS: [Damage; 4] = [Damage::BatchGone, Damage::Zeroed, Damage::Flipped, Damage::Cut];

/// The last batch of a log, as `crates/base/storage/src/log/record.rs` lays records out.
struct LastBatch {
    path: PathBuf,
    bytes: Vec<u8>,
    start: usize,
    end: usize,
}

impl LastBatch {
    fn find(log: &Path) -> Self {
        let names =
            fs::read_dir(log).expect("there is a log").map(|entry| entry.expect("a file").path());
        let segments =
            names.filter(|path| path.extension().is_some_and(|suffix| suffix == "segment"));
        let path = segments.max().expect("there is a segment");
        let bytes = fs::read(&path).expect("it can be read");
        let word =
            |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let (mut at, mut start) = (SEGMENT_HEADER_BYTES, SEGMENT_HEADER_BYTES);
        let epoch = word(at + 8);
        while at + RECORD_HEADER_BYTES <= bytes.len() && epoch != 0 && word(at + 8) == epoch {
            // How much was durable when this record was written: its batch begins there.
            start = word(at + 24) as usize;
            at = (at + RECORD_HEADER_BYTES + word(at + 4) as usize).next_multiple_of(8);
        }
        assert!(start < at, "the newest segment of {} is empty", log.display());
        LastBatch { path, start, end: at, bytes }
    }

    fn damage(mut self, how: Damage, round: usize) {
        match how {
            Damage::Cut => self.bytes.truncate(self.end - 30),
            Damage::Zeroed => self.bytes[self.end - 30..self.end].fill(0),
            Damage::Flipped => {
                let at = self.start + round * 7919 % (self.end - self.start);
                self.bytes[at] ^= 1 << (round % 8);
            }
            Damage::BatchGone => self.bytes[self.start..self.end].fill(0),
        }
        fs::write(&self.path, &self.bytes).expect("it can be written");
    }
}

#[tokio::test]
async fn a_follower_whose_log_lost_its_end_serves_again_and_nothing_acknowledged_is_lost() {
    let rounds = std::env::var("QUORATE_LOG_ENDS")
        .map_or(2 * WAYS.len(), |rounds| rounds.parse().expect("QUORATE_LOG_ENDS is a number"));
    let mut cluster =
        Cluster::start(env!("CARGO_BIN_EXE_quorate"), 3).await.expect("a cluster starts");
    let load = load_on(&cluster, LoadOptions::default()).await;
    let mut longest = Duration::ZERO;
    for round in 0..rounds {
        let how = WAYS[round % WAYS.len()];
        let leader = cluster.leader().await.expect("there is a leader");
        let followers: Vec<NodeIndex> = cluster.all().filter(|node| *node != leader).collect();
        let victim = followers[round / WAYS.len() % followers.len()];
        cluster.kill_9(victim).expect("it runs");
        LastBatch::find(&cluster.data_dir(victim).join("log")).damage(how, round);
        let began = Instant::now();
        cluster.launch(victim).expect("it starts");
        for node in cluster.all() {
            cluster.wait_until_ready(node).await.expect("it serves again");
        }
        let took = began.elapsed();
        longest = longest.max(took);
        cluster
            .wait_for_metric(victim, "quorate_member_is_counted", |counted| counted == 1.0)
            .await
            .expect("its vote counts");
        println!("{victim}, {how:?}: every node serves after {} ms", took.as_millis());
        serves(&load).await;
    }
    println!("{rounds} logs damaged; the longest wait was {} ms", longest.as_millis());
    assert_stood(&load.stop().await).await;
    cluster.finish().await.expect("every node stops cleanly");
}

//! Has the chains [hashed](crate::hashes) again that have changed since their last hash.

use std::time::Duration;

use quorate_core::SortedMap;
use quorate_root::levels::ARCHIVE_HASHES;

use super::ArchiveLeader;
use super::orders::{OrderedUpload, Orders, Outcome};
use crate::ChainId;
use crate::calls::{EntrySpan, Operation, Order, UploadState};
use crate::cut::chain_id;

/// The period between two hashes of a chain lets the whole cluster read about so much on average.
const BYTES_PER_MS: u64 = 1 << 10;
/// A hash of a small state counts as so many bytes.
const STATE_BYTES_MIN: u64 = 256 << 10;
const PERIOD_INTERVALS_MIN: u64 = 12;
const PERIOD_MS_MAX: u64 = 24 * 3_600_000;
/// A hash that has failed is ordered again after the period, or after so long.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// A member holds the views of a job until it has hashed them.
const JOB_CHAINS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Hashing {
    /// Each member has at most one.
    pub(super) jobs: Vec<OrderedUpload>,
    /// The chains of recent jobs, each with the time until which it gets no other.
    ordered: SortedMap<ChainId, Duration>,
}

impl ArchiveLeader<'_> {
    pub(super) async fn order_hashes(&mut self) {
        if self.tracks.point.head.level >= ARCHIVE_HASHES.0 {
            let orders = self.plan_hashes();
            let only_hashes = |it| Operation::UploadBases(Order { only_hashes: true, ..it });
            let jobs = self.send(orders, only_hashes).await.0;
            self.hashing.jobs.extend(jobs);
        }
    }

    /// Takes the results of the jobs, after a poll of some members.
    pub(super) fn collect_hashes(&mut self, nodes: &[u64]) {
        for job in std::mem::take(&mut self.hashing.jobs) {
            match self.outcome(&job, nodes) {
                Outcome::Over(Some(state)) => self.note_hashes(job.node, &state),
                Outcome::Over(None) => {}
                Outcome::Runs | Outcome::Waits(_) => self.hashing.jobs.push(job),
            }
        }
    }

    pub(super) fn note_hashes(&mut self, node: u64, state: &UploadState) {
        for hashed in &state.groups {
            let id = chain_id(hashed.group, node);
            let track = self.tracks.open.get_mut(&id);
            if let Some(track) = track.filter(|it| id.1 == 0 || it.term == state.own_term) {
                track.hashes.extend(hashed.hash.clone());
            }
        }
    }

    fn plan_hashes(&mut self) -> Orders {
        let (reports, chains) = (self.roster.reports(), &self.tracks.point.chains);
        let bytes: u64 = chains.values().map(|it| it.state.bytes.max(STATE_BYTES_MIN)).sum();
        let period_ms =
            (bytes / BYTES_PER_MS).max(PERIOD_INTERVALS_MIN * self.settings.interval_ms);
        let period_ms = period_ms.min(PERIOD_MS_MAX);
        let (now, now_ms, mut orders) =
            (self.node.uptime(), self.node.cluster_time().0, Orders::new());
        self.hashing.ordered.retain(|_, until| now < *until);
        for (id, chain) in chains {
            let is_due = chain.hash.as_ref().is_none_or(|it| {
                it.index < chain.state.applied && it.taken_ms.abs_diff(now_ms) >= period_ms
            });
            let is_settled =
                self.tracks.open.get(id).is_some_and(|it| {
                    it.is_published && it.upload.is_none() && it.hashes.is_empty()
                });
            if !is_due || !is_settled || self.hashing.ordered.contains_key(id) {
                continue;
            }
            let sources = reports.of(*id).iter().filter(|it| it.position.has_state);
            let Some(node) = sources.min_by_key(|it| it.rank()).map(|it| it.node) else { continue };
            if self.hashing.jobs.iter().all(|it| it.node != node)
                && orders.get(&node).is_none_or(|it| it.len() < JOB_CHAINS_MAX)
            {
                orders.entry(node).or_default().push(EntrySpan { group: id.0, after: 0, last: 0 });
                let pause = RETRY_AFTER.min(Duration::from_millis(period_ms));
                self.hashing.ordered.insert(*id, now + pause);
            }
        }
        orders
    }
}

//! Keeps the leader from continuing a timeline that has another history than this cluster.
//!
//! | evidence | what has happened |
//! |---|---|
//! | Root has not [recorded](crate::records) the newest point. | Root's disks went back, or a copy of them has written there. |
//! | A shard's log is shorter than its chain, or has another [hash](crate::chain_hash). | That shard's disks went back. |
//! | The store gets points that this leader has not written. | Another cluster from the same disks is running. |
//!
//! Each of these stops the archiving, and nothing else. A chain that can be neither proved nor disproved gets a new base.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::SortedMap;
use quorate_root::levels::TIMELINES;

use super::ArchiveLeader;
use super::orders::Orders;
use crate::calls::{EntrySpan, Operation, Order, SPANS_MAX};
use crate::chain_hash::HashedReplica;
use crate::cut::Reports;
use crate::format::point_name;
use crate::records::{PointOrigin, PointRecords};
use crate::roster::{ANSWER_WITHIN, Roster};
use crate::upload::{no_answer, time_for};
use crate::{Archive, ArchiveError, ChainId, PointHead, RestorePoint, StoreError};

const ROOT_CHAIN: ChainId = (quorate_multiraft::ROOT.0, 0);
/// For how long after a point is due a cluster that has just started leaves that point to another cluster.
const RIVAL_WRITES_WITHIN_MS: u64 = 3_000;
/// How many manifests are tried if the newest ones are damaged.
const HEADS_TRIED_MAX: u64 = 16;

/// The sums of entries, by member and group.
type Sums = SortedMap<(u64, u32), u64>;

#[derive(Default)]
pub(super) struct HistoryGuard {
    records: PointRecords,
    /// Whether `records` has a change that root may lack.
    is_unrecorded: bool,
    /// How far each track was when this leader drew its last stamp, with the track's term.
    stamped: Vec<(ChainId, u64, u64)>,
    pub(super) divergence: Option<String>,
    /// Whether the next cut waits, because this cluster may be a copy of one that is running.
    pub(super) is_waiting: bool,
    /// Whether root's record vouches for the newest point.
    is_recorded: bool,
    /// The runs of the members at the last comparison, unless a chain has had no leader to be compared with.
    compared_runs: Option<Vec<Option<u64>>>,
}

impl ArchiveLeader<'_> {
    /// Fails while the cluster must not continue its timeline.
    pub(super) async fn refuse_if_diverged(&mut self) -> Result<(), ArchiveError> {
        let Some(why) = self.history.divergence.clone() else { return Ok(()) };
        // After a failure, the next round tries again.
        self.record().await.ok();
        self.local.state().progress.has_diverged = true;
        Err(ArchiveError::Refused(why))
    }

    /// Decides whether the newest point in the store is of this history. It loses the chains that must not be continued.
    pub(super) async fn inherit(
        &mut self,
        archive: &Archive,
        point: &mut RestorePoint,
    ) -> Result<(), ArchiveError> {
        let head = newest_readable(archive, point).await?;
        let records = PointRecords::read(self.node).await?;
        // The records of a later leader would say nothing about this point.
        self.confirm_term().await?;
        let mut origin =
            head.map_or(PointOrigin::Outdated, |it| records.origin_of(&it, self.settings));
        if self.node.mutants().has("trusts_any_newest_point") {
            origin = PointOrigin::Recorded;
        }
        let (divergence, number) = (records.divergence(self.settings), point.head.number);
        self.history = HistoryGuard { records, divergence, ..HistoryGuard::default() };
        let (progress, expected, is_first_load) = {
            let mut state = self.local.state();
            let known = state.own_point.filter(|it| it.0 == self.term).map(|it| it.1);
            state.own_point = Some((self.term, known.unwrap_or(number)));
            (state.progress.clone(), known.unwrap_or(number), known.is_none())
        };
        if origin == PointOrigin::Foreign {
            self.history.divergence = Some(format!(
                "restore point {number} is not of this cluster's history: the disks went back to an earlier state, or \
                 another cluster runs on copies of them"
            ));
        } else if number > expected.saturating_add(1) {
            // An earlier leader can add only one point.
            self.diverge("another cluster writes to this archive: one of the two runs on copies of the other's disks".into()).await?;
        }
        self.refuse_if_diverged().await?;
        // The members learn of a point one poll after it is written.
        let is_witnessed = !progress.is_inherited
            && progress.newest > 0
            && ((progress.newest, progress.newest_end_ms) == (number, point.head.end_ms)
                || (is_first_load && progress.newest + 1 == number));
        self.history.is_recorded = origin == PointOrigin::Recorded && !point.chains.is_empty();
        point.chains.retain(|id, chain| match origin {
            PointOrigin::Recorded | PointOrigin::Unrecorded if is_witnessed => true,
            PointOrigin::Recorded => {
                *id == ROOT_CHAIN
                    || id.1 != 0
                    || chain.log_hash.as_ref().is_some_and(|it| it.index >= chain.end())
            }
            _ => false,
        });
        let is_inherited = number > 0 && (progress.is_inherited || progress.newest == 0);
        if is_inherited {
            self.wait_for_rival(&point.head);
        }
        let progress = &mut self.local.state().progress;
        (progress.is_inherited, progress.is_unproved) = (is_inherited, is_inherited);
        progress.has_diverged = false;
        Ok(())
    }

    /// A copy of the disks has root's record too. If the original is running, it writes the next point on time, and so first.
    fn wait_for_rival(&mut self, newest: &PointHead) {
        // An operator who has changed the settings since the start wants this cluster to write.
        if self.local.state().first_edition == Some(self.settings.edition) {
            let wait_ms =
                newest.interval_ms.min(self.settings.interval_ms) + RIVAL_WRITES_WITHIN_MS;
            let age_ms = self.node.cluster_time().0.saturating_sub(newest.end_ms);
            self.cut_due_at =
                self.node.uptime() + Duration::from_millis(wait_ms.saturating_sub(age_ms));
            self.history.is_waiting = true;
        }
    }

    /// Ends that wait when the cut is due. Fails if the next point exists by then, so that the leader begins again.
    pub(super) async fn end_wait(&mut self) -> Result<(), ArchiveError> {
        let Some(archive) = self.archive.as_ref().filter(|_| self.history.is_waiting) else {
            return Ok(());
        };
        let name = point_name(self.tracks.point.head.number + 1);
        match self
            .node
            .timeout(time_for(0), archive.store.get(&name))
            .await
            .ok_or_else(no_answer)?
        {
            Ok(_) => return Err(StoreError::AlreadyExists(name).into()),
            Err(StoreError::NotFound(_)) => self.history.is_waiting = false,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// The stamp of the next point. A point without news keeps the stamp, so an idle cluster's log does not grow.
    pub(super) fn next_stamp(&mut self, level: u32) -> u64 {
        if level < TIMELINES.0 {
            return 0;
        }
        let (history, stored) = (&mut self.history, &self.tracks.point.head);
        let mut ends =
            Vec::from_iter(self.tracks.open.iter().map(|(id, it)| (*id, it.end, it.term)));
        if stored.stamp != 0 && ends == history.stamped {
            return stored.stamp;
        }
        // Root's next entry is the record, or comes before it. So the stamp vouches for that entry too.
        ends.iter_mut().filter(|it| it.0 == ROOT_CHAIN).for_each(|it| it.1 += 1);
        if self.node.mutants().has("forgets_unwritten_points") {
            history.records = PointRecords::default();
        }
        let stamp = self.node.random().max(1);
        history.records.add(self.settings, stored, stamp);
        (history.stamped, history.is_unrecorded) = (ends, true);
        stamp
    }

    /// To be called before each attempt to write the newest point's manifest.
    pub(super) async fn record_point(&mut self) -> Result<(), ArchiveError> {
        self.record().await?;
        self.local.state().own_point = Some((self.term, self.tracks.point.head.number));
        Ok(())
    }

    /// Whether a member has restarted since the logs were compared, or a chain is left to compare.
    pub(super) fn is_comparison_due(&self) -> bool {
        self.history.compared_runs != Some(runs_of(&self.roster))
    }

    /// Compares the logs in this round's reports with the chains.
    pub(super) async fn compare_logs(&mut self) -> Result<(), ArchiveError> {
        let peers = &self.roster.peers;
        for track in self.tracks.open.values_mut() {
            track.log_hash.forget_runs(&|node, run| {
                peers.get(&node).is_none_or(|it| it.run.is_some_and(|present| present != run))
            });
        }
        let sums = self.ask_for_sums().await;
        let (reports, mut is_complete, mut differing) = (self.roster.reports(), true, None);
        for (id, track) in self.tracks.open.iter_mut().filter(|it| it.0.1 == 0) {
            let leader = reports.leader_of(*id);
            let end = track.log_hash.chain.as_ref().map_or(0, |it| it.index).max(track.end);
            let is_shorter =
                leader.is_some_and(|(it, is_confirmed)| is_confirmed && it.position.commit < end);
            if self.node.mutants().has("continues_chains_by_index") {
                track.log_hash.chain = None;
            }
            if is_shorter
                || !track.log_hash.compare(&replicas_of(*id, &self.roster, &reports, &sums))
            {
                differing.get_or_insert(id.0);
            }
            is_complete &= leader.is_some() || !track.log_hash.is_unmatched();
        }
        if let Some(group) = differing {
            let why = format!(
                "shard {group} has another history than the archive: some disks went back to an earlier state"
            );
            return self.diverge(why).await;
        }
        self.history.compared_runs = is_complete.then(|| runs_of(&self.roster));
        if is_complete && self.history.is_recorded {
            self.local.state().progress.is_unproved = false;
        }
        Ok(())
    }

    /// Gives new tracks their hashes, and those from below level 21.
    pub(super) fn begin_hashes(&mut self) {
        let (reports, sums) = (self.roster.reports(), Sums::new());
        for (id, track) in self.tracks.open.iter_mut().filter(|it| it.1.log_hash.chain.is_none()) {
            track.log_hash.begin(&replicas_of(*id, &self.roster, &reports, &sums));
        }
    }

    /// A member that does not answer is left out of the round. Otherwise its chains would begin again.
    async fn ask_for_sums(&mut self) -> Sums {
        let (mut orders, mut sums) = (Orders::new(), Sums::new());
        for replica in self.roster.reports().0 {
            let (track, last) = (self.tracks.open.get(&replica.id), replica.position.commit);
            if let Some(after) =
                track.and_then(|it| it.log_hash.wanted_after(replica.node, replica.position))
            {
                orders.entry(replica.node).or_default().push(EntrySpan {
                    group: replica.id.0,
                    after,
                    last,
                });
            }
        }
        let (mut nodes, mut calls) = (Vec::new(), Vec::new());
        for (&node, spans) in &orders {
            for spans in spans.chunks(SPANS_MAX) {
                let order = Order { spans: spans.to_vec(), ..Order::default() };
                calls.push(self.roster.ask(node, Operation::Sum(order), ANSWER_WITHIN));
                nodes.push(node);
            }
        }
        for (node, (reply, _)) in nodes.into_iter().zip(join_all(calls).await) {
            match reply {
                Some(reply) => sums.extend(reply.sums.iter().map(|it| ((node, it.group), it.sum))),
                None => self.roster.ignore_report(node),
            }
        }
        sums
    }

    /// Stops the archiving. Root remembers that, because the next leader may no longer find the evidence.
    async fn diverge(&mut self, why: String) -> Result<(), ArchiveError> {
        self.history.records.set_divergence(self.settings, why.clone());
        self.history.divergence = Some(why);
        self.history.is_unrecorded = self.node.cluster(false).await?.level >= TIMELINES.0;
        self.refuse_if_diverged().await
    }

    async fn record(&mut self) -> Result<(), ArchiveError> {
        if self.history.is_unrecorded {
            self.history.records.write(self.node, self.term).await?;
            self.history.is_unrecorded = false;
        }
        Ok(())
    }
}

/// The head of the newest point, or of one shortly before it if the point could not be read and so has no chains.
async fn newest_readable(
    archive: &Archive,
    point: &RestorePoint,
) -> Result<Option<PointHead>, ArchiveError> {
    let newest = &point.head;
    if !point.chains.is_empty() {
        return Ok(Some(newest.clone()));
    }
    for number in (newest.number.saturating_sub(HEADS_TRIED_MAX) + 1..=newest.number).rev() {
        match archive.head(number).await {
            Err(ArchiveError::Damaged(_) | ArchiveError::Store(StoreError::NotFound(_))) => {}
            head => return head.map(Some),
        }
    }
    Ok(None)
}

fn runs_of(roster: &Roster) -> Vec<Option<u64>> {
    roster.peers.values().map(|it| it.run).collect()
}

fn replicas_of<'a>(
    id: ChainId,
    roster: &Roster,
    reports: &Reports<'a>,
    sums: &Sums,
) -> Vec<HashedReplica<'a>> {
    let replicas = reports.of(id).iter().filter_map(|it| {
        let (node, position, sum) = (it.node, it.position, sums.get(&(it.node, id.0)).copied());
        Some(HashedReplica { node, run: roster.peers.get(&node)?.run?, position, sum })
    });
    replicas.collect()
}

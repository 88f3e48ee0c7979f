//! Chooses the replicas that upload, and takes their results. All replicas have the same committed entries, so any will do.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{SortedMap, SortedSet};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{FIRST_INDEX, ROOT};

use super::{ArchiveLeader, POLL_EVERY};
use crate::ChainId;
use crate::calls::{EntrySpan, Operation, Order, Poll, SPANS_MAX, UploadState};
use crate::cut::{Reported, chain_id};
use crate::roster::ANSWER_WITHIN;
use crate::tracks::Track;

/// For how long a replica that gave no base is not asked again.
const AVOIDED_FOR: Duration = Duration::from_secs(30);
/// The first and the longest pause between two polls for uploads of changes.
const WAIT_MIN: Duration = Duration::from_millis(20);
const WAIT_MAX: Duration = Duration::from_millis(320);

/// The spans for each member.
pub(super) type Orders = SortedMap<u64, Vec<EntrySpan>>;

/// An upload that a member has accepted.
pub(super) struct OrderedUpload {
    pub(super) id: u64,
    pub(super) node: u64,
    pub(super) number: u64,
    pub(super) is_base: bool,
    /// A [probe](super::failures) has none.
    pub(super) spans: Vec<EntrySpan>,
    ordered_at: Duration,
    /// The leader's field of this name at that time.
    store_worked_at: Duration,
}

pub(super) enum Outcome {
    Runs,
    /// A base waits for the store, which has failed for this reason.
    Waits(String),
    /// There is no state if the member has stopped.
    Over(Option<UploadState>),
}

impl OrderedUpload {
    /// Bases that an earlier leader has ordered. Their success says nothing about the present state of the store.
    pub(super) fn adopted(id: u64, node: u64, number: u64, spans: Vec<EntrySpan>) -> Self {
        let (ordered_at, store_worked_at) = Default::default();
        OrderedUpload { id, node, number, is_base: true, spans, ordered_at, store_worked_at }
    }
}

impl ArchiveLeader<'_> {
    /// Polls some members, and takes the results of their uploads. Returns false if an upload of changes has failed.
    pub(super) async fn poll(&mut self, nodes: Vec<u64>) -> bool {
        let bases =
            self.uploads.iter().filter(|it| it.is_base).map(|it| it.spans.len() as u64).sum();
        self.local.state().progress.pending_bases = bases;
        let progress = self.local.state().progress.clone();
        let uploads = self.uploads.iter().chain(&self.hashing.jobs).map(|it| it.id).collect();
        let (unnamed, asked_for_offers) = (self.unnamed_bases(), self.members_to_ask_for_offers());
        self.roster
            .poll(nodes.clone(), Poll { uploads, progress, unnamed, asked_for_offers })
            .await;
        let mut has_failed = false;
        for upload in std::mem::take(&mut self.uploads) {
            match self.outcome(&upload, &nodes) {
                Outcome::Over(state) => {
                    has_failed |= !self.finish(&upload, state) && !upload.is_base;
                    self.adoption.stored.extend(Some(upload).filter(|it| it.is_base));
                }
                Outcome::Waits(why) if !self.lets_base_wait(upload.node, &why) => {
                    self.finish(&upload, None);
                }
                Outcome::Runs | Outcome::Waits(_) => self.uploads.push(upload),
            }
        }
        self.collect_hashes(&nodes);
        !has_failed
    }

    /// What the last poll, which went to some members, has told of an upload.
    pub(super) fn outcome(&self, upload: &OrderedUpload, nodes: &[u64]) -> Outcome {
        let peer = self.roster.peers.get(&upload.node);
        let has_answered = nodes.contains(&upload.node) && peer.is_some_and(|it| it.run.is_some());
        match peer.and_then(|peer| peer.uploads.iter().find(|it| it.id == upload.id)) {
            Some(state) if state.is_over => Outcome::Over(Some(state.clone())),
            Some(state) => state.waits_for.clone().map_or(Outcome::Runs, Outcome::Waits),
            None if has_answered || self.is_member_down(upload.node) => Outcome::Over(None),
            None => Outcome::Runs,
        }
    }

    /// Ends the tracks that cannot go on, begins the bases that are missing or outweighed, and orders the hashes that are due.
    pub(super) async fn order_bases(&mut self, directory: &Directory) {
        let mut wanted = SortedSet::new();
        let left_out = &self.settings.left_out;
        wanted.extend(self.roster.reports().wanted(directory, left_out).iter().map(|it| it.id));
        self.end_broken_tracks(&wanted);
        if self.adopt_bases() {
            self.end_broken_tracks(&wanted);
        }
        let (orders, terms) = self.plan_bases(&wanted);
        let from_first_entry = self.chains_from_first_entry();
        for upload in self.send(orders, Operation::UploadBases).await.0 {
            for span in &upload.spans {
                let term = terms.get(&upload.node).copied().unwrap_or(0);
                let id = chain_id(span.group, upload.node);
                let has_first_entries = from_first_entry.contains(&id);
                let end = if has_first_entries { FIRST_INDEX.0 } else { span.last };
                let new =
                    Track { term, start: span.last, end, has_first_entries, ..Track::default() };
                self.tracks.open.entry(id).or_insert(new).upload = Some(upload.id);
            }
            self.uploads.push(upload);
        }
        self.order_hashes().await;
    }

    /// After a planned switch, the old cluster has the first states of the shards. It needs no base if it gets all entries.
    fn chains_from_first_entry(&self) -> SortedSet<ChainId> {
        if !self.settings.keeps_first_entries || self.tracks.point.head.number > 0 {
            return SortedSet::new();
        }
        let reports = self.roster.reports();
        let of_shards = reports.0.iter().filter(|it| it.id.1 == 0 && it.id.0 != ROOT.0);
        of_shards
            .filter(|it| it.leads() && it.position.first <= FIRST_INDEX.0 + 1)
            .map(|it| it.id)
            .collect()
    }

    /// Has the reported entries uploaded. Returns false if a later round may get more of them.
    ///
    /// It waits only briefly, so that the cuts go on while the store is slow.
    pub(super) async fn upload_changes(&mut self) -> bool {
        let ((orders, mut is_complete), began) = (self.plan_changes(), self.node.uptime());
        let (uploads, are_accepted) = self.send(orders, Operation::UploadChanges).await;
        self.uploads.extend(uploads.into_iter().map(|it| OrderedUpload { is_base: false, ..it }));
        let mut wait = WAIT_MIN;
        while self.uploads.iter().any(|it| !it.is_base && it.ordered_at >= began) {
            if self.node.uptime() >= began + POLL_EVERY {
                return false;
            }
            self.node.sleep(wait).await;
            wait = WAIT_MAX.min(2 * wait);
            let mut nodes = Vec::from_iter(self.roster.peers.keys().copied());
            nodes.retain(|node| self.uploads.iter().any(|it| it.node == *node));
            is_complete &= self.poll(nodes).await;
        }
        is_complete && are_accepted
    }

    /// Lets all replicas drop the entries that a point names, or that no track needs.
    pub(super) async fn release_entries(&self) {
        let mut orders = Orders::new();
        for Reported { id, node, position, .. } in self.roster.reports().0 {
            let last = match (self.tracks.open.get(&id), self.tracks.point.chains.get(&id)) {
                // The next leader goes on from the newest point, and would need a new base without the later entries.
                (Some(track), Some(chain))
                    if track.is_published && !self.roster.peers[&node].is_filling =>
                {
                    chain.end()
                }
                (track, _) => track.map_or(position.commit, |it| it.end),
            };
            if position.first_kept.is_some_and(|first| first <= last) {
                orders.entry(node).or_default().push(EntrySpan { group: id.0, after: 0, last });
            }
        }
        self.send(orders, Operation::Release).await;
    }

    /// Also returns whether the orders cover all reported entries. A member or a chain with changes in flight gets no order.
    fn plan_changes(&self) -> (Orders, bool) {
        let (reports, mut orders, mut is_complete) = (self.roster.reports(), Orders::new(), true);
        let (mut busy_nodes, mut busy_chains) = (Vec::new(), SortedSet::new());
        for upload in self.uploads.iter().filter(|it| !it.is_base) {
            busy_nodes.push(upload.node);
            busy_chains.extend(upload.spans.iter().map(|it| chain_id(it.group, upload.node)));
        }
        let holders = self.base_holders();
        for (id, track) in &self.tracks.open {
            let is_holder = |it: &Reported<'_>| {
                !track.is_published
                    && holders.get(id) == Some(&it.node)
                    && it.position.commit > track.end
            };
            let mut span = EntrySpan { group: id.0, after: track.end, last: track.end };
            let sources =
                reports.of(*id).iter().filter(|it| it.can_upload() && continues(it, track));
            if let Some(source) = sources.min_by_key(|it| (!is_holder(it), it.rank()))
                && source.position.commit > track.end
                && !busy_nodes.contains(&source.node)
                && !busy_chains.contains(id)
            {
                span.after = self.tracks.next_upload_after(*id, track, source.position.first);
                span.last = source.position.commit;
                orders.entry(source.node).or_default().push(span);
            }
            is_complete &= reports.of(*id).iter().all(|it| it.position.commit <= span.last);
        }
        (orders, is_complete)
    }

    /// Also ends the uploads of bases that no track waits for, so that their members drop the views.
    fn end_broken_tracks(&mut self, wanted: &SortedSet<ChainId>) {
        let reports = self.roster.reports();
        self.tracks.open.retain(|id, track| {
            // A replica that lags may still get the entries, but it may as well get a snapshot.
            let newest =
                reports.of(*id).iter().filter(|it| it.leads()).map(|it| it.position.commit).max();
            let goes_on = newest.is_none_or(|newest| {
                reports.of(*id).iter().any(|it| {
                    continues(it, track) && it.position.commit >= newest.min(track.end + 1)
                })
            });
            let mut others = reports.of(*id).iter().filter(|it| !it.is_shut_out());
            let has_source = newest.is_none()
                || reports.is_stranded(*id)
                || others.any(|it| continues(it, track));
            goes_on
                && has_source
                && (wanted.contains(id) || self.cuts.iter().any(|it| it.positions.contains_key(id)))
        });
        self.uploads.retain(|upload| {
            let is_awaited = |span: &EntrySpan| {
                let track = self.tracks.open.get(&chain_id(span.group, upload.node));
                track.is_some_and(|it| it.upload == Some(upload.id))
            };
            !upload.is_base || upload.spans.is_empty() || upload.spans.iter().any(is_awaited)
        });
    }

    /// Also returns the term of each member's own chain.
    fn plan_bases(&mut self, wanted: &SortedSet<ChainId>) -> (Orders, SortedMap<u64, u64>) {
        let (reports, now) = (self.roster.reports(), self.node.uptime());
        self.unreadable.retain(|_, until| now < *until);
        let (mut orders, mut terms) = (Orders::new(), SortedMap::new());
        // The results of an upload come together, so a missing base must not share one with renewals.
        let has_bases_in_flight = self.uploads.iter().any(|it| it.is_base && !it.spans.is_empty());
        for is_renewal in [false, true] {
            if is_renewal && (has_bases_in_flight || !orders.is_empty()) {
                break;
            }
            for &id in wanted {
                let is_due = if is_renewal {
                    self.tracks.is_outweighed(id)
                } else {
                    !self.tracks.open.contains_key(&id)
                };
                let replicas = if is_due { reports.of(id) } else { &[] };
                let sources = replicas.iter().filter(|it| {
                    it.can_upload()
                        && it.position.has_state
                        && !self.unreadable.contains_key(&(id.0, it.node))
                });
                let start = self.tracks.open.get(&id).map_or(0, |it| it.start);
                let source = sources
                    .filter(|it| it.position.state.applied >= start)
                    .min_by_key(|it| it.rank());
                if let Some(source) = source.filter(|_| replicas.iter().any(Reported::leads)) {
                    terms.insert(id.1, source.position.state.term);
                    orders.entry(source.node).or_default().push(EntrySpan {
                        group: id.0,
                        after: 0,
                        last: 0,
                    });
                }
            }
        }
        (orders, terms)
    }

    /// Returns the orders that the members have accepted, as uploads of bases, and whether those are all.
    pub(super) async fn send(
        &self,
        orders: Orders,
        operation: fn(Order) -> Operation,
    ) -> (Vec<OrderedUpload>, bool) {
        let (number, mut accepted, mut is_complete) =
            (self.tracks.point.head.number + 1, Vec::new(), true);
        let (ordered_at, store_worked_at) = (self.node.uptime(), self.store_worked_at);
        for batch in 0.. {
            let (mut sent, mut calls) = (Vec::new(), Vec::new());
            for (&node, spans) in &orders {
                let spans = spans.chunks(SPANS_MAX).nth(batch).unwrap_or_default();
                if spans.is_empty() && batch > 0 {
                    continue;
                }
                let id = self.node.random();
                calls.push(self.roster.ask(
                    node,
                    operation(Order { id, number, spans: spans.to_vec(), only_hashes: false }),
                    ANSWER_WITHIN,
                ));
                sent.push((id, node));
            }
            if calls.is_empty() {
                break;
            }
            for ((reply, _), (id, node)) in join_all(calls).await.into_iter().zip(sent) {
                is_complete &= reply.is_some();
                accepted.extend(reply.map(|it| OrderedUpload {
                    id,
                    node,
                    number,
                    is_base: true,
                    spans: it.accepted,
                    ordered_at,
                    store_worked_at,
                }));
            }
        }
        (accepted, is_complete)
    }

    /// Takes the result of an upload, which has none if its member has stopped. Returns whether it has succeeded.
    fn finish(&mut self, upload: &OrderedUpload, state: Option<UploadState>) -> bool {
        let (now, mut stored) = (self.node.uptime(), SortedMap::new());
        let has_succeeded = state.as_ref().is_some_and(|it| it.error.is_none());
        if let Some(state) = state {
            if let Some(why) = &state.error {
                self.note_failure(upload.node, why, upload.store_worked_at);
            } else if let Some(peer) = self.roster.peers.get_mut(&upload.node) {
                peer.failure = None;
                self.store_worked_at = self.store_worked_at.max(upload.ordered_at);
            }
            self.note_hashes(upload.node, &state);
            stored.extend(state.groups.into_iter().map(|it| (it.group, it.pieces)));
        }
        for span in &upload.spans {
            let (id, pieces) = (chain_id(span.group, upload.node), stored.remove(&span.group));
            if !upload.is_base {
                self.tracks.add_changes(id, span.after, pieces.unwrap_or_default());
            } else if let Some(track) = self.tracks.open.get_mut(&id)
                && track.upload.take_if(|it| *it == upload.id).is_some()
            {
                if pieces.is_none() && has_succeeded {
                    self.unreadable.insert((span.group, upload.node), now + AVOIDED_FOR);
                }
                track.base = pieces.filter(|_| span.last >= track.start).map(|it| (span.last, it));
                if track.base.is_none() && !track.is_published {
                    self.tracks.open.remove(&id);
                }
            }
        }
        has_succeeded
    }
}

/// Whether a replica has a track's history, and has dropped none of the entries that the track needs next.
fn continues(replica: &Reported<'_>, track: &Track) -> bool {
    replica.position.first <= track.end + 1
        && track.log_hash.is_matched_by(replica.node)
        && (replica.id.1 == 0 || replica.position.state.term == track.term)
}

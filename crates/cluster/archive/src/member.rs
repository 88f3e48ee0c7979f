//! The duty of every member: it answers root's leader, and runs the [leader's duty](crate::leader) while it leads root.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{AbortHandle, abortable, try_join};
use quorate_core::{GroupId, SortedMap, lock};
use quorate_duties::rest::Changing;
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode, until};
use quorate_multiraft::archive::LogPosition;
use quorate_multiraft::log_hash::sum_of;
use quorate_multiraft::{EventLoop, GUEST};
use quorate_root::error::Error;

use crate::callers::CallerTokens;
use crate::calls::{
    ArchiveCall, ArchiveReply, BaseOffer, CopyEntries, EntrySpan, IsFilling, Operation, Order,
    PauseCommits, Poll, ReleaseEntries, ReportPositions, SpanSum, TakeBase, UploadState,
    UploadedGroup,
};
use crate::hashes::hash_views;
use crate::timelines::store_of;
use crate::transfers::Lanes;
use crate::upload::{Source, no_answer, time_for, upload};
use crate::{
    Archive, ArchiveError, ArchiveProgress, ArchiveSettings, ObjectStore, StoreError, StoreOpener,
    WriteFence, leader,
};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// After so long without a poll, a member ends its uploads and so drops their views.
const UNPOLLED_MAX: Duration = Duration::from_secs(120);
/// For how long a fence lets the writes in flight end with their replies.
const SEAL_AFTER: Duration = Duration::from_secs(1);
/// No pause is longer, whatever the caller asks for.
pub(crate) const PAUSE_TICKS_MAX: u32 = 12;

/// The archiver of one node. All clones share their state.
#[derive(Clone)]
pub(crate) struct MemberArchiver {
    pub(crate) node: LocalNode,
    state: Arc<Mutex<ArchiverState>>,
}

#[derive(Default)]
pub(crate) struct ArchiverState {
    pub(crate) progress: ArchiveProgress,
    pub(crate) uploaded_bytes: u64,
    /// The uploads of bases take turns for each piece. That bounds their memory, and a small base need not wait for a large one.
    pub(crate) base_turn: Arc<tokio::sync::Mutex<()>>,
    pub(crate) lanes: Lanes,
    /// The last failure of a base's write, unless a write has succeeded since.
    pub(crate) base_waits_for: Option<String>,
    opener: Option<Arc<dyn StoreOpener>>,
    settings: Option<ArchiveSettings>,
    /// The store in which this member has found the archive, with the edition of its settings.
    pub(crate) store: Option<(u64, Arc<dyn ObjectStore>)>,
    /// The edition of the settings that this process began with; 0 if it had none.
    pub(crate) first_edition: Option<u64>,
    /// A term in which this member has led, and the last point that it has written in that term or found at its start.
    pub(crate) own_point: Option<(u64, u64)>,
    /// Whether a check of the newest point has failed since the last poll.
    pub(crate) has_found_fault: bool,
    pub(crate) tokens: CallerTokens,
    run: u64,
    /// The round of the last report.
    round: u64,
    /// The id of the last report.
    report: u64,
    /// The positions in the last report.
    reported: SortedMap<u32, (EventLoop, LogPosition)>,
    uploads: Vec<RunningUpload>,
    polled_at: Duration,
    /// When this member has first seen the present fence.
    fenced_at: Option<Duration>,
    /// The version of the newest directory that the gate has followed.
    gate_version: u64,
}

/// An upload, which ends when this is dropped.
struct RunningUpload {
    state: UploadState,
    accepted: Vec<EntrySpan>,
    /// Only an upload of bases has one, unless it has failed.
    offer: Option<BaseOffer>,
    task: AbortHandle,
}

/// Starts a node's archiver. It sends nothing until the cluster has an archive.
pub fn start(node: &LocalNode, opener: Option<Arc<dyn StoreOpener>>, services: &mut CallTable) {
    let member = MemberArchiver::of(node);
    member.state().opener = opener;
    node.spawn("archiver", member.clone().run());
    services.add(move |call: ArchiveCall| member.clone().answer_peer(call));
}

impl MemberArchiver {
    pub(crate) fn of(node: &LocalNode) -> Self {
        MemberArchiver { node: node.clone(), state: node.state() }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ArchiverState> {
        lock(&self.state)
    }

    pub(crate) fn open_store(&self, url: &str) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let opener = self.state().opener.clone();
        opener.ok_or_else(|| StoreError::Invalid("this program has no stores".into()))?.open(url)
    }

    /// The store with all timelines.
    pub(crate) fn whole_store(
        &self,
        settings: &ArchiveSettings,
    ) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let opened = self.state().store.clone().filter(|it| it.0 == settings.edition);
        opened.map_or_else(|| self.open_store(&settings.url), |it| Ok(it.1))
    }

    /// Each member looks for the owner itself. Otherwise it could write to a local folder that only has the same path.
    pub(crate) async fn archive(
        &self,
        settings: &ArchiveSettings,
    ) -> Result<Archive, ArchiveError> {
        let whole = self.whole_store(settings)?;
        let store = store_of(whole.clone(), settings.timeline());
        let archive =
            self.node.timeout(time_for(0), Archive::open(store)).await.ok_or_else(no_answer)??;
        if archive.owner != settings.owner {
            return Err(ArchiveError::OtherCluster);
        }
        self.state().store = Some((settings.edition, whole));
        Ok(archive)
    }

    /// Reads the settings from this node's replica of root.
    pub(crate) async fn follow_settings(&self) -> Result<Option<ArchiveSettings>, Error> {
        let root = self.node.root_state().await?;
        let (settings, mut state) =
            (root.directory.catalog().active_archive().cloned(), self.state());
        state.tokens.forget_former_members(&root.members);
        // Several tasks read the directory, and may get here in another order.
        if root.directory_version >= state.gate_version {
            self.node.write_gate().follow(&root.directory);
            let fence = root.directory.catalog().write_fence();
            log_fence(state.settings.as_ref().and_then(|it| it.fence.as_ref()), fence);
            state.fenced_at = fence.map(|_| state.fenced_at.unwrap_or(self.node.uptime()));
            state.gate_version = root.directory_version;
        }
        state.first_edition.get_or_insert(settings.as_ref().map_or(0, |it| it.edition));
        if state.settings.as_ref().map(|it| (&it.url, it.timeline()))
            != settings.as_ref().map(|it| (&it.url, it.timeline()))
        {
            state.own_point = None;
            (state.progress, state.store, state.report, state.reported) = Default::default();
        }
        if state.settings != settings || self.node.uptime() > state.polled_at + UNPOLLED_MAX {
            state.uploads.clear();
            state.base_waits_for = None;
            state.settings.clone_from(&settings);
        }
        if state.run == 0 && settings.is_some() {
            state.run = self.node.random().max(1);
        }
        Ok(settings)
    }

    /// Answers root's leader.
    pub(crate) fn answer(
        self,
        call: ArchiveCall,
    ) -> BoxFuture<'static, Result<ArchiveReply, Error>> {
        Box::pin(async move {
            let known = self.state().settings.clone().filter(|it| it.edition == call.edition);
            let settings = if known.is_some() { known } else { self.follow_settings().await? };
            let settings =
                settings.filter(|it| it.edition == call.edition).ok_or(Error::NotLeader)?;
            let run = self.state().run;
            let has_reported = self.state().round == call.round;
            let reply = match call.operation.ok_or(Error::NotLeader)? {
                Operation::Poll(poll) => self.poll(*poll).await?,
                _ if call.run != run => return Err(Error::NotLeader),
                Operation::Confirm(_) => return Err(Error::NotLeader),
                // No call would end a pause that its report has overtaken.
                Operation::Pause(_) if has_reported => ArchiveReply::default(),
                Operation::Pause(ticks) => self.pause(ticks.min(PAUSE_TICKS_MAX)).await?,
                Operation::Report(known) => self.report(call.round, known).await?,
                Operation::UploadBases(order) => self.begin_upload(settings, order, true).await?,
                Operation::UploadChanges(order) => {
                    self.begin_upload(settings, order, false).await?
                }
                Operation::Sum(order) => self.sum_up(order.spans).await?,
                Operation::Release(order) => {
                    self.node.call_loops(ReleaseEntries(order.spans)).await?;
                    ArchiveReply::default()
                }
            };
            Ok(ArchiveReply { run, ..reply })
        })
    }

    async fn run(self) {
        loop {
            let has_no_archive = self.state().settings.is_none();
            self.node.rest_if(has_no_archive, CHECK_EVERY, Changing::CLUSTER).await;
            let Some(led) = self.leadership().await else { continue };
            let changed = async {
                while self.leadership().await.as_ref() == Some(&led) {
                    self.node.next_round(CHECK_EVERY).await;
                }
            };
            until(changed, leader::lead(&self, &led.0, led.1)).await;
        }
    }

    /// The settings and root's term, if there is an archive and this node leads root.
    async fn leadership(&self) -> Option<(ArchiveSettings, u64)> {
        let settings = self.follow_settings().await.ok()??;
        let status = self.node.status().await.ok()?;
        (status.leader == Some(self.node.me())).then_some((settings, status.term))
    }

    /// A poll passes through all loops, so no pause begins while one of them hangs.
    async fn poll(&self, poll: Poll) -> Result<ArchiveReply, Error> {
        let uploads = {
            let mut state = self.state();
            state.polled_at = self.node.uptime();
            let uploads = state.poll_uploads(&poll, self.node.me().0);
            if poll.progress.newest == 0
                && state.progress.newest > 0
                && poll.progress.pending_bases == 0
            {
                // The leader has restarted, and has not read the store yet.
                state.progress.error = poll.progress.error;
                state.progress.has_diverged |= poll.progress.has_diverged;
            } else {
                state.progress = poll.progress;
            }
            uploads
        };
        let calls = Vec::from_iter(self.node.loops().map(|it| self.node.call_loop(it, IsFilling)));
        let mut is_filling = false;
        for call in calls {
            is_filling |= call.await?;
        }
        let has_found_fault = std::mem::take(&mut self.state().has_found_fault);
        let is_due = self.state().fenced_at.is_some_and(|it| self.node.uptime() >= it + SEAL_AFTER);
        let is_sealed = is_due && self.node.write_gate().seal();
        Ok(ArchiveReply {
            is_filling,
            uploads,
            has_found_fault,
            is_sealed,
            ..ArchiveReply::default()
        })
    }

    async fn sum_up(&self, spans: Vec<EntrySpan>) -> Result<ArchiveReply, Error> {
        let mut sums = Vec::new();
        for mut span in spans {
            let Some(at) = self.state().reported.get(&span.group).map(|it| it.0) else { continue };
            let mut sum = 0_u64;
            while span.after < span.last {
                let (entries, after) =
                    (self.node.call_loop(at, CopyEntries(span)).await?, span.after);
                if entries.is_empty() {
                    break;
                }
                span.after += entries.len() as u64;
                sum = sum
                    .wrapping_add(self.node.run_blocking(move || sum_of(after, &entries)).await?);
            }
            sums.extend((span.after == span.last).then_some(SpanSum { group: span.group, sum }));
        }
        Ok(ArchiveReply { sums, ..ArchiveReply::default() })
    }

    async fn pause(&self, ticks: u32) -> Result<ArchiveReply, Error> {
        let calls = Vec::from_iter(
            self.node.loops().map(|it| self.node.call_loop(it, PauseCommits(ticks))),
        );
        let mut sum = 0;
        for call in calls {
            sum += call.await?;
        }
        Ok(ArchiveReply { pause: Some(sum), ..ArchiveReply::default() })
    }

    async fn report(&self, round: u64, known: u64) -> Result<ArchiveReply, Error> {
        self.state().round = round;
        let calls = Vec::from_iter(
            self.node.loops().map(|it| (it, self.node.call_loop(it, ReportPositions))),
        );
        let (mut reply, mut present) =
            (ArchiveReply { pause: Some(0), ..ArchiveReply::default() }, SortedMap::new());
        for (event_loop, call) in calls {
            let (pause, positions) = call.await?;
            reply.pause = reply.pause.zip(pause).map(|(sum, number)| sum + number);
            present.extend(positions.into_iter().map(|it| (it.state.group, (event_loop, it))));
        }
        let mut state = self.state();
        if let Some((_, guest)) = present.get_mut(&GUEST.0) {
            // Each run counts the guest machine's records from 1.
            guest.state.term ^= state.run;
        }
        reply.is_difference = known != 0 && known == state.report;
        if !reply.is_difference {
            state.reported.clear();
        }
        let changed = present.iter().filter(|(group, it)| state.reported.get(*group) != Some(*it));
        reply.positions = changed.map(|(_, it)| it.1.clone()).collect();
        reply.removed =
            state.reported.keys().copied().filter(|it| !present.contains_key(it)).collect();
        reply.report = self.node.random();
        (state.report, state.reported) = (reply.report, present);
        Ok(reply)
    }

    async fn begin_upload(
        &self,
        settings: ArchiveSettings,
        order: Order,
        is_base: bool,
    ) -> Result<ArchiveReply, Error> {
        let Order { id, number, spans, only_hashes } = order;
        let (mut sources, mut calls, mut views) = (Vec::new(), Vec::new(), Vec::new());
        for span in spans {
            match self.state().reported.get(&span.group).map(|it| it.0) {
                Some(at) if is_base => {
                    calls.push(self.node.call_loop(at, TakeBase(GroupId(span.group))))
                }
                Some(at) => sources.push(Source::Changes(at, span)),
                None => {}
            }
        }
        for call in calls {
            views.extend(call.await?);
        }
        sources.extend(views.iter().cloned().map(Source::Base));
        let repeated =
            self.state().uploads.iter().find(|it| it.state.id == id).map(|it| it.accepted.clone());
        if let Some(accepted) = repeated {
            return Ok(ArchiveReply { accepted, ..ArchiveReply::default() });
        }
        let (accepted, run) = (Vec::from_iter(sources.iter().map(Source::span)), self.state().run);
        let own_view = views.iter().find(|it| it.info.group == GUEST.0);
        let own_term = own_view.map_or(0, |it| it.info.term ^ run);
        let has_bases = !views.is_empty() && !only_hashes;
        let offer = has_bases.then(|| BaseOffer::new(number, accepted.clone()));
        let member = self.clone();
        let (work, task) = abortable(async move {
            let hashes = hash_views(&member, &settings, views);
            let result = if only_hashes {
                drop(sources);
                hashes.await
            } else {
                try_join(upload(&member, &settings, number, sources), hashes).await.map(with_hashes)
            };
            member.state().end_upload(id, is_base, result);
        });
        let state = UploadState { id, own_term, ..UploadState::default() };
        self.state().uploads.push(RunningUpload { state, accepted: accepted.clone(), offer, task });
        self.node.spawn("archive upload", work);
        Ok(ArchiveReply { accepted, ..ArchiveReply::default() })
    }
}

impl ArchiverState {
    fn end_upload(
        &mut self,
        id: u64,
        is_base: bool,
        result: Result<Vec<UploadedGroup>, ArchiveError>,
    ) {
        let Some(running) = self.uploads.iter_mut().find(|it| it.state.id == id) else { return };
        running.state.is_over = true;
        match result {
            Ok(groups) => running.state.groups = groups,
            Err(error) => (running.state.error, running.offer) = (Some(error.to_string()), None),
        }
        if !is_base {
            let (spans, stored) = (running.accepted.clone(), running.state.groups.clone());
            for offer in self.uploads.iter_mut().filter_map(|it| it.offer.as_mut()) {
                offer.note_changes(&spans, &stored);
            }
        }
    }

    /// Ends the uploads that a leader does not want, and returns the states that it has asked for.
    fn poll_uploads(&mut self, poll: &Poll, me: u64) -> Vec<UploadState> {
        let (wants_offers, mut states) = (poll.asked_for_offers.contains(&me), Vec::new());
        self.uploads.retain(|RunningUpload { state, offer, .. }| {
            if poll.uploads.contains(&state.id) {
                let waits_for = self.base_waits_for.clone().filter(|_| offer.is_some());
                states.push(UploadState { waits_for, ..state.clone() });
            } else if wants_offers && offer.is_some() {
                let (id, own_term, offer) = (state.id, state.own_term, offer.clone());
                states.push(UploadState { id, own_term, offer, ..UploadState::default() });
            } else {
                return poll.unnamed.contains(&state.id);
            }
            true
        });
        states
    }
}

impl Drop for RunningUpload {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn with_hashes(
    (mut groups, hashes): (Vec<UploadedGroup>, Vec<UploadedGroup>),
) -> Vec<UploadedGroup> {
    for hashed in hashes {
        if let Some(stored) = groups.iter_mut().find(|it| it.group == hashed.group) {
            stored.hash = hashed.hash;
        }
    }
    groups
}

fn log_fence(before: Option<&WriteFence>, now: Option<&WriteFence>) {
    match now {
        _ if before == now => {}
        None => tracing::info!("the fence is released, and the cluster takes writes again"),
        Some(WriteFence { standby, point: 0, .. }) => {
            tracing::warn!(standby, "the cluster takes no writes during a switch to its standby");
        }
        Some(WriteFence { standby, point, .. }) => tracing::error!(
            standby,
            point,
            "the cluster is fenced and takes no writes, because its standby was promoted; see `quorate status`"
        ),
    }
}

//! The view change (section 4.4), and its timer (section 4.5.2).

use std::sync::Arc;

use quorate_core::{Out, SortedMap};

use super::{
    Config, Message, NewView, Pbft, Proposal, Record, Replica, Signed, Timer, View, ViewChange,
    Vote,
};

/// The timeout doubles at most so often, which keeps it from overflowing.
const DOUBLINGS_MAX: u32 = 20;

impl ViewChange {
    /// Whether it proves all that it says. A Byzantine replica can leave a certificate out, but cannot invent one.
    fn is_valid(&self, config: &Config) -> bool {
        let low = self.stable.as_ref().map_or(0, |stable| stable.what().seq());
        let is_stable = |vote: &Signed<Vote>| matches!(vote.what(), Vote::Checkpoint(_));
        let is_prepared = |vote: &Signed<Vote>| {
            matches!(vote.what(), Vote::Prepare(it)
                if it.view < self.view && it.seq > low && it.seq - low <= config.window())
        };
        self.stable.iter().all(is_stable)
            && self.prepared.iter().all(is_prepared)
            && self.stable.iter().all(|it| it.count() >= config.quorum())
            && (self.prepared.iter().all(|it| it.count() >= config.quorum())
                || config.mutants.has("trusts_what_is_reported"))
    }
}

impl NewView {
    fn is_valid(&self, config: &Config) -> bool {
        self.changes.len() >= config.quorum()
            && self.changes.iter().all(|(node, change)| {
                change.is_by(*node)
                    && change.what().view == self.view
                    && change.what().is_valid(config)
            })
    }

    /// The latest stable checkpoint that is reported.
    fn stable(&self) -> Option<&Signed<Vote>> {
        let reported = self.changes.values().filter_map(|change| change.what().stable.as_ref());
        reported.max_by_key(|stable| stable.what().seq())
    }

    /// What the view begins with after the sequence number `low`: the request that was prepared in the latest view, or null.
    ///
    /// A committed request was prepared at a quorum. That quorum shares a correct replica with this one, which reports it.
    fn proposals(&self, config: &Config, low: u64) -> Vec<Proposal> {
        if config.mutants.has("drops_prepared") {
            return Vec::new();
        }
        let mut latest: SortedMap<u64, Proposal> = SortedMap::new();
        let reported = self.changes.values().flat_map(|change| &change.what().prepared);
        for proposal in reported.filter_map(|vote| vote.what().proposal()) {
            let known = latest.entry(proposal.seq).or_insert(proposal);
            if (proposal.view > known.view) != config.mutants.has("takes_the_oldest_certificate") {
                *known = proposal;
            }
        }
        let high = latest.keys().next_back().copied().unwrap_or(0);
        let request = |seq| latest.get(&seq).and_then(|proposal| proposal.request);
        (low + 1..=high)
            .map(|seq| Proposal { view: self.view, seq, request: request(seq) })
            .collect()
    }
}

impl Replica {
    /// Stops voting in all views before `view`, and tells the others.
    pub(super) fn leave(&mut self, config: &Config, view: View, out: &mut Out<'_, Pbft>) {
        self.persist(Record::Left(view), out);
        self.failed_views += 1;
        self.drop_old_votes();
        self.announce_view_change(config, out);
    }

    pub(super) fn announce_view_change(&mut self, config: &Config, out: &mut Out<'_, Pbft>) {
        let change = ViewChange {
            view: self.view(),
            stable: self.durable.stable.clone(),
            prepared: self.durable.prepared.values().cloned().collect(),
        };
        let change = Arc::new(Signed::new(config, change));
        self.changes.insert(config.me, change.clone());
        config.broadcast(&Message::ViewChange(change), out);
    }

    pub(super) fn on_view_change(
        &mut self,
        config: &Config,
        change: Arc<Signed<ViewChange>>,
        out: &mut Out<'_, Pbft>,
    ) {
        let view = change.what().view;
        if view < self.awaits() || !change.what().is_valid(config) {
            return;
        }
        for signer in config.others().filter(|node| change.is_by(*node)) {
            if self.changes.get(&signer).is_none_or(|known| known.what().view < view) {
                self.changes.insert(signer, change.clone());
            }
        }
        // Of f + 1 replicas one is correct, so the Byzantine ones alone cannot force a view change.
        let mut wanted: Vec<View> = self.changes.values().map(|it| it.what().view).collect();
        wanted.sort_unstable();
        if let Some(view) = wanted.into_iter().nth_back(config.f()).filter(|it| *it > self.view()) {
            self.leave(config, view, out);
        }
    }

    /// As the primary of the view that it wants, begins that view once a quorum wants it.
    pub(super) fn begin_view(&mut self, config: &Config, out: &mut Out<'_, Pbft>) {
        let view = self.view();
        if !self.is_changing_view() || config.primary(view) != config.me {
            return;
        }
        let mut changes = self.changes.clone();
        changes.retain(|_, change| change.what().view == view);
        if changes.len() >= config.quorum() {
            let new_view = Arc::new(Signed::new(config, NewView { view, changes }));
            let proposals = self.enter(config, new_view.clone(), out);
            // Only now is it sent: after a crash this primary must not begin the view in another way.
            config.broadcast(&Message::NewView(new_view), out);
            proposals.into_iter().for_each(|it| self.vote(config, Vote::Prepare(it), out));
        }
    }

    pub(super) fn on_new_view(
        &mut self,
        config: &Config,
        new_view: Arc<Signed<NewView>>,
        out: &mut Out<'_, Pbft>,
    ) {
        let view = new_view.what().view;
        if view >= self.awaits()
            && new_view.is_by(config.primary(view))
            && new_view.what().is_valid(config)
        {
            for proposal in self.enter(config, new_view, out) {
                self.vote(config, Vote::Prepare(proposal), out);
            }
        }
    }

    /// Enters a view, and returns the proposals that it has accepted with it.
    fn enter(
        &mut self,
        config: &Config,
        new_view: Arc<Signed<NewView>>,
        out: &mut Out<'_, Pbft>,
    ) -> Vec<Proposal> {
        // First the checkpoint. The view has no proposals up to it, and the primary must not be free to make any.
        if let Some(stable) = new_view.what().stable() {
            self.on_checkpoint(config, stable, out);
        }
        let proposals = new_view.what().proposals(config, self.stable());
        let view = new_view.what().view;
        self.persist(Record::Entered(new_view, proposals.clone()), out);
        self.changes.retain(|_, change| change.what().view > view);
        self.drop_old_votes();
        proposals
    }

    fn drop_old_votes(&mut self) {
        let view = self.view();
        self.votes.retain(|vote| vote.proposal().is_none_or(|proposal| proposal.view >= view));
    }

    /// A backup's timer runs for its oldest pending request. If any execution restarted it, a primary could serve one client
    /// and ignore another. In a view change it runs only once a quorum has come this far, so a replica that is cut off does not
    /// run ahead.
    pub(super) fn set_timer(&mut self, config: &Config, out: &mut Out<'_, Pbft>) {
        let view = self.view();
        let timed = if self.is_changing_view() {
            let joined = self.changes.values().filter(|change| change.what().view >= view);
            (joined.count() >= config.quorum()).then_some((view, None))
        } else {
            let oldest = self.pending.first().filter(|_| config.primary(view) != config.me);
            oldest.map(|request| (view, Some(*request)))
        };
        if std::mem::replace(&mut self.timed, timed) == timed {
            return;
        }
        if timed.is_none() {
            return out.disarm(Timer::Suspect);
        }
        let factor = 1 << self.failed_views.min(DOUBLINGS_MAX);
        let usual = &config.view_timeout;
        out.arm(Timer::Suspect, usual.start * factor..usual.end * factor);
    }
}

//! A new leader goes on with the bases that an earlier one has ordered, and that their members [offer](crate::offers).

use quorate_core::{SortedMap, SortedSet};

use super::ArchiveLeader;
use super::orders::OrderedUpload;
use crate::ChainId;
use crate::calls::{BaseOffer, EntrySpan};
use crate::cut::chain_id;
use crate::tracks::Track;

#[derive(Default)]
pub(super) struct Adoption {
    /// The members whose offers this leader has seen.
    asked: SortedSet<u64>,
    /// The finished uploads of bases, until points name all of their bases.
    pub(super) stored: Vec<OrderedUpload>,
}

impl ArchiveLeader<'_> {
    pub(super) fn members_to_ask_for_offers(&self) -> Vec<u64> {
        self.roster.peers.keys().copied().filter(|it| !self.adoption.asked.contains(it)).collect()
    }

    /// The ids of the finished uploads that the next leader could still use.
    pub(super) fn unnamed_bases(&mut self) -> Vec<u64> {
        self.adoption.stored.retain(|upload| {
            upload.spans.iter().any(|span| {
                let track = self.tracks.open.get(&chain_id(span.group, upload.node));
                track.and_then(|it| it.base.as_ref()).is_some_and(|it| it.0 == span.last)
            })
        });
        self.adoption.stored.iter().map(|it| it.id).collect()
    }

    /// The member that has each base that no point names yet.
    pub(super) fn base_holders(&self) -> SortedMap<ChainId, u64> {
        let mut holders = SortedMap::new();
        for upload in self.adoption.stored.iter().chain(&self.uploads).filter(|it| it.is_base) {
            let node = upload.node;
            holders.extend(upload.spans.iter().map(|it| (chain_id(it.group, node), node)));
        }
        holders
    }

    /// Takes the offers from the last poll. Returns whether there were any.
    pub(super) fn adopt_bases(&mut self) -> bool {
        let mut offers = Vec::new();
        for (&node, peer) in self.roster.peers.iter_mut().filter(|it| it.1.run.is_some()) {
            if self.adoption.asked.insert(node) {
                for state in &mut peer.uploads {
                    offers
                        .extend(state.offer.take().map(|it| (state.id, node, state.own_term, it)));
                }
            }
        }
        let has_offers = !offers.is_empty();
        for (id, node, own_term, offer) in offers {
            self.adopt(id, node, own_term, offer);
        }
        has_offers
    }

    fn adopt(&mut self, id: u64, node: u64, own_term: u64, offer: BaseOffer) {
        // Pruning may have deleted the unnamed objects below the floor. A point that could not be read has no known floor.
        let head = &self.tracks.point.head;
        let floor = if head.floor == 0 { head.number + 1 } else { head.floor };
        if offer.number < floor {
            return;
        }
        let mut adopted = Vec::<EntrySpan>::new();
        for (span, noted) in offer.spans.into_iter().zip(offer.changes) {
            let chain = chain_id(span.group, node);
            if let Some(track) = self.tracks.open.get_mut(&chain) {
                let is_renewal = track.is_published
                    && track.start < span.last
                    && (chain.1 == 0 || track.term == own_term);
                if !is_renewal || track.upload.is_some() || track.base.is_some() {
                    continue;
                }
                track.upload = Some(id);
            } else {
                let changes = noted.pieces.into_iter().take_while(|it| it.number >= floor);
                let (changes, start) = (Vec::from_iter(changes), span.last);
                let (end, upload) = (changes.last().map_or(start, |it| it.last), Some(id));
                let track =
                    Track { term: own_term, start, end, upload, changes, ..Track::default() };
                self.tracks.open.insert(chain, track);
            }
            adopted.push(span);
        }
        if !adopted.is_empty() {
            self.uploads.push(OrderedUpload::adopted(id, node, offer.number, adopted));
        }
    }
}

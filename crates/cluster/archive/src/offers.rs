//! A member keeps its uploads of bases until a point names them, and offers them to the next leader of root.
//!
//! A base is useless without the entries after it, and the replicas drop those once they are stored. So the member also notes the
//! changes that it has uploaded after each base. [The leader](crate::leader) prefers it for those uploads.

use crate::calls::{BaseOffer, EntrySpan, UploadedGroup};

/// An offer must fit into the answer to a poll. Beyond this, the next leader needs the later entries from Raft's log.
const PIECES_MAX: usize = 50_000;

impl BaseOffer {
    pub(crate) fn new(number: u64, spans: Vec<EntrySpan>) -> Self {
        let empty = |it: &EntrySpan| UploadedGroup { group: it.group, ..UploadedGroup::default() };
        BaseOffer { number, changes: spans.iter().map(empty).collect(), spans }
    }

    /// Notes a finished upload of changes, as far as it continues the bases.
    pub(crate) fn note_changes(&mut self, spans: &[EntrySpan], stored: &[UploadedGroup]) {
        if self.changes.iter().map(|it| it.pieces.len()).sum::<usize>() >= PIECES_MAX {
            return;
        }
        for (base, noted) in self.spans.iter().zip(&mut self.changes) {
            let Some(span) = spans.iter().find(|it| it.group == base.group) else { continue };
            let Some(stored) = stored.iter().find(|it| it.group == base.group) else { continue };
            // A leader orders entries again if it has missed the result.
            let kept = noted.pieces.partition_point(|it| it.last <= span.after);
            if noted.pieces[..kept].last().map_or(base.last, |it| it.last) == span.after {
                noted.pieces.truncate(kept);
                noted.pieces.extend_from_slice(&stored.pieces);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Piece;

    #[test]
    fn an_offer_has_only_the_changes_that_follow_its_base_without_a_hole() {
        let mut offer = BaseOffer::new(1, vec![EntrySpan { group: 7, after: 0, last: 10 }]);
        for (after, last) in [(5, 12), (10, 20), (20, 25), (20, 30), (40, 50)] {
            let pieces = vec![Piece { last, ..Piece::default() }];
            let stored = UploadedGroup { group: 7, pieces, ..UploadedGroup::default() };
            offer.note_changes(&[EntrySpan { group: 7, after, last }], &[stored]);
        }
        assert_eq!(Vec::from_iter(offer.changes[0].pieces.iter().map(|it| it.last)), [20, 30]);
    }
}

//! Lets the snapshots of an event loop take turns, so that their memory is bounded.
//!
//! A follower that was away may need a snapshot of every shard, and each snapshot holds the chunks that it has read ahead or may
//! have to repeat. So snapshots wait in a *line*, and only the first few are sent. Each follower has a line for each
//! [`Class`]. So a slow follower delays no other follower, and a long copy delays no short or urgent snapshot.
//!
//! The lines share the limit equally. The first snapshot of a line is sent whatever its size.

use std::collections::VecDeque;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use quorate_core::{GroupId, NodeId};

use crate::Context;

/// A snapshot's place in its line, until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Place {
    has_turn: Arc<AtomicBool>,
}

/// Names a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) follower: NodeId,
    pub(crate) class: Class,
}

/// A snapshot has the first of these classes that fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// A move with a bounded rate, which may take very long.
    BoundedMove,
    /// A few megabytes at most.
    Small,
    /// The shard can commit nothing meanwhile.
    Urgent,
    Large,
}

/// The lines of one event loop.
#[derive(Debug, Default)]
pub(super) struct Lines(Vec<Line>);

#[derive(Debug)]
struct Line {
    destination: Destination,
    /// Oldest first.
    claims: VecDeque<Claim>,
}

#[derive(Debug)]
struct Claim {
    group: GroupId,
    bytes: usize,
    has_turn: Weak<AtomicBool>,
}

impl Place {
    /// Whether the snapshot may be sent. A turn is never taken back.
    pub(crate) fn has_turn(&self) -> bool {
        self.has_turn.load(Relaxed)
    }
}

impl Lines {
    fn join(&mut self, destination: Destination, group: GroupId, bytes: usize) -> Place {
        let at = self.0.iter().position(|it| it.destination == destination).unwrap_or_else(|| {
            self.0.push(Line { destination, claims: VecDeque::new() });
            self.0.len() - 1
        });
        let place = Place::default();
        let has_turn = Arc::downgrade(&place.has_turn);
        self.0[at].claims.push_back(Claim { group, bytes, has_turn });
        place
    }

    /// Gives turns until each line has used its share. Returns the groups that have got one.
    fn advance(&mut self, bytes_max: usize) -> Vec<GroupId> {
        let (share, mut groups) = ((bytes_max / self.0.len().max(1)).max(1), Vec::new());
        for Line { claims, .. } in &mut self.0 {
            let (mut at, mut bytes) = (0, 0);
            while let Some(claim) = claims.get(at).filter(|_| bytes < share) {
                let Some(has_turn) = claim.has_turn.upgrade() else {
                    claims.remove(at);
                    continue;
                };
                if !has_turn.swap(true, Relaxed) {
                    groups.push(claim.group);
                }
                (at, bytes) = (at + 1, bytes + claim.bytes);
            }
        }
        self.0.retain(|it| !it.claims.is_empty());
        groups
    }
}

impl Context<'_> {
    /// Puts a snapshot that needs so much memory at the end of its line.
    pub(crate) fn line_up(&mut self, to: Destination, group: GroupId, bytes: usize) -> Place {
        let place = self.host.snapshot_lines.join(to, group, bytes);
        // The caller goes on by itself.
        self.advance_snapshot_lines(Some(group));
        place
    }

    /// Gives the turns of the places that were dropped to the next snapshots, and wakes their groups, except `awake`.
    pub(crate) fn advance_snapshot_lines(&mut self, awake: Option<GroupId>) {
        let loops = self.host.loops().unwrap_or(1).max(1) as usize;
        let bytes_max = self.host.config.memory.snapshot_bytes_max / loops;
        for group in self.host.snapshot_lines.advance(bytes_max) {
            if Some(group) != awake {
                self.arm_transfers(group);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join(lines: &mut Lines, follower: u64, group: u32, bytes: usize) -> Place {
        let destination = Destination { follower: NodeId(follower), class: Class::Large };
        lines.join(destination, GroupId(group), bytes)
    }

    #[test]
    fn snapshots_get_their_turns_in_the_order_of_their_arrival() {
        let lines = &mut Lines::default();
        let mut places = VecDeque::from([9, 8, 7, 6, 5].map(|group| join(lines, 2, group, 50)));
        assert_eq!(lines.advance(100), [9, 8].map(GroupId));
        assert_eq!(lines.advance(100), []);
        // The first begins again, and the third is needed no more.
        places.remove(2);
        places[0] = join(lines, 2, 9, 50);
        assert_eq!(lines.advance(100), [GroupId(6)]);
        assert_eq!(Vec::from_iter(places.iter().map(Place::has_turn)), [false, true, true, false]);
        places.clear();
        assert_eq!((lines.advance(100), lines.0.len()), (Vec::new(), 0));
    }

    #[test]
    fn a_follower_that_takes_nothing_delays_no_other() {
        let lines = &mut Lines::default();
        let _stuck = [1, 2, 3].map(|group| join(lines, 2, group, 60));
        assert_eq!(lines.advance(100), [1, 2].map(GroupId));
        let _others = [4, 5].map(|group| join(lines, 3, group, 500));
        assert_eq!(lines.advance(100), [GroupId(4)]);
    }
}

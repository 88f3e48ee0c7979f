//! The behaviours of earlier releases that a cluster keeps until its operator adopts the new ones.
//!
//! The entry that raises a cluster to [`LEVEL`] says which behaviours it keeps. From then on the set only shrinks. The store has
//! it beside the users, so every kind of backup holds it. `quorate_root::levels` names the behaviours.

use crate::request::Level;

/// The feature level from which on the store says which behaviours are kept.
pub const LEVEL: Level = Level(21);

/// A set of earlier behaviours, with one bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Behaviours(pub u32);

impl Behaviours {
    /// The empty set, which a new cluster keeps.
    pub const NONE: Behaviours = Behaviours(0);

    /// Whether the two sets share a behaviour.
    pub fn has(self, other: Behaviours) -> bool {
        self.0 & other.0 != 0
    }

    /// The behaviours that are in either set.
    pub fn with(self, other: Behaviours) -> Behaviours {
        Behaviours(self.0 | other.0)
    }

    /// The behaviours that are not in `other`.
    pub fn without(self, other: Behaviours) -> Behaviours {
        Behaviours(self.0 & !other.0)
    }
}

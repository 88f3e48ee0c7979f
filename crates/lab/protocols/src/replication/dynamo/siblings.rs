//! The versions of a value that were written concurrently.

use std::fmt;

use quorate_core::{SortedMap, SortedSet};

use super::{Config, Digest};
use crate::placement::hash;
use crate::replication::{Name, Value};

/// A value, and what its writer knew.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    /// What was written.
    pub value: Value,
    /// All writes that its writer knew, and those that their writers knew.
    pub past: SortedSet<Name>,
}

/// Versions of which none was written in knowledge of another, by the names of their writes.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Siblings(SortedMap<Name, Version>);

impl fmt::Debug for Siblings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values: Vec<String> = self.0.values().map(|it| format!("{:?}", it.value)).collect();
        if values.is_empty() { f.write_str("nothing") } else { f.write_str(&values.join(" ∥ ")) }
    }
}

impl Siblings {
    pub(super) fn one(name: Name, version: Version) -> Self {
        Siblings(SortedMap::from([(name, version)]))
    }

    /// The values, side by side.
    pub fn values(&self) -> impl Iterator<Item = Value> {
        self.0.values().map(|version| version.value)
    }

    /// All writes that are here, or were replaced by one that is.
    pub fn known(&self) -> SortedSet<Name> {
        let past = self.0.values().flat_map(|version| version.past.iter().copied());
        self.0.keys().copied().chain(past).collect()
    }

    /// Adds versions, and drops those that others replace. Returns whether anything is new.
    pub(super) fn merge(&mut self, config: &Config, others: &Siblings) -> bool {
        let before: Vec<Name> = self.0.keys().copied().collect();
        self.0.extend(others.0.iter().map(|(name, version)| (*name, version.clone())));
        let replaced: SortedSet<Name> =
            self.0.values().flat_map(|version| version.past.iter().copied()).collect();
        self.0.retain(|name, _| !replaced.contains(name));
        if config.mutants.has("the_last_write_wins") {
            self.0 = self.0.pop_last().into_iter().collect();
        }
        !self.0.keys().eq(&before)
    }

    /// The same versions have the same digest. A write has one version, so its name is enough.
    pub(super) fn digest(&self) -> Digest {
        Digest(self.0.keys().fold(0, |digest, Name { server, number }| {
            [server.node.0, server.run, *number].iter().fold(digest, |it, word| hash(it ^ word))
        }))
    }
}

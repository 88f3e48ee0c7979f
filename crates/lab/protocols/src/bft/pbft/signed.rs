//! The model of signatures. The fields are private to this file, so a genuine signature comes from the signer's configuration
//! or is copied from a message.

use std::fmt;

use quorate_core::{NodeId, SortedMap};

use super::{Config, Vote};

/// The bit of a client's signature. Replicas are numbered from 1.
const CLIENT: u64 = 1;

/// A statement with the signatures of one or more nodes. With those of a quorum it is a certificate.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signed<T> {
    what: T,
    /// One bit for each signer.
    signers: u64,
    is_forged: bool,
}

impl<T> Signed<T> {
    /// Signed with every key that this node has: its own, and those of its accomplices.
    pub(super) fn new(config: &Config, what: T) -> Self {
        let signers = config.accomplices.iter().fold(bit(config.me), |bits, it| bits | bit(*it));
        Signed { what, signers, is_forged: false }
    }

    /// Signed by the client that has just asked this node.
    pub(super) fn by_client(what: T) -> Self {
        Signed { what, signers: CLIENT, is_forged: false }
    }

    /// With signatures that look like those of all, and that no check accepts.
    pub(super) fn forged(what: T) -> Self {
        Signed { what, signers: u64::MAX, is_forged: true }
    }

    /// The statement, which may be forged.
    pub fn what(&self) -> &T {
        &self.what
    }

    /// How many genuine signatures it has.
    pub fn count(&self) -> usize {
        if self.is_forged { 0 } else { self.signers.count_ones() as usize }
    }

    /// Whether it has the genuine signature of this replica.
    pub fn is_by(&self, node: NodeId) -> bool {
        !self.is_forged && self.signers & bit(node) != 0
    }

    /// The same statement without one replica's signature.
    pub(super) fn without(self, node: NodeId) -> Self {
        Signed { signers: self.signers & !bit(node), ..self }
    }
}

impl<T: fmt::Debug> fmt::Debug for Signed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.what.fmt(f)?;
        match self.count() {
            _ if self.is_forged => write!(f, " forged"),
            0 | 1 => Ok(()),
            count => write!(f, " ×{count}"),
        }
    }
}

/// The genuine signatures that a node has collected, by vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Votes(SortedMap<Vote, u64>);

impl Votes {
    /// Adds the signatures of a vote, and returns the vote with all that are known.
    pub(super) fn add(&mut self, vote: &Signed<Vote>) -> Signed<Vote> {
        if vote.count() > 0 {
            *self.0.entry(vote.what.clone()).or_default() |= vote.signers;
        }
        self.of(vote.what.clone())
    }

    /// A vote with all signatures that are known.
    pub(super) fn of(&self, what: Vote) -> Signed<Vote> {
        Signed { signers: self.0.get(&what).copied().unwrap_or(0), what, is_forged: false }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Vote> {
        self.0.keys()
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Vote) -> bool) {
        self.0.retain(|vote, _| keeps(vote));
    }
}

fn bit(node: NodeId) -> u64 {
    1u64.checked_shl(node.0 as u32).unwrap_or(0)
}

//! Each member's share of the replicas, by the size of its disk.
//!
//! A disk that has ample room for an even share of the bytes is as good as any larger one. So the members of a cluster with
//! little data get equal shares, and the shares approach the ratio of the disks as the data grows.

use super::round::holds_replicas;
use super::{Member, Rules};

/// The share of an average member.
const EVEN: i128 = 1 << 10;
/// The least share. It keeps the products in a move's gain from overflowing.
const SHARE_MIN: i128 = EVEN / 32;
/// A disk has ample room if it could hold so many even shares.
const AMPLE_SHARES: i128 = 4;

/// The share of each member, by its position.
pub(super) struct Shares(Vec<i128>);

impl Shares {
    /// `even_bytes` is what each member would have with equal shares. A disk of unknown size counts as the largest.
    pub(super) fn new(members: &[Member], even_bytes: i128, rules: &Rules) -> Self {
        let holders = || members.iter().filter(|it| holds_replicas(it));
        let largest = holders().map(|it| it.disk_bytes).max().unwrap_or(0);
        let room = |member: &Member| {
            let disk_bytes = if member.disk_bytes == 0 { largest } else { member.disk_bytes };
            i128::from(disk_bytes).min(AMPLE_SHARES * even_bytes)
        };
        let (count, total) = (holders().count() as i128, holders().map(room).sum::<i128>());
        let share = |member: &Member| match rules.follows_load && total > 0 {
            true => (room(member) * count * EVEN / total).max(SHARE_MIN),
            false => EVEN,
        };
        Shares(members.iter().map(share).collect())
    }

    /// What an average member would have if it were as full as this member is with `amount`.
    pub(super) fn scaled(&self, member: usize, amount: i128) -> i128 {
        amount * EVEN / self.0[member]
    }

    /// By how much the sum of amount² / share falls if `moved` goes from one member to another, divided by twice `moved`. Each
    /// member comes with its amount. With equal shares, it is the gap between the two less `moved`.
    pub(super) fn relief(&self, from: (usize, i128), to: (usize, i128), moved: i128) -> i128 {
        (self.scaled(from.0, 2 * from.1 - moved) - self.scaled(to.0, 2 * to.1 + moved)) / 2
    }
}

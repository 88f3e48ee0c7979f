//! The promotion of a standby, and the end of a timeline.
//!
//! The end is the next manifest of the timeline. Only one writer can create it, so it decides which standby goes on, and at
//! which point. It also takes the place of the old cluster's next manifest, and so fences that cluster.

use bytes::Bytes;

use crate::format::{POINTS, PointManifest, digest_of, point_name, read_checked, with_digest};
use crate::{Archive, ArchiveError, ArchiveFuture, PointHead};

/// The decision that a standby becomes a cluster. Each member makes the same first state from it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Promotion {
    /// A random number, or that of the fence in a planned switch. It is 0 if each member is told by itself.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The standby's name.
    #[prost(string, tag = "2")]
    pub standby: String,
    /// The id that the standby has from its name and its members.
    #[prost(fixed64, tag = "3")]
    pub standby_id: u64,
    /// The timeline of the point.
    #[prost(uint64, tag = "4")]
    pub timeline: u64,
    /// The restore point with which the cluster begins.
    #[prost(uint64, tag = "5")]
    pub point: u64,
    /// The start of that point; 0 if each member is told by itself.
    #[prost(uint64, tag = "6")]
    pub complete_until_ms: u64,
    /// By how much etcd's revision is raised, if it is.
    #[prost(uint64, optional, tag = "7")]
    pub raised_by: Option<u64>,
    /// The timeline that the cluster writes. Without one it has no archive, and no timeline has ended.
    #[prost(uint64, optional, tag = "8")]
    pub next_timeline: Option<u64>,
    /// The archive's URL, as the standby's members have it.
    #[prost(string, tag = "9")]
    pub url: String,
    /// Whether the old cluster has sealed the point in a planned switch.
    #[prost(bool, tag = "10")]
    pub is_switch: bool,
}

impl Promotion {
    /// The promotion as an object or a file.
    pub fn to_bytes(&self) -> Bytes {
        with_digest(self)
    }

    /// A digest of the promotion and its point. Members that differ in either must not form one cluster.
    pub fn digest(&self, point: &PointHead) -> [u8; 32] {
        let point = [point.owner, point.end_ms, point.stamp].map(u64::to_be_bytes).concat();
        let digest = digest_of(&[&self.to_bytes()[..], &point].concat());
        std::array::from_fn(|place| digest[place])
    }

    /// The reverse of [`Self::to_bytes`]; none if the bytes are damaged.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        read_checked(bytes)
    }
}

impl Archive {
    /// The head of the last manifest, which is the end if the timeline has one. `known` is a recent number, or 0.
    pub fn last_head(&self, known: u64) -> ArchiveFuture<'_, PointHead> {
        Box::pin(async move {
            let number = self.highest_number(known).await?.ok_or(ArchiveError::NoPoint)?;
            self.head_in(POINTS, number).await
        })
    }

    /// Ends the timeline behind a point. Fails with [`AlreadyExists`](crate::StoreError::AlreadyExists) if that point is no
    /// longer the last.
    pub fn end_after<'a>(
        &'a self,
        last: &'a PointHead,
        promotion: &'a Promotion,
    ) -> ArchiveFuture<'a, ()> {
        // The end changes no chain, so all readers take it for one more point with the same data.
        let head = PointHead {
            number: last.number + 1,
            previous_end_ms: last.end_ms,
            end_ms: last.end_ms.saturating_add(1),
            elapsed_ms: last.elapsed_ms.saturating_add(1),
            promotion: Some(Box::new(promotion.clone())),
            ..last.clone()
        };
        let name = point_name(head.number);
        let manifest = PointManifest { head, ..PointManifest::default() }.to_bytes();
        Box::pin(async move { Ok(self.store.put_if_absent(&name, manifest).await?) })
    }
}

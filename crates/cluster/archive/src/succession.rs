//! Finds out when a fenced cluster is to become a standby of the cluster that has taken its place.
//!
//! Each member reads the timeline's end from the store by itself. The first ones leave the cluster, so the last could not learn
//! it from root.

use std::time::Duration;

use bytes::Bytes;
use quorate_duties::rest::Changing;
use quorate_duties::{BoxFuture, LocalNode};

use crate::format::{read_checked, with_digest};
use crate::member::MemberArchiver;
use crate::{ArchiveError, Promotion};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A member stays for so long after it has seen the standby's name, so that the others get that entry of root too.
const SPREADS_WITHIN: Duration = Duration::from_secs(2);
const READ_WITHIN: Duration = Duration::from_secs(10);

/// What a former source needs to start as a member of a standby. It keeps this on its disk.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Succession {
    /// The archive's URL, as this cluster has it.
    #[prost(string, tag = "1")]
    pub url: String,
    /// The archive's random number.
    #[prost(fixed64, tag = "2")]
    pub owner: u64,
    /// The end of this cluster's timeline.
    #[prost(message, required, tag = "3")]
    pub promotion: Promotion,
    /// The name of the standby that this cluster becomes.
    #[prost(string, tag = "4")]
    pub name: String,
    /// All members.
    #[prost(message, repeated, tag = "5")]
    pub members: Vec<SuccessorMember>,
}

/// A member of a [`Succession`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SuccessorMember {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Where its peers reach it.
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: Vec<String>,
    /// Whether it is the member that has this record.
    #[prost(bool, tag = "3")]
    pub is_own: bool,
}

impl Succession {
    /// The record as a file.
    pub fn to_bytes(&self) -> Bytes {
        with_digest(self)
    }

    /// The reverse of [`Self::to_bytes`]; none if the bytes are damaged.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        read_checked(bytes)
    }
}

/// Ends once the cluster's fence names a standby for it to become, and the store has the end that belongs to that fence.
pub fn await_succession(node: LocalNode) -> BoxFuture<'static, Succession> {
    Box::pin(async move {
        let mut named_at = None;
        loop {
            let directory = node.root_state().await.map(|it| it.directory).unwrap_or_default();
            if directory.catalog().write_fence().is_none_or(|it| it.own_name.is_empty()) {
                named_at = None;
                node.rest(CHECK_EVERY, Changing::CLUSTER).await;
                continue;
            }
            if node.uptime() >= *named_at.get_or_insert(node.uptime()) + SPREADS_WITHIN
                && let Some(Ok(Some(succession))) = node.timeout(READ_WITHIN, read(&node)).await
            {
                return succession;
            }
            node.sleep(CHECK_EVERY).await;
        }
    })
}

async fn read(node: &LocalNode) -> Result<Option<Succession>, ArchiveError> {
    let local = MemberArchiver::of(node);
    let Some(settings) = local.follow_settings().await? else { return Ok(None) };
    let known = local.state().progress.newest;
    let end = local.archive(&settings).await?.last_head(known).await?.promotion;
    let Some((promotion, fence)) =
        end.zip(settings.fence).filter(|(end, fence)| end.id == fence.id)
    else {
        return Ok(None);
    };
    let members = node.members(false).await?.members.into_iter().map(|it| SuccessorMember {
        is_own: it.node == node.me(),
        name: it.info.name,
        peer_urls: it.info.peer_urls,
    });
    Ok(Some(Succession {
        url: settings.url,
        owner: settings.owner,
        promotion: *promotion,
        name: fence.own_name,
        members: members.collect(),
    }))
}

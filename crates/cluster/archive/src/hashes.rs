//! Hashes of live states, which a [drill](crate::drill) compares with a replay.
//!
//! A hash reads the replica itself, and no export or entry, so it shares no fault with the archive's data. That read takes
//! as long as a base. So a chain gets a hash with each base, and later [at a pace](crate::leader) that the sizes set.

use quorate_multiraft::backup::{Exported, StateInfo};
use quorate_root::levels::ARCHIVE_HASHES;

use crate::calls::UploadedGroup;
use crate::member::MemberArchiver;
use crate::settings::recipients_of;
use crate::tracks::Tracks;
use crate::{ArchiveError, ArchiveSettings, Chain, ChainId};

/// The hash of a group's state after one entry.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StateHash {
    /// The index of that entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The cluster time at which a replica had that state.
    #[prost(uint64, tag = "2")]
    pub taken_ms: u64,
    /// Eight bytes, the lowest first. With recipients they are a file of age, because a hash confirms a guess of a small state.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) value: Vec<u8>,
}

/// Hashes some views that were just taken, one at a time. A view that cannot be read gets no hash.
pub(crate) async fn hash_views(
    member: &MemberArchiver,
    settings: &ArchiveSettings,
    views: Vec<Exported>,
) -> Result<Vec<UploadedGroup>, ArchiveError> {
    let (node, mut groups) = (&member.node, Vec::new());
    let taken_ms = node.cluster_time().0;
    if views.is_empty() || node.status().await?.level < ARCHIVE_HASHES {
        return Ok(groups);
    }
    for view in views {
        let (group, index, recipients) =
            (view.info.group, view.info.applied, recipients_of(settings)?);
        let hash = move || {
            let value = view.compute_digest()?.map(u64::to_le_bytes).map_err(|it| it.to_string());
            Some(value.and_then(|value| match recipients.is_empty() {
                true => Ok(value.to_vec()),
                false => quorate_age::encrypt(&recipients, &value).map_err(|it| it.to_string()),
            }))
        };
        match node.run_blocking(hash).await? {
            Some(Ok(value)) => {
                let hash = Some(StateHash { index, taken_ms, value });
                groups.push(UploadedGroup { group, hash, ..UploadedGroup::default() });
            }
            Some(Err(error)) => {
                tracing::warn!(group, error, "cannot hash a replica for the archive")
            }
            None => {}
        }
    }
    Ok(groups)
}

impl Tracks {
    /// Adds the newest hash that a chain has reached at `state` to its record in the next manifest.
    pub(crate) fn with_hash(
        &mut self,
        id: ChainId,
        state: StateInfo,
        record: Option<Chain>,
    ) -> Option<Chain> {
        let Some(track) = self.open.get_mut(&id) else { return record };
        let reached = track.hashes.extract_if(.., |it| it.index <= state.applied);
        let reached = reached.max_by_key(|it| it.index);
        // A member's own chain counts its entries again in each term.
        let known =
            self.point.chains.get(&id).filter(|it| id.1 == 0 || it.state.term == state.term);
        let earlier = known.and_then(|it| it.hash.as_ref());
        let newer = reached.filter(|it| earlier.is_none_or(|earlier| earlier.index < it.index));
        match record {
            Some(chain) if !chain.is_extension => {
                let hash = newer.or(earlier.cloned()).filter(|it| it.index >= chain.base_index);
                Some(Chain { hash, ..chain })
            }
            record => {
                let hash =
                    newer.filter(|it| known.is_some_and(|known| known.base_index <= it.index));
                let chain = record.or_else(|| {
                    let known = known.filter(|_| hash.is_some())?.clone();
                    let (base_index, base, changes) = Default::default();
                    Some(Chain { state, base_index, base, changes, is_extension: true, ..known })
                })?;
                Some(Chain { hash, ..chain })
            }
        }
    }
}

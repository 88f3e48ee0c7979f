//! What the standbys of an archive and their operator tell each other through the store. Only these objects are ever replaced.
//!
//! | name | content |
//! |---|---|
//! | `standbys/ID/members/ID` | a [`StandbyReport`] |
//! | `standbys/ID/promotion` | the last [`Promotion`] that has ended no timeline |

use std::sync::{Arc, Mutex};

use crate::format::{read_checked, with_digest};
use crate::{ArchiveError, ArchiveFuture, ObjectStore, Promotion, StoreError};

const STANDBYS: &str = "standbys/";
const MEMBERS: &str = "/members/";

/// The standbys of the store with all timelines.
pub struct Standbys(pub Arc<dyn ObjectStore>);

/// The report of this node, among the [states](quorate_duties::LocalNode::state) of a standby's member.
#[derive(Default)]
pub struct OwnReport(pub Mutex<StandbyReport>);

/// How far one member of a standby is. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StandbyReport {
    /// See [`Promotion::standby_id`].
    #[prost(fixed64, tag = "1")]
    pub standby_id: u64,
    /// The standby's name.
    #[prost(string, tag = "2")]
    pub standby: String,
    /// How many members the standby has.
    #[prost(uint64, tag = "3")]
    pub members: u64,
    /// The member's id until the promotion.
    #[prost(fixed64, tag = "4")]
    pub member_id: u64,
    /// The member's name.
    #[prost(string, tag = "5")]
    pub member: String,
    /// The archive's URL, as the member has it.
    #[prost(string, tag = "6")]
    pub url: String,
    /// For how long the member stays behind on purpose.
    #[prost(uint64, tag = "7")]
    pub delay_ms: u64,
    /// The timeline that the member follows; 0 until it has found the archive.
    #[prost(uint64, tag = "8")]
    pub timeline: u64,
    /// The last point that the member has applied whole; 0 without any.
    #[prost(uint64, tag = "9")]
    pub point: u64,
    /// The start of that point.
    #[prost(uint64, tag = "10")]
    pub complete_until_ms: u64,
    /// The archive's interval at that point.
    #[prost(uint64, tag = "11")]
    pub interval_ms: u64,
    /// Why the member's last attempt has failed.
    #[prost(string, optional, tag = "12")]
    pub error: Option<String>,
    /// The id of the promotion, once the member's data directory is that of the new cluster.
    #[prost(fixed64, optional, tag = "13")]
    pub promoted_by: Option<u64>,
    /// When the member has written the report, by its own clock.
    #[prost(uint64, tag = "14")]
    pub written_ms: u64,
}

impl StandbyReport {
    /// The age of the member's point; none without a point.
    pub fn lag_ms(&self, now_ms: u64) -> Option<u64> {
        (self.point > 0).then(|| now_ms.saturating_sub(self.complete_until_ms))
    }

    /// Whether the member is further behind than its delay, three intervals and a minute. The alert has the same rule.
    pub fn is_late(&self, now_ms: u64) -> bool {
        let allowed_ms = self.delay_ms.saturating_add(self.interval_ms.saturating_mul(3));
        self.lag_ms(now_ms).is_some_and(|it| it > allowed_ms.saturating_add(60_000))
    }
}

impl Standbys {
    /// The last report of each member, in the order of the standbys' ids. A damaged report is left out.
    pub fn reports(&self) -> ArchiveFuture<'_, Vec<StandbyReport>> {
        Box::pin(async move {
            let mut reports = Vec::new();
            for object in self.0.list_all(STANDBYS, None).await? {
                if object.name.contains(MEMBERS) {
                    let bytes = self.get(&object.name).await?;
                    reports.extend(bytes.and_then(|it| read_checked::<StandbyReport>(&it)));
                }
            }
            Ok(reports)
        })
    }

    /// Replaces a member's report.
    pub fn report<'a>(&'a self, report: &'a StandbyReport) -> ArchiveFuture<'a, ()> {
        let name = format!("{STANDBYS}{:x}{MEMBERS}{:x}", report.standby_id, report.member_id);
        Box::pin(async move { Ok(self.0.put(&name, with_digest(report)).await?) })
    }

    /// Promotes a standby, and changes no timeline.
    pub fn detach<'a>(&'a self, promotion: &'a Promotion) -> ArchiveFuture<'a, ()> {
        let name = promotion_name(promotion.standby_id);
        Box::pin(async move { Ok(self.0.put(&name, promotion.to_bytes()).await?) })
    }

    /// The last promotion of [`Self::detach`]. The next one replaces a damaged one, so that counts as none.
    pub(crate) async fn detached(
        &self,
        standby_id: u64,
    ) -> Result<Option<Promotion>, ArchiveError> {
        let bytes = self.get(&promotion_name(standby_id)).await?;
        Ok(bytes.and_then(|it| Promotion::from_bytes(&it)))
    }

    async fn get(&self, name: &str) -> Result<Option<bytes::Bytes>, StoreError> {
        match self.0.get(name).await {
            Err(StoreError::NotFound(_)) => Ok(None),
            read => read.map(Some),
        }
    }
}

fn promotion_name(standby_id: u64) -> String {
    format!("{STANDBYS}{standby_id:x}/promotion")
}

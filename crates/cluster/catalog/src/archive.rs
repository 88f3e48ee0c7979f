//! The settings of the archive. They belong to feature level 19, and a restored cluster does not inherit them.

use crate::topics::{TOPIC_API, TOPIC_PREFIX};
use crate::{ClusterRecord, GUEST_KEYSPACE, Kind, RANGE_KEYSPACE, SLOT_KEYSPACE};

/// The names by which operators leave whole kinds out.
const KIND_NAMES: [(&str, &[Kind]); 4] = [
    (RANGE_KEYSPACE, &[Kind::RANGES]),
    (SLOT_KEYSPACE, &[Kind::SLOTS]),
    (GUEST_KEYSPACE, &[Kind::GUEST]),
    (TOPIC_API, &[Kind::TOPIC, Kind::COORDINATORS]),
];

/// Where and what the cluster archives.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ArchiveSettings {
    /// The folder or bucket, without credentials. It is empty while archiving is off.
    #[prost(string, tag = "1")]
    pub url: String,
    /// For how long restore points are kept.
    #[prost(uint64, tag = "2")]
    pub retention_ms: u64,
    /// The time between two restore points.
    #[prost(uint64, tag = "3")]
    pub interval_ms: u64,
    /// The public keys that the data is encrypted to. Without any, it is not encrypted.
    #[prost(string, repeated, tag = "4")]
    pub recipients: Vec<String>,
    /// The data that is not archived.
    #[prost(message, required, tag = "5")]
    pub left_out: ArchiveOmissions,
    /// A random number that marks the cluster's archives. A cluster id would not do, because equal flags give equal ids.
    #[prost(fixed64, tag = "6")]
    pub owner: u64,
    /// A random number for these settings. A member takes orders only from a leader that has the same settings.
    #[prost(fixed64, tag = "7")]
    pub edition: u64,
    /// The cluster time at which the URL was set.
    #[prost(uint64, tag = "8")]
    pub since_ms: u64,
    /// The encoded flags of `serve` that were last applied. The same flags are not applied again.
    #[prost(bytes = "vec", tag = "9")]
    pub applied_flags: Vec<u8>,
    /// The number of the timeline that the cluster writes, unless that is the first one. Since level 21.
    #[prost(uint64, optional, tag = "10")]
    pub later_timeline: Option<u64>,
    /// A random number for the operator's last request for new bases; 0 without any. Since level 21.
    #[prost(fixed64, tag = "11")]
    pub rebase: u64,
    /// Without it, all points within the retention stay. It belongs to feature level 21.
    #[prost(message, optional, tag = "13")]
    pub thinning: Option<Thinning>,
    /// Whether the nodes delete nothing, and leave that to `quorate backup prune`. Since feature level 21.
    #[prost(bool, tag = "16")]
    pub is_pruned_externally: bool,
    /// Set while the cluster takes no writes, because a standby takes its place. Since feature level 21.
    #[prost(message, optional, tag = "17")]
    pub fence: Option<WriteFence>,
    /// The promotion whose fence the operator has released last; 0 without any. Since feature level 21.
    #[prost(fixed64, tag = "18")]
    pub released_fence: u64,
    /// Whether the timeline's first chains begin with the first entries of their logs, for the cluster that has switched to
    /// this one. Since feature level 21.
    #[prost(bool, tag = "19")]
    pub keeps_first_entries: bool,
}

/// Why a cluster takes no writes.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct WriteFence {
    /// The random number of the promotion, or of the planned switch.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The name of the standby.
    #[prost(string, tag = "2")]
    pub standby: String,
    /// The restore point with which the standby goes on; 0 until a planned switch has ended the timeline.
    #[prost(uint64, tag = "3")]
    pub point: u64,
    /// The standby has each write that was acknowledged before this time.
    #[prost(uint64, tag = "4")]
    pub complete_until_ms: u64,
    /// Once the timeline has ended, the members become a standby with this name. If it is empty, they stay as they are.
    #[prost(string, tag = "5")]
    pub own_name: String,
}

/// How the old restore points are thinned out.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Thinning {
    /// All points stay for this long.
    #[prost(uint64, tag = "1")]
    pub after_ms: u64,
    /// Of the older points, one stays in each period of this length.
    #[prost(uint64, tag = "2")]
    pub every_ms: u64,
}

/// The keyspaces that an archive leaves out.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ArchiveOmissions {
    /// The numbers of whole [kinds](Kind).
    #[prost(uint32, repeated, tag = "1")]
    pub kinds: Vec<u32>,
    /// The keyspaces of topics, as `topic/NAME`. A `*` at the end matches any rest.
    #[prost(string, repeated, tag = "2")]
    pub topics: Vec<String>,
}

impl ArchiveSettings {
    /// The timeline that the cluster writes. Timelines are numbered from 1.
    pub fn timeline(&self) -> u64 {
        self.later_timeline.unwrap_or(1)
    }
}

impl ArchiveOmissions {
    /// Parses an operator's names of keyspaces and topics. The name `none` leaves nothing out.
    pub fn from_names(names: &[String]) -> Result<Self, String> {
        let is_pattern = |it: &str| {
            let start = it.strip_suffix('*').unwrap_or(it);
            !it.is_empty()
                && start.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        };
        let mut omissions = ArchiveOmissions::default();
        for name in names {
            if let Some((_, kinds)) = KIND_NAMES.iter().find(|it| it.0 == name.as_str()) {
                omissions.kinds.extend(kinds.iter().map(|it| u32::from(it.0)));
            } else if name.strip_prefix(TOPIC_PREFIX).is_some_and(is_pattern) {
                omissions.topics.push(name.clone());
            } else if name != "none" {
                return Err(format!(
                    "cannot exclude {name:?}; write {SLOT_KEYSPACE}, {GUEST_KEYSPACE}, {TOPIC_API}, topic/NAME or topic/PREFIX*"
                ));
            }
        }
        Ok(omissions)
    }

    /// The reverse of [`Self::from_names`].
    pub fn names(&self) -> Vec<String> {
        let whole =
            KIND_NAMES.iter().filter(|(_, kinds)| self.kinds.contains(&u32::from(kinds[0].0)));
        whole.map(|it| it.0.to_owned()).chain(self.topics.iter().cloned()).collect()
    }

    /// Whether a keyspace is left out.
    pub fn contains(&self, kind: Kind, name: &str) -> bool {
        let matches =
            |it: &String| it.strip_suffix('*').map_or(it == name, |start| name.starts_with(start));
        self.kinds.contains(&u32::from(kind.0))
            || (kind == Kind::TOPIC && self.topics.iter().any(matches))
    }
}

impl ClusterRecord {
    /// Whether the cluster has or has had an archive, and its last settings have no encryption.
    pub fn has_had_plain_archive(&self) -> bool {
        self.archive.as_ref().is_some_and(|it| it.edition != 0 && it.recipients.is_empty())
    }

    /// Why the cluster takes no writes, if it takes none.
    #[inline]
    pub fn write_fence(&self) -> Option<&WriteFence> {
        self.archive.as_ref()?.fence.as_ref()
    }

    /// The archive's settings, unless archiving is off.
    #[inline]
    pub fn active_archive(&self) -> Option<&ArchiveSettings> {
        self.archive.as_deref().filter(|it| !it.url.is_empty())
    }
}

//! Asks the members which feature level they know, and which level their flags need.
//!
//! Neither is in root's log: the first is needed while earlier versions read that log, and the second changes with a restart.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::lock;
use quorate_kv::request::Level;
use quorate_raft::Membership;
use quorate_root::Root;
use quorate_root::error::Error;
use quorate_root::levels::{ALL_CLUSTERS, KEYSPACES};

use crate::service::Member;
use crate::{BoxFuture, LocalNode, calls};

const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
/// For how long the members' flags are remembered. The keyspaces ask much more often while they wait.
const FLAGS_KEPT_FOR: Duration = Duration::from_millis(500);

/// What a member says about feature levels.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MemberLevels {
    /// The highest level that it knows. It is 0 from a version that does not know the call.
    #[prost(uint32, tag = "230")]
    pub known: u32,
    /// The level that its flags need.
    #[prost(uint32, tag = "231")]
    pub needed: u32,
    /// Whether it serves the registry. All members follow that level, and then the higher levels of other flags too.
    #[prost(bool, tag = "232")]
    pub serves_registry: bool,
    /// Whether it keeps the cluster's level from rising.
    #[prost(bool, tag = "233")]
    pub holds_level: bool,
}

/// A member with its answer; none if it does not answer in time.
pub type LevelsAnswer = (Member, Option<MemberLevels>);

calls! {
    /// Asks what a member says about feature levels.
    #[derive(Clone, PartialEq, Eq)]
    pub GetLevels = 230 {} -> MemberLevels, in_loop;
}

/// The level that the flags of all members need, and the uptime at which they said so.
#[derive(Default)]
struct KnownFlags(Mutex<Option<(Level, Duration)>>);

calls! {
    /// Tells the first loop that one of these members runs an earlier version.
    NoteEarlierMember(Arc<Membership>) -> ();
}

impl MemberLevels {
    /// The answer of the member with this replica of root.
    pub fn of(root: &Root) -> Self {
        let config = root.config();
        MemberLevels {
            known: config.level.0,
            needed: config.level_needed.0,
            serves_registry: config.serves_registry,
            holds_level: root.holds_level(),
        }
    }
}

impl LocalNode {
    /// Asks all members, this one too.
    pub fn ask_levels(&self) -> BoxFuture<'_, Result<Vec<LevelsAnswer>, Error>> {
        Box::pin(async move {
            let members = self.members(false).await?.members;
            let answers = join_all(members.iter().map(|it| self.levels_of(it))).await;
            Ok(members.into_iter().zip(answers).collect())
        })
    }

    /// Whether a flag of this node may take effect that needs this level and changes the directory.
    ///
    /// The first shards of a cluster cannot be undone, so the first change waits until the flags of all members need the level.
    /// Below [`ALL_CLUSTERS`], the cluster's level shows that. From there on, the members are asked.
    pub fn flags_allow(&self, needed: Level) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            let cluster = self.cluster(false).await?;
            if cluster.level < ALL_CLUSTERS.0 || cluster.directory.version > 0 {
                return Ok(cluster.level >= needed.0);
            }
            Ok(self.level_of_flags().await? >= needed)
        })
    }

    async fn levels_of(&self, member: &Member) -> Option<MemberLevels> {
        self.timeout(ANSWERS_WITHIN, self.call_member(member, &GetLevels {})).await?.ok()
    }

    /// The level that the cluster would reach by the flags of its members alone.
    async fn level_of_flags(&self) -> Result<Level, Error> {
        let flags = self.state::<KnownFlags>();
        let known = *lock(&flags.0);
        if let Some((level, _)) = known.filter(|(_, at)| self.uptime() < *at + FLAGS_KEPT_FOR) {
            return Ok(level);
        }
        let answers = self.ask_levels().await?;
        let level = match answers.iter().any(|(_, it)| it.is_some_and(|it| it.serves_registry)) {
            true => ALL_CLUSTERS,
            false => answers.iter().map(level_needed).min().unwrap_or(Level(0)),
        };
        *lock(&flags.0) = Some((level, self.uptime()));
        Ok(level)
    }
}

/// The level that a member's flags need. Root stores the zone, so that flag also counts while the member is down.
fn level_needed((member, answer): &LevelsAnswer) -> Level {
    let of_zone = if member.info.zone.is_empty() { Level(0) } else { KEYSPACES };
    of_zone.max(Level(answer.map_or(0, |it| it.needed)))
}

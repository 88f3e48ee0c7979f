//! The flags that make a node a member of a standby.

use std::path::PathBuf;

use clap::Args;
use quorate_archive::STANDBY_NAME_BYTES_MAX;
use quorate_frontend::flags::duration;

use super::ConfigError;

/// The flags of a standby.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct StandbyFlags {
    /// Follow the archive at s3://BUCKET/PREFIX or /FOLDER as a member of a standby, until `quorate standby promote`
    ///
    /// The node needs an empty data directory, and answers only stale reads meanwhile. --initial-cluster has the standby's
    /// members, and --initial-cluster-token is its name. The flag has no effect after the promotion.
    #[arg(long, value_name = "URL", env = "QUORATE_STANDBY_OF", hide_env_values = true)]
    standby_of: Option<String>,

    /// Apply each restore point only after this time, so that a mistake can be noticed first [default: 0]
    #[arg(long, value_name = "TIME", env = "QUORATE_STANDBY_DELAY")]
    standby_delay: Option<String>,

    /// A file with the private key of an encrypted archive, also for a cluster that a switch makes a standby
    #[arg(long, value_name = "FILE", env = "QUORATE_STANDBY_IDENTITY", hide_env_values = true)]
    standby_identity: Option<PathBuf>,
}

/// The archive that a node follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyConfig {
    /// It is empty if the flags name no archive. A switch may still make the node a member of a standby.
    pub(crate) url: String,
    pub(crate) delay_ms: u64,
    pub(crate) identity: Option<PathBuf>,
}

impl StandbyConfig {
    /// Whether the node follows an archive. Once the node runs, that says whether it is a member of a standby.
    pub fn is_on(&self) -> bool {
        !self.url.is_empty()
    }
}

impl StandbyFlags {
    /// `name` is the cluster's token.
    pub(super) fn check(self, name: &str) -> Result<StandbyConfig, ConfigError> {
        let refused = |why: &str| Err(ConfigError::Archive(why.into()));
        let StandbyFlags { standby_of, standby_delay, standby_identity: identity } = self;
        let url = standby_of.unwrap_or_default();
        if url.is_empty() && standby_delay.is_some() {
            return refused("--standby-delay needs --standby-of");
        }
        if identity.as_ref().is_some_and(|it| it.to_string_lossy().contains("AGE-SECRET-KEY-")) {
            return refused("--standby-identity takes the name of a file, not the key itself");
        }
        if !url.is_empty() && name.len() > STANDBY_NAME_BYTES_MAX {
            return refused("--initial-cluster-token is too long for the name of a standby");
        }
        let delay = duration("standby-delay", standby_delay.as_deref().unwrap_or("0"))?;
        let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        Ok(StandbyConfig { url, delay_ms, identity })
    }
}

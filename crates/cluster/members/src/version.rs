//! The version of the binary that runs a node.

use quorate_root::levels::LEVEL;

/// Only the binary knows its commit and whether it has the lab. The default has neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuildVersion {
    /// The release, such as `0.4.0`.
    pub number: &'static str,
    /// The commit of the source, or `unknown`. Metrics show it without quoting.
    pub commit: &'static str,
    /// The highest feature level that the binary knows. The cluster's level may be lower.
    pub feature_level_known: u32,
    /// Whether the binary has the lab's commands.
    pub has_lab: bool,
}

impl Default for BuildVersion {
    fn default() -> Self {
        BuildVersion {
            number: env!("CARGO_PKG_VERSION"),
            commit: "unknown",
            feature_level_known: LEVEL.0,
            has_lab: false,
        }
    }
}

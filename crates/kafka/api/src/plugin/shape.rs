//! The settings that give a Kafka cluster its shape, as flags of a node: its role, its fellow members and its data directory.
//!
//! | Kafka has | here it is |
//! |---|---|
//! | a controller | a voter, whose peer port is its controller listener |
//! | a process that is only a controller | such a voter that is drained, and has no Kafka port |
//! | a process that is only a broker | a data node that adds itself to the cluster |
//! | a log directory | the folder around the data directory |
//!
//! Earlier releases ignored all of these, so they may have to [wait](Review::takes_effect).

mod folders;
mod quorum;
mod role;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use quorate_frontend::url::HttpUrl;
use quorate_settings::Review;

use crate::properties::Properties;
pub use folders::NAMES_DATA_DIR;
pub(super) use quorum::host_name;
pub use quorum::{Quorum, Seat};
pub(super) use role::Role;

/// The flags that the operator has given to a node, as far as they compete with Kafka's settings.
#[derive(Clone, Copy)]
pub struct NodeFlags<'a> {
    /// The data directory by the flags, or its default.
    pub data_dir: &'a Path,
    /// Who has chosen that directory.
    pub data_dir_source: DataDirSource,
    /// How many members the flags name; none if they leave that open.
    pub members: Option<usize>,
    /// Where the node listens for peers by the flags, or by their default.
    pub listen_peer: &'a [HttpUrl],
    /// Whether that is the default.
    pub is_listen_peer_default: bool,
    /// `--initial-advertise-peer-urls`
    pub advertised_peer: Option<&'a HttpUrl>,
    /// Whether the node has a certificate for its peers.
    pub encrypts_peers: bool,
    /// Whether it checks the certificates of its peers.
    pub authenticates_peers: bool,
    /// Looks into a folder.
    pub data_in: fn(&Path) -> Option<NodeData>,
}

/// Who has chosen a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataDirSource {
    /// It is the default.
    Default,
    /// `QUORATE_DATA_DIR`, which images and packages set.
    Variable,
    /// A flag or a file.
    Operator,
}

/// The data of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeData {
    /// The node has bootstrapped a cluster alone, with this peer URL.
    Alone(HttpUrl),
    /// It has begun with other members, or with a backup.
    Member,
}

/// The flags that Kafka's settings stand for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The data directory, unless it is that of the flags.
    pub data_dir: Option<PathBuf>,
    /// The members, unless the flags decide on them.
    pub quorum: Option<Quorum>,
}

impl Shape {
    pub(super) fn read(properties: &Properties, flags: NodeFlags<'_>, review: &mut Review) -> Self {
        let role = Role::read(properties, review);
        let data_dir = folders::data_dir(properties, &role, flags, review);
        let data = (flags.data_in)(data_dir.as_deref().unwrap_or(flags.data_dir));
        Shape { quorum: quorum::read(properties, &role, (flags, data), review), data_dir }
    }
}

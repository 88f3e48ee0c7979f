//! The data nodes and the zones of a restored cluster.

use quorate_core::{SortedMap, SortedSet};
use quorate_frontend::flags::{BadValue, bad};
use quorate_node::members::{DATA_NODES_MAX, MemberInfo};
use quorate_raft::{Membership, Standing};

use crate::config::{Config, check_zone};
use crate::node_identity;

const NO_MEMBER: &str = "name only members of --initial-cluster";

/// Which members are data nodes, and the zones of the members, by their names.
#[derive(Clone, Debug, Default)]
pub struct MemberRoles {
    data_nodes: SortedSet<String>,
    zones: SortedMap<String, String>,
}

impl MemberRoles {
    /// Reads the values of `--data-nodes` and `--zones`.
    ///
    /// # Errors
    /// If one names no member, a zone is invalid, or no voter is left.
    pub fn from_flags(
        config: &Config,
        data_nodes: &[String],
        zones: &[String],
    ) -> Result<Self, BadValue> {
        let is_member = |name: &str| config.members.iter().any(|it| it.name == name);
        let mut roles = MemberRoles::default();
        for name in data_nodes {
            roles.data_nodes.insert(name.clone());
            let fault = match roles.data_nodes.len() {
                _ if !is_member(name) => NO_MEMBER,
                count if count == config.members.len() => "leave at least one member as a voter",
                count if count > DATA_NODES_MAX => "a cluster cannot have so many data nodes",
                _ => continue,
            };
            return Err(bad("data-nodes", name, fault));
        }
        for value in zones {
            let refused = |fault| bad("zones", value, fault);
            let pair = value.split_once('=').filter(|(_, zone)| !zone.is_empty());
            let (name, zone) =
                pair.ok_or_else(|| refused("write NAME=ZONE, as in n1=eu-west-1a"))?;
            if !is_member(name) {
                return Err(refused(NO_MEMBER));
            }
            let zone = check_zone(zone.into()).map_err(|it| refused(it.fault))?;
            if roles.zones.insert(name.into(), zone).is_some() {
                return Err(refused("give each member one zone"));
            }
        }
        Ok(roles)
    }

    /// A text that is the same for equal roles, in whichever order the flags have them.
    pub fn canonical_text(&self) -> String {
        let zones = self.zones.iter().map(|(name, zone)| format!("{name}={zone},"));
        self.data_nodes.iter().map(|name| format!("{name},")).chain(zones).collect()
    }

    /// The first members of root.
    pub(super) fn membership(&self, config: &Config) -> Membership {
        let mut membership = node_identity::founders(config);
        for member in membership.members.values_mut() {
            let mut info = MemberInfo::decode_or_default(&member.context);
            info.zone = self.zones.get(&info.name).cloned().unwrap_or_default();
            if self.data_nodes.contains(&info.name) {
                (info.is_data_node, member.standing) = (true, Standing::Learner);
            }
            member.context = info.encode_to_bytes();
        }
        membership
    }
}

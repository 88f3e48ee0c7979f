//! The part of a caller's rights that concerns one host. The host's agent remembers it, and decides by it while the members
//! are away.

use prost::Message;
use quorate_kv::auth::Access;
use quorate_kv::auth::policy::{Disposition, Resource, Rule};

use super::{Rights, is_denial, rules};
use crate::topic::fold;
use crate::{layout, nodes};

/// A caller's rights on one host and its instances. The default allows nothing.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HostRights {
    /// The [normalized](rules::normalize) rules about services.
    #[prost(message, repeated, tag = "1")]
    pub services: Vec<Rule>,
    /// Whether the caller may read the node and its checks.
    #[prost(bool, tag = "2")]
    pub reads_node: bool,
    /// Whether the caller may write them.
    #[prost(bool, tag = "3")]
    pub writes_node: bool,
    /// Whether the caller may read the agent's description.
    #[prost(bool, tag = "4")]
    pub reads_agent: bool,
    /// Whether permissions on etcd keys may give further rights. Only a member can evaluate those.
    #[prost(bool, tag = "5")]
    pub is_partial: bool,
    /// The version of the users from which the rights were taken.
    #[prost(uint64, tag = "6")]
    pub version: u64,
    /// When the login ends, in milliseconds since the Unix epoch.
    #[prost(uint64, optional, tag = "7")]
    pub expires_at_ms: Option<u64>,
}

impl Rights {
    /// The rights on the node with this key.
    pub fn on_host(&self, node: &str) -> HostRights {
        let version = self.table.version();
        if self.is_unlimited {
            return HostRights { version, ..HostRights::unlimited() };
        }
        let services = self.rules().filter(|it| it.resource() == Resource::Service);
        let catalog = layout::catalog();
        HostRights {
            services: rules::normalize(services.cloned().collect()),
            reads_node: self.may_node(Access::Read, node),
            writes_node: self.may_node(Access::Write, node),
            reads_agent: self.may(Access::Read, Resource::Agent, nodes::name(node)),
            is_partial: self.user.as_ref().is_some_and(|it| self.table.permits_any(it, &catalog)),
            version,
            expires_at_ms: None,
        }
    }
}

impl HostRights {
    /// The rights of every caller while users are not enabled.
    pub fn unlimited() -> Self {
        HostRights {
            services: vec![Rule::new(Resource::Service, "", true, Disposition::Write)],
            reads_node: true,
            writes_node: true,
            reads_agent: true,
            ..HostRights::default()
        }
    }

    /// Decides about an instance or a check by its service, which is empty for the node's own checks. None if only a member
    /// can tell.
    pub fn may(&self, access: Access, service: &str) -> Option<bool> {
        let is_allowed = if service.is_empty() {
            if access == Access::Read { self.reads_node } else { self.writes_node }
        } else {
            let matching = rules::matching(&self.services, Resource::Service, &fold(service));
            match rules::deciding(matching.into_iter()) {
                Some(rule) if is_denial(rule) => return Some(false),
                rule => rule.is_some_and(|it| rules::allows(it, access)),
            }
        };
        (is_allowed || !self.is_partial).then_some(is_allowed)
    }

    /// Whether a rule gives this right on some service.
    pub fn may_any_service(&self, access: Access) -> bool {
        self.services.iter().any(|it| rules::allows(it, access))
    }
}

//! What a connection knows about the listener that has accepted it. `plugin/listeners.rs` reads the settings.

use quorate_kafka_keyspace::CatalogBroker;

use crate::access::jaas::JaasUsers;

/// The rules of one listener. The default is the listener of a node that names none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListenerRules {
    /// The name in upper case, or empty. Listeners of the same name on all brokers belong together.
    pub(crate) name: String,
    /// False for the first listener of a node.
    pub(crate) is_additional: bool,
    /// Whether a client must log in by SASL, also while authentication is off or if it has a certificate.
    pub(crate) demands_sasl: bool,
    /// The SASL mechanisms that are allowed; empty for all.
    pub(crate) mechanisms: Vec<String>,
    /// The users of its JAAS settings.
    pub(crate) users: JaasUsers,
    /// Whether the operator has given rules for the names of certificates.
    pub(crate) has_name_rules: bool,
    /// Whether the client is the console. The super users are names on the Kafka port, and do not count there.
    pub(crate) is_console: bool,
}

impl ListenerRules {
    /// The address that a broker advertises for this listener.
    ///
    /// A listener without a name goes with the first listener of each broker. So a cluster can get names one node at a time.
    pub(crate) fn address_of<'a>(&self, broker: &'a CatalogBroker) -> Option<(&'a str, i32)> {
        if self.name.is_empty() || (broker.listeners.is_empty() && !self.is_additional) {
            return Some((broker.host.as_str(), broker.port.into()));
        }
        let listener = broker.listeners.iter().find(|it| it.name == self.name)?;
        Some((listener.host.as_str(), listener.port.try_into().ok()?))
    }

    pub(crate) fn allows(&self, mechanism: &str) -> bool {
        self.mechanisms.is_empty() || self.mechanisms.iter().any(|it| it == mechanism)
    }
}

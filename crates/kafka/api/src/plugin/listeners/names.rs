//! The names of all security settings that are honoured. A variable of an image is the name with `KAFKA_` before it.

/// For the node. `authorizer.rs` reads them.
pub(super) const OF_AUTHORIZER: [&str; 3] =
    ["authorizer.class.name", "super.users", "allow.everyone.if.no.acl.found"];

/// For all SASL listeners: Bitnami's lists. `users.rs` reads them.
pub(super) const CLIENT_USERS: [&str; 2] = ["client.users", "client.passwords"];
/// For the listener between brokers: Bitnami's user for it.
pub(super) const BROKER_USER: [&str; 2] = ["inter.broker.user", "inter.broker.password"];
/// For all SASL listeners. It is no setting of Kafka, but the value of Java's option `-D…` in `KAFKA_OPTS`.
pub(crate) const JAAS_FILE: &str = "java.security.auth.login.config";

// Each name below holds for all listeners, or with the prefix `listener.name.NAME.` for one.

pub(super) const JAAS: [&str; 3] =
    ["plain.sasl.jaas.config", "scram-sha-256.sasl.jaas.config", "scram-sha-512.sasl.jaas.config"];
pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
pub(super) const VERSIONS: &str = "ssl.enabled.protocols";
pub(super) const NAME_RULES: &str = "ssl.principal.mapping.rules";
/// A store's path, its name in the images' folder of secrets, its format, and its content. The content is refused.
pub(super) const KEYSTORE: [&str; 4] =
    ["ssl.keystore.location", "ssl.keystore.filename", "ssl.keystore.type", "ssl.keystore.key"];
pub(super) const TRUSTSTORE: [&str; 4] = [
    "ssl.truststore.location",
    "ssl.truststore.filename",
    "ssl.truststore.type",
    "ssl.truststore.certificates",
];
/// A password, and the name of a file with it in that folder.
pub(super) const KEYSTORE_PASSWORD: [&str; 2] =
    ["ssl.keystore.password", "ssl.keystore.credentials"];
pub(super) const KEY_PASSWORD: [&str; 2] = ["ssl.key.password", "ssl.key.credentials"];
pub(super) const TRUSTSTORE_PASSWORD: [&str; 2] =
    ["ssl.truststore.password", "ssl.truststore.credentials"];
/// Bitnami's default for those three passwords.
pub(super) const ANY_PASSWORD: &str = "certificate.password";

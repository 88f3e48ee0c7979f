//! Reads the security of a listener with a name: its protocol, its certificates and its SASL mechanisms.
//!
//! `listener.name.NAME.SETTING` wins over `SETTING`. What neither says about TLS comes from the flags of the client ports.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_frontend::certificate_names::NameRules;
use quorate_frontend::port_tls::TlsConfig;
use quorate_settings::Review;
use quorate_tls::{Authorities, PairFiles, Port, Version, Versions};

use super::names::{
    ANY_PASSWORD, CLIENT_AUTH, KEY_PASSWORD, KEYSTORE, KEYSTORE_PASSWORD, MECHANISMS, NAME_RULES,
    TRUSTSTORE, TRUSTSTORE_PASSWORD, VERSIONS,
};
use super::stores::{Password, StorePasswords};
use super::{Endpoint, ListenerConfig, items};
use crate::listener::ListenerRules;
use crate::properties::{Properties, Property, PropertyError};

/// Where the images of Apache and Confluent look for a store.
const SECRETS_DIR: &str = "/etc/kafka/secrets";

/// The TLS of a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListenerTls {
    pub(crate) is_on: bool,
    /// None if it is that of the client ports.
    pub(crate) own: Option<TlsConfig>,
    /// None for the rules of `--client-cert-user-rules`.
    pub(crate) name_rules: Option<Arc<NameRules>>,
    pub(crate) passwords: StorePasswords,
}

/// The settings that hold for all listeners.
pub(super) struct SecuritySettings {
    protocols: Option<Property>,
    shared: NamedSettings,
}

/// Settings by their names without a prefix. The first of a name counts.
struct NamedSettings(Vec<(&'static str, Property)>);

impl SecuritySettings {
    pub(super) fn take(protocols: Option<Property>, properties: &mut Properties) -> Self {
        SecuritySettings { protocols, shared: NamedSettings::take("", properties) }
    }

    /// The security of one listener. `of_clients` is the TLS of the client ports.
    pub(super) fn of(
        &self,
        endpoint: &Endpoint<'_>,
        properties: &mut Properties,
        of_clients: Option<&TlsConfig>,
        review: &mut Review,
    ) -> Result<(ListenerRules, ListenerTls), PropertyError> {
        let (demands_sasl, is_tls) = self.protocol(endpoint)?;
        let name = endpoint.name.clone();
        let mut settings = NamedSettings::take(&format!("listener.name.{name}."), properties);
        // A SASL listener asks for certificates only by a setting with its own prefix (KIP-684).
        let shared = self.shared.0.iter().filter(|it| !demands_sasl || it.0 != CLIENT_AUTH);
        settings.0.extend(shared.cloned());
        let tls = if is_tls {
            settings.tls(endpoint, of_clients, review)?
        } else {
            ListenerTls::default()
        };
        // Unlike Kafka, Bitnami's image demands certificates by default.
        let is_chosen = settings.get(CLIENT_AUTH).is_some()
            || properties.get("tls.client.auth").is_some()
            || properties.get(&format!("tls.{name}.client.auth")).is_some()
            || tls.own.as_ref().or(of_clients).is_some_and(|it| it.port.demands_certificate);
        if is_tls && !demands_sasl && !is_chosen && endpoint.list.is_of_bitnami() {
            let why = "Bitnami's image demands certificates on an SSL listener; set KAFKA_CFG_SSL_CLIENT_AUTH to required or none";
            review.refuse(endpoint.list.origin(), why);
        }
        let mechanisms = settings.mechanisms()?;
        Ok((ListenerRules { name, demands_sasl, mechanisms, ..ListenerRules::default() }, tls))
    }

    /// Warnings about the settings that no listener has a use for. Those for TLS are harmless if no listener has TLS.
    pub(super) fn unused(&self, listeners: &[ListenerConfig], review: &mut Review) -> Vec<String> {
        let is_used = |name: &str| {
            listeners
                .iter()
                .any(|it| !it.rules.name.is_empty() && (it.tls.is_on || name == MECHANISMS))
        };
        let why =
            "it has no effect, because no NAME://HOST:PORT among the listeners has its protocol";
        let mut unused = Vec::new();
        for (name, setting) in self.shared.0.iter().filter(|it| !is_used(it.0)) {
            if *name == MECHANISMS || listeners.iter().any(|it| it.tls.is_on) {
                unused.push(setting);
            } else {
                review.ignore(setting.origin(), "no listener has TLS");
            }
        }
        let protocols = self.protocols.iter().filter(|_| !is_used(MECHANISMS));
        unused.into_iter().chain(protocols).map(|it| it.refuse(why).to_string()).collect()
    }

    /// Whether a listener has SASL, and whether it has TLS.
    fn protocol(&self, endpoint: &Endpoint<'_>) -> Result<(bool, bool), PropertyError> {
        let map = self.protocols.as_ref().map_or("", |it| it.value.as_str());
        let mut pairs = items(map).filter_map(|it| it.split_once(':'));
        let pair = pairs.find(|it| it.0.trim().eq_ignore_ascii_case(&endpoint.name));
        match pair.map_or(endpoint.name.as_str(), |it| it.1.trim()).to_ascii_uppercase().as_str() {
            "PLAINTEXT" => Ok((false, false)),
            "SSL" => Ok((false, true)),
            "SASL_PLAINTEXT" => Ok((true, false)),
            "SASL_SSL" => Ok((true, true)),
            _ => Err(endpoint.refuse(&format!(
                "write {}:PLAINTEXT, or SSL, SASL_PLAINTEXT or SASL_SSL, in --kafka-protocols or listener.security.protocol.map",
                endpoint.name
            ))),
        }
    }
}

impl NamedSettings {
    fn take(prefix: &str, properties: &mut Properties) -> Self {
        let mut found = Vec::new();
        let others =
            [[MECHANISMS, CLIENT_AUTH, VERSIONS, NAME_RULES], KEYSTORE, TRUSTSTORE].concat();
        let passwords = [KEYSTORE_PASSWORD, KEY_PASSWORD, TRUSTSTORE_PASSWORD].concat();
        for name in [others, passwords, vec![ANY_PASSWORD]].concat() {
            let setting = properties.take(&format!("{prefix}{name}"));
            found.extend(setting.filter(|it| !it.value.is_empty()).map(|it| (name, it)));
        }
        NamedSettings(found)
    }

    fn get(&self, name: &str) -> Option<&Property> {
        self.0.iter().find(|it| it.0 == name).map(|it| &it.1)
    }

    fn mechanisms(&self) -> Result<Vec<String>, PropertyError> {
        const KNOWN: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER";
        let Some(list) = self.get(MECHANISMS) else { return Ok(Vec::new()) };
        let names = Vec::from_iter(items(&list.value).map(str::to_ascii_uppercase));
        match items(KNOWN).any(|known| names.iter().any(|it| it == known)) {
            true => Ok(names),
            false => Err(list.refuse(&format!("name at least one of {KNOWN}"))),
        }
    }

    fn tls(
        &self,
        endpoint: &Endpoint<'_>,
        of_clients: Option<&TlsConfig>,
        review: &mut Review,
    ) -> Result<ListenerTls, PropertyError> {
        let keystore = self.store(KEYSTORE)?.map(|path| with_keystore(path, of_clients));
        let Some(mut tls) = keystore.or_else(|| of_clients.cloned()) else {
            let why = "TLS needs a certificate; give ssl.keystore.location, or --cert-file and --key-file";
            return Err(endpoint.refuse(why));
        };
        if let Some(path) = self.store(TRUSTSTORE)? {
            tls.port.authorities = Authorities::File(path);
        }
        if let Some(setting) = self.get(CLIENT_AUTH) {
            (tls.names_users, tls.is_certificate_optional) =
                match setting.value.to_ascii_lowercase().as_str() {
                    "required" => (true, false),
                    "requested" => (true, true),
                    "none" => (false, false),
                    _ => return Err(setting.refuse("write required, requested or none")),
                };
            tls.port.demands_certificate = tls.names_users;
            // Otherwise any public authority could name a user.
            if tls.names_users && !matches!(tls.port.authorities, Authorities::File(_)) {
                return Err(setting.refuse("it needs ssl.truststore.location or --trusted-ca-file"));
            }
        }
        if let Some(list) = self.get(VERSIONS) {
            let named =
                || items(&list.value).filter_map(|it| it.replace('v', "").parse::<Version>().ok());
            let (min, max) = named()
                .min()
                .zip(named().max())
                .ok_or_else(|| list.refuse("name TLSv1.2 or TLSv1.3"))?;
            tls.port.versions = Versions { min, max };
        }
        let name_rules = self.name_rules(review)?;
        let passwords = StorePasswords {
            keystore: self.password(KEYSTORE_PASSWORD),
            key: self.password(KEY_PASSWORD),
            truststore: self.password(TRUSTSTORE_PASSWORD),
        };
        let is_own = of_clients != Some(&tls);
        Ok(ListenerTls { is_on: true, own: is_own.then_some(tls), name_rules, passwords })
    }

    /// The file of a store. As in Java, its content decides about its format.
    fn store(&self, names: [&str; 4]) -> Result<Option<PathBuf>, PropertyError> {
        let [location, file_name, format, content] = names.map(|name| self.get(name));
        if let Some(content) = content {
            return Err(content
                .refuse(&format!("put the PEM text into a file, and name that in {}", names[0])));
        }
        let Some(file) = location.or(file_name) else { return Ok(None) };
        let is_known = |it: &Property| {
            ["JKS", "PKCS12", "PEM"].contains(&it.value.to_ascii_uppercase().as_str())
        };
        if let Some(format) = format.filter(|it| !is_known(it)) {
            return Err(format.refuse(
                "write JKS, PKCS12 or PEM; `keytool -importkeystore` converts other stores",
            ));
        }
        Ok(Some(Path::new(if location.is_some() { "" } else { SECRETS_DIR }).join(&file.value)))
    }

    fn password(&self, [text, file]: [&str; 2]) -> Option<Password> {
        let (name, setting) =
            self.0.iter().find(|it| [text, file, ANY_PASSWORD].contains(&it.0))?;
        Some(match *name == file {
            true => Password::File(Path::new(SECRETS_DIR).join(&setting.value)),
            false => Password::Text(setting.value.clone()),
        })
    }

    fn name_rules(&self, review: &mut Review) -> Result<Option<Arc<NameRules>>, PropertyError> {
        let Some(setting) = self.get(NAME_RULES) else { return Ok(None) };
        let rules = setting.value.parse::<NameRules>().map_err(|why| setting.refuse(why))?;
        let effect = "DEFAULT gives a certificate's whole subject, and not its common name";
        // Several listeners may share the setting.
        let keeps_subjects = match review.findings().iter().any(|it| it.origin == setting.origin())
        {
            true => !review.is_waiting(),
            false => rules.has_default() && review.takes_effect(setting.origin(), effect),
        };
        Ok(Some(Arc::new(if keeps_subjects { rules.keeping_subjects() } else { rules })))
    }
}

/// TLS with the key and the certificates of one file. It asks for no certificate, but keeps the client ports' restrictions.
fn with_keystore(path: PathBuf, of_clients: Option<&TlsConfig>) -> TlsConfig {
    let shared = of_clients.map(|it| &it.port);
    TlsConfig {
        port: Port {
            pair: PairFiles { cert: path.clone(), key: path },
            dialing_pair: None,
            authorities: shared.map_or(Authorities::System, |it| it.authorities.clone()),
            demands_certificate: false,
            allowed: shared.map(|it| it.allowed.clone()).unwrap_or_default(),
            versions: shared.map(|it| it.versions).unwrap_or_default(),
            cipher_suites: shared.map(|it| it.cipher_suites.clone()).unwrap_or_default(),
            protocols: &[],
        },
        self_signed: None,
        is_certificate_optional: false,
        skips_callers_hosts: false,
        names_users: false,
    }
}

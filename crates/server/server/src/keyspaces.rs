//! The list of a server's keyspaces: their flags, their configurations and their [plug-ins](quorate_plugin).

use std::ffi::OsString;
use std::path::Path;

use clap::{Arg, Args};
use quorate_api_consul::plugin::{RegistryConfig, RegistryFlags, RegistryPlugin};
use quorate_api_etcd::plugin::{EtcdFlags, EtcdKeyspaceConfig, EtcdPlugin};
pub(crate) use quorate_api_kafka::plugin::NAMES_DATA_DIR;
use quorate_api_kafka::plugin::{
    ClientPorts, DataDirSource, KafkaFlags, KafkaKeyspaceConfig, KafkaPlugin, NodeData, NodeFlags,
    Quorum, Seat, StoreReaders,
};
use quorate_api_redis::plugin::{RedisFlags, RedisKeyspaceConfig, RedisPlugin, Standalone};
use quorate_frontend::port_tls::TlsConfig;
use quorate_frontend::socket_file::SocketFile;
use quorate_hosting::{KeyspaceList, KeyspaceSpec};
use quorate_node::behaviours::Behaviours;
use quorate_plugin::{Extension, KeyspacePlugin, PluginNeeds};
use quorate_settings::Review;
use quorate_storage::data_dir::{Origin, identity_at};
use quorate_storage::vfs::DiskVfs;

use crate::config::{ConfigError, Enrolment, HttpUrl, Listener, Settings};
use crate::founders;
use crate::node::ServerError;

/// The keyspaces that have no flags. A line here makes the server host a keyspace, back it up and restore it.
const EXTENSIONS: &[Extension] = &[
    #[cfg(feature = "examples")]
    quorate_counter::COUNTERS,
];

/// The keyspaces that the server shares with the simulator.
const BUILT_IN: &[&dyn KeyspaceSpec] = quorate_keyspaces::KEYSPACES.0;

/// All keyspaces of the server: the built-in ones, and then the extensions.
pub(crate) const KEYSPACES: KeyspaceList = KeyspaceList(&{
    let mut all = [BUILT_IN[0]; BUILT_IN.len() + EXTENSIONS.len()];
    let mut place = 0;
    while place < all.len() {
        all[place] = match place.checked_sub(BUILT_IN.len()) {
            None => BUILT_IN[place],
            Some(extension) => EXTENSIONS[extension].spec,
        };
        place += 1;
    }
    all
});

/// The first flag of each section of `quorate serve --help`. Any other flag follows the flag that is declared before it.
const HELP_SECTIONS: &[&str] = &[
    "config",
    "force-new-cluster",
    "heartbeat-interval",
    "redis-quota-bytes",
    "kafka-quota-bytes",
    "listen-metrics-urls",
    "shards",
    "redis",
    "event-loops",
    "redis-cache-bytes",
    "kafka",
    "max-txn-ops",
    "watch-progress-notify-interval",
    "auto-compaction-mode",
    "auth-token",
    "bcrypt-cost",
    "consul",
    "host-whitelist",
    "log-level",
];
/// The place at which clap lists `--help` itself.
const PLACE_OF_HELP: usize = 999;

/// The name of a `server.properties` in `quorate config check --kind`.
pub const PROPERTIES_KIND: &str = "kafka";

/// The flags of all keyspaces.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct KeyspaceFlags {
    /// The flags for Redis.
    #[command(flatten)]
    pub redis: RedisFlags,
    /// The flags for etcd.
    #[command(flatten)]
    pub etcd: EtcdFlags,
    /// The flags for Kafka.
    #[command(flatten)]
    pub kafka: KafkaFlags,
    /// The flags for the service registry.
    #[command(flatten)]
    pub registry: RegistryFlags,
}

/// The checked configurations of all keyspaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceConfigs {
    /// The Redis keyspace, which `redis-server` configures from its own file.
    pub redis: RedisKeyspaceConfig,
    pub(crate) etcd: EtcdKeyspaceConfig,
    kafka: KafkaKeyspaceConfig,
    registry: RegistryConfig,
}

/// The plug-ins of one node.
pub(crate) struct Keyspaces {
    pub(crate) redis: RedisPlugin,
    pub(crate) etcd: EtcdPlugin,
    kafka: KafkaPlugin,
    registry: RegistryPlugin,
    extensions: Vec<Box<dyn KeyspacePlugin>>,
}

impl KeyspaceConfigs {
    /// Has each keyspace check its flags. `clients` and `client_urls` are the client ports and their advertised URLs.
    pub(crate) fn check(
        settings: &Settings,
        clients: &[Listener],
        client_urls: &[String],
        tls: Option<&TlsConfig>,
        kept: Behaviours,
        review: &mut Review,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let KeyspaceFlags { redis, etcd, kafka, registry } = &settings.keyspaces;
        let ports = ClientPorts { listen: clients, urls: client_urls, tls };
        Ok(KeyspaceConfigs {
            redis: redis.check(clients).map_err(refused)?,
            kafka: kafka.check(ports, kept, review, warnings).map_err(refused)?,
            registry: registry.check(settings.max_txn_ops).map_err(refused)?,
            etcd: etcd.check(review.is_waiting())?,
        })
    }

    /// The zone that the node was given as Kafka's `broker.rack`.
    pub(crate) fn rack(&self) -> Option<&str> {
        self.kafka.rack.as_deref()
    }

    /// The configurations for a node that loads an RDB file. Its keyspaces open no port, and only this socket for Redis.
    pub fn for_loading(mut self, socket: SocketFile) -> Self {
        if let Some(api) = &mut self.redis.api {
            (api.listen, api.socket) = (Vec::new(), Some(socket));
        }
        self.redis.users = Default::default();
        self.kafka.api = None;
        self.registry.listen_dns.clear();
        self
    }
}

impl Keyspaces {
    pub(crate) fn new(
        configs: KeyspaceConfigs,
        standalone: Option<Standalone>,
    ) -> Result<Self, ServerError> {
        Ok(Keyspaces {
            redis: RedisPlugin::new(configs.redis, standalone),
            etcd: EtcdPlugin::new(configs.etcd)?,
            kafka: KafkaPlugin::new(
                configs.kafka,
                StoreReaders {
                    pair: quorate_keystore::pair,
                    authorities: quorate_keystore::authorities,
                },
            ),
            registry: RegistryPlugin::new(configs.registry),
            extensions: EXTENSIONS.iter().map(|it| (it.plugin)()).collect(),
        })
    }

    /// The plug-ins in the order of their start and of their metrics. Redis is first, because change feeds need its users.
    pub(crate) fn all(&mut self) -> Vec<&mut dyn KeyspacePlugin> {
        let mut all: Vec<&mut dyn KeyspacePlugin> =
            vec![&mut self.redis, &mut self.etcd, &mut self.kafka, &mut self.registry];
        all.extend(self.extensions.iter_mut().map(|it| &mut **it as &mut dyn KeyspacePlugin));
        all
    }

    /// Whether the node serves an API whose connections belong on the threads of the data loops.
    pub(crate) fn has_data_clients(&self) -> bool {
        self.redis.is_served() || self.kafka.needs().has_connections
    }

    pub(crate) fn needs(&mut self) -> Vec<PluginNeeds> {
        self.all().iter().map(|it| it.needs()).collect()
    }
}

/// Sets the flags that Kafka's settings stand for: the data directory, the members and the peer port.
pub(crate) fn apply_shape(
    settings: &mut Settings,
    kept: Behaviours,
    review: &mut Review,
) -> Result<Enrolment, ConfigError> {
    // The checks of the flags report the invalid URLs.
    let urls = |texts: &[String]| {
        Vec::from_iter(texts.iter().filter_map(|it| HttpUrl::with_any_port(it).ok()))
    };
    let (listen_peer, advertised) =
        (urls(&settings.listen_peer_urls), urls(&settings.initial_advertise_peer_urls));
    let mut names = Vec::from_iter(settings.initial_cluster.iter().map(|it| it.split('=').next()));
    names.dedup();
    let (tls, defaults) = (&settings.tls, Settings::default());
    let flags = NodeFlags {
        data_dir: &settings.data_dir(),
        data_dir_source: match &settings.data_dir {
            None => DataDirSource::Default,
            Some(dir) if std::env::var_os("QUORATE_DATA_DIR").is_some_and(|it| *dir == *it) => {
                DataDirSource::Variable
            }
            Some(_) => DataDirSource::Operator,
        },
        members: match settings.discovery_srv.is_empty() {
            true => Some(names.len()).filter(|count| *count > 0),
            false => Some(usize::MAX),
        },
        listen_peer: &listen_peer,
        is_listen_peer_default: settings.listen_peer_urls == defaults.listen_peer_urls,
        advertised_peer: advertised.first(),
        encrypts_peers: tls.peer_cert_file.is_some() || tls.peer_auto_tls,
        authenticates_peers: tls.peer_cert_file.is_some() && tls.peer_trusted_ca_file.is_some(),
        data_in,
    };
    let shape = settings.keyspaces.kafka.shape(flags, kept, review).map_err(refused)?;
    let data_dir = shape.data_dir.unwrap_or_else(|| settings.data_dir());
    // The default directory has the node's name, which may change below.
    settings.data_dir = Some(data_dir);
    let Some(Quorum { others, name, url, listen, seat, is_controller, cluster_id }) = shape.quorum
    else {
        return Ok(Enrolment::default());
    };
    if settings.name == defaults.name {
        settings.name = name;
    }
    let members = others.into_iter().chain([(settings.name.clone(), url)]);
    settings.initial_cluster = members.map(|(name, url)| format!("{name}={url}")).collect();
    if listen_peer.len() == settings.listen_peer_urls.len() {
        settings.listen_peer_urls = listen.iter().map(HttpUrl::to_string).collect();
    }
    let (enrols, wants_vote) = (seat != Seat::Initial, seat == Seat::Voter);
    if enrols {
        settings.initial_cluster_state = "existing".into();
    }
    Ok(Enrolment {
        admits: is_controller,
        enrols,
        wants_vote,
        label: cluster_id.unwrap_or_default(),
    })
}

fn data_in(dir: &Path) -> Option<NodeData> {
    let identity = match identity_at(&DiskVfs, dir) {
        Ok(identity) => identity?,
        // A damaged or unreadable directory is not an empty one. The start reports what is wrong with it.
        Err(_) => return dir.join("IDENTITY").exists().then_some(NodeData::Member),
    };
    let founders = founders::read(dir, &identity).filter(|_| identity.origin == Origin::Founded);
    Some(match founders.as_deref() {
        Some([only]) => NodeData::Alone(only.peer_url.clone()),
        _ => NodeData::Member,
    })
}

/// Gives each flag its place in the help, where the keyspaces' flags stand among the node's. It is for `Command::mut_args`.
pub fn help_order() -> impl FnMut(Arg) -> Arg {
    let mut place = 0;
    move |arg| {
        let section = HELP_SECTIONS.iter().position(|first| arg.get_long() == Some(*first));
        place = section.map_or(place + 1, |section| section * PLACE_OF_HELP / HELP_SECTIONS.len());
        arg.display_order(place)
    }
}

/// The flags with which a node reads a `server.properties`, or only the variables that stand for one.
pub fn properties_flags(file: Option<OsString>) -> Vec<OsString> {
    let of_file = file.map(|file| ["--kafka-config".into(), file]);
    ["--kafka".into()].into_iter().chain(of_file.into_iter().flatten()).collect()
}

fn refused(error: impl ToString) -> ConfigError {
    ConfigError::Keyspace(error.to_string())
}

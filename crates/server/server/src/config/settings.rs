//! The flags that concern the whole node. A field's doc comment is the flag's help text.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::builder::TypedValueParser;
use clap::{ArgAction, Args};
use quorate_access::logins::LoginFlags;
use quorate_admin::spans::TraceFlags;
use quorate_admin_service::archive::ArchiveFlags;
use quorate_frontend::flags::{defaults, units};
use quorate_frontend::port_tls::TlsFlags;
use quorate_settings::Review;

use super::HEARTBEATS_PER_ELECTION_TIMEOUT_MIN;
use crate::keyspaces::KeyspaceFlags;

/// Each loop has its own log and peer connections, and makes the batches of the others smaller.
const DEFAULT_DATA_LOOPS_MAX: usize = 8;
/// By default, a node has at most one data loop for so many bytes of its memory budget. Each loop has its own buffers.
const MEMORY_BYTES_PER_LOOP: usize = 256 << 20;

/// A node's flags, not yet checked. The default is a cluster of one node on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Settings {
    /// The findings of the program that has read these flags.
    #[arg(skip)]
    pub review: Review,

    /// This node's name, one of those in --initial-cluster
    #[arg(long, env = "QUORATE_NAME", default_value = "default")]
    pub name: String,

    /// The rack or availability zone of this node; the replicas of a shard go to different zones
    #[arg(long, value_name = "NAME", env = "QUORATE_ZONE")]
    #[arg(default_value = "", hide_default_value = true)]
    pub zone: String,

    /// The node's data directory [default: NAME.quorate]
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR")]
    pub data_dir: Option<PathBuf>,

    /// Where the write-ahead log of a new node is kept, if it has a disk of its own [default: in --data-dir]
    #[arg(long, value_name = "DIR", env = "QUORATE_WAL_DIR")]
    pub wal_dir: Option<PathBuf>,

    /// Where to listen for clients, by address; unix://PATH for a Unix socket
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_LISTEN_CLIENT_URLS")]
    #[arg(default_value = "http://127.0.0.1:2379")]
    pub listen_client_urls: Vec<String>,

    /// More addresses to listen on for clients, with the same services as --listen-client-urls
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        env = "QUORATE_LISTEN_CLIENT_HTTP_URLS"
    )]
    pub listen_client_http_urls: Vec<String>,

    /// What clients are told to connect to [default: as --listen-client-urls]
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_ADVERTISE_CLIENT_URLS")]
    pub advertise_client_urls: Vec<String>,

    /// Where to listen for the other members, by address; port 0 for any, if there will be no other members
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_LISTEN_PEER_URLS")]
    #[arg(default_value = "http://127.0.0.1:2380")]
    pub listen_peer_urls: Vec<String>,

    /// Where the other members reach this node [default: as in --initial-cluster, or as --listen-peer-urls]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    #[arg(env = "QUORATE_INITIAL_ADVERTISE_PEER_URLS")]
    pub initial_advertise_peer_urls: Vec<String>,

    /// All members, this one included: NAME=URL,NAME=URL,… with an entry for each peer URL [default: this node alone]
    ///
    /// This, --initial-cluster-token, --initial-cluster-state and --initial-advertise-peer-urls count only for a node without
    /// data. A node with data reads its cluster from there.
    #[arg(long, value_name = "MEMBERS", value_delimiter = ',', env = "QUORATE_INITIAL_CLUSTER")]
    pub initial_cluster: Vec<String>,

    /// Find the members in the SRV records _etcd-server-ssl._tcp and _etcd-server._tcp of this domain, not in --initial-cluster
    #[arg(long, value_name = "DOMAIN", env = "QUORATE_DISCOVERY_SRV")]
    #[arg(default_value = "", hide_default_value = true)]
    pub discovery_srv: String,

    /// Tells clusters in one domain apart: their records are _etcd-server-ssl-NAME._tcp and _etcd-server-NAME._tcp
    #[arg(long, value_name = "NAME", env = "QUORATE_DISCOVERY_SRV_NAME")]
    #[arg(default_value = "", hide_default_value = true)]
    pub discovery_srv_name: String,

    /// Tells clusters apart: the same on all members, another for each cluster
    #[arg(long, value_name = "TOKEN", env = "QUORATE_INITIAL_CLUSTER_TOKEN")]
    #[arg(default_value = "quorate-cluster")]
    pub initial_cluster_token: String,

    /// new: form a cluster with the other members; existing: join one
    #[arg(long, value_name = "STATE", env = "QUORATE_INITIAL_CLUSTER_STATE")]
    #[arg(default_value = "new")]
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(["new", "existing"]).map(String::from))]
    pub initial_cluster_state: String,

    /// Bootstrap a cluster as soon as a majority runs, as etcd does. This can lose data if the members have held any before
    ///
    /// Members whose directories were emptied are new to each other. If they are a majority, they may begin an empty cluster
    /// instead of the old one, or elect a member that lacks the last writes. Without this, a new cluster begins once every
    /// member was heard.
    #[arg(long, env = "QUORATE_FOUND_WITH_MAJORITY", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub found_with_majority: bool,

    /// Keep the feature level until `quorate upgrade finalize`, so that members can go back to their earlier version
    #[arg(long, env = "QUORATE_HOLD_FEATURE_LEVEL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub hold_feature_level: bool,

    /// Answer reads by the leader's lease. A read can be stale if a clock stops, or runs over 5 % fast or slow
    ///
    /// The rate of each member's monotonic clock counts, not its time of day. That clock may stop while a machine is suspended or
    /// migrated. Give this to all members: it raises the feature level to 19, and has no effect before.
    #[arg(long, env = "QUORATE_LEASE_READS", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub lease_reads: bool,

    /// The interval between a leader's heartbeats, in milliseconds
    #[arg(long = "heartbeat-interval", value_name = "MS", env = "QUORATE_HEARTBEAT_INTERVAL")]
    #[arg(default_value_t = 50)]
    #[arg(value_parser = units::whole(units::Unit::Milliseconds, 0..=u64::MAX))]
    pub heartbeat_interval_ms: u64,

    /// How long a follower waits for its leader, at least, in milliseconds; at least 5 heartbeats [default: 500, or 5 heartbeats]
    #[arg(long, value_name = "MS", env = "QUORATE_ELECTION_TIMEOUT")]
    #[arg(value_parser = units::whole(units::Unit::Milliseconds, 0..=u64::MAX))]
    pub election_timeout: Option<u64>,

    /// The memory budget of this node, such as 512MiB or 4GiB; at least 128MiB [default: 3/4 of the container's or machine's]
    #[arg(long, value_name = "SIZE", env = "QUORATE_MEMORY")]
    pub memory: Option<String>,

    /// The largest request a client may send
    #[arg(long, value_name = "BYTES", env = "QUORATE_MAX_REQUEST_BYTES")]
    #[arg(default_value_t = 1_572_864)]
    #[arg(value_parser = units::size)]
    pub max_request_bytes: u64,

    /// The most writes after which the store is flushed and the log is truncated
    #[arg(long, value_name = "WRITES", env = "QUORATE_SNAPSHOT_COUNT")]
    #[arg(default_value_t = 1_000_000)]
    pub snapshot_count: u64,

    /// The largest size of the etcd keys on the disk; beyond it, only requests that free space are accepted; 0 or less: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_QUOTA_BACKEND_BYTES", default_value_t = 0)]
    #[arg(value_parser = units::whole(units::Unit::Bytes, i64::MIN..=i64::MAX))]
    pub quota_backend_bytes: i64,

    /// Further addresses to listen on, which serve only metrics and health
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_LISTEN_METRICS_URLS")]
    pub listen_metrics_urls: Vec<String>,

    /// How many threads run shards beside root's, 1 to 16 [default: the cores less one, 1 to 8; fewer with little --memory]
    #[arg(long, value_name = "N", env = "QUORATE_EVENT_LOOPS")]
    pub event_loops: Option<usize>,

    /// How many nodes share this machine's cores and disk; `quorate up` sets it
    #[arg(long, value_name = "N", hide = true, default_value_t = 1)]
    pub nodes_on_host: usize,

    /// How many operations a block of a transaction may have
    #[arg(long, value_name = "N", env = "QUORATE_MAX_TXN_OPS")]
    #[arg(default_value_t = 128)]
    pub max_txn_ops: usize,

    /// How many learners the cluster may have; the leader's value counts
    #[arg(long, value_name = "N", env = "QUORATE_MAX_LEARNERS")]
    #[arg(default_value_t = 1)]
    pub max_learners: usize,

    /// How many calls one connection may have in flight
    #[arg(long, value_name = "N", env = "QUORATE_MAX_CONCURRENT_STREAMS")]
    #[arg(default_value_t = 1 << 16)]
    pub max_concurrent_streams: u32,

    /// How many MiB a second this node spends on repairs of replicas and on backups, together; 0: no limit
    #[arg(long, value_name = "MIB", env = "QUORATE_REPAIR_MIB_PER_SECOND", default_value_t = 256)]
    #[arg(value_parser = units::whole(units::Unit::Mebibytes, 0..=u32::MAX))]
    pub repair_mib_per_second: u32,

    /// The interval between keepalive pings to an idle client; 0 for never
    #[arg(long, value_name = "TIME", env = "QUORATE_GRPC_KEEPALIVE_INTERVAL")]
    #[arg(default_value = "60s")]
    pub grpc_keepalive_interval: String,

    /// How long a client may take to answer a keepalive ping before its connection is closed
    #[arg(long, value_name = "TIME", env = "QUORATE_GRPC_KEEPALIVE_TIMEOUT")]
    #[arg(default_value = "20s")]
    pub grpc_keepalive_timeout: String,

    /// What --auto-compaction-retention counts: periodic (time) or revision
    #[arg(long, value_name = "MODE", env = "QUORATE_AUTO_COMPACTION_MODE")]
    #[arg(default_value = "periodic")]
    pub auto_compaction_mode: String,

    /// How much history is kept: hours, a time such as 30m, or so many revisions; 0: all of it
    #[arg(long, value_name = "HISTORY", env = "QUORATE_AUTO_COMPACTION_RETENTION")]
    #[arg(default_value = "0")]
    pub auto_compaction_retention: String,

    /// How often replicas are compared, and their files checked; 0: never
    ///
    /// Each member reads all of its data for that, in the background. A damaged replica is replaced. If a member's etcd keys
    /// differ from those of the majority, the leader raises the alarm CORRUPT for it, and the cluster refuses changes until the
    /// alarm is cleared. In etcd this check is off by default; here it is on, because corruption is otherwise never noticed.
    #[arg(long, value_name = "TIME", env = "QUORATE_CORRUPT_CHECK_TIME")]
    #[arg(default_value = "4h")]
    pub corrupt_check_time: String,

    /// The bcrypt cost of password hashes, 4 to 31
    #[arg(long, value_name = "COST", env = "QUORATE_BCRYPT_COST")]
    #[arg(default_value_t = 10)]
    pub bcrypt_cost: u32,

    /// Log each change through a client API with its user and its outcome
    #[arg(long, env = "QUORATE_AUDIT", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub audit: bool,

    /// The allowed Host headers of HTTP requests without TLS; omit the ports; * for any
    ///
    /// A page can give its own host this node's address once it is loaded, and then speak to the node as if it came from
    /// there. gRPC is not concerned. Hosts of this machine, such as localhost, are not added by themselves.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', env = "QUORATE_HOST_WHITELIST")]
    #[arg(default_value = "*")]
    pub host_whitelist: Vec<String>,

    /// The origins whose pages may use the JSON gateway, with their schemes; * for all, as if none is given
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',', env = "QUORATE_CORS")]
    pub cors: Vec<String>,

    /// The TLS flags.
    #[command(flatten)]
    pub tls: TlsFlags,

    /// The flags for logins without passwords.
    #[command(flatten)]
    pub logins: LoginFlags,

    /// The flags of the continuous backup.
    #[command(flatten)]
    pub archive: ArchiveFlags,

    /// The flags of a standby.
    #[command(flatten)]
    pub standby: super::StandbyFlags,

    /// The flags for traces.
    #[command(flatten)]
    pub traces: TraceFlags,

    /// The keyspaces' flags.
    #[command(flatten)]
    pub keyspaces: KeyspaceFlags,
}

impl Default for Settings {
    fn default() -> Self {
        static DEFAULTS: LazyLock<Settings> = LazyLock::new(defaults);
        DEFAULTS.clone()
    }
}

impl Settings {
    /// The value of `--election-timeout`, or its default for the heartbeat interval.
    pub fn election_timeout_ms(&self) -> u64 {
        let least_ms =
            self.heartbeat_interval_ms.saturating_mul(HEARTBEATS_PER_ELECTION_TIMEOUT_MIN);
        self.election_timeout.unwrap_or(least_ms.max(500))
    }

    /// The value of `--event-loops`, or its default. The count of cores heeds a container's quota.
    pub(super) fn data_loops(&self, memory_bytes: usize) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let spare = (cores / self.nodes_on_host.max(1)).saturating_sub(1);
        self.event_loops.unwrap_or(
            spare.min(memory_bytes / MEMORY_BYTES_PER_LOOP).clamp(1, DEFAULT_DATA_LOOPS_MAX),
        )
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        let dir = self.data_dir.clone();
        dir.unwrap_or_else(|| PathBuf::from(format!("{}.quorate", self.name)))
    }
}

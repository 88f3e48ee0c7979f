//! The names in the configuration of Redis 6 to 8 and of Valkey, and what becomes of each.
//!
//! A name that is not listed is an error, as in Redis: it may be a misspelt `requirepass`.

use super::{Setting, setting};

/// What becomes of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// `CONFIG SET` can change it, and it takes effect unless it is a [tuning](super::Tuning). This has its default value.
    Changeable(Setting),
    /// It takes effect when the node starts.
    AtStart,
    /// It always has this value. Another one has no effect.
    Fixed(String),
    /// It has no effect, for this reason.
    Meaningless(&'static str),
    /// It would be unsafe to ignore.
    Unsafe {
        /// The value that asks for nothing, if there is one.
        harmless: Option<&'static str>,
        /// What to do instead.
        advice: &'static str,
    },
}

const AT_START: &str = "aclfile appenddirname appendfilename bind daemonize dbfilename dir logfile loglevel maxclients pidfile \
    port replica-announce-ip replica-announce-port requirepass slave-announce-ip slave-announce-port supervised tcp-keepalive \
    tls-auth-clients tls-auth-clients-user tls-ca-cert-file tls-cert-file tls-cluster tls-key-file tls-port tls-protocols \
    tls-replication unixsocket unixsocketgroup unixsocketperm user databases rename-command";

const NO_REPLICA: &str = "this server cannot replicate a Redis; copy the data with `quorate redis follow`, and add members to the \
    cluster for more copies";
const MAJORITY: &str = "a write waits for a majority of the cluster's members instead, and one server alone is a majority";
const CIPHERS: &str =
    "the cipher suites cannot be chosen; all have forward secrecy and authenticated encryption";

/// Names, the value that asks for nothing, and advice.
const UNSAFE: &[(&str, Option<&str>, &str)] = &[
    ("replicaof slaveof", Some("no one"), NO_REPLICA),
    ("min-replicas-to-write min-slaves-to-write", Some("0"), MAJORITY),
    (
        "cluster-enabled",
        Some("no"),
        "this server cannot join a Redis Cluster; `quorate serve --redis` has a port for cluster clients",
    ),
    ("sentinel", None, "no Sentinel is needed: each node answers SENTINEL queries on its own port"),
    ("loadmodule", None, "there are no modules"),
    ("import-mode", Some("no"), "keys cannot be kept from expiring; use `quorate redis follow`"),
    ("socket-mark-id", Some("0"), "sockets cannot be marked"),
    ("rdma-port", Some("0"), "there is no RDMA"),
    ("tls-ciphers tls-ciphersuites", Some(""), CIPHERS),
    (
        "tls-ca-cert-dir",
        Some(""),
        "put the authorities into one file, and name it in tls-ca-cert-file",
    ),
    (
        "tls-key-file-pass",
        Some(""),
        "the key must not be encrypted; decrypt it with `openssl pkey`",
    ),
];

/// A reason, and the names that have no effect for it.
const MEANINGLESS: &[(&str, &str)] = &[
    (
        "Data is kept in Quorate's own files, and each write is on disk before it is acknowledged",
        "aof-load-corrupt-tail-max-size aof-timestamp-enabled aof-disable-auto-gc rdb-del-sync-files rdb-version-check \
         rdbchecksum sanitize-dump-payload shutdown-on-sigint shutdown-on-sigterm shutdown-timeout key-load-delay \
         rdb-key-save-delay loading-process-events-interval-bytes",
    ),
    (
        "Raft replicates the data",
        "dual-channel-replication-enabled masterauth masteruser primaryauth primaryuser min-replicas-max-lag min-slaves-max-lag \
         propagation-error-behavior repl-diskless-load \
         repl-diskless-sync-max-replicas repl-mptcp repl-ping-replica-period repl-ping-slave-period repl-rdb-channel \
         replica-announced replica-full-sync-buffer-limit replica-ignore-disk-write-errors \
         replica-ignore-maxmemory slave-ignore-maxmemory bind-source-addr",
    ),
    (
        "There is no cluster bus",
        "availability-zone cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down cluster-allow-replica-migration \
         cluster-announce-bus-port cluster-announce-client-ipv4 cluster-announce-client-ipv6 cluster-announce-client-port \
         cluster-announce-client-tls-port cluster-announce-hostname cluster-announce-human-nodename cluster-announce-ip \
         cluster-announce-port cluster-announce-tls-port cluster-blacklist-ttl cluster-compatibility-sample-ratio \
         cluster-config-file cluster-config-save-behavior cluster-databases cluster-link-sendbuf-limit \
         cluster-manual-failover-timeout cluster-migration-barrier cluster-node-timeout cluster-port \
         cluster-preferred-endpoint-type cluster-replica-no-failover cluster-replica-validity-factor cluster-slave-no-failover \
         cluster-slave-validity-factor cluster-slot-migration-handoff-max-lag-bytes cluster-slot-migration-log-max-len \
         cluster-slot-migration-write-pause-timeout cluster-slot-stats-enabled slot-migration-max-failover-repl-bytes \
         cluster-message-gossip-perc cluster-ping-interval cluster-slot-migration-max-archived-tasks \
         cluster-slot-migration-sync-buffer-drain-timeout",
    ),
    (
        "Values and memory are managed differently",
        "disable-thp hash-seed key-memory-histograms list-max-ziplist-entries list-max-ziplist-value stream-idmp-duration \
         stream-idmp-maxsize lazyexpire-nested-arbitrary-keys",
    ),
    (
        "The limits are fixed",
        "lua-replicate-commands lua-enable-insecure-api lua-enable-deprecated-api client-query-buffer-limit \
         tracking-table-max-keys tcp-backlog tcp-keepalive-probes",
    ),
    (
        "Threads and the process are managed differently",
        "aof-rewrite-cpulist aof_rewrite_cpulist bgsave-cpulist bgsave_cpulist bio-cpulist bio_cpulist server-cpulist \
         server_cpulist io-threads-do-reads events-per-io-thread oom-score-adj oom-score-adj-values proc-title-template \
         set-proc-title locale-collate mptcp rdma-bind rdma-completion-vector rdma-rx-size io-threads-always-active \
         min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded \
         use-exit-on-panic watchdog-period",
    ),
    (
        "The log has Quorate's form, and goes to logfile",
        "always-show-logo crash-log-enabled crash-memcheck-enabled hide-user-data-from-log ignore-warnings log-format \
         log-timestamp-format syslog-enabled syslog-facility syslog-ident",
    ),
    (
        "The commands and replies that it concerns do not exist",
        "enable-protected-configs extended-redis-compatibility gopher-enabled debug-context enable-debug-assert \
         vset-force-single-threaded-execution",
    ),
    (
        "TLS chooses this by itself, and reloads changed certificates",
        "tls-auto-reload-interval tls-client-cert-file tls-client-key-file tls-client-key-file-pass tls-dh-params-file \
         tls-prefer-server-ciphers tls-session-cache-size tls-session-cache-timeout tls-session-caching",
    ),
];

/// The settings that have one value on every node.
pub(crate) fn fixed() -> Vec<(&'static str, String)> {
    vec![
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("cluster-require-full-coverage", "no".into()),
        ("enable-debug-command", "no".into()),
        ("enable-module-command", "no".into()),
        ("latency-tracking-info-percentiles", "50 99 99.9".into()),
        ("lfu-decay-time", "1".into()),
        ("lfu-log-factor", "10".into()),
        ("maxmemory-clients", "0".into()),
        ("stop-writes-on-bgsave-error", "no".into()),
        ("latency-tracking", "yes".into()),
    ]
}

/// What becomes of a name in lower case. None if neither Redis nor Valkey has it.
pub fn fate(name: &str) -> Option<Fate> {
    let is_in = |names: &str| names.split(' ').any(|known| known == name);
    if let Some(setting) = Setting::named(name) {
        return Some(Fate::Changeable(setting));
    }
    if let Some((_, value)) = fixed().into_iter().find(|(known, _)| *known == name) {
        return Some(Fate::Fixed(value));
    }
    if let Some(&(_, harmless, advice)) = UNSAFE.iter().find(|(names, ..)| is_in(names)) {
        return Some(Fate::Unsafe { harmless, advice });
    }
    let meaningless = MEANINGLESS.iter().find(|(_, names)| is_in(names));
    meaningless.map(|(why, _)| Fate::Meaningless(why)).or(is_in(AT_START).then_some(Fate::AtStart))
}

/// Whether a text means a value, in whichever case or unit it is written.
pub fn is_same_value(text: &[u8], value: &str) -> bool {
    let is_same_number = |number: u64| !text.is_empty() && setting::bytes(text) == Some(number);
    text.eq_ignore_ascii_case(value.as_bytes()) || value.parse().is_ok_and(is_same_number)
}

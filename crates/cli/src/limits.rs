//! docs/reference/limits.md: what a node and the lab take, and what happens beyond it. It is made from the limits themselves.

use std::path::Path;

use quorate_api_etcd::{EtcdConfig, MESSAGE_OVERHEAD_BYTES, PASSWORD_BYTES_MAX};
use quorate_core::NodeId;
use quorate_frontend::node_client::LONG_WRITE_TRIES;
use quorate_http::{HttpConfig, METRICS_CONNECTIONS_MAX};
use quorate_kv::request::{KEY_BYTES_MAX, LEASE_TTL_SECONDS_MAX, NAME_BYTES_MAX, TXN_DEPTH_MAX};
use quorate_kv::store::{Allowance, GUARD_BYTES_MAX, UNGUARDED_KEYS_MAX};
use quorate_kv::watch::WATCHES_PER_STREAM_MAX;
use quorate_lab_commands::{grouped, limits};
use quorate_node::LEASES_ENDED_PER_TICK;
use quorate_node::members::{AWAITING_MAX, DATA_NODES_MAX, MEMBER_BYTES_MAX};
use quorate_raft as raft;
use quorate_redis::stream::{
    APPENDED_EVENTS_MAX, EVENT_DATA_BYTES_MAX, EVENT_METADATA_BYTES_MAX, EVENT_NAME_BYTES_MAX,
};
use quorate_runtime::open_files;
use quorate_server::{Settings, TICK_EVERY};

use crate::yaml::{DEPTH_MAX, FILE_BYTES_MAX};

/// What is limited, to how much, the flag that changes it, and what happens beyond it.
type Row = [String; 4];

macro_rules! rows {
    ($($what:literal, $limit:expr, $flag:literal, $beyond:literal;)*) => {
        vec![$([$what.to_string(), $limit.to_string(), $flag.to_string(), $beyond.to_string()]),*]
    };
}

fn number(count: usize) -> String {
    grouped(count as u64)
}

fn bytes(count: usize) -> String {
    match count {
        _ if count.is_multiple_of(1 << 20) => format!("{} MiB", count >> 20),
        _ if count.is_multiple_of(1 << 10) => format!("{} KiB", count >> 10),
        _ => format!("{} bytes", number(count)),
    }
}

fn requests() -> Vec<Row> {
    let settings = Settings::default();
    let txn = Allowance::TXN;
    rows! {
        "a write: put, delete, transaction", bytes(settings.max_request_bytes as usize), "`--max-request-bytes`, up to 32 MiB",
            "`etcdserver: request is too large`";
        "any message, writes too", format!("{} more than a write", bytes(MESSAGE_OVERHEAD_BYTES)), "as above",
            "`grpc: received message larger than max`";
        "a key, of which each zero byte counts as two", bytes(KEY_BYTES_MAX), "", "`etcdserver: key is too long`";
        "a value", "what the write has room for", "", "";
        "the name of a user or a role", bytes(NAME_BYTES_MAX), "", "`etcdserver: name is too long`";
        "a password, below feature level 11", bytes(PASSWORD_BYTES_MAX), "", "the error names the limit";
        "conditions, or operations in one block, of a transaction and those around it", settings.max_txn_ops,
            "`--max-txn-ops`", "`etcdserver: too many operations in txn request`";
        "transactions in each other", format!("{TXN_DEPTH_MAX} levels"), "", "as above";
        "what a transaction reads", format!("{} keys, {}", number(txn.keys), bytes(txn.bytes)), "",
            "`etcdserver: the transaction reads too much to be answered`; its writes are done";
        "long conditions of a transaction",
            format!("{} keys to pass, {} of their own keys, {} levels", number(txn.keys), bytes(GUARD_BYTES_MAX), TXN_DEPTH_MAX - 1),
            "", "`not supported`, with what to change; nothing has happened";
        "the same while others keep writing to their ranges",
            format!("{} keys to pass, or else {LONG_WRITE_TRIES} tries", number(UNGUARDED_KEYS_MAX)), "",
            "`etcdserver: too many requests`; nothing has happened";
        "the time to live of a lease", format!("{} s", grouped(LEASE_TTL_SECONDS_MAX as u64)), "",
            "`etcdserver: too large lease TTL`";
        "leases that end in a second",
            format!("at least {}", number(LEASES_ENDED_PER_TICK * 1000 / TICK_EVERY.as_millis() as usize)), "",
            "the others end in the seconds that follow";
        "watches of one stream", number(WATCHES_PER_STREAM_MAX), "", "the watch is cancelled, with the reason";
        "learners", settings.max_learners, "`--max-learners`", "`etcdserver: too many learner members in cluster`";
        "data nodes", DATA_NODES_MAX, "", "`member add --data-node` is refused";
        "new members that have yet to catch up and vote", AWAITING_MAX, "",
            "`etcdserver: re-configuration failed due to not enough started members`";
        "the name and URLs of a member", bytes(MEMBER_BYTES_MAX), "", "`etcdserver: given member URLs are invalid`";
    }
}

fn node() -> Vec<Row> {
    let (face, http) = (EtcdConfig::new(0, NodeId(1)), HttpConfig::default());
    let raft = raft::Config::new(NodeId(1), Vec::new());
    let files = 1 << 16;
    let reserve = files - open_files::for_clients(files, 0);
    rows! {
        "connections of clients", format!("the limit on open files less {reserve}, or half of it below {}; the APIs that are served get equal shares", number(2 * reserve)),
            "`ulimit -n`, `LimitNOFILE`", "the connection is closed";
        "connections of each port for metrics", METRICS_CONNECTIONS_MAX, "", "the connection is closed";
        "connections of each peer port that have not said who they are", "128, each for 5 s", "", "the oldest connection is closed";
        "the time for the head of an HTTP/1.1 request, or the preface of HTTP/2", "30 s", "", "the connection is closed";
        "the headers of an HTTP/2 request", "16 MiB, of which 16 KiB may come from HPACK's tables", "", "the connection is closed";
        "calls under way on one connection", grouped(http.calls_per_connection_max.into()), "`--max-concurrent-streams`",
            "the client waits, as HTTP/2 has it";
        "requests of more than 64 KiB, of all APIs together", "a share of the memory budget", "`--memory`",
            "gRPC gets `etcdserver: too many requests`; other requests first wait for up to 60 s";
        "unread replies and events, of all APIs together", "a share of the memory budget, and at most 512 MiB", "`--memory`",
            "large replies wait, and clients that read nothing for 2 s are cut off";
        "connections of each API", "one for each 64 KiB of the memory budget", "`--memory`", "the connection is closed";
        "connections of the client port with `--consul`", "7/8 for etcd; 3/4 for Consul, or 7/8 with agents", "`--memory`",
            "the request gets 429, and the connection is closed";
        "writes and linearizable reads under way; reads and lease renewals may use twice as many", number(raft.requests_max), "",
            "`etcdserver: too many requests`";
        "writes under way, together", format!("3/16 of the memory budget, up to {}", bytes(raft.proposal_bytes_max)), "`--memory`", "`etcdserver: too many requests`";
        "long reads and snapshots under way, whether their clients read them or not", number(face.long_answers_max), "",
            "`etcdserver: too many requests`";
        "long reads and snapshots that are read from the store at one time", face.readers_max, "",
            "they wait; a read that has waited for 2 s before it begins gets `etcdserver: too many requests`";
        "the etcd keys on the disk", "what the disk has", "`--quota-backend-bytes`", "`etcdserver: mvcc: database space exceeded`";
        "the Redis keys on the disk", "what the disk has", "`--redis-quota-bytes`", "`OOM the keyspace has reached its quota`";
        "a file for `--config` or `--config-file`", format!("{}, with aliases written out", bytes(FILE_BYTES_MAX)), "",
            "the node does not start";
        "lists and sections of YAML in each other", DEPTH_MAX, "", "the node does not start";
    }
}

fn event_logs() -> Vec<Row> {
    rows! {
        "the data of an event", bytes(EVENT_DATA_BYTES_MAX), "", "the error names the limit, and aborts a transaction or script";
        "the metadata of an event", bytes(EVENT_METADATA_BYTES_MAX), "", "as above";
        "the name of a stream; the id and the type of an event", format!("1 byte to {}", bytes(EVENT_NAME_BYTES_MAX)), "", "as above";
        "events of one append", number(APPENDED_EVENTS_MAX), "", "as above";
        "erased streams of a log that is exported by `DUMP` or to an RDB file",
            "about a million, or a quarter of that with a small `--memory`", "", "the export is refused; backups have no such limit";
        "the reply to `EVENT.READ`", bytes(quorate_redis::large::LARGE_TOTAL_BYTES_MAX), "", "as above; read with `COUNT`";
    }
}

fn lab() -> Vec<Row> {
    let under_way = grouped(limits::UNDER_WAY_MAX);
    let traced = grouped(limits::TRACED_MAX);
    let seconds = |time: std::time::Duration| format!("{} s", time.as_secs());
    rows! {
        "a run of `lab run`", format!("{} s", limits::SECONDS_MAX), "`--seconds`", "it is given up";
        "messages under way in a run", under_way, "", "it is given up";
        "steps and messages of a run that is traced or drawn", traced, "", "it is given up";
        "an answer of `lab serve`", seconds(limits::PATIENCE), "",
            "a run is given up; of seeds and states, those seen until then are the answer";
        "a plot of `lab serve`", seconds(limits::PLOT_PATIENCE), "", "it is given up";
        "nodes, requests of a run of `lab serve`",
            format!("{}, {}", grouped(limits::NODES_MAX), grouped(limits::REQUESTS_MAX.into())), "",
            "it is refused; `lab run` takes more";
        "seeds, states of a search of `lab serve`",
            format!("{}, {}", grouped(limits::SEEDS_MAX), grouped(limits::STATES_MAX)), "", "what was seen is the answer";
        "dropped messages, early timers of a run", format!("{} each", limits::EVENTS_MAX), "", "it is refused";
        "letters typed or deleted on the page “Two people type”", number(limits::EDITS_MAX), "",
            "the edit is not made";
        "one event of `check history`: its size, its nesting",
            format!("{}, {} levels", bytes(limits::EVENT_BYTES_MAX), limits::DEPTH_MAX), "", "the file is refused, with the line";
        "its search for a linearization: time, positions in memory",
            format!("{} s, {}", limits::SEARCH_SECONDS, grouped(limits::POSITIONS_MAX)), "`--seconds`", "the verdict is undecided";
    }
}

/// From this heading on, the page has no number from the code, and is edited directly.
const ELSEWHERE: &str = "\n## Shards and the other APIs\n";

fn page() -> String {
    let short = format!(
        "more than {} keys or {}",
        number(Allowance::SHORT.keys),
        bytes(Allowance::SHORT.bytes)
    );
    let conditions = number(Allowance::IN_LOG.keys);
    let mut page = format!(
        "# Limits\n\n\
         Made from the limits themselves; `QUORATE_RECORD=1 cargo test -p quorate limits` writes this page, except its last section. Limits without \
         a flag are fixed. [reference/flags.md](flags.md) has the flags.\n\n\
         A read is long if it answers with {short}. The conditions of a transaction that writes are long if they pass \
         over more than {conditions} keys. All of them count, reached or not, and so do deleted keys that the engine \
         [still steps over](../internals/resources.md#scans-after-deletions).\n"
    );
    for (title, rows) in [
        ("Requests", requests()),
        ("A node", node()),
        ("Event logs", event_logs()),
        ("The lab", lab()),
    ] {
        page +=
            &format!("\n## {title}\n\n| what | limit | flag | beyond it |\n|---|---|---|---|\n");
        for [what, limit, flag, beyond] in rows {
            page += &format!("| {what} | {limit} | {flag} | {beyond} |\n");
        }
    }
    page + ELSEWHERE
}

#[test]
fn the_page_of_limits_says_what_the_limits_are() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/limits.md");
    let old = std::fs::read_to_string(&path).unwrap();
    let page = page() + old.split_once(ELSEWHERE).expect("the page has its last section").1;
    if std::env::var_os("QUORATE_RECORD").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        written == page,
        "docs/reference/limits.md is out of date; QUORATE_RECORD=1 updates it"
    );
}

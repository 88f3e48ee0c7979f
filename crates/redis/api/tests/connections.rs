//! The Redis API over real connections: pipelines, wrong input, slow clients, users, and clients of a cluster.

#[path = "doubles/memory.rs"]
mod memory;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_api_redis::keyspace::{
    AccessFuture, Asking, Credential, LoggingIn, Member, MemberId, Shard, Topology, Unavailable,
    UserSource, VerifiedLogin,
};
use quorate_api_redis::{Config, Keyspace, Port, Service, serve};
use quorate_frontend::listener::ClientListener;
use quorate_frontend::memory::MemoryPool;
use quorate_redis::extended::BEFORE_UPGRADE;
use quorate_redis::{Command, Reply, Slot, SlotRange, StoreLevel};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::SetOnce;
use tokio::time::timeout;

use crate::memory::MemoryKeyspace;

const SHARDS: u16 = 5;
const WITHIN: Duration = Duration::from_secs(60);

fn member(number: u64) -> Member {
    let port = 7000 + number as u16;
    Member { id: MemberId(number), host: format!("node-{number}"), port, cluster_port: port + 100 }
}

/// A server in this process, at a socket in a directory of its own.
struct Server {
    directory: TempDir,
    keyspace: Arc<MemoryKeyspace>,
    service: Arc<Service>,
}

impl Server {
    fn start(port: Port, users: Option<Arc<dyn UserSource>>, config: Config) -> Self {
        let directory = tempfile::tempdir().expect("there is room");
        let listener = UnixListener::bind(directory.path().join("socket")).expect("it is free");
        let keyspace = Arc::new(MemoryKeyspace::new(SHARDS, vec![member(1), member(2)]));
        let service = Arc::new(Service::new(keyspace.clone(), users, config));
        let listener = ClientListener::with_tls(listener, None);
        tokio::spawn(serve(listener, port, service.clone(), std::future::pending()));
        Server { directory, keyspace, service }
    }

    async fn connect(&self) -> UnixStream {
        UnixStream::connect(self.directory.path().join("socket")).await.expect("it listens")
    }

    /// Sends requests, each a line of words, and reads so many bytes as the replies have.
    #[track_caller]
    fn expect(&self, requests: &str, replies: &str) -> impl Future<Output = ()> {
        let (requests, replies) = (requests.to_owned(), replies.to_owned());
        async move {
            let mut stream = self.connect().await;
            stream.write_all(requests.as_bytes()).await.expect("it reads");
            stream.shutdown().await.expect("it is open");
            let mut heard = Vec::new();
            let read = stream.read_to_end(&mut heard);
            timeout(WITHIN, read).await.expect("it answers").expect("it answers");
            assert_eq!(String::from_utf8_lossy(&heard), replies, "to {requests}");
        }
    }
}

#[tokio::test]
async fn a_pipeline_is_answered_in_its_order_over_all_shards() {
    let server = Server::start(Port::Any, None, Config::default());
    let mut requests = String::new();
    let mut replies = String::new();
    for number in 0..3000 {
        let key = number % 100;
        requests += &format!("INCR {key}\nMGET {key} none {}\nPING\n", (key + 50) % 100);
        let other = (number + 50) / 100;
        let bulk = |number: i32| format!("${}\r\n{number}\r\n", number.to_string().len());
        let other = if other == 0 { "$-1\r\n".to_owned() } else { bulk(other) };
        let count = number / 100 + 1;
        replies += &format!(":{count}\r\n*3\r\n{}$-1\r\n{other}+PONG\r\n", bulk(count));
    }
    server.expect(&requests, &replies).await;
    assert_eq!(server.service.commands(), 9000);
}

#[tokio::test]
async fn wrong_input_ends_its_connection_with_an_error_after_what_came_before() {
    let server = Server::start(Port::Any, None, Config::default());
    for (requests, replies) in [
        ("PING\n*1\r\n$600000000\r\n", "+PONG\r\n-ERR Protocol error: invalid bulk length\r\n"),
        ("*3000000000\r\n", "-ERR Protocol error: invalid multibulk length\r\n"),
        ("*1\r\nPING\r\n", "-ERR Protocol error: expected '$', got 'P'\r\n"),
        ("SET a 1\nQUIT\nSET a 2\n", "+OK\r\n+OK\r\n"),
        (
            "GET a\nFAILOVER\n",
            "$1\r\n1\r\n-ERR FAILOVER is refused: leaders are chosen by the cluster\r\n",
        ),
        (
            "CLIENT REPLY OFF\nPING\nCLIENT REPLY ON\nCLIENT REPLY SKIP\nPING\nECHO a\n",
            "+OK\r\n$1\r\na\r\n",
        ),
    ] {
        server.expect(requests, replies).await;
    }
}

#[tokio::test]
async fn the_body_of_a_request_in_http_is_not_carried_out() {
    let server = Server::start(Port::Any, None, Config::default());
    server.expect("POST / HTTP/1.1\r\nHost: here\r\n\r\nSET k v\r\n", "").await;
    server.expect("PING\r\nhost: here\r\n\r\nSET k v\r\n", "+PONG\r\n").await;
    server.expect("EXISTS k\n", ":0\r\n").await;
}

#[tokio::test]
async fn a_transaction_takes_no_more_memory_than_unfinished_requests_have_and_gives_it_back() {
    let mut config = Config::default();
    config.memory.requests = MemoryPool::new("requests", 133_000, 1 << 20);
    let limit = config.memory.requests.refuse();
    let server = Server::start(Port::Any, None, config);
    let set = format!("SET k {}\n", "v".repeat(50_000));
    let (queued, full) =
        ("+QUEUED\r\n", "-ERR the node has no memory for more unfinished requests");
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    let mut stream = server.connect().await;
    let mut ask = async |request: &str, reply: &str| {
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut heard = vec![0; reply.len()];
        let read = stream.read_exact(&mut heard);
        timeout(WITHIN, read).await.expect("it answers").expect("it answers");
        assert_eq!(String::from_utf8_lossy(&heard), reply);
    };
    for _ in 0..2 {
        ask("MULTI\n", "+OK\r\n").await;
        for _ in 0..4 {
            ask(&set, queued).await;
        }
        ask(&set, &format!("{full}; try again later: {limit}\r\n")).await;
        ask(&set, queued).await;
        ask("EXEC\nEXISTS k\n", &format!("{aborted}:0\r\n")).await;
    }
}

#[tokio::test]
async fn a_client_that_never_reads_is_closed_and_takes_little_memory() {
    let unread_timeout = Duration::from_millis(200);
    let config = Config { unread_bytes_max: 1 << 20, unread_timeout, ..Config::default() };
    let server = Server::start(Port::Any, None, config);
    let mut stream = server.connect().await;
    let value = "x".repeat(50_000);
    stream.write_all(format!("SET a {value}\n").as_bytes()).await.expect("it reads");
    let sent = async { while stream.write_all(b"GET a\nGET a\nGET a\nGET a\n").await.is_ok() {} };
    timeout(WITHIN, sent).await.expect("the server hangs up");
    assert!(server.service.commands() < 1000, "it has answered {}", server.service.commands());
    server.expect("STRLEN a\n", ":50000\r\n").await;
}

#[tokio::test]
async fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let server = Server::start(Port::Any, None, Config::default());
    server.expect(&"PING\n".repeat(200_000), &"+PONG\r\n".repeat(200_000)).await;
}

#[tokio::test]
async fn a_pipeline_may_have_more_replies_than_wait_in_memory() {
    let config = Config { unread_bytes_max: 64 << 10, ..Config::default() };
    let requests = config.memory.requests.clone();
    let server = Server::start(Port::Any, None, config);
    // Both directions have more than the system's buffers hold.
    let (text, count) = ("x".repeat(10_000), 3_000);
    let mut stream = server.connect().await;
    let pipeline = format!("ECHO {text}\n").repeat(count);
    let sent = timeout(WITHIN, stream.write_all(pipeline.as_bytes())).await;
    sent.expect("the server takes the whole pipeline").expect("it reads");
    let expected = format!("$10000\r\n{text}\r\n").repeat(count);
    let mut replies = vec![0; expected.len()];
    stream.read_exact(&mut replies).await.expect("all are answered");
    assert!(replies == expected.as_bytes());
    assert_eq!(requests.reserved_bytes(), 0);
}

#[tokio::test]
async fn input_that_was_read_ahead_is_bounded_and_evicted_in_a_shortage() {
    let pool = MemoryPool::evicting_after(Duration::from_millis(20), "requests", 8 << 20, 64 << 20);
    let unread_timeout = 2 * WITHIN;
    let mut config = Config { unread_bytes_max: 64 << 10, unread_timeout, ..Config::default() };
    config.memory.requests = pool.clone();
    let server = Server::start(Port::Any, None, config);
    let (mut stream, request) = (server.connect().await, format!("ECHO {}\n", "x".repeat(10_000)));
    let send = async { while stream.write_all(request.as_bytes()).await.is_ok() {} };
    let cause_shortages = async {
        loop {
            assert!(pool.reserved_bytes() <= 1 << 20);
            if pool.reserved_bytes() > 0 {
                pool.refuse();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        sent = timeout(WITHIN, send) => sent.expect("the server hangs up"),
        () = cause_shortages => {}
    }
}

#[tokio::test]
async fn long_replies_keep_their_order_in_a_small_pool_and_release_it() {
    // On a busy host, a client that reads may look stalled.
    let pool = MemoryPool::evicting_after(2 * WITHIN, "replies", 1 << 20, 8 << 20);
    let mut config = Config::default();
    config.memory.replies = pool.clone();
    let server = Server::start(Port::Any, None, config);
    server.expect("SETRANGE a 499999 x\n", ":500000\r\n").await;
    let long = format!("$500000\r\n{}x\r\n", "\0".repeat(499_999));
    let requests = "GET a\nGET b\nSTRLEN a\nGET a\nMGET a b\nMULTI\nGET a\nEXEC\n";
    let replies =
        format!("{long}$-1\r\n:500000\r\n{long}*2\r\n{long}$-1\r\n+OK\r\n+QUEUED\r\n*1\r\n{long}");
    join_all((0..8).map(|_| server.expect(requests, &replies))).await;
    assert_eq!(pool.reserved_bytes(), 0);
}

/// Knows one user.
struct OneUser {
    has_lease: bool,
}

impl UserSource for OneUser {
    fn log_in(&self, user: String, password: String, _: String) -> LoggingIn<'_> {
        let is_right = user == "ann" && password == "secret";
        Box::pin(async move {
            Ok(is_right.then_some(VerifiedLogin {
                user,
                revision: 1,
                credential: Credential::Cluster,
                groups: Vec::new(),
            }))
        })
    }

    fn permits(&self, login: Option<&VerifiedLogin>) -> bool {
        login.is_some()
    }

    fn version(&self) -> u64 {
        1
    }

    fn changed(&self, _: u64) -> AccessFuture<'_> {
        Box::pin(std::future::pending())
    }

    fn has_lease(&self) -> bool {
        self.has_lease
    }

    fn leased(&self) -> AccessFuture<'_> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test]
async fn a_node_without_a_lease_on_the_users_serves_no_data() {
    let server =
        Server::start(Port::Any, Some(Arc::new(OneUser { has_lease: false })), Config::default());
    let replies = "+OK\r\n-CLUSTERDOWN this node cannot confirm access with a majority of the members; \
                   the command did not happen\r\n";
    let commands =
        ["GET a", "SET a 1", "KEYS *", "BLPOP a 0", "WATCH a", "EVAL return 0", "PUBLISH a b"];
    let requests = commands.map(|command| format!("AUTH ann secret\n{command}\n"));
    join_all(requests.iter().map(|requests| server.expect(requests, replies))).await;
    server.expect("AUTH ann secret\nPING\n", "+OK\r\n+PONG\r\n").await;
}

#[tokio::test]
async fn a_stranger_may_only_log_in() {
    let server =
        Server::start(Port::Any, Some(Arc::new(OneUser { has_lease: true })), Config::default());
    let noauth = "-NOAUTH Authentication required.\r\n";
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
    server.expect("GET a\nAUTH ann secret\nGET a\n", &format!("{noauth}+OK\r\n$-1\r\n")).await;
    server.expect("AUTH secret\nAUTH ann x\nPING\n", &format!("{wrong}{wrong}{noauth}")).await;
    server.expect("HELLO 3 AUTH ann x\nPING\n", &format!("{wrong}{noauth}")).await;
    let long = "-ERR Protocol error: invalid bulk length\r\n";
    server.expect("*2\r\n$4\r\nAUTH\r\n$20000\r\n", long).await;
}

#[tokio::test]
async fn a_cluster_client_is_sent_to_the_leader_of_a_slot() {
    let server = Server::start(Port::Cluster, None, Config::default());
    let (first, second) = (MemberId(1), MemberId(2));
    let shard = |id, leader, from, upto| {
        let slot = |number| Slot::new(number).expect("there is such a slot");
        let slots = vec![SlotRange::new(slot(from), slot(upto)).expect("it is not reversed")];
        Shard { id, slots, leader, replicas: vec![first, second], is_moving: false }
    };
    let shards = vec![
        shard(1, Some(first), 0, 12_000),
        shard(2, Some(second), 12_001, 16_000),
        shard(3, None, 16_001, 16_383),
    ];
    server.keyspace.tell(Topology::new(first, vec![member(1), member(2)], shards));
    let moved = "-MOVED 12182 node-2:7102\r\n";
    server
        .expect("SET hello 1\nSET foo 1\nGET hello\n", &format!("+OK\r\n{moved}$1\r\n1\r\n"))
        .await;
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
    server
        .expect("MGET hello bar\nMGET {hello}1 {hello}2\n", &format!("{cross}*2\r\n$-1\r\n$-1\r\n"))
        .await;
    server
        .expect(
            "MULTI\nGET foo\nEXEC\n",
            &format!(
                "+OK\r\n{moved}-EXECABORT Transaction discarded because of previous errors.\r\n"
            ),
        )
        .await;
    server.expect("DBSIZE\nCLUSTER KEYSLOT foo\n", ":1\r\n:12182\r\n").await;
    assert_eq!(server.keyspace.topology().led_by(first).len(), 1);
}

#[tokio::test]
async fn a_command_follows_a_slot_that_has_moved() {
    let server = Server::start(Port::Any, None, Config::default());
    let right = server.keyspace.topology();
    let me = right.me();
    let slots = vec![SlotRange::ALL];
    let all = Shard { id: 1, slots, leader: Some(me), replicas: vec![me], is_moving: false };
    // One shard seems to have every slot, so that commands for several shards are sent to one.
    server.keyspace.tell(Topology::new(me, right.members().to_vec(), vec![all]));
    let mut requests = String::new();
    let mut replies = String::new();
    for number in 0..50 {
        requests += &format!("SET {number} 1\nINCR {number}\nMGET {number} {}\n", number + 1000);
        replies += "+OK\r\n:2\r\n*2\r\n$1\r\n2\r\n$-1\r\n";
    }
    let expected = server.expect(&requests, &replies);
    let mended = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        server.keyspace.tell((*right).clone());
    };
    tokio::join!(expected, mended);
}

#[tokio::test]
async fn without_transactions_a_request_that_a_split_has_overtaken_is_refused_whole() {
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot\r\n";
    for (requests, before) in [
        ("MULTI\nINCR a\nINCR b\nEXEC\n", "+OK\r\n+QUEUED\r\n+QUEUED\r\n"),
        ("MSETNX a 1 b 1\n", ""),
        ("BLPOP a b 0\n", ""),
        ("WATCH a b\nMULTI\nINCR a\nEXEC\n", "+OK\r\n+OK\r\n+QUEUED\r\n"),
        ("EVAL \"redis.call('incr', 'a') redis.pcall('incr', 'b')\" 2 a b\n", ""),
        ("EVAL \"redis.call('incr', 'a') redis.pcall('incr', 'b')\" 0\n", ""),
    ] {
        let keyspace = Arc::new(Overtaken {
            shards: MemoryKeyspace::new(2, vec![member(1)]),
            knows_split: AtomicBool::new(false),
        });
        let replies = exchange(keyspace, &format!("{requests}DBSIZE\n")).await;
        assert_eq!(replies, format!("{before}{cross}:0\r\n+OK\r\n"), "{requests}");
    }
}

/// Two shards, which the node takes for one until it has sent its first request.
struct Overtaken {
    shards: MemoryKeyspace,
    knows_split: AtomicBool,
}

impl Keyspace for Overtaken {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        self.knows_split.store(true, Ordering::Relaxed);
        self.shards.ask(slot, command)
    }

    fn topology(&self) -> Arc<Topology> {
        match self.knows_split.load(Ordering::Relaxed) {
            true => self.shards.topology(),
            false => MemoryKeyspace::new(1, vec![member(1)]).topology(),
        }
    }
}

#[tokio::test]
async fn a_command_without_a_key_orders_a_pipeline_across_shards() {
    let barriers = "PING,PING a b,ECHO a,ROLE,LASTSAVE,ASKING,READONLY,READWRITE,MODULE LIST,SLOWLOG LEN,LATENCY LATEST,\
                    XINFO HELP,XGROUP HELP,TIME,SELECT 0,UNWATCH,WAIT 0 0";
    for barrier in barriers.split(',') {
        let keyspace = Recording::at(StoreLevel::LATEST);
        exchange(keyspace.clone(), &format!("INCR a\nINCR b\n{barrier}\nINCR a\n")).await;
        assert_eq!(*keyspace.keys.lock().unwrap(), b"aba", "{barrier}");
    }
}

#[tokio::test]
async fn a_command_that_needs_an_upgrade_fails_alone_in_its_pipeline() {
    let requests = "INCR a\nMSETEX 1 a 7\nINCR a\n";
    let replies = exchange(Recording::at(StoreLevel::Bounded), requests).await;
    let replies: Vec<_> = replies.lines().collect();
    assert!(
        matches!(replies[..], [":1", error, ":2", "+OK"] if error.contains(BEFORE_UPGRADE)),
        "{replies:?}"
    );
}

#[tokio::test]
async fn a_message_that_a_later_one_of_its_publisher_has_overtaken_closes_its_subscribers() {
    let forms = [
        "PUBLISH news TEXT\n",
        "SPUBLISH news TEXT\n",
        "MULTI\nINCR a\nPUBLISH news TEXT\nEXEC\n",
        "EVAL \"redis.call('publish', 'news', 'TEXT')\" 1 a\n",
        "EVAL \"redis.call('publish', 'news', 'TEXT')\" 0\n",
    ];
    for (first, second) in forms.iter().flat_map(|first| forms.map(|second| (first, second))) {
        let shards = MemoryKeyspace::new(SHARDS, vec![member(1)]);
        let keyspace = Arc::new(Swapping { shards, delayed: Mutex::default() });
        let service = Arc::new(Service::new(keyspace, None, Config::default()));
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback works");
        let address = listener.local_addr().expect("loopback works");
        tokio::spawn(serve(listener, Port::Any, service, std::future::pending()));
        let [first, second] = [first.replace("TEXT", "first"), second.replace("TEXT", "second")];
        let requests = format!("HELLO 3\nSUBSCRIBE news\nSSUBSCRIBE news\n{first}PING\n{second}");
        let mut client = TcpStream::connect(address).await.expect("loopback works");
        client.write_all(requests.as_bytes()).await.expect("loopback works");
        let mut heard = String::new();
        let read = timeout(WITHIN, client.read_to_string(&mut heard)).await;
        read.expect("the server hangs up").expect("loopback works");
        assert!(heard.contains("second") && !heard.contains("first"), "{requests}{heard}");
    }
}

/// Answers the first write early, and executes it after the second.
struct Swapping {
    shards: MemoryKeyspace,
    delayed: Mutex<Option<(Slot, Command)>>,
}

impl Keyspace for Swapping {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        if command.is_read() || command.remembers_script() {
            return self.shards.ask(slot, command);
        }
        let first = self.delayed.lock().unwrap().replace((slot, command.clone()));
        Box::pin(async move {
            let Some(first) = first else { return Ok(Reply::Done) };
            let reply = self.shards.ask(slot, command).await;
            self.shards.ask(first.0, first.1).await.and(reply)
        })
    }

    fn topology(&self) -> Arc<Topology> {
        self.shards.topology()
    }
}

/// Two shards at a feature level, which record the keys of all requests in order.
struct Recording {
    shards: MemoryKeyspace,
    level: StoreLevel,
    keys: Mutex<Vec<u8>>,
}

impl Recording {
    fn at(level: StoreLevel) -> Arc<Self> {
        Arc::new(Recording {
            shards: MemoryKeyspace::new(2, vec![member(1)]),
            level,
            keys: Mutex::default(),
        })
    }
}

impl Keyspace for Recording {
    fn ask(&self, slot: Slot, mut command: Command) -> Asking<'_, Reply> {
        command.adapt_to(self.level);
        if command.level() > self.level {
            return Box::pin(async { Err(Unavailable::NotDone(BEFORE_UPGRADE.into())) });
        }
        command.for_each_key(&mut |key| self.keys.lock().unwrap().extend_from_slice(key));
        self.shards.ask(slot, command)
    }

    fn topology(&self) -> Arc<Topology> {
        self.shards.topology()
    }
}

#[tokio::test]
async fn no_write_takes_effect_behind_a_failed_one_of_its_pipeline() {
    for (failing, later) in [
        ("SET a x", "RPUSH b a"),
        ("SET a x", "PING\nMULTI\nRPUSH b a\nEXEC"),
        ("SET a x", "EVAL \"redis.call('rpush', 'b', 'a')\" 0"),
        ("BLPOP a 0", "RPUSH b a"),
    ] {
        let keyspace = Arc::new(HalfDown(MemoryKeyspace::new(2, vec![member(1)])));
        let replies = exchange(keyspace.clone(), &format!("{failing}\n{later}\n")).await;
        assert_eq!(replies.matches("-CLUSTERDOWN").count(), 2, "{later}: {replies}");
        assert_eq!(
            exchange(keyspace, "GET a\nRPUSH b a\n").await.lines().nth(1),
            Some(":1"),
            "{later}"
        );
    }
}

/// Two shards, of which that of the key `a` is unavailable.
struct HalfDown(MemoryKeyspace);

impl Keyspace for HalfDown {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        if slot == Slot::of(b"a") {
            return Box::pin(async { Err(Unavailable::NotDone("there is no leader".into())) });
        }
        self.0.ask(slot, command)
    }

    fn topology(&self) -> Arc<Topology> {
        self.0.topology()
    }
}

/// Shards without transactions, of which only the first can be flushed.
struct HalfFlushed(MemoryKeyspace);

impl Keyspace for HalfFlushed {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        let why = match command {
            Command::Clear { .. } if slot != Slot::FIRST => "there is no leader",
            _ if command.as_cross_shard().is_some() => BEFORE_UPGRADE,
            _ => return self.0.ask(slot, command),
        };
        Box::pin(async move { Err(Unavailable::NotDone(why.into())) })
    }

    fn topology(&self) -> Arc<Topology> {
        self.0.topology()
    }
}

#[tokio::test]
async fn a_flush_that_has_failed_after_its_first_step_may_have_happened() {
    for flush in ["FLUSHDB", "FLUSHALL"] {
        let keyspace = Arc::new(HalfFlushed(MemoryKeyspace::new(2, vec![member(1)])));
        let replies = exchange(keyspace, &format!("SET b 1\n{flush}\nEXISTS b\n")).await;
        let error = "-ERR there is no leader; the command may have happened";
        assert_eq!(Vec::from_iter(replies.lines()), ["+OK", error, ":0", "+OK"]);
    }
}

/// A shard that counts the writes that reach it, and answers none until it is opened.
struct Congested {
    shard: MemoryKeyspace,
    writes: AtomicUsize,
    opened: SetOnce<()>,
}

impl Keyspace for Congested {
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply> {
        Box::pin(async move {
            if command.takes_room() {
                self.writes.fetch_add(command.parts().len(), Ordering::Relaxed);
                self.opened.wait().await;
            }
            self.shard.ask(slot, command).await
        })
    }

    fn topology(&self) -> Arc<Topology> {
        self.shard.topology()
    }
}

impl Congested {
    /// Serves a new one, and returns it with so many clients that have had a reply.
    async fn with_clients(count: usize) -> (Arc<Self>, Vec<TcpStream>) {
        let shard = MemoryKeyspace::new(1, vec![member(1)]);
        let keyspace = Arc::new(Congested { shard, writes: 0.into(), opened: SetOnce::new() });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback works");
        let address = listener.local_addr().expect("it is bound");
        let service = Arc::new(Service::new(keyspace.clone(), None, Config::default()));
        tokio::spawn(serve(listener, Port::Any, service, std::future::pending()));
        let mut clients = Vec::new();
        for _ in 0..count {
            let mut client = TcpStream::connect(address).await.expect("the server listens");
            converse(&mut client, "PING\r\n", "+PONG\r\n").await;
            clients.push(client);
        }
        (keyspace, clients)
    }

    async fn await_writes(&self) {
        while self.writes.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
    }
}

/// Sends requests, and checks the next replies.
async fn converse(client: &mut TcpStream, requests: &str, replies: &str) {
    client.write_all(requests.as_bytes()).await.expect("the server reads");
    let mut heard = vec![0; replies.len()];
    timeout(WITHIN, client.read_exact(&mut heard)).await.expect("in time").expect("it answers");
    assert_eq!(String::from_utf8_lossy(&heard), replies);
}

#[tokio::test]
async fn a_client_that_is_killed_at_the_gate_begins_no_command() {
    let (keyspace, mut clients) = Congested::with_clients(3).await;
    let [flood, victim, operator] = &mut clients[..] else { unreachable!() };
    let writes = |count| "*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n".repeat(count);
    // A first read is short. After it, one run of the flood fills the gate.
    converse(flood, &"PING\r\n".repeat(1_000), &"+PONG\r\n".repeat(1_000)).await;
    converse(flood, &writes(1_000), "").await;
    keyspace.await_writes().await;
    converse(victim, &writes(100), "").await;
    converse(operator, "PING\r\n", "+PONG\r\n").await;
    let kill = format!("CLIENT KILL ADDR {}\r\n", victim.local_addr().unwrap());
    converse(operator, &kill, ":1\r\n").await;
    let before = keyspace.writes.load(Ordering::Relaxed);

    keyspace.opened.set(()).unwrap();
    timeout(WITHIN, victim.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    assert_eq!(keyspace.writes.load(Ordering::Relaxed), before);
}

#[tokio::test]
async fn a_quiet_client_overtakes_a_flood_which_waits_before_the_shards_and_keeps_its_order() {
    const CONNECTIONS: usize = 200;
    const DEPTH: usize = 150;
    let (keyspace, mut clients) = Congested::with_clients(CONNECTIONS + 1).await;
    // The server shares this thread, so it finds all requests at one time.
    let mut quiet = clients.pop().unwrap();
    for (number, client) in clients.iter().enumerate() {
        let flood = format!("*2\r\n$4\r\nINCR\r\n$3\r\n{number:03}\r\n").repeat(DEPTH);
        assert_eq!(client.try_write(flood.as_bytes()).unwrap(), flood.len());
    }
    keyspace.await_writes().await;
    converse(&mut quiet, "*2\r\n$3\r\nGET\r\n$1\r\nq\r\n", "$-1\r\n").await;
    let ahead = keyspace.writes.load(Ordering::Relaxed);
    assert!(ahead < CONNECTIONS * DEPTH / 2, "{ahead} writes were ahead of the quiet client");

    keyspace.opened.set(()).unwrap();
    let sums: String = (1..=DEPTH).map(|sum| format!(":{sum}\r\n")).collect();
    for client in &mut clients {
        converse(client, "", &sums).await;
    }
}

/// The replies of a new server to some requests and a final `QUIT`.
async fn exchange(keyspace: Arc<dyn Keyspace>, requests: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback works");
    let mut client = TcpStream::connect(listener.local_addr().expect("loopback works"))
        .await
        .expect("loopback works");
    let service = Arc::new(Service::new(keyspace, None, Config::default()));
    tokio::spawn(serve(listener, Port::Any, service, std::future::pending()));
    client.write_all(format!("{requests}QUIT\n").as_bytes()).await.expect("loopback works");
    let mut replies = String::new();
    client.read_to_string(&mut replies).await.expect("loopback works");
    replies
}

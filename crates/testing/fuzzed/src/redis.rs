//! What the Redis API and its shards read from clients, the log and other nodes, and what our clients read from a server.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_api_redis::keyspace::{Member, MemberId};
use quorate_api_redis::{Config, Port, Service, serve};
use quorate_engine::AnyEngine;
use quorate_frontend::listener::ClientListener;
use quorate_redis::command::{Expiry, Set, SetCondition, UnixMillis};
use quorate_redis::wire::{decode_command, decode_reply, encode_command, encode_reply};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, Store};
use quorate_resp_client::RespDecoder;
use tempfile::TempDir;

use crate::memory::MemoryKeyspace;
use crate::tasks;

const ANSWERED_WITHIN: Duration = Duration::from_secs(20);

fn set(key: &'static str) -> Command {
    Command::Set(Set {
        key: key.into(),
        value: "value".into(),
        expiry: Expiry::In(60_000),
        condition: SetCondition::Missing,
        gives_old: true,
    })
}

pub(crate) fn commands() -> Vec<Vec<u8>> {
    let many = Command::GetMany { keys: vec!["a".into(), "b".into()] };
    let batch = Command::Batch(vec![set("a"), many.clone(), Command::Tick]);
    let all = [set("key"), many, batch].into_iter().chain(tasks::commands());
    all.map(|command| encode_command(&command).to_vec()).collect()
}

pub(crate) fn command(bytes: &[u8]) {
    // An error, or another one.
    let _ = decode_command(Bytes::copy_from_slice(bytes));
}

pub(crate) fn replies() -> Vec<Vec<u8>> {
    let list = vec![Reply::Value("value".into()), Reply::Missing, Reply::Integer(-300)];
    let keys = Reply::Keys { keys: vec!["a".into()], next: None };
    let replies =
        [Reply::List(list), keys, Reply::Refused(Refusal::Overflow), Reply::Moved(Slot::LAST)];
    replies.iter().chain(&tasks::filled().1).map(|reply| encode_reply(reply).to_vec()).collect()
}

pub(crate) fn reply(bytes: &[u8]) {
    // An error, or another one.
    let _ = decode_reply(Bytes::copy_from_slice(bytes));
}

pub(crate) fn values() -> Vec<Vec<u8>> {
    let values: [&[u8]; 3] = [
        b"+OK\r\n-MOVED 1 node:6379\r\n*3\r\n:-1\r\n$5\r\nvalue\r\n$-1\r\n",
        b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n%1\r\n+name\r\n~2\r\n#t\r\n,1.5\r\n",
        b"|1\r\n+ttl\r\n(1\r\n=5\r\ntxt:a\r\n!3\r\nERR\r\n_\r\n",
    ];
    values.map(<[u8]>::to_vec).into()
}

/// What a server sends to our clients. How the network splits the bytes must make no difference.
pub(crate) fn value(bytes: &[u8]) {
    let decode = |piece_bytes| {
        let (mut decoder, mut values) = (RespDecoder::new(8), Vec::new());
        for mut piece in bytes.chunks(piece_bytes) {
            while let Some(value) = decoder.decode(&mut piece).ok()? {
                values.push(value);
            }
        }
        Some(values)
    };
    assert_eq!(decode(usize::MAX), decode(3));
}

pub(crate) fn snapshots() -> Vec<Vec<u8>> {
    let (mut store, _) = tasks::filled();
    for key in ["a", "b", "c"] {
        store.apply(UnixMillis(1), set(key)).expect("memory can be read");
    }
    store.commit_with(b"applied");
    let mut reader = store.snapshot(1 << 20).expect("memory can be read");
    vec![reader.read().expect("memory can be read").expect("it has a chunk").to_vec()]
}

/// A chunk whose checksum is right, whatever is in it.
pub(crate) fn snapshot(bytes: &[u8]) {
    let Some((checked, _)) = bytes.split_last_chunk::<4>() else { return };
    let chunk = [checked, &crc32c::crc32c(checked).to_le_bytes()].concat();
    let mut store = Store::open(AnyEngine::in_memory()).expect("memory can be read");
    let mut import = store.import().expect("memory has room");
    if import.add(&chunk).is_ok() && store.adopt(import).is_ok() {
        // Whatever was adopted can be used.
        let count = Command::Count { from: Slot::FIRST, upto: Slot::LAST };
        tasks::exercise(&mut store, UnixMillis(120_000));
        let _ = store.apply(UnixMillis(u64::MAX), count);
        let _ = store.own(&[SlotRange::ALL]);
    }
}

/// A server for as long as the process lives. Its socket is in a directory, so that it takes no port.
static SERVER: LazyLock<TempDir> = LazyLock::new(|| {
    let directory = tempfile::tempdir().expect("there is room");
    let listener = UnixListener::bind(directory.path().join("redis")).expect("it is new");
    listener.set_nonblocking(true).expect("it is a socket");
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("there is room for a runtime").block_on(async {
            let member =
                Member { id: MemberId(1), host: "node".into(), port: 6379, cluster_port: 6380 };
            let keyspace = Arc::new(MemoryKeyspace::new(2, vec![member]));
            let service = Arc::new(Service::new(keyspace, None, Config::default()));
            let listener = tokio::net::UnixListener::from_std(listener).expect("it is a socket");
            let listener = ClientListener::with_tls(listener, None);
            serve(listener, Port::Any, service, std::future::pending()).await
        })
    });
    directory
});

fn converse(requests: &[u8]) -> Vec<u8> {
    let mut stream = UnixStream::connect(SERVER.path().join("redis")).expect("it listens");
    stream.set_read_timeout(Some(ANSWERED_WITHIN)).expect("it is a socket");
    // The server may hang up before it has heard everything.
    let _ = stream.write_all(requests);
    let _ = stream.shutdown(Shutdown::Write);
    let mut heard = Vec::new();
    // To be reset is to be hung up on as well.
    let _ = stream.read_to_end(&mut heard);
    heard
}

pub(crate) fn requests() -> Vec<Vec<u8>> {
    let requests: [&[u8]; 4] = [
        b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$5\r\nvalue\r\n*2\r\n$3\r\nGET\r\n$1\r\na\r\n",
        b"*5\r\n$5\r\nHELLO\r\n$1\r\n3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$6\r\nsecret\r\n*1\r\n$7\r\nCOMMAND\r\n",
        b"set a \"b \\x00\" EX 60 NX\r\nscan 0 match a* count 100\nmulti\nincr n\nexec\n",
        b"*2\r\n$7\r\nCLUSTER\r\n$5\r\nNODES\r\n*3\r\n$6\r\nCONFIG\r\n$3\r\nGET\r\n$1\r\n*\r\n",
    ];
    requests.into_iter().chain(tasks::REQUESTS).map(<[u8]>::to_vec).collect()
}

/// What a client of the Redis API sends. Whatever it is, the next client is served.
pub(crate) fn request(bytes: &[u8]) {
    converse(bytes);
    assert_eq!(converse(b"PING\r\n"), b"+PONG\r\n", "the next client was not served");
}

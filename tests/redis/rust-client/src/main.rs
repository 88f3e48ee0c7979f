//! Has the crate `redis` use a cluster. The arguments are the two ports of one node: for any client, and for cluster clients.

use std::collections::BTreeMap;

use redis::cluster::ClusterClient;
use redis::streams::{StreamReadOptions, StreamReadReply};
use redis::{Client, Commands, ConnectionLike, RedisResult};

const KEYS: u32 = 100;

fn main() -> RedisResult<()> {
    let ports: Vec<String> = std::env::args().skip(1).collect();
    let [port, cluster_port] = &ports[..] else { panic!("name two ports") };
    for protocol in ["resp2", "resp3"] {
        let url = |port| format!("redis://127.0.0.1:{port}/?protocol={protocol}");
        let mut plain = Client::open(url(port))?.get_connection()?;
        let mut subscriber = Client::open(url(port))?.get_connection()?;
        use_keys(&mut plain)?;
        use_transaction(&mut plain)?;
        use_script_and_stream(&mut plain)?;
        use_messages(&mut plain, &mut subscriber)?;
        let mut cluster = ClusterClient::new([url(cluster_port)])?.get_connection()?;
        use_keys(&mut cluster)?;
        use_script_and_stream(&mut cluster)?;
        use_messages(&mut cluster, &mut subscriber)?;
        println!("the crate redis works in {protocol}, plain and in cluster mode");
    }
    Ok(())
}

/// Keys in all shards, and each type of value.
fn use_keys(connection: &mut impl ConnectionLike) -> RedisResult<()> {
    for number in 0..KEYS {
        let key = format!("rust:{number}");
        let () = connection.set_ex(&key, number, 1000)?;
        assert_eq!(connection.incr::<_, _, u32>(&key, 2)?, number + 2);
        assert!(connection.ttl::<_, i64>(&key)? > 0);
    }
    let () = connection.hset_multiple("{r}hash", &[("a", 1), ("b", 2)])?;
    let hash: BTreeMap<String, u32> = connection.hgetall("{r}hash")?;
    assert_eq!(hash, BTreeMap::from([("a".into(), 1), ("b".into(), 2)]));
    assert_eq!(connection.rpush::<_, _, u32>("{r}list", &[7, 8])?, 2);
    assert_eq!(connection.blpop::<_, (String, u32)>("{r}list", 5.0)?, ("{r}list".into(), 7));
    let () = connection.zadd("{r}board", "ann", 1.5)?;
    let board: Vec<(String, f64)> = connection.zrange_withscores("{r}board", 0, -1)?;
    assert_eq!(board, [("ann".into(), 1.5)]);
    assert_eq!(connection.del::<_, u32>(&["{r}hash", "{r}list", "{r}board"])?, 3);
    assert_eq!(connection.get::<_, Option<u32>>("{r}hash")?, None);
    Ok(())
}

/// A script adds an entry to a stream, and a group reads it.
fn use_script_and_stream(connection: &mut impl ConnectionLike) -> RedisResult<()> {
    let key = "rust:jobs";
    let () = connection.xgroup_create_mkstream(key, "workers", "$")?;
    let script = "return redis.call('xadd', KEYS[1], '*', 'job', ARGV[1])";
    let id: String =
        redis::cmd("EVAL").arg(script).arg(1).arg(key).arg("mail").query(connection)?;
    let options = StreamReadOptions::default().group("workers", "ann");
    let read: StreamReadReply = connection.xread_options(&[key], &[">"], &options)?;
    assert_eq!(read.keys[0].ids[0].get("job"), Some("mail".to_owned()));
    assert_eq!(connection.xack::<_, _, _, u32>(key, "workers", &[id])?, 1);
    connection.del(key)
}

/// A subscriber gets what is published.
fn use_messages(
    publisher: &mut impl ConnectionLike,
    subscriber: &mut redis::Connection,
) -> RedisResult<()> {
    let mut subscriber = subscriber.as_pubsub();
    subscriber.subscribe("rust:news")?;
    assert_eq!(publisher.publish::<_, _, u32>("rust:news", "hello")?, 1);
    assert_eq!(subscriber.get_message()?.get_payload::<String>()?, "hello");
    Ok(())
}

/// `WATCH`, `MULTI` and `EXEC`, as the crate sends them.
fn use_transaction(connection: &mut redis::Connection) -> RedisResult<()> {
    let key = "rust:1";
    let (doubled,): (u32,) = redis::transaction(connection, &[key], |connection, pipe| {
        let value: u32 = connection.get(key)?;
        pipe.set(key, 2 * value).ignore().get(key).query(connection)
    })?;
    assert_eq!(doubled, 6);
    Ok(())
}

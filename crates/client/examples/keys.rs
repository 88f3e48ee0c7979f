//! Reads and writes keys of both keyspaces, with caches. Start `quorate up`, and then:
//!
//! `cargo run -p quorate-client --example keys [ETCD_ENDPOINT REDIS_ENDPOINT]`

use std::error::Error;

use quorate_client::proto::etcdserverpb::PutRequest;
use quorate_client::{
    CacheOptions, Client, Endpoint, Options, Outcome, Policy, RedisClient, RedisOptions,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = |place, default: &str| std::env::args().nth(place).unwrap_or(default.into());
    etcd(&[argument(1, "127.0.0.1:2379").parse()?]).await?;
    redis(&[argument(2, "127.0.0.1:6379").parse()?]).await
}

pub(crate) async fn etcd(endpoints: &[Endpoint]) -> Result<(), Box<dyn Error>> {
    let client = Client::new(endpoints, Options::default())?.with_policy(Policy::default());
    let put = PutRequest { key: "config/mode".into(), value: "fast".into(), ..Default::default() };
    match client.put(put).await {
        Ok(_) => println!("written"),
        Err(error) if error.outcome() == Outcome::MayHaveHappened => println!("unknown: {error}"),
        Err(error) => return Err(error.into()),
    }

    let config = client.cache(b"config/", CacheOptions::default()).await?;
    config.get(b"config/mode").await?; // from the cluster
    let mode = config.get(b"config/mode").await?; // from memory, until the key changes
    println!("{:?}, {:?}", mode.map(|kv| kv.value), config.stats());
    Ok(())
}

pub(crate) async fn redis(endpoints: &[Endpoint]) -> Result<(), Box<dyn Error>> {
    let redis = RedisClient::new(endpoints, RedisOptions::default())?;
    redis.put(b"greeting", b"hello").await?;
    assert_eq!(redis.get(b"greeting").await?, Some("hello".into()));
    assert!(redis.delete(b"greeting").await?);

    let mut options = RedisOptions::default();
    options.cache = Some(CacheOptions::default());
    let cached = RedisClient::new(endpoints, options)?;
    assert_eq!(cached.get(b"greeting").await?, None);
    cached.put(b"greeting", b"hi").await?;
    assert_eq!(cached.get(b"greeting").await?, Some("hi".into()));
    println!("{:?}", cached.cache_stats());
    Ok(())
}

//! The workloads in Redis commands. Keys have no hash tags, so Quorate's transactions and scripts span shards.

use std::net::SocketAddr;

use redis::{AsyncConnectionConfig, FromRedisValue, RedisError};
use serde_json::Value;

use super::{Failure, stored, unsupported};
use crate::run::workload::{ACCOUNTS, FIRST_BALANCE, LOCK_TTL_MS, Request, key_name};

pub(in crate::run) type Connection = redis::aio::MultiplexedConnection;

const QUEUE: &str = "queue";

const CAS: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
    redis.call('SET', KEYS[1], ARGV[2]) return 1";
const TRANSFER: &str =
    "if tonumber(redis.call('GET', KEYS[1])) < tonumber(ARGV[1]) then return 0 end
    redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) return 1";
const ACQUIRE: &str =
    "if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 0 end
    return redis.call('INCR', KEYS[2])";
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end return 1";

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        Failure::unknown(error)
    }
}

/// Connects. With `wants_primary` it refuses a replica, as the clients of Sentinel do.
pub(in crate::run) async fn connect(
    address: SocketAddr,
    wants_primary: bool,
) -> Result<Connection, Failure> {
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let client = redis::Client::open(format!("redis://{address}"))?;
    let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
    if wants_primary
        && !text(&mut connection, &["INFO", "replication"]).await?.contains("role:master")
    {
        return Err(Failure::refused("it is a replica"));
    }
    Ok(connection)
}

pub(in crate::run) async fn text(
    connection: &mut Connection,
    words: &[&str],
) -> Result<String, Failure> {
    ask(connection, words).await
}

/// Executes the request, and completes `value` with what was read.
pub(super) async fn perform(
    connection: &mut Connection,
    request: &Request,
    value: &mut Value,
) -> Result<(), Failure> {
    let number = |number: u64| number.to_string();
    let present = |bytes: Option<Vec<u8>>| bytes.as_deref().map_or(Value::Null, stored);
    match *request {
        Request::Read { key } => {
            value[1] = present(ask(connection, &["GET", &key_name(key)]).await?)
        }
        Request::Write { key, value } => {
            ask::<()>(connection, &["SET", &key_name(key), &number(value)]).await?
        }
        Request::Cas { key, old, new } => {
            script(connection, CAS, &[key_name(key)], &[old, new], "it has another value").await?;
        }
        Request::Txn(ref steps) => transact(connection, steps, value).await?,
        Request::OpenAccounts => {
            for account in ACCOUNTS {
                ask::<()>(connection, &["SETNX", &key_name(account), &FIRST_BALANCE.to_string()])
                    .await?;
            }
        }
        Request::Balances => {
            let keys = Vec::from_iter(ACCOUNTS.map(key_name));
            let balances: Vec<Option<i64>> =
                redis::cmd("MGET").arg(keys).query_async(connection).await?;
            *value = ACCOUNTS
                .zip(balances)
                .filter_map(|(account, it)| Some((number(account), it?)))
                .collect();
        }
        Request::Transfer { from, to, amount } => {
            let keys = [from, to].map(key_name);
            script(connection, TRANSFER, &keys, &[amount as u64], "the balance is too low").await?;
        }
        Request::Acquire { lock, owner } => {
            let keys = [key_name(lock), format!("token/{lock}")];
            value["token"] =
                script(connection, ACQUIRE, &keys, &[owner, LOCK_TTL_MS], "it is held")
                    .await?
                    .into();
        }
        Request::Release { lock, owner } => {
            script(connection, RELEASE, &[key_name(lock)], &[owner], "").await?;
        }
        Request::Enqueue(element) => {
            ask::<()>(connection, &["RPUSH", QUEUE, &number(element)]).await?
        }
        Request::Dequeue => *value = present(ask(connection, &["LPOP", QUEUE]).await?),
        Request::Drain => *value = list(ask(connection, &["LRANGE", QUEUE, "0", "-1"]).await?),
        Request::Delete { key } => ask::<()>(connection, &["DEL", &key_name(key)]).await?,
        _ => return Err(unsupported(request)),
    }
    Ok(())
}

async fn transact(
    connection: &mut Connection,
    steps: &[(u64, Option<u64>)],
    value: &mut Value,
) -> Result<(), Failure> {
    let mut transaction = redis::pipe();
    for (key, element) in steps {
        match element {
            Some(element) => transaction.rpush(key_name(*key), element).ignore(),
            None => transaction.lrange(key_name(*key), 0, -1),
        };
    }
    let lists: Vec<redis::Value> = transaction.atomic().query_async(connection).await?;
    let reads = (0..steps.len()).filter(|step| steps[*step].1.is_none());
    for (step, elements) in reads.zip(lists) {
        value[step][2] = list(redis::from_redis_value(elements).map_err(Failure::unknown)?);
    }
    Ok(())
}

/// Runs a script that returns 0 if it has done nothing, for the reason `refusal`.
async fn script(
    connection: &mut Connection,
    source: &str,
    keys: &[String],
    arguments: &[u64],
    refusal: &str,
) -> Result<u64, Failure> {
    let mut command = redis::cmd("EVAL");
    match command
        .arg(source)
        .arg(keys.len())
        .arg(keys)
        .arg(arguments)
        .query_async(connection)
        .await?
    {
        0 => Err(Failure::unmatched(refusal)),
        result => Ok(result),
    }
}

async fn ask<T: FromRedisValue>(connection: &mut Connection, words: &[&str]) -> Result<T, Failure> {
    Ok(redis::Cmd::new().arg(words).query_async(connection).await?)
}

fn list(elements: Vec<String>) -> Value {
    elements.iter().map(|element| stored(element.as_bytes())).collect()
}

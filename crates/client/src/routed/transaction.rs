//! Writes that happen together: alone, or behind a task or an event.

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

use super::command::Cmd;
use super::replies::{bytes, list, number, optional, tuple};
use super::request::{Commit, Request};
use super::{RedisClient, ServiceError, Writing, invalid, words};
use crate::client::Repeat;

/// Runs a first command, and the others only if that was neither refused nor a repeat. `MULTI` would go on in both cases.
/// `ARGV` has each command behind the number of its words. The reply is that of the first, and the errors of the others.
const GUARDED: &str = "\
local at = 1
local function run()
  local first = at + 1
  at = first + tonumber(ARGV[at])
  return redis.pcall(unpack(ARGV, first, at - 1))
end
local function is_error(reply) return type(reply) == 'table' and reply.err end
local length = ARGV[2] == 'EVENT.APPEND' and redis.pcall('XLEN', KEYS[1])
local reply = run()
if is_error(reply) then return reply end
local errors, place = {}, 0
if reply ~= 0 and not (length and length == redis.call('XLEN', KEYS[1])) then
  while at <= #ARGV do
    local why = is_error(run())
    if why then errors[#errors + 1] = {place, why} end
    place = place + 1
  end
end
return {reply, errors}";

/// Lua passes no more arguments to a function.
const SCRIPTED_WORDS_MAX: usize = 7900;

/// Writes that happen together, on any shards. Nothing is written before [`Transaction::commit`], or before the transaction
/// is given to a call such as [`Queue::add_with`](super::tasks::Queue::add_with).
///
/// Keys in several slots need a client that was given first Redis ports.
#[must_use = "nothing is written until it is committed"]
pub struct Transaction {
    client: RedisClient,
    commit: Commit,
}

impl RedisClient {
    /// Begins a transaction.
    pub fn transaction(&self) -> Transaction {
        let commit = Commit {
            reads: Vec::new(),
            commands: Vec::new(),
            keys: Vec::new(),
            is_one_command: false,
        };
        Transaction { client: self.clone(), commit }
    }
}

impl Transaction {
    /// Reads a string, never from the cache. The transaction commits only if the key still has this value. The read does not see
    /// the transaction's own writes.
    pub async fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, ServiceError> {
        let value = self.client.fetch(key).await?.value;
        self.commit.reads.push((Bytes::copy_from_slice(key), value.clone()));
        Ok(value)
    }

    /// Sets a key to a value, without expiry.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> &mut Self {
        self.command("SET", key, &[value])
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: &[u8]) -> &mut Self {
        self.command("DEL", key, &[])
    }

    /// Adds to the integer in a string.
    pub fn increment(&mut self, key: &[u8], by: i64) -> &mut Self {
        self.command("INCRBY", key, &[by.to_string().as_bytes()])
    }

    /// Any Redis command whose first argument is its only key, such as `HSET` or `ZADD`.
    pub fn command(&mut self, name: &str, key: &[u8], arguments: &[&[u8]]) -> &mut Self {
        let mut command = Cmd::new(name);
        command.arg(key).arg(arguments.to_vec());
        self.commit.commands.push(command);
        self.commit.keys.push(Bytes::copy_from_slice(key));
        self
    }

    /// Executes the writes in `WATCH` and `MULTI`. It is not repeated after an unknown outcome.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if a key that it has read has changed, and [`ServiceError::WriteRefused`].
    pub async fn commit(self) -> Result<(), ServiceError> {
        let replies = self.execute(Repeat::OnlyIfItDidNotHappen, |reply| list(reply, Some)).await?;
        let refused = replies.iter().enumerate().find_map(|(place, reply)| match reply {
            Value::Error(error) => Some((place, format!("{} {}", error.code(), error.details()))),
            _ => None,
        });
        refused
            .map_or(Ok(()), |(place, message)| Err(ServiceError::WriteRefused { place, message }))
    }

    /// Executes a command on a key, and with it the writes, unless the command is refused or is a repeat. So the whole may be
    /// repeated if the command may. Returns the command's reply.
    pub(super) async fn commit_behind<T>(
        mut self,
        key: &Bytes,
        first: Cmd,
        repeat: Repeat,
        read: fn(Value) -> Option<T>,
    ) -> Result<T, ServiceError> {
        let Commit { reads, commands, keys, .. } = &mut self.commit;
        keys.insert(0, key.clone());
        let mut script = Cmd::new("EVAL");
        script.arg(GUARDED).arg(keys.len()).arg(Vec::from_iter(keys.iter().map(|key| &key[..])));
        for command in [&first].into_iter().chain(&*commands) {
            let words = Vec::from_iter(words(command));
            if words.len() > SCRIPTED_WORDS_MAX {
                let why = format!(
                    "a command in such a transaction has at most {SCRIPTED_WORDS_MAX} words"
                );
                return Err(invalid(why).into());
            }
            script.arg(words.len()).arg(words);
        }
        *commands = vec![script];
        // A repeat would find its own writes in the keys that it has read, and take them for a conflict.
        let repeat = if reads.is_empty() { repeat } else { Repeat::OnlyIfItDidNotHappen };
        let read_all = |reply| {
            let [reply, errors] = tuple(reply)?;
            let refused = |error| {
                let [place, why] = tuple(error)?;
                let message = String::from_utf8_lossy(&bytes(why)?).into_owned();
                Some(ServiceError::WriteRefused { place: number(place)?.try_into().ok()?, message })
            };
            let reply = read(reply)?;
            Some(list(errors, refused)?.into_iter().next().map_or(Ok(reply), Err))
        };
        self.commit.is_one_command = true;
        self.execute(repeat, read_all).await?
    }

    async fn execute<T>(
        self,
        repeat: Repeat,
        read: impl FnOnce(Value) -> Option<T>,
    ) -> Result<T, ServiceError> {
        let Transaction { client, commit } = self;
        let keys = commit.keys.clone();
        let cache = client.cache();
        let _writing =
            Vec::from_iter(keys.iter().filter_map(|key| Some(Writing { cache: cache?, key })));
        let first =
            keys.first().or(commit.reads.first().map(|(key, _)| key)).cloned().unwrap_or_default();
        let read = |reply| optional(reply, read);
        client
            .ask(&first, Request::Commit(commit), repeat, read)
            .await?
            .ok_or(ServiceError::Conflict)
    }
}

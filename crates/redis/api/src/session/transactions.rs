//! `MULTI`, `EXEC`, `DISCARD` and `WATCH`.
//!
//! The commands on data are one atomic step. The commands on the connection or the node run after it, and only if it took effect.
//! `conflicts.rs` refuses the transactions in which that order would show.

use std::io;

use bytes::{Bytes, BytesMut};
use quorate_redis::Command;

use super::queue::Queued;
use super::state::Session;
use crate::keyspace::REDUCED;
use crate::operation::{Control, Keyed, Local};
use crate::output::Output;
use crate::parse::words::Request;
use crate::resp::value::{Resp, Value};
use crate::router::{self, Watched};
use crate::scripting::calls;
use crate::walk;

/// The most bytes of the replies to the local commands of one transaction. They are all in memory together.
const LOCAL_BYTES_MAX: usize = 32 << 20;
const REPLY_DROPPED: &str = "ERR the command was executed, but the replies have more than 32 MiB";

impl Session {
    pub(super) async fn control_transaction(
        &mut self,
        control: Control,
        words: &[Bytes],
        output: &mut Output,
    ) -> io::Result<Value> {
        Ok(match (control, self.is_in_transaction()) {
            (Control::Multi, true) => Value::error("ERR MULTI calls can not be nested"),
            (Control::Multi, false) => {
                self.transaction.queue = Some(Vec::new());
                Value::OK
            }
            (Control::Exec, true) => self.exec(output).await?,
            (Control::Exec, false) => Value::error("ERR EXEC without MULTI"),
            (Control::Discard, true) => {
                self.transaction.clear();
                Value::OK
            }
            (Control::Discard, false) => Value::error("ERR DISCARD without MULTI"),
            (Control::Watch, _) => {
                let reply = self.watch(&words[1..]).await;
                if reply != Value::OK {
                    self.transaction.abort();
                }
                reply
            }
        })
    }

    /// Takes note of how values are now.
    async fn watch(&mut self, keys: &[Bytes]) -> Value {
        if self.transaction.queue.is_some() {
            return Value::error("ERR WATCH inside MULTI is not allowed");
        }
        let database = self.selection.database();
        let version =
            |key: &Bytes| Keyed::plain(Command::Watch { key: key.clone() }.in_database(database));
        let earlier = self.transaction.watched.keys().take(1).map(|(_, key)| key);
        let all = keys.iter().chain(earlier).cloned().collect();
        if let Err(error) = self.check_keys(&Keyed::plain(Command::Exists { keys: all })) {
            return Value::Error(error);
        }
        // A key that is watched again keeps its first version.
        let new: Vec<&Bytes> = keys
            .iter()
            .filter(|key| !self.transaction.watched.contains_key(&(database, Bytes::clone(key))))
            .collect();
        let bytes = new.iter().map(|key| key.len()).sum();
        let overhead = new.len() * 2 * size_of::<Watched>();
        self.transaction.size.bytes_max = self.service.transaction_bytes_max();
        if let Err(no_room) = self.transaction.size.add(bytes, overhead) {
            return Value::Error(no_room);
        }
        let asked = new.iter().copied().map(version).collect();
        match router::watch(&*self.access, asked).await {
            Value::Array(versions) => {
                for (key, version) in new.into_iter().zip(versions) {
                    let version = match version {
                        Value::Bulk(version) => Some(version),

                        _ => None,
                    };
                    self.transaction.watched.insert((database, key.clone()), version);
                }
                Value::OK
            }
            error => {
                self.transaction.size.take_back(bytes, overhead);
                error
            }
        }
    }

    async fn exec(&mut self, output: &mut Output) -> io::Result<Value> {
        let queue = self.transaction.queue.take().filter(|_| !self.transaction.is_aborted);
        let watched: Vec<Watched> = std::mem::take(&mut self.transaction.watched)
            .into_iter()
            .map(|((_, key), version)| (key, version))
            .collect();
        let has_lost_rights = self.transaction.has_lost_rights;
        self.transaction.clear();
        if has_lost_rights {
            return Ok(Value::error(format!(
                "EXECABORT Transaction discarded because of: NOPERM {REDUCED}"
            )));
        }
        let Some(queue) = queue else {
            return Ok(Value::error("EXECABORT Transaction discarded because of previous errors."));
        };
        let mut committed = match output.write_during(Box::pin(self.commit(&queue, watched))).await
        {
            Value::Array(values) => values.into_iter(),
            // A watched key has changed, or an error says whether anything may have happened.
            failure => return Ok(failure),
        };
        let (has_data, mut local_bytes) = (committed.len() > 0, 0);
        if has_data {
            self.invalidate_before_reply(Vec::new(), output).await?;
        }
        let mut replies = Vec::with_capacity(queue.len());
        let mut encoded_count = 0;
        for queued in queue {
            // Earlier replies keep the protocol version that they were given in.
            if let Queued::Local(Local::Hello, ..) = queued {
                for reply in &mut replies[encoded_count..] {
                    *reply = Value::Raw(encode(reply, self.resp));
                }
                encoded_count = replies.len();
            }
            replies.push(match queued {
                Queued::Keyed(_) | Queued::Walk(..) => {
                    let reply = committed.next().unwrap_or(Value::Null);
                    let reply = self.take_reports(replies.len(), reply);
                    self.log_if_script_denied(&reply);
                    reply
                }
                Queued::Reply(value) => value,
                Queued::Local(local, name, words) => {
                    let value =
                        self.execute_local(local, &Request { name, words: &words }, output).await?;
                    if local == Local::Client {
                        self.flush_untracked(&words[1], has_data);
                    }
                    // Messages wait for the end of the reply. A RESP2 client without subscriptions would take them for replies.
                    if self.resp == Resp::V2 && !self.is_in_subscriber_mode() {
                        self.client.inbox.drop_messages();
                    }
                    let encoded = encode(&value, self.resp);
                    local_bytes += encoded.len();
                    match local_bytes > LOCAL_BYTES_MAX {
                        true => Value::error(REPLY_DROPPED),
                        false => Value::Raw(encoded),
                    }
                }
            });
        }
        Ok(Value::Array(replies))
    }

    /// Executes the commands on data atomically, and returns an array of their replies.
    async fn commit(&self, queue: &[Queued], watched: Vec<Watched>) -> Value {
        let mut on_data =
            queue.iter().filter(|it| matches!(it, Queued::Keyed(_) | Queued::Walk(..)));
        // A lone command on all keys needs no more atomicity than it has outside a transaction.
        if let (Some(Queued::Walk(database, walk)), None, []) =
            (on_data.next(), on_data.next(), &watched[..])
        {
            return Value::Array(vec![self.walk(*database, walk.clone()).await]);
        }
        let keyed = |queued: &Queued| match queued {
            Queued::Keyed(keyed) => Some(Ok(keyed.clone())),
            Queued::Walk(database, walk) => {
                Some(walk::in_one_step(walk.clone(), *database, self.port.scope()))
            }
            Queued::Reply(_) | Queued::Local(..) => None,
        };
        let mut commands: Vec<Keyed> = match queue.iter().filter_map(keyed).collect() {
            Ok(commands) => commands,
            Err(error) => return Value::Error(error),
        };
        calls::anchor(&mut commands, watched.first().map(|(key, _)| key));
        self.stamp_together(&mut commands);
        router::run_whole(self.port, self.keyspace(), watched, commands, &self.service).await
    }
}

fn encode(value: &Value, resp: Resp) -> Bytes {
    let mut encoded = BytesMut::new();
    value.encode(resp, &mut encoded);
    encoded.freeze()
}

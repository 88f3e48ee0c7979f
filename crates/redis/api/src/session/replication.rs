//! `REPLCONF`, `PSYNC`, `SYNC` with changes, and `WAIT`: the commands about [replicas](crate::replicas).

use bytes::Bytes;

use super::state::{Session, Wishes};
use crate::parse::words::{NOT_AN_INTEGER, SYNTAX, integer, timeout_ms};
use crate::port::Port;
use crate::resp::value::Value;

/// The first version of Valkey that knows all commands of the stream.
const VALKEY_VERSION_MIN: u32 = 9;
/// The longest name of a replica's host.
const HOST_BYTES_MAX: usize = 255;

impl Wishes {
    /// Answers `REPLCONF`.
    pub(crate) fn take(&mut self, request: &[Bytes]) -> Value {
        for pair in request[1..].chunks(2) {
            let [option, value] = pair else { return Value::Error(SYNTAX) };
            let text = str::from_utf8(value).unwrap_or_default();
            match &option.to_ascii_lowercase()[..] {
                b"capa" => self.takes_mark |= value.eq_ignore_ascii_case(b"eof"),
                b"rdb-only" => self.is_file_only = value == "1",
                b"rdb-filter-only" if value.eq_ignore_ascii_case(b"functions") => {
                    self.wants_only_functions = true;
                }
                // `redis-cli --replica` discards the file, so a whole one serves it too.
                b"rdb-filter-only" if value.is_empty() => {}
                b"listening-port" => match text.parse() {
                    Ok(port) => self.port = port,
                    Err(_) => return Value::Error(NOT_AN_INTEGER),
                },
                b"ip-address" if is_host(text) => self.host = Some(text.into()),
                b"ip-address" => {
                    return Value::error("ERR REPLCONF ip-address is no name of a host");
                }
                b"version" => match text.split('.').next().and_then(|major| major.parse().ok()) {
                    None => return Value::error("ERR Unrecognized version format"),
                    major => self.valkey_version = major,
                },
                _ => {
                    let option = String::from_utf8_lossy(&option[..option.len().min(128)]);
                    return Value::error(format!("ERR Unrecognized REPLCONF option: {option}"));
                }
            }
        }
        Value::OK
    }
}

impl Session {
    /// Answers `PSYNC` or `SYNC` with a refusal, or else with nothing: the link sends the reply.
    pub(super) fn become_replica(&mut self, request: &[Bytes]) -> Value {
        let wishes = &self.wishes;
        Value::error(if self.port == Port::Cluster {
            "ERR SYNC and PSYNC send the keys of all shards; use the port for plain clients"
        } else if request.len() > 3 {
            "ERR PSYNC FAILOVER is refused: the cluster elects its leaders by itself"
        } else if wishes.is_file_only || wishes.wants_only_functions {
            "ERR a replica gets all keys and their changes; for the file alone, use `redis-cli --rdb`"
        } else if wishes.valkey_version.is_some_and(|major| major < VALKEY_VERSION_MIN) {
            "ERR a replica must be Valkey 9, Redis 7.4 or later, because fields of hashes can expire here"
        } else {
            self.wishes.is_sync = request.len() == 1;
            (self.wishes.is_replica, self.is_over) = (true, true);
            return Value::Raw(Bytes::new());
        })
    }

    /// Answers `WAIT` outside a transaction. Some clients ask for as many copies as `INFO` shows replicas, so replicas count
    /// if the cluster's own copies are too few.
    pub(super) async fn wait_for_replicas(&self, request: &[Bytes]) -> Value {
        let (service, own) = (&self.service, self.guaranteed_replicas());
        let wanted = integer(&request[1]).map_or(0, |it| usize::try_from(it).unwrap_or(0));
        let patience = timeout_ms(&request[2]).unwrap_or_default();
        let waiting =
            service.replicas.await_copies(&*service.keyspace, wanted.saturating_sub(own), patience);
        Value::Integer((own + waiting.await) as i64)
    }
}

/// Whether a text can stand in a line of `INFO`.
fn is_host(text: &str) -> bool {
    (1..=HOST_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".:-_%".contains(&byte))
}

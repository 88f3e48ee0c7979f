//! The workloads in etcd's API. A transaction that depends on what it reads is optimistic: it reads, and then writes if
//! nothing of that has changed.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_core::{SortedMap, SortedSet};
use quorate_etcd_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_etcd_proto::etcdserverpb::kv_client::KvClient;
use quorate_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_etcd_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_etcd_proto::etcdserverpb::watch_client::WatchClient;
use quorate_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    RangeResponse, RequestOp, ResponseHeader, StatusRequest, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchRequest, request_op, response_op,
};
use quorate_etcd_proto::mvccpb::KeyValue;
use quorate_etcd_proto::v3lockpb::LockRequest;
use quorate_etcd_proto::v3lockpb::lock_client::LockClient;
use serde_json::{Value, json};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::{Failure, stored, unsupported};
use crate::run::workload::{ACCOUNTS, FIRST_BALANCE, LOCK_TTL_MS, Request, key_name};

/// All keys of the workloads lie between these.
const ALL_KEYS: [&str; 2] = ["A", "z"];
const WATCH_FOR: Duration = Duration::from_millis(100);
const REPLY_BYTES_MAX: usize = 256 << 20;
/// How many revisions are read at a time at the end.
const READS_IN_FLIGHT: usize = 32;

pub(in crate::run) struct Connection {
    channel: Channel,
    /// Whether a register is read without asking the leader.
    reads_stale: bool,
}

/// Keys as one transaction has read them. An absent key has no value, and revision 0.
type Snapshot = SortedMap<u64, KeyValue>;

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Failure::unknown(status.message())
    }
}

/// Whether this node says that it leads.
pub(in crate::run) async fn leads(address: SocketAddr) -> bool {
    let Ok(Connection { channel, .. }) = Connection::open(address, false).await else {
        return false;
    };
    let status = MaintenanceClient::new(channel).status(StatusRequest::default()).await;
    status.is_ok_and(|it| {
        it.get_ref().header.as_ref().is_some_and(|own| own.member_id == it.get_ref().leader)
    })
}

impl Connection {
    pub(super) async fn open(address: SocketAddr, reads_stale: bool) -> Result<Self, Failure> {
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(Failure::refused)?;
        let channel = endpoint.connect().await.map_err(Failure::refused)?;
        Ok(Connection { channel, reads_stale })
    }

    /// Executes the request, and completes `value` with what was read.
    pub(super) async fn perform(
        &self,
        request: &Request,
        value: &mut Value,
    ) -> Result<(), Failure> {
        match *request {
            Request::Read { key } => {
                let request = RangeRequest { serializable: self.reads_stale, ..get(key) };
                let found = self.kv().range(request).await?.into_inner().kvs;
                value[1] = found.first().map_or(Value::Null, |it| stored(&it.value));
            }
            Request::Write { key, value } => drop(self.kv().put(put(key, value)).await?),
            Request::Cas { key, old, new } => {
                let holds =
                    compare(key, CompareTarget::Value, TargetUnion::Value(old.to_string().into()));
                self.write(vec![holds], [put(key, new)]).await?;
            }
            Request::Txn(ref steps) => self.transact(steps, value).await?,
            Request::OpenAccounts => {
                let accounts = self.read(ACCOUNTS).await?;
                let new = accounts.iter().filter(|(_, it)| it.mod_revision == 0);
                self.write(unchanged(&accounts), new.map(|(key, _)| put(*key, FIRST_BALANCE)))
                    .await?;
            }
            Request::Balances => {
                let accounts = self.read(ACCOUNTS).await?;
                *value = accounts
                    .iter()
                    .map(|(account, it)| (account.to_string(), balance(it)))
                    .collect();
            }
            Request::Transfer { from, to, amount } => {
                let accounts = self.read([from, to]).await?;
                let [rest, sum] =
                    [(from, -amount), (to, amount)].map(|(it, by)| balance(&accounts[&it]) + by);
                if rest < 0 {
                    return Err(Failure::unmatched("the balance is too low"));
                }
                self.write(unchanged(&accounts), [put(from, rest), put(to, sum)]).await?;
            }
            Request::Acquire { lock, owner } => {
                value["token"] = self.acquire(lock, owner as i64).await?.into()
            }
            Request::Release { owner, .. } => {
                let request = LeaseRevokeRequest { id: owner as i64 };
                match LeaseClient::new(self.channel.clone()).lease_revoke(request).await {
                    Err(status) if status.code() != Code::NotFound => return Err(status.into()),
                    _ => {}
                }
            }
            Request::Enqueue(element) => drop(self.kv().put(put(element, element)).await?),
            Request::Dequeue => *value = self.dequeue().await?,
            Request::Drain => {
                *value = self.all(0, 0).await?.kvs.iter().map(|it| stored(&it.value)).collect()
            }
            Request::Put { ref keys, value: number } => {
                let done = self.write(Vec::new(), keys.iter().map(|key| put(*key, number))).await?;
                value["revision"] = revision(done.header.as_ref()).into();
            }
            Request::Delete { key } => drop(self.delete(key_name(key).into()).await?),
            Request::Watch { from } => value["responses"] = self.watch(from as i64).await?.into(),
            Request::Changes => *value = self.changes().await?.into(),
            _ => return Err(unsupported(request)),
        }
        Ok(())
    }

    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX)
    }

    async fn read(&self, keys: impl IntoIterator<Item = u64>) -> Result<Snapshot, Failure> {
        let keys = SortedSet::from_iter(keys);
        let reads = keys
            .iter()
            .map(|key| RequestOp { request: Some(request_op::Request::RequestRange(get(*key))) });
        let request = TxnRequest { success: reads.collect(), ..Default::default() };
        let answer =
            self.kv().txn(request).await.map_err(|status| Failure::refused(status.message()))?;
        let mut responses = answer.into_inner().responses.into_iter();
        let found = keys.into_iter().map(|key| match responses.next().and_then(|it| it.response) {
            Some(response_op::Response::ResponseRange(mut found)) => {
                Ok((key, found.kvs.pop().unwrap_or_default()))
            }
            _ => Err(Failure::refused("a read has no response")),
        });
        found.collect()
    }

    async fn write(
        &self,
        compare: Vec<Compare>,
        puts: impl IntoIterator<Item = PutRequest>,
    ) -> Result<TxnResponse, Failure> {
        let success = puts
            .into_iter()
            .map(|put| RequestOp { request: Some(request_op::Request::RequestPut(put)) });
        let request = TxnRequest { compare, success: success.collect(), ..Default::default() };
        let answer = self.kv().txn(request).await?.into_inner();
        if answer.succeeded {
            Ok(answer)
        } else {
            Err(Failure::unmatched("a comparison has failed"))
        }
    }

    async fn all(&self, revision: i64, limit: i64) -> Result<RangeResponse, Failure> {
        let [key, range_end] = ALL_KEYS.map(Into::into);
        let request = RangeRequest { key, range_end, revision, limit, ..Default::default() };
        Ok(self
            .kv()
            .range(request)
            .await
            .map_err(|status| Failure::refused(status.message()))?
            .into_inner())
    }

    /// Returns whether there was such a key.
    async fn delete(&self, key: Vec<u8>) -> Result<bool, Failure> {
        let request = DeleteRangeRequest { key: key.into(), ..Default::default() };
        Ok(self.kv().delete_range(request).await?.into_inner().deleted > 0)
    }

    /// A list is its elements, each with a space after it.
    async fn transact(
        &self,
        steps: &[(u64, Option<u64>)],
        value: &mut Value,
    ) -> Result<(), Failure> {
        let read = self.read(steps.iter().map(|(key, _)| *key)).await?;
        let mut written = SortedMap::new();
        for (step, (key, element)) in steps.iter().enumerate() {
            let list = written.get(key).cloned();
            let list =
                list.unwrap_or_else(|| String::from_utf8_lossy(&read[key].value).into_owned());
            match element {
                Some(element) => drop(written.insert(*key, format!("{list}{element} "))),
                None => {
                    value[step][2] =
                        list.split_whitespace().map(|it| stored(it.as_bytes())).collect()
                }
            }
        }
        if !written.is_empty() {
            self.write(unchanged(&read), written.into_iter().map(|(key, list)| put(key, list)))
                .await?;
        }
        Ok(())
    }

    /// Takes a lock with a new lease. The fencing token is the revision at which it was granted.
    async fn acquire(&self, lock: u64, lease: i64) -> Result<i64, Failure> {
        let grant = LeaseGrantRequest { id: lease, ttl: (LOCK_TTL_MS / 1_000) as i64 };
        LeaseClient::new(self.channel.clone()).lease_grant(grant).await?;
        let request = LockRequest { name: key_name(lock).into(), lease };
        Ok(revision(
            LockClient::new(self.channel.clone()).lock(request).await?.get_ref().header.as_ref(),
        ))
    }

    async fn dequeue(&self) -> Result<Value, Failure> {
        let Some(first) = self.all(0, 1).await?.kvs.pop() else { return Ok(Value::Null) };
        match self.delete(first.key.to_vec()).await? {
            true => Ok(stored(&first.value)),
            false => Err(Failure::unmatched("another client has taken it")),
        }
    }

    /// The responses that come within a moment of the watch's creation.
    async fn watch(&self, start_revision: i64) -> Result<Vec<Value>, Failure> {
        let [key, range_end] = ALL_KEYS.map(Into::into);
        let create = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut client =
            WatchClient::new(self.channel.clone()).max_decoding_message_size(REPLY_BYTES_MAX);
        let mut incoming =
            client.watch(stream::iter([request]).chain(stream::pending())).await?.into_inner();
        let mut next = incoming.message().await?;
        let (end, mut responses) = (tokio::time::Instant::now() + WATCH_FOR, Vec::new());
        while let Some(response) = next {
            let changes = Vec::from_iter(response.events.into_iter().map(|event| {
                let (kv, previous) = (event.kv.unwrap_or_default(), event.prev_kv);
                change(
                    kv.mod_revision,
                    &kv.key,
                    Some(&kv).filter(|_| event.r#type == 0),
                    previous.as_ref(),
                )
            }));
            responses.extend((!changes.is_empty()).then(|| changes.into()));
            // What was told before an error counts too.
            next = tokio::time::timeout_at(end, incoming.message())
                .await
                .ok()
                .and_then(Result::ok)
                .flatten();
        }
        Ok(responses)
    }

    /// Every change, as the difference between the keys at one revision and at the next.
    async fn changes(&self) -> Result<Vec<Value>, Failure> {
        let newest = revision(self.all(0, 1).await?.header.as_ref());
        let reads = stream::iter(1..=newest)
            .map(async |at| self.all(at, 0).await.map(|found| (at, found.kvs)));
        let mut reads = std::pin::pin!(reads.buffered(READS_IN_FLIGHT));
        let (mut before, mut changes) = (SortedMap::new(), Vec::new());
        while let Some((at, kvs)) = reads.try_next().await? {
            let now = SortedMap::from_iter(kvs.into_iter().map(|kv| (kv.key.clone(), kv)));
            let keys = SortedSet::from_iter(before.keys().chain(now.keys()));
            let changed = keys.into_iter().filter(|key| before.get(*key) != now.get(*key));
            changes.extend(changed.map(|key| change(at, key, now.get(key), None)));
            before = now;
        }
        Ok(changes)
    }
}

/// A change as the history has it. `now` is `None` for a deletion.
fn change(revision: i64, key: &[u8], now: Option<&KeyValue>, previous: Option<&KeyValue>) -> Value {
    let value =
        |kv: Option<&KeyValue>| kv.map(|it| String::from_utf8_lossy(&it.value).into_owned());
    let created = now.map_or(0, |it| it.create_revision);
    json!([revision, String::from_utf8_lossy(key), value(now), created, value(previous)])
}

fn get(key: u64) -> RangeRequest {
    RangeRequest { key: key_name(key).into(), ..Default::default() }
}

fn put(key: u64, value: impl ToString) -> PutRequest {
    PutRequest { key: key_name(key).into(), value: value.to_string().into(), ..Default::default() }
}

fn compare(key: u64, target: CompareTarget, equals: TargetUnion) -> Compare {
    Compare {
        key: key_name(key).into(),
        target: target.into(),
        target_union: Some(equals),
        ..Default::default()
    }
}

fn unchanged(read: &Snapshot) -> Vec<Compare> {
    read.iter()
        .map(|(key, it)| {
            compare(*key, CompareTarget::Mod, TargetUnion::ModRevision(it.mod_revision))
        })
        .collect()
}

/// An account that is missing or garbled has no money, which changes the total.
fn balance(account: &KeyValue) -> i64 {
    stored(&account.value).as_i64().and_then(|it| i32::try_from(it).ok()).map_or(0, i64::from)
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

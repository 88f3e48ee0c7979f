//! Restores the etcd keys with one prefix from the stores of a backup into a running cluster.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_client::proto::etcdserverpb::request_op::Request;
use quorate_client::proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quorate_client::{Client, ClientError};
use quorate_command::counted;
use quorate_kv::request::{KeyRange, KeyValue, RangeEnd};
use quorate_kv::reserved;
use quorate_kv::store::{Allowance, PageRequest, Store};
use quorate_server::restore::{UnpackedPart, WantedPart};
use quorate_terminal::Progress;

use crate::endpoints::Nodes;
use crate::error::CliError;
use crate::{print, quoting, waiting_runtime};

/// The limits of one transaction, unless it has only one key. They are below a node's defaults.
const TXN_KEYS: usize = 100;
const TXN_BYTES: usize = 512 << 10;
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct EtcdRestore {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) replaces: bool,
    pub(super) detaches_leases: bool,
}

#[derive(Default)]
struct KeyCounts {
    restored: u64,
    leased: u64,
    of_registry: u64,
}

impl EtcdRestore {
    pub(super) fn run(
        &self,
        nodes: &Nodes,
        unpack: &dyn Fn(WantedPart) -> Result<UnpackedPart, CliError>,
    ) -> Result<(), CliError> {
        let runtime = waiting_runtime()?;
        runtime.block_on(self.check(nodes))?;
        let stores = unpack(WantedPart::EtcdKeys(keys_with(&self.from)))?.stores;
        // Clients may have written while the backup was read.
        runtime.block_on(self.check(nodes))?;
        let KeyCounts { restored, leased, of_registry } = runtime.block_on(self.copy(nodes, stores)).map_err(|error| {
            CliError::NotDone(format!("{error}\nSome keys may have been written. Run the command again with --replace."))
        })?;
        if leased > 0 {
            eprintln!(
                "warning: skipped {} with a lease; --detach-leases restores them",
                counted(leased, "key")
            );
        }
        if of_registry > 0 {
            eprintln!(
                "warning: skipped {} under {}, which only the registry writes; --consul-prefix restores its keys",
                counted(of_registry, "key"),
                reserved::PREFIX
            );
        }
        if restored == 0 {
            return Err(CliError::NotDone(format!(
                "the backup has no etcd key to restore under `{}`; check the prefix, or use an earlier backup",
                quoting::printable(&self.from)
            )));
        }
        print(&format!("restored {}\n", counted(restored, "etcd key")))
    }

    /// Fails if the cluster does not answer, or has keys that may not be replaced.
    async fn check(&self, nodes: &Nodes) -> Result<(), CliError> {
        let KeyRange { start: key, end } = keys_with(&self.to);
        let range_end =
            if let RangeEnd::Before(end) = end { end } else { Bytes::from_static(&[0]) };
        let request =
            RangeRequest { key, range_end, limit: 1, keys_only: true, ..RangeRequest::default() };
        let found = nodes.client()?.range(request).await?;
        match found.kvs.first().filter(|_| !self.replaces) {
            Some(present) => Err(CliError::NotDone(format!(
                "the key `{}` exists, so nothing was written; give another prefix with --as, or add --replace",
                quoting::bytes(&present.key)
            ))),
            None => Ok(()),
        }
    }

    async fn copy(
        &self,
        nodes: &Nodes,
        stores: Vec<(KeyRange, Store)>,
    ) -> Result<KeyCounts, CliError> {
        let (client, mut counts, mut progress) =
            (nodes.client()?, KeyCounts::default(), Progress::begin());
        let (mut puts, mut bytes) = (Vec::new(), 0);
        for page in pages(stores) {
            for kv in page? {
                let size = 2 * (kv.key.len() + self.to.len()) + kv.value.len();
                let Some(put) = self.put(kv, &mut counts) else { continue };
                if puts.len() == TXN_KEYS || bytes + size > TXN_BYTES {
                    write(&client, std::mem::take(&mut puts)).await?;
                    bytes = 0;
                }
                bytes += size;
                puts.push(RequestOp { request: Some(put) });
            }
            progress.show(|| counted(counts.restored, "key"));
        }
        progress.clear();
        write(&client, puts).await.map(|()| counts)
    }

    /// The write for a key, unless it is skipped. Without `replaces`, a value that a client has written meanwhile stays.
    fn put(&self, kv: KeyValue, counts: &mut KeyCounts) -> Option<Request> {
        let key =
            Bytes::from([self.to.as_bytes(), kv.key.strip_prefix(self.from.as_bytes())?].concat());
        if reserved::holds(&kv.key) || reserved::holds(&key) {
            counts.of_registry += 1;
            return None;
        }
        if kv.lease.0 != 0 && !self.detaches_leases {
            counts.leased += 1;
            return None;
        }
        counts.restored += 1;
        let put = Request::RequestPut(PutRequest {
            key: key.clone(),
            value: kv.value,
            ..PutRequest::default()
        });
        if self.replaces {
            return Some(put);
        }
        let is_absent = Compare {
            key,
            target: CompareTarget::Version.into(),
            target_union: Some(TargetUnion::Version(0)),
            ..Compare::default()
        };
        let success = vec![RequestOp { request: Some(put) }];
        Some(Request::RequestTxn(TxnRequest {
            compare: vec![is_absent],
            success,
            failure: Vec::new(),
        }))
    }
}

/// The keys of unpacked stores, in order.
pub(super) fn pages(
    stores: Vec<(KeyRange, Store)>,
) -> impl Iterator<Item = Result<Vec<KeyValue>, CliError>> {
    stores.into_iter().flat_map(|(range, mut store)| {
        store.commit();
        let (at, prefix_compaction) =
            (store.revision().max(store.compact_revision()), store.prefix_compaction());
        let mut next =
            Some(PageRequest { range, at, prefix_compaction, take: usize::MAX, keys_only: false });
        std::iter::from_fn(move || {
            let mut request = next.take()?;
            let page = store.page(&request, Allowance::SHORT).map(|page| {
                if let Some(start) = page.next {
                    request.range.start = start;
                    next = Some(request);
                }
                page.kvs
            });
            Some(page.map_err(|it| CliError::not_done(quorate_api_etcd::Error::from(it))))
        })
    })
}

/// Repeats a transaction that has no answer. A second execution leaves the same values.
async fn write(client: &Client, success: Vec<RequestOp>) -> Result<(), CliError> {
    let (request, began) = (TxnRequest { success, ..TxnRequest::default() }, Instant::now());
    while !request.success.is_empty()
        && let Err(error) = client.txn(request.clone()).await
    {
        let is_final = matches!(&error, ClientError::Refused { message, .. } if message != "etcdserver: too many requests");
        if is_final || began.elapsed() > RETRY_FOR {
            return Err(error.into());
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Ok(())
}

fn keys_with(prefix: &str) -> KeyRange {
    match prefix.as_bytes().split_last() {
        // No byte of UTF-8 is 255.
        Some((last, rest)) => KeyRange {
            start: prefix.to_owned().into(),
            end: RangeEnd::Before([rest, &[last + 1]].concat().into()),
        },
        None => KeyRange { start: Bytes::from_static(&[0]), end: RangeEnd::Unbounded },
    }
}

//! Keeps the views of a backup on each member, for the member that takes the backup.
//!
//! Any process can reach the peer port. So a backup is named by a [ticket](crate::change_tickets), and a member keeps or gives
//! nothing before the member that has the ticket has confirmed it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_frontend::node_client::NodeClient;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_node::error::Error;
use quorate_node::exports::{Export, ExportEventual, Exported, KeepHistory, Selection, StateInfo};
use quorate_node::service::Member;
use quorate_runtime::{Routes, tasks};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::change_tickets::ChangeTickets;
use crate::config::HttpUrl;
use crate::peer_rpc;

/// For how long a member keeps the views of a backup without a request.
const LEASE: Duration = Duration::from_secs(60);

const UNKNOWN: Error = Error::Store(StoreError::PermissionDenied);

/// The views on this node. A clone is a handle on the same.
#[derive(Clone, Debug)]
pub(crate) struct Views {
    pub(super) node: NodeClient,
    pub(super) me: NodeId,
    pub(super) cluster: u64,
    pub(super) routes: Routes,
    pub(super) tickets: ChangeTickets,
    /// By the number of the ticket.
    backups: Arc<Mutex<BTreeMap<u64, Held>>>,
}

#[derive(Debug)]
struct Held {
    kept_revision: Revision,
    views: Vec<Exported>,
    until: Instant,
}

/// A request to a member. Without an operation it only begins or renews the backup's lease.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ViewRequest {
    /// The member that takes the backup.
    #[prost(uint64, tag = "1")]
    pub(super) from: u64,
    /// The number of its ticket.
    #[prost(fixed64, tag = "2")]
    pub(super) number: u64,
    /// The shards of etcd's keyspace are not to be compacted beyond this revision.
    #[prost(int64, tag = "3")]
    pub(super) kept_revision: i64,
    #[prost(oneof = "Operation", tags = "4, 5, 6, 28")]
    pub(super) operation: Option<Operation>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub(super) enum Operation {
    /// Take views: only of the leaders, or of all replicas.
    #[prost(bool, tag = "4")]
    Export(bool),
    #[prost(message, tag = "5")]
    Read(ChunkId),
    /// Drop the views.
    #[prost(message, tag = "6")]
    Close(()),
    /// Take a view of the eventual keys. Since level 12.
    #[prost(message, tag = "28")]
    ExportEventual(()),
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct ChunkId {
    #[prost(uint32, tag = "1")]
    pub(super) group: u32,
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
}

/// The answer to a [`ViewRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ViewAnswer {
    /// The views that were taken.
    #[prost(message, repeated, tag = "1")]
    pub(super) states: Vec<StateInfo>,
    /// The chunk that was read; none after the last.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) chunk: Option<Bytes>,
    /// Why it could not be read.
    #[prost(string, optional, tag = "3")]
    pub(super) failure: Option<String>,
}

impl Views {
    pub(crate) fn new(
        node: NodeClient,
        (me, cluster): (NodeId, u64),
        routes: Routes,
        tickets: ChangeTickets,
    ) -> Self {
        Views { node, me, cluster, routes, tickets, backups: Arc::default() }
    }

    pub(crate) async fn answer(&self, request: ViewRequest) -> Result<ViewAnswer, Error> {
        let mut answer = ViewAnswer::default();
        if request.operation == Some(Operation::Close(())) {
            self.change(|backups| drop(backups.remove(&request.number))).await;
            return Ok(answer);
        }
        // Without the lease, this node may have deleted hints since other members took their views.
        if request.operation == Some(Operation::ExportEventual(()))
            && !self.backups.lock().await.contains_key(&request.number)
        {
            return Ok(answer);
        }
        self.renew(&request).await?;
        match request.operation {
            Some(Operation::Export(only_leaders)) => {
                let selection = if only_leaders { Selection::Leaders } else { Selection::All };
                answer.states = self.keep(request.number, self.export(selection).await?).await?;
            }
            Some(Operation::ExportEventual(())) => {
                answer.states =
                    self.keep(request.number, self.node.call(ExportEventual).await?).await?;
            }
            Some(Operation::Read(chunk)) => match self.read(request.number, chunk).await {
                Ok(chunk) => answer.chunk = chunk,
                Err(why) => answer.failure = Some(why),
            },
            Some(Operation::Close(())) | None => {}
        }
        Ok(answer)
    }

    /// Keeps the views of a backup, and describes them.
    async fn keep(&self, backup: u64, views: Vec<Exported>) -> Result<Vec<StateInfo>, Error> {
        let states = views.iter().map(|view| view.info).collect();
        self.backups.lock().await.get_mut(&backup).ok_or(UNKNOWN)?.views = views;
        Ok(states)
    }

    async fn renew(&self, request: &ViewRequest) -> Result<(), Error> {
        let (number, until) = (request.number, Instant::now() + LEASE);
        if let Some(held) = self.backups.lock().await.get_mut(&number) {
            held.until = until;
            return Ok(());
        }
        if !self.is_confirmed(NodeId(request.from), number).await? {
            return Err(UNKNOWN);
        }
        let held =
            Held { kept_revision: Revision(request.kept_revision), views: Vec::new(), until };
        self.change(|backups| {
            backups.entry(number).or_insert(held);
        })
        .await;
        tasks::spawn("backup expiry", self.clone().expire(number));
        Ok(())
    }

    async fn is_confirmed(&self, from: NodeId, number: u64) -> Result<bool, Error> {
        if from == self.me {
            return Ok(self.tickets.has(number));
        }
        let members = self.node.members(false).await?.members;
        let sender = members.iter().find(|member| member.node == from);
        for address in sender.map(addresses_of).unwrap_or_default() {
            let asked = peer_rpc::ask_back(&address, &self.routes, self.cluster, number);
            if matches!(asked.await, Ok(Some(true))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn expire(self, number: u64) {
        loop {
            let until = self.backups.lock().await.get(&number).map(|held| held.until);
            let Some(until) = until else { return };
            tokio::time::sleep_until(until).await;
            self.change(|backups| backups.retain(|_, held| held.until > Instant::now())).await;
        }
    }

    /// Changes the backups, and tells the node which history they need. The lock keeps those requests in order.
    async fn change(&self, change: impl FnOnce(&mut BTreeMap<u64, Held>)) {
        let mut backups = self.backups.lock().await;
        change(&mut backups);
        let kept = backups.values().map(|held| held.kept_revision).min();
        // A node that has stopped compacts nothing.
        self.node.call(KeepHistory(kept)).await.ok();
    }

    async fn export(&self, selection: Selection) -> Result<Vec<Exported>, Error> {
        Ok(self.node.call_loops(Export(selection)).await?.concat())
    }

    async fn read(&self, backup: u64, chunk: ChunkId) -> Result<Option<Bytes>, String> {
        let view = self.backups.lock().await.get(&backup).and_then(|held| {
            held.views.iter().find(|view| view.info.group == chunk.group).cloned()
        });
        let view = view.ok_or("the member has restarted, or was cut off for too long")?;
        let read = tokio::task::spawn_blocking(move || view.chunk(chunk.number)).await;
        read.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}

pub(super) fn addresses_of(member: &Member) -> Vec<String> {
    let urls = member.info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
    urls.map(|url| url.address()).collect()
}

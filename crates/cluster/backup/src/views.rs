//! Keeps the views of a backup on each member, for the member that takes the backup.
//!
//! Any process can reach the peer port. So a backup is named by a [ticket](quorate_duties::tickets), and a member keeps or
//! gives nothing before the member that has the ticket has confirmed it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap};
use quorate_duties::table::CallTable;
use quorate_duties::{LocalNode, calls};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_multiraft::backup::{Exported, Selection, StateInfo};
use quorate_root::error::Error;
use tokio::sync::Mutex;

use crate::text;

/// For how long a member keeps the views of a backup without a request.
const LEASE: Duration = Duration::from_secs(60);

pub(crate) const UNKNOWN: Error = Error::Store(StoreError::PermissionDenied);

// None of these calls causes a message or a log entry.
calls! {
    /// Takes views of a loop's replicas.
    ExportShards(Selection) -> Vec<Exported>;
    /// Has the first loop take views of the data that is in no shard. Each member has another part of that data.
    ExportUnsharded -> Vec<Exported>;
    /// With a revision, the first loop compacts no shard beyond it, and deletes no data that it has passed to other members.
    KeepHistory(Option<Revision>) -> ();
}

/// The views that this node keeps for backups. All clones share them.
#[derive(Clone, Debug)]
pub(crate) struct KeptViews {
    pub(crate) node: LocalNode,
    /// By the number of the ticket.
    backups: Arc<Mutex<SortedMap<u64, ViewLease>>>,
}

#[derive(Debug)]
struct ViewLease {
    kept_revision: Revision,
    views: SortedMap<u32, Exported>,
    /// The uptime at which the lease ends.
    until: Duration,
}

calls! {
    /// Asks a member about the views that it keeps for a backup.
    pub(crate) ViewCall = 16 {
        #[prost(message, required, tag = "16")]
        pub(crate) request: BackupViewRequest,
    } -> ViewReply;
}

#[derive(prost::Message)]
pub(crate) struct ViewReply {
    /// None from a version without backups of shards.
    #[prost(message, optional, tag = "16")]
    pub(crate) answer: Option<ViewAnswer>,
}

/// A request to a member. Without an operation it only begins or renews the backup's lease.
#[derive(Clone, Copy, prost::Message)]
pub(crate) struct BackupViewRequest {
    /// The member that takes the backup.
    #[prost(uint64, tag = "1")]
    pub(crate) from: u64,
    /// The number of its ticket.
    #[prost(fixed64, tag = "2")]
    pub(crate) number: u64,
    /// The shards of etcd's keyspace are not to be compacted beyond this revision.
    #[prost(int64, tag = "3")]
    pub(crate) kept_revision: i64,
    #[prost(oneof = "ViewOperation", tags = "4, 5, 6, 28")]
    pub(crate) operation: Option<ViewOperation>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub(crate) enum ViewOperation {
    /// Take views: only of the leaders, or of all replicas.
    #[prost(bool, tag = "4")]
    Export(bool),
    #[prost(message, tag = "5")]
    Read(ChunkId),
    /// Drop the views.
    #[prost(message, tag = "6")]
    Close(()),
    /// Take views of the data that is in no shard. Since level 12.
    #[prost(message, tag = "28")]
    ExportUnsharded(()),
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct ChunkId {
    #[prost(uint32, tag = "1")]
    pub(crate) group: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
    /// Whether the view is to [leave out damaged data](Exported::skip_damage). An earlier version fails at the damage.
    #[prost(bool, tag = "13")]
    pub(crate) skips_damage: bool,
}

/// The answer to a [`BackupViewRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ViewAnswer {
    /// The views that were taken.
    #[prost(message, repeated, tag = "1")]
    pub(crate) states: Vec<StateInfo>,
    /// The chunk that was read; none after the last.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) chunk: Option<Bytes>,
    /// Why the chunk could not be read, or why the views of some replicas are missing.
    #[prost(string, optional, tag = "3")]
    pub(crate) failure: Option<String>,
    /// After the last chunk: what the chunks have left out, in words.
    #[prost(string, repeated, tag = "14")]
    pub(crate) skipped: Vec<String>,
    /// And how many keys they have, if they have left some out.
    #[prost(uint64, optional, tag = "15")]
    pub(crate) keys_left: Option<u64>,
}

impl KeptViews {
    pub(crate) fn of(node: &LocalNode) -> Self {
        KeptViews { node: node.clone(), backups: node.state() }
    }

    /// Answers the members that take backups from now on.
    pub(crate) fn serve(node: &LocalNode, services: &mut CallTable) {
        let served = Self::of(node);
        services.add(move |ViewCall { request }| {
            let views = served.clone();
            async move { Ok(ViewReply { answer: Some(views.answer(request).await?) }) }
        });
    }

    pub(crate) async fn answer(&self, request: BackupViewRequest) -> Result<ViewAnswer, Error> {
        let mut answer = ViewAnswer::default();
        if request.operation == Some(ViewOperation::Close(())) {
            self.change(|backups| drop(backups.remove(&request.number))).await;
            return Ok(answer);
        }
        // Without the lease, this node may have passed data on and deleted it since other members took their views.
        if request.operation == Some(ViewOperation::ExportUnsharded(()))
            && !self.backups.lock().await.contains_key(&request.number)
        {
            return Ok(answer);
        }
        self.renew(&request).await?;
        match request.operation {
            Some(ViewOperation::Export(only_leaders)) => {
                if !only_leaders && self.node.lacks_loops().await? {
                    answer.failure = Some("it is still opening its shards".into());
                }
                let selection = if only_leaders { Selection::Leaders } else { Selection::All };
                answer.states = self.keep(request.number, self.export(selection).await?).await?;
            }
            Some(ViewOperation::ExportUnsharded(())) => {
                answer.states = self
                    .keep(request.number, self.node.call_loops(ExportUnsharded).await?.concat())
                    .await?;
            }
            Some(ViewOperation::Read(chunk)) => match self.read(request.number, chunk).await {
                Ok(read) => answer = read,
                Err(why) => answer.failure = Some(why),
            },
            Some(ViewOperation::Close(())) | None => {}
        }
        // The member that takes the backup counts its own chunks when it sends them to the client.
        if let Some(chunk) = answer.chunk.as_ref().filter(|_| request.from != self.node.me().0) {
            self.node.pace_repair(chunk.len()).await;
        }
        Ok(answer)
    }

    /// Keeps the views of a backup, and describes them.
    async fn keep(&self, backup: u64, views: Vec<Exported>) -> Result<Vec<StateInfo>, Error> {
        let states = views.iter().map(|view| view.info).collect();
        let views = views
            .into_iter()
            .rev()
            .map(|view| (view.info.group, view))
            .collect::<SortedMap<_, _>>();
        self.backups.lock().await.get_mut(&backup).ok_or(UNKNOWN)?.views = views;
        Ok(states)
    }

    async fn renew(&self, request: &BackupViewRequest) -> Result<(), Error> {
        let (number, until) = (request.number, self.node.uptime() + LEASE);
        if let Some(held) = self.backups.lock().await.get_mut(&number) {
            held.until = until;
            return Ok(());
        }
        if !is_confirmed(&self.node, NodeId(request.from), number).await? {
            return Err(UNKNOWN);
        }
        let held = ViewLease {
            kept_revision: Revision(request.kept_revision),
            views: SortedMap::new(),
            until,
        };
        self.change(|backups| {
            backups.entry(number).or_insert(held);
        })
        .await;
        self.node.spawn("backup expiry", self.clone().expire(number));
        Ok(())
    }

    async fn expire(self, number: u64) {
        loop {
            let until = self.backups.lock().await.get(&number).map(|held| held.until);
            let Some(until) = until else { return };
            self.node.sleep(until.saturating_sub(self.node.uptime())).await;
            self.change(|backups| backups.retain(|_, held| held.until > self.node.uptime())).await;
        }
    }

    /// Changes the backups, and tells the node which history they need. The lock keeps those requests in order.
    async fn change(&self, change: impl FnOnce(&mut SortedMap<u64, ViewLease>)) {
        let mut backups = self.backups.lock().await;
        change(&mut backups);
        let kept = backups.values().map(|held| held.kept_revision).min();
        // A node that has stopped compacts nothing.
        self.node.call_loops(KeepHistory(kept)).await.ok();
    }

    async fn export(&self, selection: Selection) -> Result<Vec<Exported>, Error> {
        Ok(self.node.call_loops(ExportShards(selection)).await?.concat())
    }

    async fn read(&self, backup: u64, chunk: ChunkId) -> Result<ViewAnswer, String> {
        let view = self
            .backups
            .lock()
            .await
            .get(&backup)
            .and_then(|held| held.views.get(&chunk.group).cloned());
        let view = view.ok_or("the member has restarted, or was cut off for too long")?;
        let read = self.node.run_blocking(move || {
            if chunk.skips_damage && chunk.number == 0 {
                view.skip_damage();
            }
            let chunk = view.chunk(chunk.number).map_err(text)?;
            let mut answer = ViewAnswer { chunk, ..ViewAnswer::default() };
            if answer.chunk.is_none() {
                (answer.skipped, answer.keys_left) = (view.skipped(), view.keys_left());
            }
            Ok(answer)
        });
        read.await.map_err(text)?
    }
}

/// Whether a member has an open ticket with a number.
pub(crate) async fn is_confirmed(
    node: &LocalNode,
    from: NodeId,
    number: u64,
) -> Result<bool, Error> {
    if from == node.me() {
        return Ok(node.has_ticket(number));
    }
    let members = node.members(false).await?.members;
    let sender = members.iter().find(|member| member.node == from);
    for address in sender.map(|it| node.peer_addresses(it)).unwrap_or_default() {
        if node.confirm_ticket(&address, number).await == Ok(Some(true)) {
            return Ok(true);
        }
    }
    Ok(false)
}

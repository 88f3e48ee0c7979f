//! Takes backups of the whole cluster, on the node that a client has asked. `docs/internals/backups.md` has the design.
//!
//! | file | what it does |
//! |---|---|
//! | `access.rs` | asks for the Redis password |
//! | `appendix.rs` | the part of the file that is not etcd's |
//! | `commits.rs` | keeps Kafka's transactions from committing while the views are taken |
//! | `eventual.rs` | adds each member's eventual keys |
//! | `freeze.rs` | locks all Redis shards while their views are taken |
//! | `kafka.rs` | takes the views of Kafka's coordinators before those of its partitions |
//! | `salvage.rs` | takes whichever replicas are left |
//! | `session.rs` | asks the members for views and chunks |
//! | `views.rs` | keeps the views on a member |

mod access;
mod appendix;
mod commits;
mod eventual;
mod freeze;
mod kafka;
mod salvage;
mod session;
pub(crate) mod views;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::CollectMap;
use quorate_frontend::backups::{Backups, Cut, Order, Scope};
use quorate_frontend::node_client::NodeClient;
use quorate_node::backup::Backup;
pub use quorate_node::directory::{COORDINATOR_KEYSPACE, TOPIC_PREFIX};
use quorate_node::directory::{Directory, Kind};
use quorate_node::error::Error;
use quorate_node::exports::{Selection, StateInfo};
use quorate_node::levels::REDIS_LOCKS;
use quorate_runtime::handle::Question;
use quorate_runtime::tasks;
use tokio::sync::mpsc::{Sender, channel};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use access::Guard;
pub use appendix::{Appendix, AppendixError, KeyspaceSummary, Manifest};
use freeze::Freeze;
use kafka::Offsets;
use quorate_members::LocalMember as Surveyor;
use salvage::Reason;
use session::{Session, View};
use views::Views;

/// For how long a cut is tried, and the pause between two attempts, in which clients can write.
const CUT_WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);
/// For how long the first attempt may hold up Redis writes. Each later one has twice the time, up to the second value.
const FROZEN_AT_FIRST: Duration = Duration::from_secs(1);
const FROZEN_MAX: Duration = Duration::from_secs(4);
/// After how long without a leader the majority counts as lost.
const LEADERLESS_MAX: Duration = Duration::from_secs(10);

type Pieces = Sender<Result<Option<Bytes>, String>>;

/// The views of a backup.
struct Taken {
    root: Backup,
    /// None if etcd's file holds everything.
    manifest: Option<Manifest>,
    /// The view of each state in the manifest.
    views: Vec<View>,
    session: Option<Session>,
}

/// Begins to take backups. It ends when all handles are dropped.
pub(crate) fn start(views: Views, surveyor: Surveyor, guard: Arc<Guard>) -> Backups {
    let (backups, mut asked) = Backups::channel();
    tasks::spawn("backups", async move {
        while let Some(question) = asked.recv().await {
            tokio::spawn(serve(views.clone(), surveyor.clone(), guard.clone(), question));
        }
    });
    backups
}

async fn serve(
    views: Views,
    surveyor: Surveyor,
    guard: Arc<Guard>,
    Question { request, mut answer, .. }: Question<Order, Result<Cut, String>>,
) {
    let admitted = async {
        guard.admit_backup(&request).await?;
        let taken = take(&views, &surveyor, request.scope).await?;
        let taken = eventual::add(&views, taken, request.scope == Scope::Salvage).await?;
        guard.admit_backup(&request).await.map(|()| taken)
    };
    let taken = tokio::select! {
        taken = admitted => taken,
        () = answer.closed() => return,
    };
    // A send fails if the client has left.
    let taken = match taken {
        Ok(taken) => taken,
        Err(why) => return drop(answer.send(Err(why))),
    };
    let (pieces, appendix) = channel(1);
    let appendix_bytes = taken.manifest.as_ref().map(Manifest::occupied_bytes);
    drop(answer.send(Ok(Cut { root: taken.root.clone(), appendix_bytes, appendix })));
    let end = send_appendix(&taken, &pieces).await;
    drop(pieces.send(end.map(|()| None)).await);
    // The shards of etcd's keyspace may still be read.
    pieces.closed().await;
}

async fn send_appendix(taken: &Taken, pieces: &Pieces) -> Result<(), String> {
    let send = async |piece| pieces.send(Ok(Some(piece))).await.map_err(|it| it.to_string());
    let Some(manifest) = &taken.manifest else { return Ok(()) };
    send(manifest.to_frame()).await?;
    let Some(session) = &taken.session else { return Ok(()) };
    for view in &taken.views {
        for number in 0.. {
            let chunk = session.read(view, number).await?;
            send(appendix::frame(chunk.as_deref().unwrap_or_default())).await?;
            if chunk.is_none() {
                break;
            }
        }
    }
    Ok(())
}

async fn take(views: &Views, surveyor: &Surveyor, scope: Scope) -> Result<Taken, String> {
    let (node, vitals) = (&views.node, &surveyor.vitals);
    let root = node.backup().await.map_err(text)?;
    let has_leader = node.status().await.map_err(text)?.leader.is_some();
    let directory = directory_of(&root)?;
    if !root.is_sharded() && (scope == Scope::Etcd || directory.version == 0) {
        let is_confirmed =
            has_leader || scope == Scope::Etcd || (scope == Scope::All && finds_leader(node).await);
        let root = if has_leader { root } else { node.backup().await.map_err(text)? };
        let manifest = (!is_confirmed).then(|| Manifest::salvaged(&root, &[]));
        return Ok(Taken { root, manifest, views: Vec::new(), session: None });
    }
    let open = async || Session::open(views, root.compact_revision()).await;
    if scope == Scope::Etcd {
        let session = Some(open().await?);
        // The shards may be compacted as far as the newest root was. Without a leader, this one has to do.
        if has_leader {
            node.members(true).await.ok();
        }
        let root = node.backup().await.map_err(text)?;
        return Ok(Taken { root, manifest: None, views: Vec::new(), session });
    }
    let has_locks = directory.is_empty() || root.level() >= REDIS_LOCKS;
    let reason = match scope {
        Scope::Salvage => Some(Reason::Asked),
        _ if !finds_leader(node).await => Some(Reason::NoLeader),
        _ => (!has_locks).then_some(Reason::Upgrade),
    };
    if let Some(reason) = reason {
        let taken = salvage::take(node, open().await?, &root, reason).await?;
        // Other members have given their newest data, and only this node's copy of the users has admitted the client.
        return match surveyor.member_with_newer_users().await.map_err(text)? {
            Some(name) => {
                Err(format!("member {name} has newer users than this node; ask that member"))
            }
            None => Ok(taken),
        };
    }
    let (deadline, mut frozen_max) = (Instant::now() + CUT_WITHIN, FROZEN_AT_FIRST);
    loop {
        // A member that is silent makes these steps slow or fail, so commits do not wait for them.
        let prepared = async {
            let (first, second) = tokio::try_join!(Offsets::prepare(views, vitals), open())?;
            Ok((first, second, Freeze::prepare(node).await?))
        };
        let taken = match prepared.await {
            Ok((first, second, freeze)) => {
                let take = async {
                    let offsets = Offsets::take(views, vitals, first).await?;
                    let taken = cut(node, second, freeze, offsets, frozen_max).await;
                    frozen_max = (frozen_max * 2).min(FROZEN_MAX);
                    taken
                };
                commits::held(node, take).await
            }
            Err(why) => Err(why),
        };
        match taken {
            Err(why) if Instant::now() >= deadline => {
                return Err(format!("{why}; try again, or save what is left with --salvage"));
            }
            Err(_) => sleep(PAUSE).await,
            taken => return taken,
        }
    }
}

async fn finds_leader(node: &NodeClient) -> bool {
    let found = async {
        while node.members(true).await.is_err() {
            sleep(PAUSE).await;
        }
    };
    timeout(LEADERLESS_MAX, found).await.is_ok()
}

/// Takes the views of root and of all leaders while no Redis key can change.
async fn cut(
    node: &NodeClient,
    session: Session,
    mut freeze: Freeze,
    mut offsets: Offsets,
    frozen_max: Duration,
) -> Result<Taken, String> {
    let mut views = std::mem::take(&mut offsets.views);
    let frozen = async {
        freeze.lock().await?;
        node.members(true).await.map_err(text)?;
        let root = node.backup().await.map_err(text)?;
        let directory = directory_of(&root)?;
        let is_wanted = |it: &StateInfo| it.kind != u32::from(Kind::SLOTS.0) || freeze.covers(it);
        let lost = |views: &[View]| directory.lost(&states_of(views));
        let mut exports = session.export(Selection::Leaders);
        while let Some(lost) = lost(&views).first() {
            let more = exports.next().await.ok_or_else(|| format!("no leader has {lost}"))?;
            views.extend(
                more.into_iter().filter(|view| is_wanted(&view.info) && offsets.admits(&view.info)),
            );
        }
        freeze.confirm().await?;
        Ok::<_, String>((root, newest(views)))
    };
    let late = "the shards could not be locked together in time";
    let (root, views) = timeout(frozen_max, frozen).await.map_err(|_| late)??;
    let manifest = Some(Manifest::of(&root, &states_of(&views)));
    Ok(Taken { root, manifest, views, session: Some(session.with(offsets.session)) })
}

/// One view of each shard: the one that has applied most.
fn newest(mut views: Vec<View>) -> Vec<View> {
    views.sort_by_key(|view| view.info.applied);
    let by_group: BTreeMap<u32, View> =
        views.into_iter().map(|it| (it.info.group, it)).collect_map();
    by_group.into_values().collect()
}

fn states_of(views: &[View]) -> Vec<StateInfo> {
    views.iter().map(|view| view.info).collect()
}

fn directory_of(root: &Backup) -> Result<Directory, String> {
    Directory::read(root.directory().clone()).map_err(|error| error.to_string())
}

fn text(error: Error) -> String {
    error.to_string()
}

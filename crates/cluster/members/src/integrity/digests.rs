//! Computes the digests of this node's replicas for the nodes that compare them.
//!
//! A digest reads a whole replica, which may take minutes. So one is computed at a time, and the caller asks again
//! until it is there.

use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{ok, ready};
use prost::Message;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet, lock};
use quorate_duties::peers::PeerError;
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{LocalNode, calls};
use quorate_kv::request::Revision;
use quorate_kv::store::hash_of_access;
use quorate_multiraft::care::{Answer, Task};
use quorate_raft::Index;
use quorate_root::error::Error;
use tokio::sync::Notify;

use crate::known_members;

/// How many digests may be wanted at a time. Each holds a view, and so the files of its moment.
const WANTED_MAX: usize = 64;
const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long a replica may take to come to the entry. Its shard may have become idle before that.
const REACHED_WITHIN: Duration = Duration::from_secs(3);
/// How long a result waits for its caller.
const KEPT_FOR: Duration = Duration::from_secs(10);
const UNUSABLE: Error = Error::Unsupported("a digest without a usable replica");

/// A state that is equal on all sound replicas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DigestPoint {
    /// All that root's store can read up to a revision.
    Root(Revision),
    /// A shard after an entry.
    Shard(GroupId, Index),
}

/// The digests of one replica at a [`DigestPoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    /// The oldest revision that root's digest covers; 0 for a shard.
    pub(super) compacted: Revision,
    /// Whether root's keys are in shards; none for a shard, and from an earlier version.
    pub(super) is_sharded: Option<bool>,
    pub(super) hash: u64,
    /// None unless the replica's kind and version have a second digest. Root's covers the quotas.
    pub(super) second_hash: Option<u64>,
    /// The version of the users that root's second digest is of; 0 for a shard.
    pub(super) users_version: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestState {
    /// The caller asks again.
    Pending,
    /// The replica has passed the entry, or did not come to it.
    Missed,
    Computed(Fingerprint),
}

type DigestOutcome = Result<DigestState, Error>;

#[derive(Default)]
struct Digests {
    /// Each outcome has the time of its last change.
    wanted: Mutex<SortedMap<DigestPoint, (DigestOutcome, Duration)>>,
    /// Held while a shard is read. Root does not wait for it, because its digest races with compactions.
    computing: tokio::sync::Mutex<()>,
    suspects: Mutex<SortedSet<GroupId>>,
    has_suspects: Notify,
}

calls! {
    /// Asks for the digest of root up to a revision.
    DigestRoot = 3 {
        #[prost(int64, required, tag = "3")]
        upto: i64,
    } -> RootDigestReply;
    /// Asks for the digest of a shard after an entry.
    DigestShard = 20 {
        #[prost(uint32, required, tag = "20")]
        group: u32,
        /// None asks the peer to compare its replica with the others. Any process can send that, so it is only a hint.
        #[prost(uint64, optional, tag = "21")]
        index: Option<u64>,
    } -> ShardDigestReply;
}

#[derive(Message)]
struct RootDigestReply {
    #[prost(message, optional, tag = "5")]
    digest: Option<WireRootDigest>,
}

#[derive(Message)]
struct WireRootDigest {
    #[prost(bool, tag = "1")]
    is_computed: bool,
    #[prost(fixed64, tag = "2")]
    hash: u64,
    #[prost(int64, tag = "3")]
    compacted: i64,
    #[prost(bool, optional, tag = "4")]
    is_sharded: Option<bool>,
    #[prost(fixed64, optional, tag = "5")]
    second_hash: Option<u64>,
    #[prost(uint64, tag = "6")]
    users_version: u64,
}

#[derive(Message)]
struct ShardDigestReply {
    /// Empty without a usable replica, and from an earlier version.
    #[prost(message, required, tag = "20")]
    digest: WireShardDigest,
}

#[derive(Message)]
struct WireShardDigest {
    #[prost(fixed64, optional, tag = "1")]
    hash: Option<u64>,
    #[prost(bool, tag = "2")]
    is_pending: bool,
    #[prost(bool, tag = "3")]
    is_missed: bool,
    /// Earlier versions neither send nor read it.
    #[prost(fixed64, optional, tag = "4")]
    second_hash: Option<u64>,
}

pub(super) fn serve(node: &LocalNode, services: &mut CallTable) {
    let (for_root, for_shards) = (node.clone(), node.clone());
    services.add(move |call: DigestRoot| ready(answer_for_root(&for_root, call)));
    services.add(move |call: DigestShard| ok(answer_for_shard(&for_shards, call)));
}

/// Asks a member, which may be this node, for its digest.
pub(super) async fn ask(
    node: &LocalNode,
    member: NodeId,
    at: DigestPoint,
) -> Result<DigestState, PeerError> {
    if member == node.me() {
        return poll(node, at).map_err(PeerError::Refused);
    }
    let member = find(node, member).await.ok_or(PeerError::Refused(Error::MemberNotFound))?;
    let (compacted, is_sharded, hash, second_hash, users_version) = match at {
        DigestPoint::Root(Revision(upto)) => {
            let is_final = |it: &Result<_, _>| matches!(it, Ok(_) | Err(PeerError::Refused(_)));
            match node.call_until(&member, &DigestRoot { upto }, is_final).await?.digest {
                Some(digest) if digest.is_computed => (
                    digest.compacted,
                    digest.is_sharded,
                    digest.hash,
                    digest.second_hash,
                    digest.users_version,
                ),
                Some(_) => return Ok(DigestState::Pending),
                None => return Err(PeerError::invalid_answer()),
            }
        }
        DigestPoint::Shard(GroupId(group), index) => {
            let call = DigestShard { group, index: Some(index.0) };
            match node.call_member(&member, &call).await?.digest {
                WireShardDigest { hash: Some(hash), second_hash, .. } => {
                    (0, None, hash, second_hash, 0)
                }
                WireShardDigest { is_pending: true, .. } => return Ok(DigestState::Pending),
                WireShardDigest { is_missed: true, .. } => return Ok(DigestState::Missed),
                _ => return Err(PeerError::Refused(UNUSABLE)),
            }
        }
    };
    Ok(DigestState::Computed(Fingerprint {
        compacted: Revision(compacted),
        is_sharded,
        hash,
        second_hash,
        users_version,
    }))
}

/// Asks another member to compare its replica of a shard with the others.
pub(super) async fn suspect(node: &LocalNode, member: NodeId, GroupId(group): GroupId) {
    if let Some(member) = find(node, member).await {
        node.call_member(&member, &DigestShard { group, index: None }).await.ok();
    }
}

/// Waits until other nodes suspect replicas on this node, and returns their shards.
pub(super) async fn await_suspects(node: &LocalNode) -> SortedSet<GroupId> {
    let digests = node.state::<Digests>();
    digests.has_suspects.notified().await;
    std::mem::take(&mut lock(&digests.suspects))
}

async fn find(node: &LocalNode, member: NodeId) -> Option<Member> {
    known_members(node).await.into_iter().find(|it| it.node == member)
}

fn answer_for_root(node: &LocalNode, call: DigestRoot) -> Result<RootDigestReply, Error> {
    let mut digest = WireRootDigest::default();
    if let DigestState::Computed(it) = poll(node, DigestPoint::Root(Revision(call.upto)))? {
        digest = WireRootDigest {
            is_computed: true,
            hash: it.hash,
            compacted: it.compacted.0,
            is_sharded: it.is_sharded,
            second_hash: it.second_hash,
            users_version: it.users_version,
        };
    }
    Ok(RootDigestReply { digest: Some(digest) })
}

fn answer_for_shard(node: &LocalNode, call: DigestShard) -> ShardDigestReply {
    let (group, mut digest) = (GroupId(call.group), WireShardDigest::default());
    match call.index.map(|index| poll(node, DigestPoint::Shard(group, Index(index)))) {
        Some(Ok(DigestState::Computed(it))) => {
            (digest.hash, digest.second_hash) = (Some(it.hash), it.second_hash)
        }
        Some(Ok(DigestState::Pending)) => digest.is_pending = true,
        Some(Ok(DigestState::Missed)) => digest.is_missed = true,
        Some(Err(_)) => {}
        None => {
            let digests = node.state::<Digests>();
            let mut suspects = lock(&digests.suspects);
            if suspects.len() < WANTED_MAX {
                suspects.insert(group);
            }
            digests.has_suspects.notify_one();
        }
    }
    ShardDigestReply { digest }
}

/// Begins to compute a digest, or gives it out. A digest is given out once: a later question wants a new one.
fn poll(node: &LocalNode, at: DigestPoint) -> DigestOutcome {
    const PENDING: DigestOutcome = Ok(DigestState::Pending);
    let (digests, now) = (node.state::<Digests>(), node.uptime());
    let mut wanted = lock(&digests.wanted);
    wanted.retain(|_, (it, since)| *it == PENDING || now < *since + KEPT_FOR);
    let is_root = |it| matches!(it, DigestPoint::Root(_));
    let waits_for = |other| other == at || (is_root(other) && is_root(at));
    if wanted.iter().any(|(other, (it, _))| *it == PENDING && waits_for(*other)) {
        return PENDING;
    } else if let Some((outcome, _)) = wanted.remove(&at) {
        return outcome;
    } else if is_root(at) {
        // Root has one place of its own, so root and the shards cannot crowd each other out.
        wanted.retain(|other, _| !is_root(*other));
    } else if wanted.len() >= WANTED_MAX {
        return Err(Error::TooManyRequests);
    }
    wanted.insert(at, (PENDING, now));
    let local = node.clone();
    node.spawn("replica digest", async move {
        let outcome = match at {
            DigestPoint::Root(upto) => compute_root(&local, upto).await,
            DigestPoint::Shard(group, index) => compute_shard(&local, group, index).await,
        };
        lock(&local.state::<Digests>().wanted).insert(at, (outcome, local.uptime()));
    });
    PENDING
}

async fn compute_root(node: &LocalNode, upto: Revision) -> DigestOutcome {
    let digest = node.digest(Some(upto)).await?;
    let (compacted, is_sharded) = (digest.compact_revision, Some(digest.is_sharded));
    let users = node.history(None).await?.auth;
    let (second_hash, users_version) = (Some(hash_of_access(&users)), users.version());
    let hash = node.run_blocking(move || digest.compute()).await??;
    Ok(DigestState::Computed(Fingerprint {
        compacted,
        is_sharded,
        hash,
        second_hash,
        users_version,
    }))
}

async fn compute_shard(node: &LocalNode, group: GroupId, index: Index) -> DigestOutcome {
    let replica = node.replica(group).await?.filter(|it| it.info.kind.is_some());
    let (replica, deadline) = (replica.ok_or(UNUSABLE)?, node.uptime() + REACHED_WITHIN);
    let answer = loop {
        match replica.ask(Task::DigestAt(index)).await {
            Answer::NotYet if node.uptime() < deadline => node.sleep(ASK_EVERY).await,
            answer => break answer,
        }
    };
    replica.ask(Task::ForgetDigest(index)).await;
    let (first, second) = match answer {
        Answer::Digest(parcel) => parcel.take().ok_or(UNUSABLE)?,
        Answer::NotYet | Answer::Passed => return Ok(DigestState::Missed),
        _ => return Err(UNUSABLE),
    };
    let digests = node.state::<Digests>();
    let _computing = digests.computing.lock().await;
    let compute = move || -> DigestOutcome {
        let (hash, second_hash) = (first()?, second.map(|it| it()).transpose()?);
        Ok(DigestState::Computed(Fingerprint {
            compacted: Revision(0),
            is_sharded: None,
            hash,
            second_hash,
            users_version: 0,
        }))
    };
    let outcome = node.run_blocking(compute).await?;
    if outcome.is_err() {
        // The replica learns of damage when it next polls its engine.
        replica.ask(Task::Wake).await;
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_for_a_digest_keeps_its_bytes_and_must_name_the_cluster() {
        assert_eq!(DigestRoot { upto: 0 }.encode_to_vec(), b"\x18\0");
        assert_eq!(
            DigestShard { group: 0, index: Some(9) }.encode_to_vec(),
            b"\xa0\x01\0\xa8\x01\x09"
        );
        let mut services = CallTable::default();
        services.add(|_: DigestRoot| ok(RootDigestReply::default()));
        let is_answered = |question: &'static [u8]| services.answer(5, question.into()).is_some();
        assert!(is_answered(b"\x08\x05\x18\x09"));
        assert!(!is_answered(b"\x08\x06\x18\x09"));
        assert!(!is_answered(b"\x18\x09"));
    }
}

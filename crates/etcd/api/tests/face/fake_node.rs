//! A node that is a map in memory: enough to answer the API's requests, without the rules of the real store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_duties::Call;
use quorate_duties::root_calls::{
    ChangeMembers, Execute, GetBackup, GetDigest, GetHistory, GetMembers, GetStatus, ReadStore,
    StoreReply, Tick, TransferLeadership,
};
use quorate_duties::service::{
    Member, MemberChange, Members, NodeRequest, NodeResponse, Role, Status,
};
use quorate_kv::auth::{AuthAnswer, AuthQuery, AuthResponse};
use quorate_kv::request::{
    Command, CompactResponse, Compare, CompareTarget, DeleteRangeRequest, DeleteRangeResponse,
    KeyRange, KeyValue, Operation, PutRequest, PutResponse, Query, RangeEnd, RangeRequest,
    RangeResponse, Relation, Response, Revision, TxnRequest, TxnResponse,
};
use quorate_root::error::Error;
use quorate_root::members::MemberInfo;
use quorate_root::stats::Stats;
use quorate_runtime::Handle;
use quorate_runtime::handle::Question;
use tokio::sync::mpsc::UnboundedReceiver;

/// What asks the node.
pub(crate) type Node = Handle<NodeRequest, NodeResponse>;

/// What the node is asked.
pub(crate) type Inbox = UnboundedReceiver<Question<NodeRequest, NodeResponse>>;

/// The term of the fake node.
pub(crate) const TERM: u64 = 7;

/// The node that leads, as the fake node says.
pub(crate) const LEADER: NodeId = NodeId(1);

/// How a fake node is to behave, and what it has been asked.
#[derive(Clone, Debug, Default)]
pub(crate) struct FakeNode {
    /// What it answers every command and query, instead of carrying it out.
    pub(crate) refusal: Option<Error>,
    /// Whether it knows of no leader.
    pub(crate) is_leaderless: bool,
    /// Set this to have the node lose its leader.
    pub(crate) has_lost_leader: Arc<AtomicBool>,
    pub(crate) has_had_leader: Arc<AtomicBool>,
    /// Whether it has no vote.
    pub(crate) is_learner: bool,
    /// Whether it learns of changes of the members only when it is asked for what all have agreed on.
    pub(crate) is_behind: bool,
    /// Every request so far.
    pub(crate) asked: Arc<Mutex<Vec<NodeRequest>>>,
}

impl FakeNode {
    /// A node that refuses every command and query.
    pub(crate) fn refusing(error: Error) -> Self {
        FakeNode { refusal: Some(error), ..FakeNode::default() }
    }

    /// Has the node answer, in a task of its own, for as long as a handle to it exists.
    pub(crate) fn start(self) -> Node {
        let (node, mut inbox): (Node, Inbox) = Handle::channel();
        tokio::spawn(async move {
            let mut map = Map { revision: Revision(1), ..Map::default() };
            while let Some(Question { request, answer, .. }) = inbox.recv().await {
                self.asked.lock().expect("no test panics with the lock").push(request.clone());
                // The send fails if the caller has left.
                let _ = answer.send(self.answer(&mut map, request));
            }
        });
        node
    }

    pub(crate) fn answer(&self, map: &mut Map, request: NodeRequest) -> NodeResponse {
        assert_eq!(request.user, None, "a test of the API alone has no users");
        let body = request.body;
        if body.call::<GetStatus>().is_some() {
            return GetStatus::answer(self.status(map));
        } else if body.call::<Tick>().is_some() {
            return Tick::answer(());
        } else if let Some(GetMembers { is_linearizable }) = body.call() {
            if !self.is_behind || *is_linearizable {
                map.known_alarms = map.alarms.clone();
            }
            return GetMembers::answer(map.members());
        } else if body.call::<GetBackup>().is_some() {
            return NodeResponse::Failed(Error::Unsupported("a backup of a map in memory"));
        } else if body.call::<GetDigest>().is_some() {
            return NodeResponse::Failed(Error::Unsupported("a digest of a map in memory"));
        } else if body.call::<GetHistory>().is_some() {
            return NodeResponse::Failed(Error::Unsupported("a map without a past"));
        } else if let Some(error) = &self.refusal {
            return NodeResponse::Failed(error.clone());
        } else if body.call::<TransferLeadership>().is_some() {
            return TransferLeadership::answer(());
        } else if let Some(ChangeMembers(change)) = body.call().cloned() {
            return ChangeMembers::answer(map.change_members(change));
        }
        let revision = map.revision;
        let of_users = |answer| Response::Auth(AuthResponse { revision, auth_revision: 1, answer });
        let query = body.call().map(|it: &ReadStore| it.query.clone());
        let response = match (body.call().cloned(), query) {
            (Some(Execute(command)), _) => map.carry_out(command),
            (_, Some(Query::Range(range))) => Response::Range(map.range(&range)),
            (_, Some(Query::Txn(txn))) => Response::Txn(map.txn(txn)),
            (_, Some(Query::Auth(AuthQuery::TokenKey))) => of_users(AuthAnswer::TokenKey(None)),
            // Every client may do everything.
            (_, Some(Query::Auth(_))) => of_users(AuthAnswer::Done),
            (_, Some(query)) => panic!("no test of the face alone asks for {query:?}"),
            (None, None) => {
                return NodeResponse::Failed(Error::Unsupported("a hash keyspace in a map"));
            }
        };
        Execute::answer(StoreReply::Done { term: TERM, response })
    }

    /// How it is doing, with what is in the map.
    pub(crate) fn status(&self, map: &Map) -> Status {
        Status {
            role: Role::Leader,
            is_learner: self.is_learner,
            log_base: 0,
            is_data_node: false,
            is_counted: true,
            incarnation: 0,
            awaited: Vec::new(),
            is_removed: false,
            leader: (!self.is_leaderless && !self.has_lost_leader.load(Relaxed)).then_some(LEADER),
            term: TERM,
            leader_changes: 3,
            has_had_leader: self.has_had_leader.load(Relaxed),
            commit_index: 12,
            applied_index: 11,
            revision: map.revision,
            compact_revision: map.compact_revision,
            keys: map.keys.len(),
            bytes: 4096,
            occupied_bytes: 8192,
            is_full: false,
            is_over_quota: false,
            is_receiving_snapshot: false,
            ledger_commits: 0,
            store_trouble: None,
            quota_bytes: Some(16 << 20),
            stats: Stats::default(),
            messages_unread: 0,
            messages_nonsense: 0,
            lacks_promises: false,
            level: Default::default(),
            holds_level: false,
            announcement: None,
        }
    }
}

/// What the fake node stores.
#[derive(Debug, Default)]
pub(crate) struct Map {
    revision: Revision,
    compact_revision: Revision,
    /// Who the members are beside the two that it begins with, and the alarms of the first.
    added: Vec<Member>,
    alarms: Vec<i32>,
    /// Those that the node knows of.
    known_alarms: Vec<i32>,
    keys: BTreeMap<Bytes, KeyValue>,
}

impl Map {
    fn members(&self) -> Members {
        let founder = |id: u64, alarm_numbers: Vec<i32>| Member {
            node: NodeId(id),
            is_learner: false,
            info: MemberInfo {
                name: format!("node-{id}"),
                peer_urls: vec![format!("http://peer-{id}:2380")],
                client_urls: vec![format!("http://client-{id}:2379")],
                alarm_numbers,
                ..Default::default()
            },
        };
        let founders = [founder(1, self.known_alarms.clone()), founder(2, Vec::new())];
        Members { term: TERM, members: founders.into_iter().chain(self.added.clone()).collect() }
    }

    fn change_members(&mut self, change: MemberChange) -> Members {
        match change {
            MemberChange::Add { node, peer_urls, is_learner } => {
                let info = MemberInfo { peer_urls, awaits_vote: !is_learner, ..Default::default() };
                self.added.push(Member { node, is_learner: true, info });
            }
            MemberChange::Remove { node } => self.added.retain(|member| member.node != node),
            MemberChange::SetAlarm { alarm, is_raised, .. } => {
                self.alarms = if is_raised { vec![alarm.number()] } else { Vec::new() };
            }
            other => panic!("no test asks for {other:?}"),
        }
        self.members()
    }

    fn carry_out(&mut self, command: Command) -> Response {
        match command {
            Command::Put(put) => Response::Put(self.put(put)),
            Command::DeleteRange(delete) => Response::DeleteRange(self.delete_range(&delete)),
            Command::Txn(txn) => Response::Txn(self.txn(txn)),
            Command::Compact(compact) => {
                self.compact_revision = compact.revision;
                Response::Compact(CompactResponse { revision: self.revision })
            }
            other => unreachable!("no test of the face alone asks for {other:?}"),
        }
    }

    fn put(&mut self, put: PutRequest) -> PutResponse {
        self.revision.0 += 1;
        let before = self.keys.get(&put.key).cloned();
        let key_value = KeyValue {
            create_revision: before.as_ref().map_or(self.revision, |kv| kv.create_revision),
            mod_revision: self.revision,
            version: before.as_ref().map_or(1, |kv| kv.version + 1),
            key: put.key.clone(),
            value: put.value,
            lease: put.lease,
        };
        self.keys.insert(put.key, key_value);
        PutResponse { revision: self.revision, prev_kv: before.filter(|_| put.prev_kv) }
    }

    fn delete_range(&mut self, delete: &DeleteRangeRequest) -> DeleteRangeResponse {
        let gone: Vec<KeyValue> = self.keys_in(&delete.range).cloned().collect();
        self.keys.retain(|key, _| gone.iter().all(|kv| kv.key != key));
        self.revision.0 += i64::from(!gone.is_empty());
        DeleteRangeResponse {
            revision: self.revision,
            deleted: gone.len(),
            prev_kvs: if delete.prev_kv { gone } else { Vec::new() },
        }
    }

    fn range(&self, range: &RangeRequest) -> RangeResponse {
        let kvs: Vec<KeyValue> = self.keys_in(&range.range).cloned().collect();
        RangeResponse { revision: self.revision, count: kvs.len(), more: false, kvs }
    }

    fn txn(&mut self, txn: TxnRequest) -> TxnResponse {
        let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
        let block = if succeeded { txn.success } else { txn.failure };
        let responses = block
            .into_iter()
            .map(|operation| match operation {
                Operation::Range(range) => Response::Range(self.range(&range)),
                Operation::Put(put) => Response::Put(self.put(put)),
                Operation::DeleteRange(delete) => Response::DeleteRange(self.delete_range(&delete)),
                Operation::Txn(txn) => Response::Txn(self.txn(txn)),
            })
            .collect();
        TxnResponse { revision: self.revision, succeeded, responses }
    }

    fn holds(&self, compare: &Compare) -> bool {
        let key_value = self.keys_in(&compare.range).next();
        let number = |field: fn(&KeyValue) -> i64| key_value.map_or(0, field);
        let order = match &compare.target {
            CompareTarget::Version(version) => number(|kv| kv.version).cmp(version),
            CompareTarget::CreateRevision(revision) => {
                number(|kv| kv.create_revision.0).cmp(&revision.0)
            }
            CompareTarget::ModRevision(revision) => number(|kv| kv.mod_revision.0).cmp(&revision.0),
            CompareTarget::Lease(lease) => number(|kv| kv.lease.0).cmp(&lease.0),
            CompareTarget::Value(value) => match key_value {
                Some(key_value) => key_value.value.cmp(value),
                None => return false,
            },
        };
        match compare.relation {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
        }
    }

    fn keys_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a KeyValue> {
        self.keys.range(range.start.clone()..).map(|(_, key_value)| key_value).take_while(
            |key_value| match &range.end {
                RangeEnd::Single => key_value.key == range.start,
                RangeEnd::Before(end) => key_value.key < end,
                RangeEnd::Unbounded => true,
            },
        )
    }
}

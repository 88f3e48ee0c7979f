//! What the client does when an endpoint fails, against servers that fail on purpose.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_api_etcd::{EtcdConfig, router_without_server};
use quorate_client::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};
use quorate_client::{Client, ClientError, Endpoint, Options, Outcome, Policy};
use quorate_core::NodeId;
use quorate_kv::auth::{AuthAnswer, AuthResponse};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{
    Command, DeleteRangeResponse, LeaseGrantResponse, LeaseId, PutResponse, Query, RangeResponse,
    Response, Revision,
};
use quorate_node::Call;
use quorate_node::error::Error;
use quorate_node::members::MemberInfo;
use quorate_node::root_calls::{Execute, GetMembers, GetStatus, ReadStore, StoreReply};
use quorate_node::service::{Alarm, Member, Members, NodeRequest, NodeResponse, Role, Status};
use quorate_node::stats::Stats;
use quorate_runtime::Handle;
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener};

/// The member id of every node here.
const OWN: NodeId = NodeId(1 << 20);

/// A node behind a real face that answers everything alike, and counts what it was asked.
#[derive(Clone)]
struct Node {
    asked: Arc<AtomicUsize>,
    refusal: Option<Error>,
    leader: Option<NodeId>,
    is_learner: bool,
    takes: Duration,
    /// The member that the alarm for a full disk names, while it is raised.
    full_member: NodeId,
    is_alarm_raised: Arc<AtomicBool>,
}

impl Node {
    /// Finds, writes or removes nothing, with success.
    fn serving() -> Self {
        let leader = Some(NodeId(1));
        Node {
            asked: Arc::default(),
            refusal: None,
            leader,
            is_learner: false,
            takes: Duration::ZERO,
            full_member: OWN,
            is_alarm_raised: Arc::default(),
        }
    }

    /// As [`Node::serving`], but its status says that it has no leader.
    fn leaderless() -> Self {
        Node { leader: None, ..Node::serving() }
    }

    /// Refuses puts, and says why in its status.
    fn full() -> Self {
        let node = Node::serving();
        node.raise_alarm();
        node
    }

    fn raise_alarm(&self) {
        self.is_alarm_raised.store(true, Ordering::SeqCst);
    }

    fn refusing(refusal: Error) -> Self {
        Node { refusal: Some(refusal), ..Node::serving() }
    }

    fn asked(&self) -> usize {
        self.asked.load(Ordering::SeqCst)
    }

    fn answer(&self, request: &NodeRequest) -> NodeResponse {
        if request.body.call::<GetStatus>().is_some() {
            return GetStatus::answer(Status {
                role: Role::Follower,
                is_learner: self.is_learner,
                log_base: 0,
                is_data_node: false,
                is_counted: true,
                incarnation: 0,
                awaited: Vec::new(),
                is_removed: false,
                leader: self.leader,
                term: 3,
                leader_changes: 0,
                has_had_leader: true,
                commit_index: 0,
                applied_index: 0,
                revision: Revision(1),
                compact_revision: Revision(0),
                keys: 0,
                bytes: 0,
                occupied_bytes: 0,
                is_full: false,
                is_over_quota: false,
                is_receiving_snapshot: false,
                ledger_commits: 0,
                store_trouble: None,
                quota_bytes: None,
                stats: Stats::default(),
                messages_unread: 0,
                messages_nonsense: 0,
                lacks_promises: false,
                level: Default::default(),
                holds_level: false,
                announcement: None,
            });
        }
        let is_alarm_raised = self.is_alarm_raised.load(Ordering::SeqCst);
        if request.body.call::<GetMembers>().is_some() {
            let alarm_numbers = Vec::from_iter(is_alarm_raised.then_some(Alarm::DiskFull.number()));
            let info = MemberInfo { alarm_numbers, ..MemberInfo::default() };
            let members = vec![Member { node: self.full_member, is_learner: false, info }];
            return GetMembers::answer(Members { term: 3, members });
        }
        let revision = Revision(7);
        if matches!(request.body.call(), Some(ReadStore { query: Query::Auth(_), .. })) {
            // Any user may read the status.
            let answer = AuthResponse { revision, auth_revision: 1, answer: AuthAnswer::Done };
            return ReadStore::answer(StoreReply::Done {
                term: 1,
                response: Response::Auth(answer),
            });
        }
        self.asked.fetch_add(1, Ordering::SeqCst);
        let response = match request.body.call().map(|Execute(command)| command) {
            Some(Command::Put(_) | Command::LeaseGrant(_))
                if is_alarm_raised && self.full_member == OWN =>
            {
                return NodeResponse::Failed(Error::NoSpace);
            }
            Some(Command::Put(_)) => Response::Put(PutResponse { revision, prev_kv: None }),
            Some(Command::LeaseGrant(_)) => Response::LeaseGrant(LeaseGrantResponse {
                revision,
                id: LeaseId(1),
                ttl_seconds: 60,
            }),
            Some(_) => {
                let prev_kvs = Vec::new();
                Response::DeleteRange(DeleteRangeResponse { revision, deleted: 0, prev_kvs })
            }
            _ => {
                let kvs = Vec::new();
                Response::Range(RangeResponse { revision, kvs, more: false, count: 0 })
            }
        };
        let done = Execute::answer(StoreReply::Done { term: 1, response });
        self.refusal.clone().map_or(done, NodeResponse::Failed)
    }

    async fn listen(&self) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
        let (handle, mut questions) = Handle::channel();
        let router = router_without_server(EtcdConfig::new(1, OWN), Default::default(), handle);
        tokio::spawn(router.serve(listener, std::future::pending()));
        let node = self.clone();
        tokio::spawn(async move {
            while let Some(question) = questions.recv().await {
                tokio::time::sleep(node.takes).await;
                let _ = question.answer.send(node.answer(&question.request));
            }
        });
        endpoint
    }
}

/// A port on which no process listens.
async fn nobody() -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().to_string().parse().unwrap()
}

/// A node that takes a request, and hangs up.
async fn hangs_up() -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut preface = [0; 24];
            let _ = stream.read_exact(&mut preface).await;
        }
    });
    endpoint
}

/// A node that takes connections, and never says a word.
async fn keeps_silent() -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string().parse().unwrap();
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            held.push(stream);
        }
    });
    endpoint
}

fn client(endpoints: &[Endpoint]) -> Client {
    let timeout = Duration::from_secs(20);
    Client::new(endpoints, Options { timeout, ..Options::default() }).unwrap()
}

#[tokio::test]
async fn a_write_goes_on_to_the_next_endpoint_when_the_first_cannot_be_reached() {
    let node = Node::serving();
    let client = client(&[nobody().await, node.listen().await]);
    client.put(PutRequest::default()).await.unwrap();
    client.put(PutRequest::default()).await.unwrap();
    assert_eq!(node.asked(), 2);
}

#[tokio::test]
async fn a_node_is_reached_through_a_unix_socket() {
    let (node, dir) = (Node::serving(), tempfile::tempdir().unwrap());
    let (path, address) = (dir.path().join("node.sock"), node.listen().await.to_string());
    let listener = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = listener.accept().await {
            let mut to = TcpStream::connect(&address).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut from, &mut to).await });
        }
    });
    let endpoint = format!("unix://{}", path.display()).parse().unwrap();
    client(&[endpoint]).put(PutRequest::default()).await.unwrap();
    assert_eq!(node.asked(), 1);
}

#[tokio::test]
async fn a_write_goes_on_when_the_first_node_had_no_leader_to_give_it_to() {
    let first = Node::refusing(Error::NoLeader);
    let second = Node::serving();
    let client = client(&[first.listen().await, second.listen().await]);
    client.put(PutRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (1, 1));
}

#[tokio::test]
async fn a_write_that_may_have_happened_is_not_repeated() {
    let timed_out = Node::refusing(Error::TimedOut).listen().await;
    let second = Node::serving();
    // Alone, an endpoint is not asked for its status before.
    for endpoints in [vec![timed_out, second.listen().await], vec![hangs_up().await]] {
        let (client, first) = (client(&endpoints), &endpoints[0]);
        let error = client.put(PutRequest::default()).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::MayHaveHappened, "{error}");
        let error = client.delete_range(DeleteRangeRequest::default()).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::MayHaveHappened, "{error}");
        assert!(error.to_string().starts_with(&first.to_string()), "{error}");
    }
    assert_eq!(second.asked(), 0);
}

#[tokio::test]
async fn a_write_is_never_sent_to_a_node_that_hangs_while_there_is_another() {
    for first in [keeps_silent().await, hangs_up().await] {
        let node = Node::serving();
        let client = client(&[first, node.listen().await]);
        client.put(PutRequest::default()).await.unwrap();
        client.delete_range(DeleteRangeRequest::default()).await.unwrap();
        assert_eq!(node.asked(), 2);
    }
}

#[tokio::test]
async fn a_write_waits_for_a_slow_node_if_no_other_can_answer() {
    let slow = Node { takes: Duration::from_secs(1), ..Node::serving() };
    let endpoints = [slow.listen().await, nobody().await];
    let (connect_timeout, timeout) = (Duration::from_millis(400), Duration::from_secs(20));
    let client = Client::new(&endpoints, Options { connect_timeout, timeout }).unwrap();
    client.put(PutRequest::default()).await.unwrap();
    assert_eq!(slow.asked(), 1);
}

#[tokio::test]
async fn a_write_goes_to_a_node_without_a_leader_only_if_no_other_has_one() {
    let (first, second) = (Node::leaderless(), Node::serving());
    let endpoints = [first.listen().await, second.listen().await];
    client(&endpoints).put(PutRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (0, 1));
    client(&[endpoints[0].clone(), nobody().await]).put(PutRequest::default()).await.unwrap();
    assert_eq!(first.asked(), 1, "it may find a leader while the write waits");
}

#[tokio::test]
async fn a_write_goes_to_a_full_node_only_if_no_other_has_space() {
    // Every node lists the alarm of the full one.
    let (first, second) = (Node::full(), Node { full_member: NodeId(5), ..Node::full() });
    let endpoints = [first.listen().await, second.listen().await];
    client(&endpoints).put(PutRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (0, 1));

    let client = client(&[endpoints[0].clone(), Node::full().listen().await]);
    let error = client.put(PutRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Refused { .. }), "{error}");
    assert!(error.to_string().ends_with("database space exceeded"), "{error}");
}

#[tokio::test]
async fn a_read_does_not_hide_that_a_node_is_full() {
    let (first, second) = (Node::full(), Node::serving());
    let client = client(&[first.listen().await, second.listen().await]);
    client.range(RangeRequest::default()).await.unwrap();
    client.put(PutRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (1, 1));
}

#[tokio::test]
async fn a_lease_is_granted_by_a_node_that_has_space() {
    let (first, second) = (Node::full(), Node::serving());
    let client = client(&[first.listen().await, second.listen().await]);
    client.grant_lease(Duration::from_secs(60)).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (0, 1));
}

#[tokio::test]
async fn a_deletion_does_not_leave_a_full_node_for_a_learner() {
    let (first, second) = (Node::full(), Node { is_learner: true, ..Node::serving() });
    let client = client(&[first.listen().await, second.listen().await]);
    client.delete_range(DeleteRangeRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (1, 0));
}

#[tokio::test]
async fn a_deletion_goes_to_a_full_node_before_one_without_a_leader() {
    let (first, second) = (Node::leaderless(), Node::full());
    let client = client(&[first.listen().await, second.listen().await]);
    client.delete_range(DeleteRangeRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (0, 1));
}

#[tokio::test]
async fn a_client_leaves_a_node_that_has_become_full() {
    let (first, second) = (Node::serving(), Node::serving());
    let client = client(&[first.listen().await, second.listen().await]);
    client.put(PutRequest::default()).await.unwrap();
    first.raise_alarm();
    client.put(PutRequest::default()).await.unwrap_err();
    client.put(PutRequest::default()).await.unwrap();
    assert_eq!((first.asked(), second.asked()), (2, 1));
}

#[tokio::test]
async fn a_read_is_repeated_whatever_became_of_the_first_attempt() {
    let timed_out = Node::refusing(Error::TimedOut);
    let second = Node::serving();
    for first in [timed_out.listen().await, hangs_up().await, nobody().await] {
        let client = client(&[first, second.listen().await]);
        let header = client.range(RangeRequest::default()).await.unwrap().header.unwrap();
        assert_eq!(header.revision, 7);
    }
}

#[tokio::test]
async fn a_refused_request_is_not_taken_to_another_node() {
    let first = Node::refusing(Error::Store(StoreError::EmptyKey));
    let second = Node::serving();
    let client = client(&[first.listen().await, second.listen().await]);
    let error = client.range(RangeRequest::default()).await.unwrap_err();
    assert!(matches!(error, ClientError::Refused { .. }), "{error}");
    assert_eq!(second.asked(), 0);
}

#[tokio::test]
async fn an_endpoint_that_answered_is_asked_first_the_next_time() {
    let first = Node::refusing(Error::NoLeader);
    let second = Node::serving();
    let client = client(&[first.listen().await, second.listen().await]);
    for _ in 0..3 {
        client.range(RangeRequest::default()).await.unwrap();
    }
    assert_eq!((first.asked(), second.asked()), (1, 3));
}

#[tokio::test]
async fn a_silent_node_is_given_up_when_its_time_is_over() {
    let options = Options { timeout: Duration::from_millis(1), ..Options::default() };
    let client = Client::new(&[keeps_silent().await], options).unwrap();
    let error = client.put(PutRequest::default()).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::MayHaveHappened, "{error}");
    assert!(error.to_string().contains("within 1 ms"), "{error}");
    let error = client.range(RangeRequest::default()).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::DidNotHappen, "a read changes nothing: {error}");
}

#[tokio::test]
async fn when_all_fail_each_is_named_with_its_reason() {
    let (first, second) = (nobody().await, nobody().await);
    let error =
        client(&[first.clone(), second.clone()]).put(PutRequest::default()).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::DidNotHappen);
    let said = error.to_string();
    for endpoint in [first, second] {
        let line = format!("{endpoint}: cannot connect: Connection refused");
        assert!(said.contains(&line), "{said:?} lacks {line:?}");
    }
}

#[tokio::test]
async fn the_status_of_every_endpoint_is_asked_even_of_those_that_do_not_answer() {
    let client = client(&[nobody().await, Node::serving().listen().await]);
    let statuses = client.statuses().await;
    assert!(matches!(statuses[0].1, Err(ClientError::Unreachable { .. })));
    assert_eq!(statuses[1].1.as_ref().unwrap().raft_term, 3);
}

/// Retries without a noticeable pause, and a breaker that stays open once it has opened.
fn policy(change: impl FnOnce(&mut Policy)) -> Policy {
    let mut policy = Policy::default();
    (policy.backoff, policy.cool_down) = (Duration::from_micros(10), Duration::from_secs(3600));
    (policy.attempts_max, policy.failures_max) = (3, 0);
    change(&mut policy);
    policy
}

#[tokio::test]
async fn a_policy_repeats_a_write_only_if_it_did_not_happen() {
    for (refusal, puts) in [(Error::NoLeader, 3), (Error::TooManyRequests, 3), (Error::TimedOut, 1)]
    {
        let node = Node::refusing(refusal);
        let client = client(&[node.listen().await]).with_policy(policy(|_| {}));
        client.put(PutRequest::default()).await.unwrap_err();
        assert_eq!(node.asked(), puts);
        client.range(RangeRequest::default()).await.unwrap_err();
        assert_eq!(node.asked(), puts + 3);
    }
}

#[tokio::test]
async fn retries_end_with_their_budget() {
    let node = Node::refusing(Error::NoLeader);
    let policy = policy(|it| (it.retry_burst, it.retry_percent) = (3, 0));
    let client = client(&[node.listen().await]).with_policy(policy);
    for _ in 0..10 {
        client.put(PutRequest::default()).await.unwrap_err();
    }
    assert_eq!(node.asked(), 10 + 3);
}

#[tokio::test]
async fn failures_open_a_breaker_and_refusals_do_not() {
    for (refusal, asked) in [(Error::TimedOut, 2), (Error::Store(StoreError::EmptyKey), 5)] {
        let node = Node::refusing(refusal);
        let client = client(&[node.listen().await]).with_policy(policy(|it| it.failures_max = 2));
        for _ in 0..4 {
            client.put(PutRequest::default()).await.unwrap_err();
        }
        let error = client.put(PutRequest::default()).await.unwrap_err();
        assert_eq!((node.asked(), error.outcome()), (asked, Outcome::DidNotHappen), "{error}");
    }
}

#[tokio::test]
async fn a_full_bulkhead_refuses_without_sending() {
    let client = client(&[keeps_silent().await]).with_policy(policy(|it| it.in_flight_max = 1));
    let error = tokio::select! {
        biased;
        _ = client.put(PutRequest::default()) => panic!("the node is silent"),
        second = client.put(PutRequest::default()) => second.unwrap_err(),
    };
    assert_eq!(error.outcome(), Outcome::DidNotHappen);
    assert!(error.to_string().contains("too many requests are in flight"), "{error}");
}

#[tokio::test]
async fn a_transaction_that_is_not_answered_for_its_size_may_have_happened() {
    let node = Node::refusing(Error::Store(StoreError::AnswerTooLarge));
    let client = client(&[node.listen().await]).with_policy(policy(|_| {}));
    let error = client.txn(TxnRequest::default()).await.unwrap_err();
    assert_eq!((node.asked(), error.outcome()), (1, Outcome::MayHaveHappened), "{error}");
}

#[tokio::test]
async fn an_observer_fails_if_no_node_answers() {
    let options = Options { timeout: Duration::from_millis(100), ..Options::default() };
    let client = Client::new(&[keeps_silent().await, nobody().await], options).unwrap();
    let mut observer = client.observer(b"e");
    let next = tokio::time::timeout(Duration::from_secs(60), observer.next()).await;
    assert!(matches!(next, Ok(Err(ClientError::AllFailed(_)))), "{next:?}");
}

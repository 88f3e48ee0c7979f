//! Sessions, locks, elections, semaphores and barriers: their traps, and stock clients beside them.

use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use quorate_client::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use quorate_client::{Client, Guard, Policy, RecipeError, Session};
use quorate_torture::Cluster;
use quorate_torture::command::run_to_end;
use quorate_torture::process::Process;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::checks::{self, Tenure, assert_finds};
use super::{
    BINARY, FIRST, HASTY, LONG, PATIENT, direct, endpoint, fenced, in_time, put, start, until,
};

async fn begin() -> (Cluster, Client, Session) {
    let cluster = start(1, &[]).await;
    let client = direct(&cluster);
    let session = client.session(LONG).await.expect("a session");
    (cluster, client, session)
}

/// Waits until so many keys are under `NAME/`.
async fn queued(client: &Client, name: &str, count: i64) {
    let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    let what = format!("{count} keys under {name}");
    until(&what, async || client.range(request.clone()).await.expect("a read").count == count)
        .await;
}

fn lock(session: &Session, name: &'static str) -> JoinHandle<Result<Guard, RecipeError>> {
    let session = session.clone();
    tokio::spawn(async move { session.lock(name.as_bytes()).await })
}

async fn granted<T>(waiting: JoinHandle<Result<T, RecipeError>>) -> T {
    in_time(waiting).await.expect("no panic").expect("it is granted")
}

/// The revision of a write that needs no lock.
async fn write(client: &Client) -> i64 {
    client.put(put("protected", "")).await.expect("a write").header.expect("a header").revision
}

#[tokio::test]
async fn a_dropped_future_guard_or_session_leaves_the_queue() {
    let (_cluster, client, session) = begin().await;
    let holder = session.lock(b"l").await.expect("it is free");
    assert_eq!(holder.key(), format!("l/{:x}", session.lease_id()).as_bytes());
    let dropped = lock(&session, "l");
    queued(&client, "l", 2).await;
    let next = lock(&session, "l");
    queued(&client, "l", 3).await;
    dropped.abort();
    queued(&client, "l", 2).await;
    assert!(!next.is_finished(), "tasks of one session exclude each other");
    let token = holder.token();
    drop(holder);
    let next = granted(next).await;
    assert!(next.token() > token);
    assert_eq!(session.lock_at_node(b"other").await.err(), Some(RecipeError::SessionInUse));

    let key = next.key().to_vec().into();
    client
        .delete_range(DeleteRangeRequest { key, ..Default::default() })
        .await
        .expect("a deletion");
    in_time(next.lost()).await;
    let bound = PutRequest { lease: session.lease_id(), ..put("bound/key", "") };
    client.put(bound).await.expect("a write");
    drop((next, session));
    queued(&client, "bound", 0).await;
}

#[tokio::test]
#[ignore = "of the tier full"]
async fn a_key_that_a_lost_request_creates_late_is_removed() {
    let (cluster, client, _) = begin().await;
    let relay = cluster.client_relay(FIRST);
    let endpoints = [relay.address(), cluster.client_address(FIRST)].map(endpoint);
    until("a lock whose first request is lost", async || {
        relay.heal();
        let hasty = Client::new(&endpoints, HASTY).expect("a client");
        let Ok(session) = hasty.session(LONG).await else { return false };
        relay.stall();
        let guard = in_time(session.lock(b"l")).await.expect("the other endpoint serves");
        let first_key = format!("l/{:x}", session.lease_id());
        if guard.key() == first_key.as_bytes() {
            return false;
        }
        // This is what the stalled request would do.
        let late = PutRequest { lease: session.lease_id(), ..put(&first_key, "") };
        client.put(late).await.expect("a write");
        guard.release().await.expect("it is released");
        queued(&client, "l", 0).await;
        session.is_alive()
    })
    .await;
}

#[tokio::test]
async fn a_paused_holder_is_fenced_off() {
    let (cluster, client, session) = begin().await;
    let address = endpoint(cluster.client_address(FIRST));
    let ((holds, held), (resume, paused)) = (oneshot::channel(), mpsc::channel());
    let holder = async move {
        let client = Client::new(&[address], PATIENT).expect("a client");
        let (session, guard, first) = loop {
            let session = client.session(Duration::from_secs(2)).await.expect("a session");
            let Ok(guard) = session.lock(b"l").await else { continue };
            let first = write(&client).await;
            break (session, guard, first);
        };
        holds.send(()).expect("the test waits");
        // Blocks the runtime, and with it the renewals.
        paused.recv().expect("the test goes on");
        assert!(!session.is_alive(), "it knows before any task has run");
        assert!(!client.txn(fenced(guard.is_held())).await.expect("an answer").succeeded);
        guard.lost().await;
        Tenure { token: guard.token().0, first, last: write(&client).await }
    };
    let holder = tokio::task::spawn_blocking(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(holder)
    });
    in_time(held).await.expect("it holds");
    let next = granted(lock(&session, "l")).await;
    let revision = write(&client).await;
    resume.send(()).expect("it is paused");
    let unfenced = in_time(holder).await.expect("no panic");
    assert!(next.token().0 > unfenced.token);
    // Its last write had no comparison, and the check finds that.
    let next = Tenure { token: next.token().0, first: revision, last: revision };
    assert_finds("too many", checks::exclusive(&[unfenced, next]));
}

#[tokio::test]
#[ignore = "of the tier full"]
async fn a_leader_that_is_cut_off_knows_it_before_the_next_one_leads() {
    let (cluster, client, session) = begin().await;
    let relay = cluster.client_relay(FIRST);
    let remote = Client::new(&[endpoint(relay.address())], PATIENT).expect("a client");
    let (short, old) = loop {
        let short = remote.session(Duration::from_secs(2)).await.expect("a session");
        if let Ok(old) = short.campaign(b"e", b"old").await {
            break (short, old);
        }
    };
    relay.stall();
    let new = in_time(session.campaign(b"e", b"new")).await.expect("it leads");
    assert!(!short.is_alive() && new.guard().token() > old.guard().token());
    in_time(old.guard().lost()).await;
    relay.heal();
    assert_eq!(old.proclaim(b"late").await, Err(RecipeError::KeyLost));
    let mut observer = client.observer(b"e");
    assert_eq!(observer.next().await.expect("a leader").value, "new");
    new.proclaim(b"newer").await.expect("it leads");
    assert_eq!(in_time(observer.next()).await.expect("a leader").value, "newer");
}

#[tokio::test]
#[ignore = "of the tier full"]
async fn a_session_outlives_a_hanging_endpoint_whatever_its_timeout() {
    let cluster = start(1, &[]).await;
    let relay = cluster.client_relay(FIRST);
    let endpoints = [relay.address(), cluster.client_address(FIRST)].map(endpoint);
    let client = Client::new(&endpoints, PATIENT).expect("a client");
    let session = client.session(Duration::from_secs(45)).await.expect("a session");
    let expiry = session.expires_at();
    relay.stall();
    until("a renewal", async || session.expires_at() > expiry || !session.is_alive()).await;
    assert!(session.is_alive());
}

#[tokio::test]
async fn a_semaphore_admits_its_count_and_refuses_another() {
    let (_cluster, client, session) = begin().await;
    // With more permits than a waiter has watches, and with fewer.
    for (name, permits) in [("many", 9), ("few", 2)] {
        let mut holders = Vec::new();
        for _ in 0..permits {
            holders.push(session.acquire(name.as_bytes(), permits).await.expect("a permit"));
        }
        let other = session.clone();
        let waiting = tokio::spawn(async move { other.acquire(name.as_bytes(), permits).await });
        queued(&client, name, i64::from(permits) + 1).await;
        let refusal = RecipeError::OtherCount { ours: 20, theirs: permits };
        assert_eq!(session.acquire(name.as_bytes(), 20).await.err(), Some(refusal));
        assert!(!waiting.is_finished());
        holders.remove(0).release().await.expect("it is released");
        drop(granted(waiting).await);
    }
    assert_eq!(session.acquire(b"none", 0).await.err(), Some(RecipeError::BadCount(0)));
}

#[tokio::test]
async fn a_failed_comparison_opens_no_breaker() {
    let (_cluster, client, session) = begin().await;
    let guard = session.lock(b"l").await.expect("it is free");
    let request = fenced(guard.is_held());
    guard.release().await.expect("it is released");
    let mut policy = Policy::default();
    (policy.failures_max, policy.cool_down) = (1, LONG);
    let client = client.with_policy(policy);
    for _ in 0..3 {
        assert!(!client.txn(request.clone()).await.expect("it is sent").succeeded);
    }
}

#[tokio::test]
async fn the_command_barrier_meets_the_library_and_a_dead_participant_counts_as_gone() {
    let (cluster, client, session) = begin().await;
    let barrier = |arguments: &[&str]| {
        let mut command = Command::new(BINARY);
        command.env("QUORATE_ENDPOINTS", cluster.client_url(FIRST)).arg("barrier").args(arguments);
        run_to_end(command)
    };
    let dying = client.session(LONG).await.expect("a session");
    let library = async {
        let both = tokio::try_join!(session.enter(b"b", 3), dying.enter(b"b", 3));
        let (entered, _never_left) = both.expect("they pass");
        for (count, words) in [("3", "already has all"), ("2", "with a count of 3, not 2")] {
            let refused = barrier(&["b", count]).await.expect("it ends");
            assert!(refused.code == Some(1) && refused.stderr.contains(words), "{refused:?}");
        }
        dying.close().await.expect("it is closed");
        entered.leave().await.expect("it leaves");
    };
    let (ended, ()) =
        tokio::join!(barrier(&["b", "3", "--", "sh", "-c", "exit 7"]), in_time(library));
    assert_eq!(ended.expect("it ends").code, Some(7));
    queued(&client, "b", 0).await;
    assert_eq!(barrier(&["b", "1"]).await.expect("it ends").code, Some(0));
    assert_eq!(barrier(&["b", "0"]).await.expect("it ends").code, Some(2));
}

#[tokio::test]
#[ignore = "of the tier full"]
async fn a_participant_that_withdraws_and_comes_again_counts_once() {
    let (cluster, client, other) = begin().await;
    let relay = cluster.client_relay(FIRST);
    let endpoints = [relay.address(), cluster.client_address(FIRST)].map(endpoint);
    let remote = Client::new(&endpoints, PATIENT).expect("a client");
    let session = remote.session(LONG).await.expect("a session");
    let has_arrived = async || {
        let first = client.leader(b"b/waiters").await.expect("a read");
        first.is_some_and(|waiter| waiter.value == "2")
    };
    // Its renewal turns the client to the other endpoint, while the deletion of the first key hangs in the relay.
    let short = remote.session(Duration::from_secs(3)).await.expect("a session");
    tokio::select! {
        _ = session.enter(b"b", 2) => panic!("it is alone"),
        () = async { until("an arrival", has_arrived).await; relay.stall() } => {}
    }
    let expiry = short.expires_at();
    until("a renewal", async || short.expires_at() > expiry || !short.is_alive()).await;
    let mut again = session.enter(b"b", 2);
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut again).await.is_err(), "it is alone");
    relay.heal();
    let arrives_later = async {
        let first_key = format!("b/waiters/{:x}", session.lease_id());
        let request = RangeRequest { key: first_key.into(), ..RangeRequest::default() };
        until("a deletion", async || {
            client.range(request.clone()).await.expect("a read").count == 0
        })
        .await;
        other.enter(b"b", 2).await
    };
    drop(in_time(async { tokio::try_join!(again, arrives_later) }).await.expect("both pass"));
}

/// A program that locks and campaigns as etcdctl does waits for the library, and the library for it.
async fn excludes(program: PathBuf) {
    let (cluster, client, session) = begin().await;
    let logs = tempfile::tempdir().expect("a directory");
    for arguments in [&["lock", "l"][..], &["elect", "e", "stock"]] {
        let (name, log) = (arguments[1], logs.path().join(arguments[0]));
        let printed = || std::fs::read_to_string(&log).expect("its log");
        let ours = session.campaign(name.as_bytes(), b"").await.expect("it is free");
        let mut command = Command::new(&program);
        command.args(["--endpoints", &cluster.client_url(FIRST)]).args(arguments);
        let stock = Process::start(command, &log).expect("it starts");
        queued(&client, name, 2).await;
        let waiting = lock(&session, name);
        queued(&client, name, 3).await;
        assert_eq!(printed(), "");
        ours.resign().await.expect("it resigns");
        until("the stock client holds", async || printed().contains('\n')).await;
        let holder = client.leader(name.as_bytes()).await.expect("a read").expect("a holder");
        assert!(printed().as_bytes().starts_with(&holder.key) && !waiting.is_finished());
        drop(stock);
        client.revoke_lease(holder.lease).await.expect("a revocation");
        assert!(granted(waiting).await.token().0 > holder.create_revision);
    }
}

#[tokio::test]
async fn the_library_and_the_services_for_locks_and_elections_exclude_each_other() {
    excludes(BINARY.into()).await;
}

#[tokio::test]
#[ignore = "of the tier full: it needs etcdctl"]
async fn the_library_and_etcdctl_exclude_each_other() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tools/local_cluster.py");
    let found = Command::new("python3").args(["-B", script]).output().expect("Python runs");
    assert!(found.status.success(), "{found:?}");
    let printed = String::from_utf8_lossy(&found.stdout);
    excludes(PathBuf::from(printed.lines().last().expect("a directory")).join("etcdctl")).await;
}

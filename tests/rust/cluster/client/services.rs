//! Tasks, events and transactions: what is repeated, and what happens once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::events::{Event, Expected, Position};
use quorate_client::tasks::{Action, Failure, Job, Schedule, State, Task};
use quorate_client::{CacheOptions, Outcome, RedisClient, ServiceError, Transaction};
use tokio::sync::{oneshot, watch};

use super::{FIRST, LONG, first_port, in_time, redis, start_with_redis, until};

fn event(id: usize) -> Event {
    Event::new(id.to_string(), "type", "data")
}

fn counting(client: &RedisClient, key: &str) -> Transaction {
    let mut writes = client.transaction();
    writes.increment(key.as_bytes(), 1);
    writes
}

async fn count(client: &RedisClient, key: &str) -> usize {
    let value = client.get(key.as_bytes()).await.expect("a read");
    value.map_or(0, |value| String::from_utf8_lossy(&value).parse().expect("a number"))
}

#[tokio::test]
async fn writes_behind_a_task_or_an_event_happen_once_and_only_with_it() {
    let cluster = start_with_redis(&["--redis-shards=4"]).await;
    let client = first_port(&cluster);
    let (log, queue, counted) =
        (client.event_log(b"log"), client.queue(b"queue"), || counting(&client, "count"));
    until("all shards serve", async || {
        queue.counts().await.is_ok() && log.read(b"a", 1, 1).await.is_ok()
    })
    .await;
    let append = async |expected, id| {
        log.append_with(b"a", Expected::Version(expected), &[event(id)], counted()).await
    };
    let first = append(0, 1).await.expect("an append");
    assert_eq!(append(0, 1).await, Ok(first));
    assert_eq!(append(0, 2).await, Err(ServiceError::WrongVersion { present: 1 }));
    let partial = log.append(b"a", Expected::Any, &[event(1), event(2)]).await;
    assert!(matches!(partial, Err(ServiceError::EventConflict(_))), "{partial:?}");
    assert_eq!(count(&client, "count").await, 1);

    let mut task = Task::new("saga", "payload");
    task.schedule = Some(Schedule::Cron("never".into()));
    assert_eq!(
        queue.add_with(&task, counted()).await.map_err(|it| it.outcome()),
        Err(Outcome::DidNotHappen)
    );
    (task.schedule, task.steps) = (None, vec!["one".into(), "two".into()]);
    assert_eq!(queue.add_with(&task, counted()).await, Ok(true));
    assert_eq!(queue.add_with(&task, counted()).await, Ok(false));
    let claim = async || queue.claim(LONG, LONG).await.expect("a claim").expect("a task");
    let one = in_time(claim()).await;
    assert_eq!(queue.done_with(&one, b"first", counted()).await, Ok(State::Waiting));
    let stale = queue.done_with(&one, b"again", counted()).await;
    assert!(matches!(stale, Err(ServiceError::StaleToken(_))), "{stale:?}");
    assert_eq!(count(&client, "count").await, 3);

    let two = in_time(claim()).await;
    assert_eq!(two.work.results, [("one".into(), "first".into())]);
    assert_eq!(queue.fail_finally(&two, b"why").await, Ok(State::Waiting));
    for step in ["two", "one"] {
        let undo = in_time(claim()).await;
        assert_eq!((undo.work.action, &undo.work.step[..]), (Action::Undo, step.as_bytes()));
        queue.done(&undo, b"").await.expect("it is recorded");
    }
    assert_eq!(queue.list(State::Undone, None, 9).await.expect("a page").tasks.len(), 1);
    assert!(matches!(queue.retry(b"none").await, Err(ServiceError::NoTask(_))));

    let mut writes = counted();
    writes.increment(b"log", 1);
    assert!(matches!(writes.commit().await, Err(ServiceError::WriteRefused { place: 1, .. })));
    let refused = queue.add_with(&Task::new("next", ""), counting(&client, "log")).await;
    assert!(matches!(refused, Err(ServiceError::WriteRefused { place: 0, .. })), "{refused:?}");

    let second_port = redis(&cluster, |_| {});
    let across = second_port.queue(b"queue").add_with(&task, counting(&second_port, "count")).await;
    assert!(across.expect_err("two slots").to_string().contains("first Redis ports"));
}

#[tokio::test]
async fn an_append_and_a_done_whose_replies_are_lost_get_their_first_answers() {
    let cluster = start_with_redis(&[]).await;
    let (writer, relay) = (redis(&cluster, |_| {}), cluster.redis_relay(FIRST));
    let (log, queue) = (writer.event_log(b"log"), writer.queue(b"queue"));
    assert_eq!(queue.add(&Task::new("task", "")).await, Ok(true));
    let claim = queue.claim(LONG, Duration::ZERO).await.expect("a claim").expect("a task");
    relay.mute();
    let other = redis(&cluster, |_| {});
    let reset = async {
        in_time(other.event_log(b"log").subscribe(Position::default()).next())
            .await
            .expect("an event");
        let state =
            async || other.queue(b"queue").info(b"task").await.ok().flatten().map(|it| it.state);
        until("the task is done", async || state().await == Some(State::Done)).await;
        relay.reset();
    };
    let events = [event(1)];
    let (appended, done, ()) = tokio::join!(
        log.append(b"a", Expected::Version(0), &events),
        queue.done(&claim, b""),
        reset
    );
    assert_eq!(appended.map(|place| place.version), Ok(1));
    assert_eq!(done, Ok(State::Done));

    log.append(b"a", Expected::Any, &[event(2)]).await.expect("an append");
    assert_eq!(log.read_back(b"a", u64::MAX, 1).await.expect("an event")[0].place.version, 2);
    assert_eq!(log.streams(b"", 9).await, Ok(vec![("a".into(), 2)]));
    assert_eq!(log.delete_newest(b"a", 1).await, Ok(1));
    assert_eq!((log.delete(b"a").await, log.version(b"a").await), (Ok(1), Ok(0)));
}

#[tokio::test]
async fn competing_projections_count_each_event_once() {
    const EVENTS: usize = 30;
    let cluster = start_with_redis(&[]).await;
    let client = redis(&cluster, |options| options.cache = Some(CacheOptions::default()));
    let log = client.event_log(b"log");
    let projection = log.projection(b"{view}checkpoint");
    let append = async |id| log.append(b"a", Expected::Any, &[event(id)]).await.expect("an append");
    let next = async || {
        let (events, mut view) = projection.next().await.expect("events");
        view.increment(b"{view}count", events.len() as i64);
        view
    };
    append(0).await;
    assert_eq!(count(&client, "{view}count").await, 0);
    let (winner, loser) = tokio::join!(next(), next());
    assert_eq!(
        (winner.commit().await, loser.commit().await),
        (Ok(()), Err(ServiceError::Conflict))
    );
    assert_eq!(count(&client, "{view}count").await, 1, "the cache sees the commit");

    let project = async || {
        while matches!(next().await.commit().await, Ok(()) | Err(ServiceError::Conflict)) {}
    };
    let write = async {
        let mut last = Position::default();
        for id in 1..EVENTS {
            last = append(id).await.position;
        }
        let end = Ok(Some(last.to_string().into()));
        until("all events have counted", async || client.get(b"{view}checkpoint").await == end)
            .await;
    };
    tokio::select! {
        () = write => {}
        () = project() => panic!("a commit has failed"),
        () = project() => panic!("a commit has failed"),
    }
    assert_eq!(count(&first_port(&cluster), "{view}count").await, EVENTS);
}

#[tokio::test]
async fn a_stream_is_loaded_in_pages_from_a_snapshot_that_fits_its_log() {
    let cluster = start_with_redis(&[]).await;
    let client = redis(&cluster, |_| {});
    let (log, events) = (client.event_log(b"log"), Vec::from_iter((0..300).map(event)));
    let place = log.append(b"a", Expected::Any, &events[..2]).await.expect("an append");
    log.append(b"a", Expected::Any, &events[2..]).await.expect("an append");
    log.save_snapshot(b"snapshot", place, b"state").await.expect("it is saved");
    let loaded = log.load(b"a", b"snapshot").await.expect("it loads");
    assert_eq!((loaded.snapshot, loaded.version), (Some("state".into()), 300));
    assert!(loaded.events.iter().map(|it| &it.event).eq(&events[2..]));

    // An event before the others moves all positions, also within one millisecond.
    assert_eq!(client.delete(b"log").await, Ok(true));
    log.append(b"b", Expected::Any, &events[..2]).await.expect("an append");
    log.append(b"a", Expected::Any, &events[..3]).await.expect("an append");
    let loaded = log.load(b"a", b"snapshot").await.expect("it loads");
    assert_eq!((loaded.snapshot, loaded.version, loaded.events.len()), (None, 3, 3));
}

#[tokio::test]
async fn a_worker_keeps_a_slow_job_drops_a_cancelled_one_and_records_each_outcome() {
    let cluster = start_with_redis(&[]).await;
    let client = first_port(&cluster);
    let queue = client.queue(b"jobs");
    until("the shard serves", async || queue.counts().await.is_ok()).await;
    let (go, started) = (watch::Sender::new(false), Arc::new(AtomicUsize::new(0)));
    let (released, count) = (go.subscribe(), started.clone());
    let worker = queue.worker(move |job: Job| {
        let (mut released, count) = (released.clone(), count.clone());
        async move {
            count.fetch_add(1, Ordering::Relaxed);
            match &job.work.payload[..] {
                b"hold" => released.wait_for(|it| *it).await.map(|_| "held").map_err(Failure::from),
                b"retry" => Err(Failure::Retry("busy".into(), LONG * 99)),
                b"release" => Err(Failure::Release(LONG * 99)),
                _ => Err(Failure::Final("never".into())),
            }
        }
    });
    let (lease, (stop, stopped)) = (Duration::from_secs(9), oneshot::channel::<()>());
    let running =
        tokio::spawn(worker.concurrency(2).lease(lease).run_until(async { drop(stopped.await) }));
    let add = async |id: &'static str, payload: &'static str| {
        queue.add(&Task::new(id, payload)).await.expect("it is added")
    };
    let info =
        async |id: &str| queue.info(id.as_bytes()).await.expect("an answer").expect("a task");
    add("slow", "hold").await;
    add("cancelled", "hold").await;
    until("both jobs run", async || started.load(Ordering::Relaxed) == 2).await;
    let first_end = info("slow").await.until_ms;
    queue.cancel(b"cancelled").await.expect("it is cancelled");
    for payload in ["retry", "release", "final"] {
        add(payload, payload).await;
    }
    let failed = ServiceError::TaskFailed { state: State::Dead, reason: "never".into() };
    assert_eq!(
        in_time(queue.result(b"final")).await,
        Err(failed),
        "the cancelled job has made room"
    );
    for (id, attempt) in [("retry", 1), ("release", 0)] {
        let task = info(id).await;
        assert_eq!(
            (task.state, task.work.attempt, task.history.len()),
            (State::Waiting, attempt, 1)
        );
    }
    until("the lease is renewed", async || info("slow").await.until_ms > first_end).await;
    drop(stop);
    go.send_replace(true);
    assert_eq!(in_time(running).await.expect("it does not panic"), Ok(()));
    assert_eq!(queue.result(b"slow").await, Ok("held".into()));
}

#[tokio::test]
async fn writers_share_an_aggregate_and_a_lock_across_an_erasure() {
    let cluster = start_with_redis(&[]).await;
    let client = first_port(&cluster);
    let log = client.event_log(b"bank");
    until("the shard serves", async || log.version(b"ann").await.is_ok()).await;
    let old = Vec::from_iter((0..300).map(|id| (event(id), "why".into())));
    log.append_with_metadata(b"ann", Expected::Any, &old).await.expect("an append");
    let account = log.aggregate(b"ann", || 0, |count, _| count + 1);
    assert_eq!(account.load().await, Ok(300));
    assert_eq!(
        log.follow(b"ann", 300, LONG).await.expect("a read")[0].metadata,
        Some("why".into())
    );
    log.delete(b"ann").await.expect("an erasure");
    let tokens = Mutex::new(Vec::new());
    let write = async |request: &str| {
        account.update(request, |count| vec![("from".into(), count.to_string().into())]).await?;
        let hold = async |token| {
            tokens.lock().unwrap().push(token);
            tokio::time::sleep(Duration::from_millis(20)).await;
            tokens.lock().unwrap().push(token);
        };
        client.lock(b"lock", LONG, hold).await
    };
    in_time(async { tokio::try_join!(write("one"), write("other"), write("one")) })
        .await
        .expect("all run");
    let loaded = log.load(b"ann", b"no snapshot").await.expect("it loads");
    assert_eq!((loaded.version, &loaded.events[1].event.data), (302, &"1".into()));
    assert!(tokens.into_inner().unwrap().is_sorted());
}

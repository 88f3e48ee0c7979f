//! Runs a saga, keeps an event log, and builds a view of it. Start `quorate up`, and then:
//!
//! `cargo run -p quorate-client --example services [REDIS_ENDPOINT]`

use std::error::Error;
use std::time::Duration;

use quorate_client::events::{Event, EventLog, Expected, Position};
use quorate_client::tasks::Task;
use quorate_client::{RedisClient, RedisOptions, ServiceError};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let endpoint = std::env::args().nth(1).unwrap_or("127.0.0.1:6379".into()).parse()?;
    let redis = RedisClient::new(&[endpoint], RedisOptions::default())?;
    tasks(&redis).await?;
    Ok(events(&redis).await?)
}

pub(crate) async fn tasks(redis: &RedisClient) -> Result<(), ServiceError> {
    let queue = redis.queue(b"checkouts");
    let mut task = Task::new("order-17", "2 teapots");
    task.steps = vec!["reserve".into(), "charge".into()];
    let mut writes = redis.transaction();
    writes.put(b"order:17", b"placed").increment(b"orders", 1);
    queue.add_with(&task, writes).await?;

    let (lease, wait) = (Duration::from_secs(30), Duration::from_millis(100));
    while let Some(claim) = queue.claim_confirmed(lease, wait).await? {
        println!("{:?} {:?}", claim.work.action, claim.work.step);
        queue.done(&claim, b"receipt").await?;
    }
    Ok(())
}

pub(crate) async fn deposit(log: &EventLog, request_id: &str) -> Result<(), ServiceError> {
    let deposit = [Event::new(request_id.to_owned(), "deposited", "10")];
    let last = loop {
        let ann = log.load(b"ann", b"snapshot:ann").await?;
        match log.append(b"ann", Expected::Version(ann.version), &deposit).await {
            Err(ServiceError::WrongVersion { .. }) => continue, // Another writer was first.
            appended => break appended?,
        }
    };
    let balance = (10 * last.version).to_string();
    log.save_snapshot(b"snapshot:ann", last, balance.as_bytes()).await?;
    Ok(())
}

pub(crate) async fn events(redis: &RedisClient) -> Result<(), ServiceError> {
    let log = redis.event_log(b"bank");
    deposit(&log, "request-17").await?;

    let mut subscription = log.subscribe(Position::default());
    println!("{:?}", subscription.next().await?);

    let projection = log.projection(b"deposits:checkpoint");
    let (events, mut view) = projection.next().await?;
    view.increment(b"deposits", events.len() as i64);
    match view.commit().await {
        Ok(()) | Err(ServiceError::Conflict) => {} // These events have counted, here or in another process.
        Err(error) => return Err(error),
    }
    Ok(())
}

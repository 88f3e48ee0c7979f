//! An order reserves, waits for an approval, and charges. Start `quorate up`, and then:
//!
//! `cargo run -p quorate-client --example orders order-7 127.0.0.1:6379`, and `quorate task signal orders order-7 approval ann`

use std::error::Error;
use std::time::Duration;
use std::{env, fs};

use quorate_client::tasks::{Failure, Job, Step, Task};
use quorate_client::{RedisClient, RedisOptions};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let nodes = env::args().skip(2).map(|it| it.parse()).collect::<Result<Vec<_>, _>>()?;
    let orders = RedisClient::new(&nodes, RedisOptions::default())?.queue(b"orders");
    let checkout = [
        Step::new("reserve", participant).undo(participant).tries(100),
        Step::signal("approval", Duration::from_secs(10)),
        Step::new("charge", participant).undo(participant).tries(100),
    ];
    for order in env::args().nth(1).unwrap_or_default().split_whitespace() {
        orders.add(&Task::new(order.to_owned(), "2 teapots").with_steps(&checkout)).await?;
    }
    Ok(orders.saga_worker(&checkout).concurrency(4).lease(Duration::from_secs(6)).run().await?)
}

/// Stands for another service. Its effect is a file with the name of the idempotency key, so a repeat adds none.
async fn participant(job: Job) -> Result<&'static str, Failure> {
    let approver = job.result_of("approval").map_or(&b"-"[..], |name| name);
    let effect = [&job.work.id, &job.work.step, job.work.action.name().as_bytes(), approver];
    let folder = env::temp_dir().join("effects");
    fs::create_dir_all(&folder)?;
    fs::write(folder.join(job.key()), effect.join(&b' '))?;
    tokio::time::sleep(Duration::from_millis(20)).await;
    match effect {
        [_, b"charge", b"do", b"nobody"] => Err(Failure::Final("no money".into())),
        _ => Ok("ok"),
    }
}

//! Reads all files of a node's replicas slowly, again and again. Cold data would otherwise rot on one replica after another
//! without notice.

use std::time::Duration;

use quorate_duties::replicas::LocalReplica;
use quorate_engine::{EngineError, Scrub};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_node::care::{Answer, Task};
use quorate_node::error::Error;
use tracing::{error, warn};

const STEP_BYTES: u64 = 1 << 20;
const BYTES_PER_SECOND: u64 = 4 << 20;

/// Ends when the node has stopped.
pub(super) async fn run(pause: Duration, client: NodeClient, vitals: Vitals) -> Result<(), Error> {
    loop {
        tokio::time::sleep(pause).await;
        for replica in client.replicas().await? {
            scrub(&replica, &vitals).await?;
        }
    }
}

async fn scrub(replica: &LocalReplica, vitals: &Vitals) -> Result<(), Error> {
    let (group, mut below) = (replica.info.group, u64::MAX);
    while let Answer::Scrub(parcel) = replica.ask(Task::Scrub(below)).await
        && let Some(file) = parcel.take()
    {
        below = file.number();
        match check(file, vitals).await? {
            (_, Ok(())) => {}
            (file, Err(error)) if error.is_damage() => {
                on_damage(replica, file, &error, vitals).await;
                return Ok(());
            }
            (_, Err(error)) => warn!(shard = group.0, %error, "the scrub cannot read a file"),
        }
    }
    vitals.integrity.send_modify(|it| {
        it.irreplaceable.remove(&group);
    });
    Ok(())
}

async fn check(
    mut file: Scrub,
    vitals: &Vitals,
) -> Result<(Scrub, Result<(), EngineError>), Error> {
    loop {
        let step = tokio::task::spawn_blocking(move || (file.step(STEP_BYTES), file));
        let (read, returned) = step.await.map_err(|_| Error::Stopped)?;
        file = returned;
        let bytes = *read.as_ref().unwrap_or(&0);
        vitals.integrity.send_modify(|it| it.scrubbed_bytes += bytes);
        tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)).await;
        if bytes < STEP_BYTES {
            return Ok((file, read.map(drop)));
        }
    }
}

async fn on_damage(replica: &LocalReplica, file: Scrub, error: &EngineError, vitals: &Vitals) {
    let group = replica.info.group;
    let Some(position) = replica.position().await else { return };
    if position.voters.len() > 1 {
        file.report(error);
        replica.ask(Task::Wake).await;
        return;
    }
    // No snapshot would come, and the rest of the data can still be read.
    error!(
        shard = group.0, %error,
        "the only replica of a shard is damaged, and serves until a request meets the damage; check the disk, and restore a backup"
    );
    vitals.integrity.send_modify(|it| it.damage_found += u64::from(it.irreplaceable.insert(group)));
}

//! Reads all files of a node's replicas slowly, again and again. Cold data would otherwise rot on one replica after another
//! without notice.

use std::time::Duration;

use quorate_duties::replicas::LocalReplica;
use quorate_engine::{EngineError, Scrub};
use quorate_multiraft::GUEST;
use quorate_multiraft::care::{Answer, Task};
use quorate_root::error::Error;
use tracing::{error, warn};

use crate::LocalMember;

const STEP_BYTES: u64 = 1 << 20;
const BYTES_PER_SECOND: u64 = 4 << 20;

/// Ends when the node has stopped.
pub(super) async fn run(pause: Duration, local: LocalMember) -> Result<(), Error> {
    loop {
        local.node.sleep(pause).await;
        for replica in local.node.replicas().await? {
            if replica.info.kind.is_none() || !local.node.mutants().has("scrubs_only_root") {
                scrub(&replica, &local).await?;
            }
        }
    }
}

async fn scrub(replica: &LocalReplica, local: &LocalMember) -> Result<(), Error> {
    let (group, mut below) = (replica.info.group, u64::MAX);
    while let Answer::Scrub(parcel) = replica.ask(Task::Scrub(below)).await
        && let Some(file) = parcel.take()
    {
        below = file.number();
        match check(file, local).await? {
            (_, Ok(())) => {}
            (file, Err(error)) if error.is_damage() => {
                on_damage(replica, file, &error, local).await;
                return Ok(());
            }
            (_, Err(error)) => warn!(shard = group.0, %error, "the scrub cannot read a file"),
        }
    }
    if group == GUEST {
        local.vitals.integrity.send_modify(|it| drop(it.irreplaceable.remove(&group)));
    }
    Ok(())
}

async fn check(
    mut file: Scrub,
    local: &LocalMember,
) -> Result<(Scrub, Result<(), EngineError>), Error> {
    loop {
        let step = local.node.run_blocking(move || (file.step(STEP_BYTES), file));
        let (read, returned) = step.await?;
        file = returned;
        let bytes = *read.as_ref().unwrap_or(&0);
        local.vitals.integrity.send_modify(|it| it.scrubbed_bytes += bytes);
        local.node.sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)).await;
        local.node.pace_repair(bytes as usize).await;
        if bytes < STEP_BYTES {
            return Ok((file, read.map(drop)));
        }
    }
}

async fn on_damage(replica: &LocalReplica, file: Scrub, error: &EngineError, local: &LocalMember) {
    let group = replica.info.group;
    let Some(position) = replica.position().await else { return };
    if local.node.mutants().has("scrubs_without_reporting") {
        return;
    }
    if position.voters.len() > 1 || group != GUEST {
        file.report(error);
        replica.ask(Task::Wake).await;
        return;
    }
    // The guest would give up its damaged keys, though no other node has them and its caches may.
    error!(
        shard = group.0, %error,
        "the only replica of a shard is damaged, and serves until a request meets the damage; check the disk, and restore a backup"
    );
    local.vitals.integrity.send_modify(|it| {
        let known = it.irreplaceable.insert(group, vec![error.to_string()]);
        it.damage_found += u64::from(known.is_none());
    });
}

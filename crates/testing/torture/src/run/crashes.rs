//! A fixed sequence of crashes under load: first the leader, then all nodes.
//!
//! Each step waits for acknowledged writes, not for a time, so a slow machine runs the same test.

use std::path::{Path, PathBuf};

use futures_util::future::{join_all, try_join};
use tokio::time::{Instant, sleep};

use super::api_load::ApiLoad;
use super::fleet::Fleet;
use super::recorder::Recorder;
use super::{Api, Options, PATIENCE, RETRY_PAUSE, systems};
use crate::{NodeIndex, TortureError};

/// How many writes of each client a step waits for, on average. Only one of them can have begun before the step.
const WRITES_PER_CLIENT: u64 = 20;

struct Crashes<'a, 'f> {
    fleet: Fleet<'f>,
    loads: &'a [ApiLoad<'a>],
    recorder: &'a Recorder<'a>,
}

/// Kills the leader and then all nodes, and returns the file of each API's history. It cleans up as [`run`](super::run) does.
///
/// The faults and the duration in `options` do not change the sequence.
///
/// # Errors
/// If a node ends by itself, or an API does not take writes and answer for all its data after each crash.
pub async fn run_crashes(
    options: &Options,
    folder: &Path,
    tell: &dyn Fn(&str),
) -> Result<Vec<(Api, PathBuf)>, TortureError> {
    let fleet = Fleet::start(options, folder).await?;
    let recorder = Recorder::create(folder, &options.apis, tell)?;
    let mut loads = Vec::new();
    for history in &recorder.histories {
        loads.push(ApiLoad::prepare(options, fleet.endpoints(history.api), history, 0).await?);
    }
    Crashes { fleet, loads: &loads, recorder: &recorder }.run().await?;
    recorder.tell_progress()?;
    Ok(recorder.histories.iter().map(|it| (it.api, it.path.clone())).collect())
}

impl Crashes<'_, '_> {
    async fn run(&mut self) -> Result<(), TortureError> {
        let leader = self.under_load(Self::kill_leader).await?;
        // Writes could have gone to only some shards. To answer these reads, each shard needs a leader among the other nodes.
        self.read_all(false).await?;
        self.under_load(async |it| {
            it.restart(&[leader]).await?;
            it.wait_for_writes("after the leader's return").await?;
            it.kill(&Vec::from_iter(it.fleet.all()), "all nodes")
        })
        .await?;
        self.restart(&Vec::from_iter(self.fleet.all())).await?;
        // Before new writes can hide a lost one.
        self.read_all(false).await?;
        self.under_load(async |it| it.wait_for_writes("after the restart of all nodes").await)
            .await?;
        self.read_all(true).await?;
        self.fleet.check_processes()
    }

    async fn under_load<T>(
        &mut self,
        steps: impl AsyncFnOnce(&mut Self) -> Result<T, TortureError>,
    ) -> Result<T, TortureError> {
        // Later than all deadlines of the steps together.
        let (loads, end) = (self.loads, Instant::now() + 10 * PATIENCE);
        let clients = async { Ok(join_all(loads.iter().map(|load| load.run(end))).await) };
        let steps = async {
            let outcome = steps(self).await;
            loads.iter().for_each(ApiLoad::stop);
            outcome
        };
        try_join(clients, steps).await.map(|(_, result)| result)
    }

    async fn kill_leader(&mut self) -> Result<NodeIndex, TortureError> {
        self.wait_for_writes("before any crash").await?;
        let find = async |fleet: &Fleet<'_>| {
            systems::leader(fleet).await.ok_or_else(|| "no node says that it leads".to_owned())
        };
        let leader = self.wait_for("a leader", find).await?;
        self.kill(&[leader], &format!("the leader, {leader}"))?;
        self.wait_for_writes("while the leader is dead").await?;
        Ok(leader)
    }

    fn kill(&mut self, nodes: &[NodeIndex], name: &str) -> Result<(), TortureError> {
        self.recorder.fault("kill", name);
        self.fleet.kill(nodes)
    }

    async fn restart(&mut self, nodes: &[NodeIndex]) -> Result<(), TortureError> {
        nodes.iter().try_for_each(|node| self.fleet.launch(*node))?;
        self.fleet.wait_until_ready().await?;
        self.recorder.heal();
        Ok(())
    }

    async fn wait_for_writes(&mut self, when: &str) -> Result<(), TortureError> {
        let (loads, wanted) = (self.loads, WRITES_PER_CLIENT * self.fleet.options.clients as u64);
        let before = Vec::from_iter(loads.iter().map(ApiLoad::acknowledged_writes));
        let what = format!("{wanted} acknowledged writes in each API {when}");
        let count = async |_: &Fleet<'_>| {
            loads.iter().zip(&before).try_for_each(|(load, before)| {
                let (api, count) = (load.history.api, load.acknowledged_writes() - before);
                if count < wanted { Err(format!("{api} has {count}")) } else { Ok(()) }
            })
        };
        self.wait_for(&what, count).await?;
        self.recorder.tell(&what);
        Ok(())
    }

    /// Waits until `observe` succeeds. Its error says what it saw instead.
    async fn wait_for<T>(
        &mut self,
        what: &str,
        observe: impl AsyncFn(&Fleet<'_>) -> Result<T, String>,
    ) -> Result<T, TortureError> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.fleet.check_processes()?;
            match observe(&self.fleet).await {
                Ok(seen) => return Ok(seen),
                Err(last) if Instant::now() > deadline => {
                    let what = what.into();
                    return Err(TortureError::NotSeen { what, within: PATIENCE, last });
                }
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn read_all(&self, is_final: bool) -> Result<(), TortureError> {
        for load in self.loads {
            load.read_all(is_final).await?;
        }
        self.recorder.tell("all data was read");
        Ok(())
    }
}

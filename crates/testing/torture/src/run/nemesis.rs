//! The nemesis: one fault at a time. The next begins when the cluster has recovered from the last.

use std::ops::Range;
use std::time::Duration;

use quorate_sim::Rng;
use rustix::process::Signal;
use tokio::time::Instant;

use super::fleet::Fleet;
use super::recorder::Recorder;
use super::systems::{self, admin};
use super::{Fault, Options, System};
use crate::{NodeIndex, TortureError};

/// The time between two faults.
const CALM: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(3);
/// How long a fault lasts. Most are long enough for a failover.
const LASTS: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(7);
/// Kafka notices a dead broker after nine seconds.
const LASTS_FOR_KAFKA: Range<Duration> = Duration::from_secs(5)..Duration::from_secs(20);
const DELAYS: Range<Duration> = Duration::from_millis(10)..Duration::from_millis(300);
/// How far a clock is off, at most. The workload `lock` leaves room for twice that.
pub(super) const CLOCK_OFFSET_MS_MAX: u64 = 3_000;

pub(super) struct Nemesis<'a, 'f> {
    options: &'a Options,
    fleet: &'a mut Fleet<'f>,
    recorder: &'a Recorder<'a>,
    rng: Rng,
}

impl<'a, 'f> Nemesis<'a, 'f> {
    pub(super) fn new(
        options: &'a Options,
        fleet: &'a mut Fleet<'f>,
        recorder: &'a Recorder<'a>,
    ) -> Self {
        Nemesis { options, fleet, recorder, rng: Rng::for_purpose(options.seed, 0) }
    }

    /// Causes faults until `end`, each kind once before any comes again. It leaves a cluster that is ready.
    pub(super) async fn run(&mut self, end: Instant) -> Result<(), TortureError> {
        let mut left = Vec::new();
        let mut untried = self.options.faults.clone();
        loop {
            self.wait(&CALM, end).await?;
            if Instant::now() >= end {
                if !untried.is_empty() {
                    let names = Vec::from_iter(untried.iter().map(ToString::to_string)).join(", ");
                    self.recorder.tell(&format!("too short for {names}; raise --seconds"));
                }
                return Ok(());
            }
            if left.is_empty() {
                left.clone_from(&self.options.faults);
            }
            if !left.is_empty() {
                let fault = left.swap_remove(self.rng.below(left.len() as u64) as usize);
                untried.retain(|it| *it != fault);
                self.cause(fault, end).await?;
                self.fleet.wait_until_ready().await?;
            }
        }
    }

    /// Causes one fault, and heals it by `end`. The cluster may not have recovered yet.
    pub(super) async fn cause(&mut self, fault: Fault, end: Instant) -> Result<(), TortureError> {
        let ends_process =
            matches!(fault, Fault::Kill | Fault::Restart | Fault::Wipe | Fault::Member);
        let spared = if ends_process { self.options.lasting_nodes() } else { 0 };
        let minority = self.minority(spared).await;
        let (one, all) = (minority[0], Vec::from_iter(self.fleet.all()));
        // The draws of a fault do not depend on the cluster, so a seed gives the same sequence of faults.
        let mut rng = Rng::new(self.rng.bits());
        let begin = |detail: String| self.recorder.fault(&fault.to_string(), &detail);
        match fault {
            Fault::Kill => {
                let nodes = if rng.below(4) == 0 && spared == 0 { all } else { minority };
                begin(names(&nodes));
                self.fleet.kill(&nodes)?;
                self.hold(end).await?;
                nodes.into_iter().try_for_each(|node| self.fleet.launch(node))?;
            }
            Fault::Pause => {
                begin(names(&minority));
                minority.iter().for_each(|node| self.fleet.signal(*node, Signal::STOP));
                self.hold(end).await?;
                minority.iter().for_each(|node| self.fleet.signal(*node, Signal::CONT));
            }
            Fault::Restart => {
                begin(one.to_string());
                self.fleet.stop(one).await?;
                self.fleet.launch(one)?;
            }
            Fault::Partition | Fault::Delay => {
                self.disturb_network(fault, &minority, &mut rng, end).await?
            }
            Fault::Clock => {
                let ahead_ms =
                    rng.below(2 * CLOCK_OFFSET_MS_MAX) as i64 - CLOCK_OFFSET_MS_MAX as i64;
                begin(format!("{} by {ahead_ms:+} ms", names(&minority)));
                minority
                    .iter()
                    .try_for_each(|node| systems::set_clock(self.fleet, *node, ahead_ms))?;
                self.hold(end).await?;
                minority.iter().try_for_each(|node| systems::set_clock(self.fleet, *node, 0))?;
            }
            Fault::Wipe | Fault::Member => {
                begin(one.to_string());
                self.fleet.kill(&[one])?;
                if fault == Fault::Member {
                    admin::replace(self.fleet, one).await?;
                }
                self.fleet.wipe(one, fault == Fault::Member).await?;
                self.fleet.launch(one)?;
            }
            Fault::Split | Fault::Move => {
                let done = match fault {
                    Fault::Split => admin::split(self.fleet, &mut rng).await,
                    _ => admin::move_replica(self.fleet, &mut rng).await,
                };
                match done {
                    Ok(detail) => begin(detail),
                    Err(why) => {
                        self.recorder.tell(&format!("no {fault}: {why}"));
                        return Ok(());
                    }
                }
            }
        }
        self.recorder.heal();
        Ok(())
    }

    async fn disturb_network(
        &mut self,
        fault: Fault,
        nodes: &[NodeIndex],
        rng: &mut Rng,
        end: Instant,
    ) -> Result<(), TortureError> {
        if fault == Fault::Partition {
            self.recorder.fault("partition", &format!("{} cut off", names(nodes)));
            self.fleet.cut_off(nodes);
        } else {
            let by = rng.duration(&DELAYS);
            self.recorder.fault("delay", &format!("{} by {} ms", names(nodes), by.as_millis()));
            nodes
                .iter()
                .flat_map(|node| self.fleet.relays(*node))
                .for_each(|relay| relay.delay(by));
        }
        self.hold(end).await?;
        self.fleet.all().flat_map(|node| self.fleet.relays(node)).for_each(|relay| relay.heal());
        Ok(())
    }

    /// One node or more, but less than half if possible. Two times in three the first is the leader.
    ///
    /// The first `spared` nodes are never chosen.
    async fn minority(&mut self, spared: usize) -> Vec<NodeIndex> {
        let mut nodes = Vec::from_iter(self.fleet.all());
        for last in (1..nodes.len()).rev() {
            nodes.swap(last, self.rng.below(last as u64 + 1) as usize);
        }
        let count = 1 + self.rng.below(((nodes.len() as u64 - 1) / 2).max(1)) as usize;
        if self.rng.below(3) > 0
            && let Some(leader) = systems::leader(self.fleet).await
        {
            nodes.sort_by_key(|node| *node != leader);
        }
        nodes.retain(|node| node.0 >= spared);
        nodes.truncate(count);
        nodes
    }

    async fn hold(&mut self, end: Instant) -> Result<(), TortureError> {
        self.wait(if self.options.system == System::Kafka { &LASTS_FOR_KAFKA } else { &LASTS }, end)
            .await
    }

    async fn wait(&mut self, range: &Range<Duration>, end: Instant) -> Result<(), TortureError> {
        let until = end.min(Instant::now() + self.rng.duration(range));
        self.fleet.watch_until(until).await
    }
}

fn names(nodes: &[NodeIndex]) -> String {
    Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ")
}

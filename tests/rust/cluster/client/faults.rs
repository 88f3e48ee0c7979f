//! All workloads together on three nodes. A fault lasts until each workload has made progress in spite of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_client::{CacheOptions, Client, Policy};
use quorate_torture::cluster::DEADLINE;
use quorate_torture::{Cluster, NodeIndex};
use tokio::task::JoinSet;

use super::workloads::{self, Cached, PARTICIPANTS, PERMITS, Run};
use super::{FIRST, HASTY, checks, endpoint, in_time, redis, start, until};

const ROUTERS: [&str; 2] = ["first router", "second router"];
const OTHERS: [&str; 7] =
    ["lock", "semaphore", "election", "observer", "barrier", "etcd cache", "Redis cache"];

/// Each hits root's leader.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// From its peers, while clients still reach it.
    Isolate,
    /// As a hanging machine, or a partition from peers and clients.
    Pause,
    /// All nodes are killed, and start again.
    KillAll,
    /// All connections of clients are closed.
    Reset,
    Split,
}

struct Trial {
    cluster: Cluster,
    run: Arc<Run>,
    workloads: JoinSet<()>,
    caches: Vec<Cached>,
}

impl Trial {
    async fn start(flags: &[&str]) -> Self {
        let cluster = start(3, &[&["--redis", "--redis-shards=3"], flags].concat()).await;
        let (run, workloads) = (Arc::default(), JoinSet::new());
        let mut trial = Trial { cluster, run, workloads, caches: Vec::new() };
        trial.spawn_recipes();
        trial.spawn_keys().await;
        trial.await_progress("the start").await;
        trial
    }

    /// Each client prefers another node, and some have a policy.
    fn client(&self, number: usize) -> Client {
        let relay = |step| self.cluster.client_relay(NodeIndex((number + step) % 3)).address();
        let client = Client::new(&[0, 1, 2].map(relay).map(endpoint), HASTY).expect("a client");
        if number == 1 { client.with_policy(Policy::default()) } else { client }
    }

    fn spawn_recipes(&mut self) {
        for number in 0..3 {
            for recipe in ["lock", "semaphore", "election"] {
                self.workloads.spawn(workloads::hold(
                    self.run.clone(),
                    self.client(number),
                    recipe,
                ));
            }
        }
        for me in 0..PARTICIPANTS {
            self.workloads.spawn(workloads::meet(self.run.clone(), self.client(me as usize), me));
        }
        self.workloads.spawn(workloads::observe(self.run.clone(), self.client(0)));
    }

    async fn spawn_keys(&mut self) {
        for (me, name) in (0..).zip(ROUTERS) {
            let client = redis(&self.cluster, |options| options.timeouts = HASTY);
            self.workloads.spawn(workloads::route(self.run.clone(), client, name, me));
        }
        let mut options = CacheOptions::default();
        options.silence_max = Duration::from_millis(1500);
        let etcd = |number| in_time(Cached::etcd(self.client(number), options));
        let etcd = [etcd(0).await, etcd(2).await];
        let redis = [(); 2].map(|()| {
            Cached::Redis(redis(&self.cluster, |it| {
                (it.timeouts, it.cache) = (HASTY, Some(options))
            }))
        });
        for caches in [etcd, redis] {
            self.workloads.spawn(workloads::write_cached(self.run.clone(), caches.clone()));
            for cache in [0, 1, 1] {
                self.workloads.spawn(workloads::read_cached(
                    self.run.clone(),
                    caches.clone(),
                    cache,
                ));
            }
            self.caches.extend(caches);
        }
    }

    /// Waits until each workload has completed a round that began after now.
    async fn await_progress(&mut self, after: &str) {
        let (began, before) = (Instant::now(), self.run.records().progress.clone());
        loop {
            if let Some(ended) = self.workloads.try_join_next() {
                panic!("a workload has ended after {after}: {ended:?}");
            }
            let now = self.run.records().progress.clone();
            let rounds = |of: &BTreeMap<&str, u64>, name: &str| of.get(name).copied().unwrap_or(0);
            let is_stuck = |name: &&str| rounds(&now, name) < rounds(&before, name) + 2;
            let stuck = Vec::from_iter(ROUTERS.into_iter().chain(OTHERS).filter(is_stuck));
            if stuck.is_empty() {
                return println!("all have made progress {:.1?} after {after}", began.elapsed());
            }
            assert!(began.elapsed() < DEADLINE, "no progress after {after}: {stuck:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn inflict(&mut self, fault: Fault) {
        let node = self.cluster.leader().await.expect("a leader");
        match fault {
            Fault::Kill => self.cluster.kill_9(node).expect("it runs"),
            Fault::Isolate => {
                self.cluster.isolate(node);
                let has_leader = "etcd_server_has_leader";
                let cut_off = self.cluster.wait_for_metric(node, has_leader, |it| it == 0.0);
                cut_off.await.expect("the partition is real");
            }
            Fault::Pause => self.cluster.pause(node).expect("it runs"),
            Fault::KillAll => {
                self.cluster.kill_9_all().expect("they run");
                self.cluster.all().try_for_each(|it| self.cluster.launch(it)).expect("they start");
            }
            Fault::Reset => self.cluster.all().for_each(|node| {
                self.cluster.client_relay(node).reset();
                self.cluster.redis_relay(node).reset();
            }),
            Fault::Split => self.split().await,
        }
        self.await_progress(&format!("{fault:?} at {node}")).await;
        match fault {
            Fault::Kill => self.cluster.restart(node).await.expect("it starts"),
            Fault::Isolate => self.cluster.heal(),
            Fault::Pause => self.cluster.resume(node).expect("it runs"),
            Fault::KillAll | Fault::Reset | Fault::Split => {}
        }
    }

    async fn split(&self) {
        let (client, mut before) = (self.client(0), None);
        until("a shard splits", async || {
            let shards = client.shards().await.unwrap_or_default();
            let Some(shard) = shards.last() else { return false };
            let has_split = shards.len() > *before.get_or_insert(shards.len());
            has_split || client.split_shard(shard.id, None).await.is_ok()
        })
        .await;
    }

    async fn finish(mut self) {
        self.run.is_over.store(true, Ordering::SeqCst);
        while let Some(ended) = in_time(self.workloads.join_next()).await {
            ended.expect("no workload panics");
        }
        // A cache that never hits would pass all other checks.
        for cache in &self.caches {
            let hits = cache.stats().hits;
            until("a hit", async || cache.get(0).await.is_ok() && cache.stats().hits > hits).await;
        }
        let records = std::mem::take(&mut *self.run.records());
        let stats = Vec::from_iter(self.caches.iter().map(Cached::stats));
        println!("rounds: {:?}\n{stats:?}", records.progress);
        let verdicts = [
            ("lock", checks::exclusive(&records.tenures["lock"])),
            ("election", checks::exclusive(&records.tenures["election"])),
            ("observer", checks::in_order(&records.observed)),
            ("semaphore", checks::at_most(PERMITS as usize, &records.tenures["semaphore"])),
            ("barrier", checks::together(PARTICIPANTS as usize, &records.stages)),
            ("routers", checks::linearizable(&records.registers)),
            ("etcd cache", checks::coherent(&records.accesses["etcd cache"])),
            ("Redis cache", checks::coherent(&records.accesses["Redis cache"])),
        ];
        let failed = Vec::from_iter(verdicts.iter().filter(|(_, verdict)| verdict.is_err()));
        assert!(failed.is_empty(), "{failed:#?}");
        self.cluster.check_for_panics().expect("no node has panicked");
    }
}

async fn survive(faults: &[Fault]) {
    let mut trial = Trial::start(&[]).await;
    for fault in faults {
        trial.inflict(*fault).await;
    }
    trial.finish().await;
}

#[tokio::test]
async fn all_guarantees_hold_through_a_kill_and_a_partition() {
    survive(&[Fault::Kill, Fault::Isolate]).await;
}

#[tokio::test]
#[ignore = "of the tier full"]
async fn all_guarantees_hold_through_many_faults() {
    use Fault::{Isolate, Kill, KillAll, Pause, Reset, Split};
    survive(&[Split, Kill, Reset, Isolate, Pause, KillAll].repeat(3)).await;
}

#[tokio::test]
#[ignore = "of the tier full"]
async fn all_guarantees_hold_with_etcds_keys_in_shards() {
    let mut trial = Trial::start(&["--shards=3"]).await;
    let in_shards = trial.cluster.wait_for_metric(FIRST, "quorate_etcd_shards", |it| it > 0.0);
    in_shards.await.expect("the keys are in shards");
    for fault in [Fault::Kill, Fault::Reset, Fault::Isolate, Fault::Pause] {
        trial.inflict(fault).await;
    }
    trial.finish().await;
}

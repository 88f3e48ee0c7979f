//! Keeps all Redis keys from changing during the cut of a backup, as a transaction that reads every shard whole.
//!
//! A shard grants the lock when its earlier writes are applied and no transaction is prepared there, and it does not split under
//! the lock. So views that the leaders take while all locks are held show one moment, which no transaction crosses.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, TryFutureExt};
use quorate_backup::{
    Assessment, BackupPart, BackupService, BackupStep, Concern, CutPart, LeaseRenewal, Manifest,
    text,
};
use quorate_duties::LocalNode;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_redis::cross_shard::{AfterRun, Granted, Run, Step, TransactionId};
use quorate_redis::footprint::Footprint;
use quorate_redis::{Refusal, Reply, SlotRange};
use quorate_root::backup::Backup;
use quorate_root::levels::REDIS_LOCKS;

use crate::SlotsClient;

/// A lease lasts four times as long.
const RENEW_EVERY: Duration = Duration::from_millis(300);
/// For how long one shard is tried alone. Transactions there wait meanwhile, and other requests do not.
const PROBE_WITHIN: Duration = Duration::from_secs(2);

/// The part of the Redis keyspace in backups.
#[derive(Debug)]
pub struct RedisBackup;

/// The locks of one attempt. Dropping the freeze releases them.
struct Freeze {
    shards: Vec<ShardLock>,
    /// The grants of the first shards.
    grants: Vec<(Granted, LeaseRenewal)>,
}

#[derive(Clone)]
struct ShardLock {
    node: LocalNode,
    id: TransactionId,
    slots: SlotRange,
}

impl RedisBackup {
    /// The warning for a backup that may have a torn transaction.
    pub fn salvage_warning(manifest: &Manifest) -> Option<String> {
        let torn = "a Redis transaction among the last writes may be in only some of its shards";
        (manifest.is_salvaged() && manifest.directory.shards().len() > 1).then(|| torn.into())
    }

    /// The warning for a backup with prepared transactions.
    pub fn doubt_warning(manifest: &Manifest) -> Option<String> {
        let prepared =
            manifest.states.iter().map(|it| it.description.prepared).fold(0, u64::saturating_add);
        (prepared > 0).then(|| {
            format!(
                "Redis transactions are in doubt ({prepared} prepared in all shards): the new cluster commits those whose \
                 decision it has, and aborts the others"
            )
        })
    }
}

impl BackupPart for RedisBackup {
    fn stops_writes(&self) -> bool {
        true
    }

    fn concerns(&self, assessment: &Assessment, report: &mut dyn FnMut(Concern)) {
        crate::concerns::find(assessment, report);
    }

    fn upgrade_warning(&self, root: &Backup, directory: &Directory) -> Option<&'static str> {
        let warning = "members that run an earlier version give no Redis keys; save them with `redis-cli --rdb FILE`";
        (!directory.is_empty() && root.level() < REDIS_LOCKS).then_some(warning)
    }

    /// Checks that each shard can be locked by itself. A long script or a dead shard would keep the others locked in vain.
    fn prepare<'a>(&self, service: &'a BackupService) -> BackupStep<'a, Option<Box<dyn CutPart>>> {
        let node = service.node();
        Box::pin(async move {
            if service.left_out.contains(Kind::SLOTS, "")
                || node.mutants().has("cuts_without_redis_locks")
            {
                return Ok(None);
            }
            let shards = SlotsClient(node).shards().await.map_err(text)?;
            let slots: Vec<_> = shards.iter().map(|shard| shard.slots).collect();
            let probes: Vec<_> = slots.iter().map(|it| Freeze::of(node, &[*it]).probe()).collect();
            join_all(probes).await.into_iter().collect::<Result<(), _>>()?;
            Ok(Some(Box::new(Freeze::of(node, &slots)) as Box<dyn CutPart>))
        })
    }
}

impl Freeze {
    fn of(node: &LocalNode, shards: &[SlotRange]) -> Self {
        let id = TransactionId(node.random());
        let shards = shards.iter().map(|&slots| ShardLock { node: node.clone(), id, slots });
        Freeze { shards: shards.collect(), grants: Vec::new() }
    }

    async fn probe(mut self) -> Result<(), String> {
        let shard = self.shards[0].clone();
        let locked = shard.node.timeout(PROBE_WITHIN, self.lock()).await;
        locked.unwrap_or_else(|| Err(shard.failed("it is busy, or has no leader")))
    }
}

impl CutPart for Freeze {
    /// Locks one shard after the other, in the order in which transactions wait, so there is no deadlock.
    fn lock(&mut self) -> BackupStep<'_> {
        Box::pin(async move {
            for shard in &self.shards {
                let lock = Step::Lock {
                    slots: shard.slots,
                    footprint: Footprint { is_whole: true, ..Footprint::default() },
                    waits: true,
                    is_open: false,
                    has_offer: false,
                };
                let granted = Granted::from_reply(&shard.ask(lock).await?);
                let granted = granted.ok_or_else(|| shard.failed("it is busy, or splits"))?;
                let renewed = shard.clone();
                let renew = Box::new(move || renewed.ask(Step::Renew).map_ok(drop).boxed());
                self.grants.push((granted, LeaseRenewal::start(&shard.node, RENEW_EVERY, renew)));
            }
            Ok(())
        })
    }

    /// A Redis shard's view must come from the leader that has granted the lock.
    fn admits(&self, state: &StateInfo) -> bool {
        state.kind != u32::from(Kind::SLOTS.0)
            || self.shards.iter().zip(&self.grants).any(|(shard, (granted, _))| {
                state.description.first_slot == u32::from(shard.slots.first.number())
                    && state.term == granted.grant.term
            })
    }

    /// Succeeds only if each lock was held all the time, by a replica that still leads.
    fn unlock(&self) -> BackupStep<'_> {
        let releases = self.shards.iter().zip(&self.grants).map(|(shard, (granted, _))| {
            let (grant, at, then) = (granted.grant, granted.now, AfterRun::Release);
            // The memory limit does not stop a run that has written.
            let run = Run { grant, number: 1, at, has_written: true, then, ..Run::default() };
            shard.ask(Step::Run(run)).map(move |reply| match reply? {
                Reply::Done | Reply::List(_) => Ok(()),
                _ => Err(shard.failed("its leader or its slots have changed")),
            })
        });
        join_all(releases).map(Result::from_iter).boxed()
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        // The next shard may have the request in its queue. A lock whose release is lost ends with its lease.
        for shard in self.shards.iter().take(self.grants.len() + 1) {
            shard.node.spawn("backup lease", shard.ask(Step::Release));
        }
    }
}

impl ShardLock {
    /// Repeats a request while it is in progress. The leader holds each for a while, so this does not spin.
    fn ask(&self, step: Step) -> BackupStep<'static, Reply> {
        let (lock, slot) = (self.clone(), self.slots.first);
        Box::pin(async move {
            loop {
                match SlotsClient(&lock.node).command(slot, step.clone().to(slot, lock.id)).await {
                    Ok(Reply::Refused(Refusal::Locked)) => {}
                    outcome => return outcome.map_err(|error| lock.failed(&error.to_string())),
                }
            }
        })
    }

    fn failed(&self, why: &str) -> String {
        let SlotRange { first, last } = self.slots;
        format!("the shard with slots {first}-{last} cannot be locked: {why}")
    }
}

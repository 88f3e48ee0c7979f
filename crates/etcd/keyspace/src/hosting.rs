//! Etcd's shards in an event loop.

use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use quorate_backup::BackupPart;
use quorate_core::{GroupId, RequestId};
use quorate_engine::{AnyEngine, EngineError};
use quorate_hosting::{
    CallTable, Config, Durable, Found, KeyspaceHost, KeyspaceSpec, Shards, Step,
};
use quorate_kv::request::Revision;
use quorate_members::removal_check::RemovalCheck;
use quorate_multiraft::backup::{Exported, Selection};
use quorate_multiraft::care::{self, Task};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::evidence::Evidence;
use quorate_multiraft::{Context, Host, ROOT, Timer};
use quorate_root::{Answer, OWN_REQUESTS, Root, Status};

use crate::backup::{EtcdBackup, GetSources, Salvage};
use crate::client::{AwaitParcel, DeliverParcel, RangeReader};
use crate::{Progress, Ranges, concerns, requests, salvage};

/// Etcd's shards, for a node's list.
#[derive(Debug)]
pub struct RangeSpec;

impl KeyspaceSpec for RangeSpec {
    fn kind(&self) -> Kind {
        Kind::RANGES
    }

    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        _: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost> {
        let hosting = quorate_multiraft::Config {
            memory: config.key_shard_memory.clone(),
            ..config.of_shards()
        };
        let (of_root, engines) = (Arc::new(config.of_root()), found.engines.clone());
        Box::new(Ranges::new(of_root, hosting, engines, config.answer_bytes_max))
    }

    fn register(&self, calls: &mut CallTable) {
        let mut calls = calls.of::<Ranges>();
        requests::register(&mut calls);
        calls.on(|ranges, AwaitParcel(to), step| {
            ranges.await_parcel(step.id, to);
            None
        });
        calls.on(|ranges, DeliverParcel(parcel), step| {
            ranges.on_parcel(parcel, step.roots.0.get_mut(&ROOT), &mut step.cx);
            Some(())
        });
        calls.on(|ranges, GetSources, _| Some(ranges.sources()));
        calls.on(|_, Salvage(sources), step| {
            let root = step.need_root()?;
            Some(root.backup().map(|backup| salvage::salvage(backup, root, &sources)))
        });
    }

    fn marker_in(&self, engine: AnyEngine) -> Result<Option<Bytes>, EngineError> {
        quorate_kv::store::applied_in(&engine)
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&EtcdBackup)
    }

    fn removal_check(&self) -> Option<&'static dyn RemovalCheck> {
        Some(&RangeReader)
    }
}

impl KeyspaceHost for Ranges {
    fn shards(&self) -> Option<&Shards> {
        Some(&self.shards)
    }

    fn shards_mut(&mut self) -> Option<&mut Shards> {
        Some(&mut self.shards)
    }

    fn advance(&mut self, step: &mut Step<'_>) {
        while let Some((id, parcel)) = self.take_parcel(step.root(), step.cx.host) {
            step.answers.give::<AwaitParcel>(id, parcel);
        }
    }

    fn close(self: Box<Self>, volumes: &mut Durable) {
        volumes.engines.extend(self.shards.into_volumes());
    }

    fn fire(&mut self, timer: Timer, Step { cx, roots, .. }: &mut Step<'_>) {
        match timer {
            Timer::Tick => self.tick(roots.0.get(&ROOT), cx),
            Timer::Flush => roots.0.get(&ROOT).into_iter().for_each(|root| self.flush(root, cx)),
            Timer::Collect => self.collect_garbage(cx),
            Timer::Model(Kind::RANGES) => self.on_timer(cx),
            _ => {}
        }
    }

    fn next_directory(&self, _: Option<&Root>, host: &Host) -> Option<Directory> {
        self.due_directory(host)
    }

    fn tend(
        &mut self,
        group: GroupId,
        task: Task,
        step: &mut Step<'_>,
    ) -> Option<Poll<care::Answer>> {
        match task == Task::Collect && self.awaits_compaction(group, step.root()) {
            true => Some(Poll::Ready(care::Answer::NotYet)),
            false => self.shards.care(group, task, &mut step.cx).map(Poll::Ready),
        }
    }

    /// A backup has the keys in etcd's own format, so it needs no state of a shard.
    fn export_shards(&mut self, _: Selection, _: &Host) -> Vec<Exported> {
        Vec::new()
    }

    /// From now on, this node has no shard compacted beyond the revision; none ends that. Clients are not affected: root decides
    /// which revisions they can read.
    fn hold_for_backup(&mut self, revision: Option<Revision>) {
        self.kept_for_backups = revision;
    }

    /// Root's ledger knows of all transactions across shards.
    fn examine(&self, group: GroupId, _: bool, step: &Step<'_>) -> Option<Evidence> {
        concerns::evidence(step.roots.0.get(&group)?)
    }

    fn take_answer(
        &mut self,
        id: RequestId,
        answer: Answer,
        step: &mut Step<'_>,
    ) -> Option<Answer> {
        match answer {
            Answer::ForShards(request) => {
                let root = step.roots.0.get_mut(&ROOT)?;
                if let Err(error) = self.coordinate(id, request, root) {
                    root.submit(id, root.refuse(error), &mut step.cx);
                }
            }
            Answer::Done { outcome, .. } if id >= OWN_REQUESTS => self.on_root_answer(id, outcome),
            answer => return Some(answer),
        }
        None
    }

    fn advance_with_root(&mut self, step: &mut Step<'_>) -> bool {
        match self.run(step.roots.0.get_mut(&ROOT), &mut step.cx) {
            Progress::Idle => return false,
            Progress::Made => {}
            Progress::Answer(id, answer) => {
                if let Some(answer) = self.take_answer(id, answer, step) {
                    step.answers.pass_on(id, answer);
                }
            }
            Progress::Reply(id, reply) => step.answers.early.push((id, reply)),
        }
        true
    }

    fn add_to_status(&self, status: Status, directory: &Directory) -> Status {
        self.add_to(status, directory)
    }
}

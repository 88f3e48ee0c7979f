//! The checks of a run with feeds, and its stages after healing.

use std::time::Duration;

use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_kafka_catalog::TopicDirectory;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_raft as raft;
use quorate_redis::capture::{Capture, Page};
use quorate_sim::{Clients, Cluster};

use super::rules::records_of;
use super::workload::{Feeds, TAGS};
use crate::replicas::Replicas;

/// By how much the transaction that passes the bound of an outbox may do so, in bytes.
const TRANSACTION_BYTES_MAX: u64 = 120;
/// For how long clients write after all feeds have started and all has healed.
const LOADED_FOR: Duration = Duration::from_millis(300);
/// How soon a change after a pause is in its topic, without faults. A long poll is held for much longer.
const DELIVERED_WITHIN: Duration = Duration::from_millis(500);

/// Where a run is.
pub(super) enum Stage {
    /// Faults strike, a feed has yet to start, or an abandoned one has yet to stop.
    Loaded,
    /// Clients write until this time.
    Healed(Duration),
    /// The feeds must deliver all, and the compaction that they have put off must be made.
    Draining,
    /// These Redis shards have yet to sleep.
    Idle(SortedSet<GroupId>),
    /// Each key was written again, and must be in the topics by this time.
    Woken(Duration),
    Done,
}

impl Feeds {
    /// Checks the cluster, and goes on to the next stage if it can. Returns what is yet to happen.
    pub(super) fn check(
        &mut self,
        clients: &mut Clients<'_, Node>,
    ) -> Result<Option<String>, String> {
        self.check_bounds(&clients.cluster())?;
        if self.is_alone || clients.is_calm() {
            check_outboxes(&clients.cluster())?;
        }
        let now = clients.now().since_start();
        match &mut self.stage {
            Stage::Loaded => match self.unready() {
                None if clients.is_calm() => self.stage = Stage::Healed(now + LOADED_FOR),
                why => return Ok(why.or(Some("faults strike".into()))),
            },
            Stage::Healed(until) if now < *until => {}
            Stage::Healed(_) => self.stage = Stage::Draining,
            Stage::Draining => match self.undelivered(&clients.cluster())? {
                None if self.is_alone => {
                    self.stage =
                        Stage::Idle(self.directory.shards().iter().map(|it| it.group()).collect());
                }
                None => self.stage = Stage::Done,
                why => return Ok(why),
            },
            Stage::Idle(awake) => {
                awake.retain(|group| !is_asleep(*group, &clients.cluster()));
                if let Some(group) = awake.first() {
                    return Ok(Some(format!("{group} does not sleep beside an idle feed")));
                }
                for tag in TAGS {
                    self.count_up(true, tag, clients);
                }
                self.stage = Stage::Woken(now + DELIVERED_WITHIN);
            }
            &mut Stage::Woken(deadline) => match self.undelivered(&clients.cluster())? {
                None => self.stage = Stage::Done,
                Some(why) if self.is_calm && now > deadline => {
                    return Err(format!("a change after a pause is late: {why}"));
                }
                why => return Ok(why),
            },
            Stage::Done => return Ok(None),
        }
        Ok(Some("the run is not over".into()))
    }

    /// Only a tight bound stops a feed, and no outbox grows beyond its bound.
    fn check_bounds(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        for planned in &self.feeds {
            let Some(feed) = planned.in_directory(&self.directory) else { continue };
            if let Some(why) = feed
                .error
                .as_ref()
                .filter(|why| !(planned.is_tight && why.contains("passed its bound")))
            {
                return Err(format!("the feed of {} has stopped: {why}", planned.topic));
            }
            for (group, shard) in cluster.live().flat_map(|(_, node)| node.slot_shards()) {
                let store = &shard.state.store;
                let read = Capture::Read { shard: store.first_slot(), feed: feed.id, bytes_max: 0 };
                let page =
                    store.read(store.now(), &read.into()).ok().as_ref().and_then(Page::from_reply);
                let bytes = page.and_then(|it| it.outbox).map_or(0, |it| it.bytes);
                if bytes > feed.backlog_max + TRANSACTION_BYTES_MAX {
                    return Err(format!(
                        "{group} keeps {bytes} bytes for {}, beyond its bound",
                        planned.topic
                    ));
                }
            }
        }
        Ok(())
    }

    fn unready(&self) -> Option<String> {
        self.feeds.iter().find_map(|planned| {
            let why = match planned.in_directory(&self.directory) {
                None => "is not created",
                Some(feed) if feed.start.is_none() => "does not start",
                Some(feed) if feed.is_live() && planned.abandoned_at.is_some() => {
                    "holds history beyond its bound"
                }
                Some(_) => return None,
            };
            Some(format!("the feed of {} {why}", planned.topic))
        })
    }

    /// Checks the topics, and returns what they lack. That of a stopped feed may end early.
    fn undelivered(&mut self, cluster: &Cluster<'_, Node>) -> Result<Option<String>, String> {
        let mut lacking = (!self.writes.is_empty()).then(|| "a write is not answered".to_owned());
        for planned in &mut self.feeds {
            let (topic, feed) =
                (planned.topic, planned.in_directory(&self.directory).expect("it has started"));
            let read = |group| {
                let replicas = cluster.live().filter_map(|(_, node)| node.partition(group));
                let newest = replicas
                    .filter(|it| it.why_unusable().is_none())
                    .max_by_key(|it| it.applied())?;
                records_of(&newest.state)
            };
            let partitions = self.directory.topic(topic).into_iter().flat_map(|it| &it.shards);
            let Some(partitions) =
                partitions.map(|it| read(it.group())).collect::<Option<Vec<_>>>()
            else {
                return Ok(Some(format!("{topic} cannot be read")));
            };
            let records: Vec<_> = partitions.into_iter().flatten().collect();
            planned.records = records.len() as u64;
            let key = planned
                .acknowledged
                .check(&records, feed.has_contents)
                .map_err(|it| format!("in {topic}, {it}"))?;
            lacking = lacking.or(key
                .filter(|_| feed.is_live())
                .map(|key| format!("{topic} lacks a change of {key}")));
        }
        let roots = cluster.live().filter_map(|(_, node)| node.shard(DEFAULT_GROUP));
        let compacted = roots.map(|it| it.store().compact_revision().0).fold(0, i64::max);
        let is_owed = compacted < self.directory.deferred_compaction();
        Ok(lacking.or(is_owed.then(|| "a compaction that was put off is not made".into())))
    }
}

/// Replicas that have applied the same entries have the same outboxes, as the comparison of shards expects.
fn check_outboxes(cluster: &Cluster<'_, Node>) -> Result<(), String> {
    let mut digests = SortedMap::new();
    for (id, node) in cluster.live() {
        for (group, shard) in node.slot_shards().filter(|(_, it)| it.why_unusable().is_none()) {
            let Ok(digest) = shard.state.store.prepare_outbox_digest()() else { continue };
            let (first, known) = *digests.entry((group, shard.applied())).or_insert((id, digest));
            if known != digest {
                return Err(format!("the outboxes of {first} and {id} differ in {group}"));
            }
        }
    }
    Ok(())
}

fn is_asleep(group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
    crate::members::rafts(group, cluster).into_iter().any(|(id, raft)| {
        raft.is_leader() && raft.sleeps_under(&raft::Config::new(id, Vec::new())).is_some()
    })
}

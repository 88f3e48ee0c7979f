//! The requests to the outboxes of one replica. Each may be repeated, so they go on through splits, moves and failovers.

use std::time::Duration;

use futures_util::future::{join_all, select_all};
use quorate_redis::capture::{Capture, Glance, Outbox, Page};
use quorate_redis::replication::{LEASE_MS, REPLICAS_MAX};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange};
use tokio::time::{Instant, sleep};

use crate::keyspace::Keyspace;

/// For how long a request is repeated. The shard drops the outbox then anyway.
const RETRY_FOR: Duration = Duration::from_millis(LEASE_MS);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The pause between two renewals of the leases.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// The pause of a shard that has caught up, so that its next changes share one page.
const GATHER_FOR: Duration = Duration::from_millis(5);
/// How often a shard is asked to remove expired keys in steps, before its first outbox removes the rest in one.
const TICKS_MAX: usize = 256;

const TOO_EARLY: &str =
    "a replica can follow only once all members are upgraded (feature level 21)";
const HAS_EVENTUAL_KEYS: &str = "a replica can't follow eventual keys; move them to ordinary keys, and undeclare their prefixes";
const CUT_OFF: &str = "a shard has stopped keeping the replica's changes: they passed client-output-buffer-limit \
    or the room in a node's quota or disk, eventual keys were declared, or a stream was too large for one command";

/// The outboxes with one id.
#[derive(Clone, Copy)]
pub(super) struct Outboxes<'a> {
    pub(super) keyspace: &'a dyn Keyspace,
    pub(super) id: u64,
}

/// What the reader of a shard knows from its last page.
#[derive(Clone, Copy, Default)]
pub(super) struct Cursor {
    /// The changes below this number were read.
    read: u64,
    has_caught_up: bool,
}

/// What is done in each shard.
#[derive(Clone, Copy)]
enum Visit {
    Attach { bytes_max: u64 },
    Renew,
    Detach,
    Inspect,
}

impl Cursor {
    pub(super) fn after(page: &Page) -> Self {
        let (first, next) = page.outbox.as_ref().map_or((0, 0), |it| (it.first, it.next));
        let read = first + page.changes.len() as u64;
        Cursor { read, has_caught_up: read == next }
    }
}

impl Outboxes<'_> {
    /// Begins an outbox in each shard. The error is a sentence for the replica.
    pub(super) async fn attach(self, bytes_max: u64) -> Result<(), String> {
        self.visit_all(Visit::Attach { bytes_max }).await.map(drop)
    }

    /// Renews the leases until an outbox is lost, and returns why.
    pub(super) async fn keep_leases(self) -> String {
        // Each range has its own pace, so that a shard without a leader costs the others no lease.
        let ranges = self.keyspace.topology().slot_ranges();
        let renewals = ranges.into_iter().map(|slots| Box::pin(self.keep_leases_in(slots)));
        select_all(renewals).await.0
    }

    /// Drops the outboxes. A shard that does not answer drops its own when the lease ends.
    pub(super) async fn detach(self) {
        self.visit_all(Visit::Detach).await.ok();
    }

    /// The state of each shard's outbox, by linearizable reads; none if one is lost.
    pub(super) async fn inspect(self) -> Option<Vec<(Slot, Outbox)>> {
        self.visit_all(Visit::Inspect).await.ok()
    }

    /// Drops the changes that were read, and waits for the next page that has some.
    pub(super) async fn next_page(
        self,
        shard: Slot,
        cursor: Cursor,
        bytes_max: u64,
    ) -> Result<Page, String> {
        let feed = self.id;
        if cursor.read > 0 {
            self.ask(Capture::Advance { shard, feed, delivered: cursor.read }).await?;
        }
        if cursor.has_caught_up {
            sleep(GATHER_FOR).await;
        }
        loop {
            let page = self.read(shard, bytes_max).await?;
            match &page.outbox {
                Some(outbox) if outbox.first < cursor.read => {
                    return Err("a shard was set back to an earlier state".into());
                }
                Some(outbox) if outbox.is_idle() => {}
                Some(outbox) if !outbox.has_overflowed => return Ok(page),
                _ => return Err(CUT_OFF.into()),
            }
            while self.ask(Glance::AtNews.at(shard, feed)).await? == Reply::Missing {}
        }
    }

    async fn keep_leases_in(self, slots: SlotRange) -> String {
        loop {
            sleep(RENEW_EVERY).await;
            if let Err(why) = self.visit_range(slots, Visit::Renew).await {
                return why;
            }
        }
    }

    async fn read(self, shard: Slot, bytes_max: u64) -> Result<Page, String> {
        let reply = self.ask(Capture::Read { shard, feed: self.id, bytes_max }).await?;
        Page::from_reply(&reply).ok_or_else(|| unexpected(&reply))
    }

    async fn visit_all(self, visit: Visit) -> Result<Vec<(Slot, Outbox)>, String> {
        let ranges = self.keyspace.topology().slot_ranges();
        if ranges.is_empty() {
            return Err("this node knows no shards yet".into());
        }
        let visits = join_all(ranges.into_iter().map(|it| self.visit_range(it, visit))).await;
        Ok(visits.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Each shard says where it ends, because it may have been split.
    async fn visit_range(
        self,
        slots: SlotRange,
        visit: Visit,
    ) -> Result<Vec<(Slot, Outbox)>, String> {
        let (feed, mut next, mut found) = (self.id, Some(slots.first), Vec::new());
        while let Some(shard) = next.filter(|it| *it <= slots.last) {
            let last = match visit {
                Visit::Attach { bytes_max } => self.attach_at(shard, bytes_max).await?,
                Visit::Renew => last_slot(&self.ask(Capture::Renew { shard, feed }).await?)?,
                Visit::Detach => last_slot(&self.ask(Capture::Detach { shard, feed }).await?)?,
                Visit::Inspect => {
                    let Page { slots, outbox, .. } = self.read(shard, 0).await?;
                    let outbox = outbox.filter(|it| !it.has_overflowed).ok_or(CUT_OFF)?;
                    found.push((slots.first, outbox));
                    slots.last
                }
            };
            next = last.next();
        }
        Ok(found)
    }

    async fn attach_at(self, shard: Slot, bytes_max: u64) -> Result<Slot, String> {
        let began = Instant::now();
        while began.elapsed() < RETRY_FOR {
            for _ in 0..TICKS_MAX {
                if !self.read(shard, 0).await?.has_expired_keys {
                    break;
                }
                self.ask_shard(shard, Command::Tick).await?;
            }
            match self.ask(Capture::Attach { shard, feed: self.id, bytes_max }).await? {
                Reply::Done => sleep(GATHER_FOR).await,
                Reply::Missing => return Err(format!("the cluster has {REPLICAS_MAX} replicas")),
                Reply::Refused(Refusal::Eventual) => return Err(HAS_EVENTUAL_KEYS.into()),
                reply => return last_slot(&reply),
            }
        }
        Err(format!("the shard of slot {shard} is busy with transactions"))
    }

    async fn ask(self, command: Capture) -> Result<Reply, String> {
        self.ask_shard(command.shard(), command.into()).await
    }

    async fn ask_shard(self, shard: Slot, command: Command) -> Result<Reply, String> {
        let began = Instant::now();
        loop {
            let why = match self.keyspace.ask(shard, command.clone()).await {
                Ok(Reply::Moved(_)) => "it is being split".into(),
                Ok(Reply::Refused(Refusal::Locked)) => "it is locked".into(),
                Ok(reply) => return Ok(reply),
                Err(error) if error.is_before_upgrade() => return Err(TOO_EARLY.into()),
                Err(error) => error.to_string(),
            };
            if began.elapsed() > RETRY_FOR {
                return Err(format!("the shard of slot {shard} does not answer: {why}"));
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn last_slot(reply: &Reply) -> Result<Slot, String> {
    match reply {
        Reply::Integer(last) => u16::try_from(*last).ok().and_then(Slot::new),
        Reply::Missing => return Err(CUT_OFF.into()),
        _ => None,
    }
    .ok_or_else(|| unexpected(reply))
}

fn unexpected(reply: &Reply) -> String {
    format!("a shard answers {reply:?}")
}

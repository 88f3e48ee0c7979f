//! Decides whether a pipeline goes on after a leader has given some of its commands back because of a lock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_redis::Slot;
use quorate_redis::cross_shard::CrossShard;
use quorate_redis::footprint::Footprint;
use quorate_redis_transaction::{Holder, Wait};

use super::{Part, Pipeline};
use crate::keyspace::{Keyspace, Unavailable, uptime_at};

/// After so long a wait, a batch is halved. Each part may have to wait for another lock, so this must not happen at each return.
const DIVIDED_AFTER: Duration = Duration::from_millis(1_500);

/// What a pipeline knows of its wait. Most pipelines never wait, and have only the time.
pub(super) struct Waiting {
    /// Since when the next commands have been on their way.
    pub(super) since: Instant,
    wait: Option<Arc<Wait>>,
    /// How long batches have waited since one was last halved.
    undivided: Duration,
    /// The place of the last command that was sent again although its client had left.
    repeated: Option<usize>,
    /// The first batch that the last round has brought back.
    returned: Option<Box<Returned>>,
    /// The reason why the remaining commands are not sent.
    pub(super) refusal: Option<Unavailable>,
    /// Whether the client was still there when a batch came back.
    has_seen_client: bool,
    /// Whether only the client's departure ends the wait.
    is_blocking: bool,
}

struct Returned {
    slot: Slot,
    keys: Footprint,
    is_alone: bool,
    /// The place of its first command in the pipeline.
    place: usize,
}

impl Waiting {
    pub(super) fn new() -> Self {
        Waiting {
            since: Instant::now(),
            wait: None,
            undivided: Duration::ZERO,
            repeated: None,
            returned: None,
            refusal: None,
            has_seen_client: false,
            is_blocking: false,
        }
    }

    /// Counts the wait of a batch that has come back. Returns whether to halve it.
    pub(super) fn should_divide(&mut self) -> bool {
        self.undivided += self.since.elapsed();
        let is_due = self.undivided >= DIVIDED_AFTER;
        if is_due {
            self.undivided = Duration::ZERO;
        }
        is_due
    }

    pub(super) fn note_returned(&mut self, parts: &[Part]) {
        self.returned.get_or_insert_with(|| {
            let writes = parts.iter().any(|part| !part.command.is_read());
            let mut keys = Footprint { writes, ..Footprint::default() };
            parts.iter().for_each(|part| keys.add(&part.command));
            let slot = parts.iter().find_map(|part| part.command.slot()).unwrap_or(Slot::FIRST);
            let place = parts.first().map_or(0, |part| part.place);
            Box::new(Returned { slot, keys, is_alone: parts.len() == 1, place })
        });
    }

    pub(super) fn needs_check(&self) -> bool {
        self.returned.is_some() || self.refusal.is_some()
    }

    /// The wait for the present round. The node's own requests have none.
    pub(super) fn of_round(&mut self, keyspace: &dyn Keyspace) -> Option<Arc<Wait>> {
        let (patience, since) = (keyspace.patience()?, uptime_at(self.since));
        let wait = self.wait.get_or_insert_with(|| Wait::new(patience.clone(), since));
        wait.restart(since);
        Some(wait.clone())
    }
}

impl Pipeline {
    /// The same pipeline for a blocking command, which waits for locks as long as its client does.
    pub(crate) fn blocking(mut self) -> Self {
        self.waiting.is_blocking = true;
        self
    }

    /// Says since when the next commands have been on their way.
    pub(crate) fn wait_since(&mut self, since: Instant) {
        self.waiting.since = since;
    }

    /// Refuses all remaining commands if the first must not wait any longer.
    pub(super) async fn check_wait(&mut self, keyspace: &dyn Keyspace) {
        if let Some(returned) = self.waiting.returned.take()
            && let Err(refusal) = self.check_returned(*returned, keyspace).await
        {
            self.waiting.refusal = Some(refusal);
        }
        let Some(refusal) = self.waiting.refusal.take() else { return };
        keyspace.note_failure(&refusal);
        for part in std::mem::take(&mut self.parts) {
            self.fail(&part, &refusal);
        }
    }

    /// A batch is divided before it is refused, because its first commands may need no locked key.
    async fn check_returned(
        &mut self,
        Returned { slot, keys, is_alone, place }: Returned,
        keyspace: &dyn Keyspace,
    ) -> Result<(), Unavailable> {
        let (Some(patience), Some(wait)) = (keyspace.patience(), self.waiting.of_round(keyspace))
        else {
            return Ok(());
        };
        let has_left = patience.departure.is_cancelled();
        // A client that has waited for the batch may have sent it again. One that has left earlier expects it to run.
        if has_left && !is_alone && !self.waiting.has_seen_client {
            self.batch_max = 1;
            return Ok(());
        }
        // A leader gives a command back at the end of a long lock, which may be that of the client's previous command.
        if has_left
            && !self.waiting.has_seen_client
            && !self.waiting.is_blocking
            && self.waiting.repeated.replace(place) != Some(place)
        {
            return patience.check_delay(self.waiting.since.elapsed());
        }
        self.waiting.has_seen_client = true;
        if has_left || self.waiting.is_blocking {
            return patience.check_departure();
        }
        let reply = keyspace.ask(slot, CrossShard::ScriptAge { keys }.into()).await;
        match wait.check_return(Holder::from_reply(reply.ok()), uptime_at(Instant::now())) {
            Err(refusal) if !is_alone && !refusal.is_abandoned() => self.batch_max = 1,
            checked => checked?,
        }
        Ok(())
    }
}

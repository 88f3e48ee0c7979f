//! Makes attempts at a transaction until one ends it. Each failed attempt makes the next one more careful.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_redis::blocking::Block;
use quorate_redis::cross_shard::{CrossShard, Step, TransactionId};
use quorate_redis::footprint::Footprint;
use quorate_redis::message::Message;
use quorate_redis::script::{Call, Cancellation};
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange};

use crate::attempt::{Attempt, Locking, Stop};
use crate::commands::Pending;
use crate::concurrency::race;
use crate::{Cluster, Completion, Holder, Predictor, Unavailable, WaitLimits};

/// How long a transaction may wait for locks and start again. Several scripts at their time limit fit into this.
const TIME_MAX: Duration = Duration::from_secs(120);
/// How long it waits for the directory to show a split.
const MOVED_MAX: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(5);
const RENEW_EVERY: Duration = Duration::from_millis(250);

/// After so many attempts that lacked a key, a script locks its shards whole.
const MISSES_BEFORE_WHOLE: u32 = 3;
/// After so many attempts that lacked a shard, all shards take part.
const MISSES_BEFORE_ALL: u32 = 2;
/// After so many attempts with a wrong prediction, each command of a script waits for its leader.
const MISPREDICTIONS_MAX: u32 = 3;

/// Where the scripts of a transaction run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptSite {
    /// Here, with a [`Predictor`].
    Coordinator,
    /// At the leader of their keys, unless they need another shard. This is for scripts that have turned out to be slow.
    Leader,
}

/// A transaction that has ended.
#[derive(Debug)]
pub struct Executed {
    /// The reply that a shard with all keys would give.
    pub reply: Reply,
    /// What is left to do. The client need not wait for it.
    pub completion: Option<Completion>,
}

/// What the attempts so far have shown.
pub(crate) struct Plan {
    pub(crate) footprint: Footprint,
    /// The undeclared keys that its scripts will probably use, and whether they may use any shard.
    expected: Footprint,
    expects_all_shards: bool,
    pub(crate) locking: Locking,
    pub(crate) site: ScriptSite,
    /// The places of the scripts that have turned out to need several shards.
    pub(crate) spanning: SortedSet<usize>,
    pub(crate) has_script: bool,
    pub(crate) has_offer: bool,
    /// A batch with a script is not, since the script would see the refusal.
    pub(crate) is_divisible: bool,
    /// Whether the request ends with [`Command::NO_TOUCH`]. Then each run does.
    pub(crate) is_no_touch: bool,
    pub(crate) has_restarted: bool,
    /// Whether a shard has refused a long key, as it does below feature level 21. Then no such key exists.
    pub(crate) has_only_short_keys: bool,
    pub(crate) author: u64,
    pub(crate) deadline: Duration,
    limits: WaitLimits,
    key_misses: u32,
    shard_misses: u32,
    mispredictions: u32,
    /// The replies to the aborted scripts of a batch, which go without effect.
    aborted: SortedMap<usize, Reply>,
}

/// Executes a command, a transaction or a batch atomically, in whichever shards its keys are.
///
/// A batch that passes a limit is refused whole, as a transaction is. But an aborted script does not abort a batch.
///
/// # Errors
/// If a shard gives no answer.
pub async fn execute(
    cluster: &impl Cluster,
    request: &Command,
    site: ScriptSite,
) -> Result<Executed, Unavailable> {
    execute_unless(cluster, request, site, WaitLimits::default()).await
}

/// As [`execute`]. The `limits` apply until the request has all its locks.
///
/// # Errors
/// If a shard gives no answer, or a client's wait ends.
pub async fn execute_unless(
    cluster: &impl Cluster,
    request: &Command,
    site: ScriptSite,
    limits: WaitLimits,
) -> Result<Executed, Unavailable> {
    let mut plan = Plan { limits, ..Plan::new(request, site, cluster.uptime() + TIME_MAX) };
    let request = match request.as_block() {
        Some(Block::Take { attempt, .. }) => attempt,
        _ => request,
    };
    if site == ScriptSite::Coordinator {
        plan.expect(cluster, request);
    }
    let mut moved_for = Duration::ZERO;
    let mut predictor = Predictor::default();
    let reply = loop {
        if cluster.uptime() > plan.deadline || moved_for > MOVED_MAX {
            return Err(Unavailable::NotDone("the keys could not be locked in time".into()));
        }
        let mut attempt = Attempt::new(cluster, &plan, predictor);
        let renewals = renew(cluster, attempt.id, attempt.shards());
        let outcome = race(Box::pin(run(&mut attempt, request)), renewals).await;
        let is_in_doubt = attempt.is_in_doubt();
        predictor = attempt.release();
        for wait in &plan.limits.waits {
            match outcome {
                Err(Stop::Busy(_) | Stop::Moved) => {}
                Err(Stop::LockLost | Stop::Failed(_)) => wait.skip(cluster.uptime()),
                _ => wait.restart(cluster.uptime()),
            }
        }
        match outcome {
            Ok(executed) => return Ok(executed),
            // The shard that has failed may be one that the request does not need.
            Err(Stop::Failed(Unavailable::NotDone(_))) if plan.has_expectations() => {
                (plan.expected, plan.expects_all_shards) = Default::default();
            }
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Mispredicted) => plan.mispredictions += 1,
            // A refusal may follow from a wrong prediction, or concern a command that the script has long passed.
            Err(Stop::Reply(reply) | Stop::Script(_, reply))
                if is_in_doubt && reply != Reply::Refused(Refusal::Killed) =>
            {
                plan.mispredictions = MISPREDICTIONS_MAX
            }
            // A pattern of `SORT` may have made that key.
            Err(Stop::Reply(reply) | Stop::Script(_, reply))
                if reply == Reply::Refused(Refusal::KeyTooLong) && !plan.has_only_short_keys =>
            {
                plan.has_only_short_keys = true
            }
            Err(Stop::Reply(reply)) => break reply,
            Err(Stop::Script(place, reply)) => match request {
                Command::Batch(_) => plan.aborted.extend([(place, reply)]),
                _ if request.as_call().is_some() || matches!(reply, Reply::Refused(_)) => {
                    break reply;
                }
                _ => break Reply::Refused(Refusal::ScriptAborted),
            },
            Err(Stop::Moved) => {
                moved_for += PAUSE;
                cluster.sleep(PAUSE).await;
            }
            Err(Stop::LockLost) => cluster.sleep(PAUSE).await,
            Err(Stop::Busy(shard)) if plan.locking == Locking::Together => {
                plan.locking = Locking::After(shard)
            }
            Err(Stop::Busy(_)) => plan.locking = Locking::InOrder,
            Err(Stop::NeedsKeys(keys)) => {
                plan.key_misses += if keys.is_empty() { MISSES_BEFORE_WHOLE } else { 1 };
                plan.footprint.add(&Command::Exists { keys });
            }
            Err(Stop::NeedsShards(footprint)) => {
                plan.shard_misses += 1;
                plan.footprint.keys.extend(footprint.keys);
                plan.footprint.is_whole |= footprint.is_whole;
            }
            Err(Stop::NeedsCoordinator(place)) => plan.spanning.extend([place]),
            Err(Stop::NeedsLeader) => plan.site = ScriptSite::Leader,
            Err(Stop::Restart) => plan.has_restarted = true,
        }
    };
    Ok(Executed { reply, completion: None })
}

impl Plan {
    fn new(request: &Command, site: ScriptSite, deadline: Duration) -> Self {
        let author = match request.commands().first().and_then(Command::as_message) {
            Some(Message::Sign { author }) => *author,
            _ => 0,
        };
        let calls = request.commands().iter().filter_map(Command::as_call);
        Plan {
            footprint: Footprint::of(request),
            expected: Footprint::default(),
            expects_all_shards: false,
            locking: Locking::Together,
            site,
            spanning: SortedSet::new(),
            has_script: request.has_call(),
            has_offer: request.as_block().is_some(),
            is_divisible: request.parts().iter().filter(|it| !it.is_signature()).count() > 1
                && !request.has_call(),
            is_no_touch: request.commands().last() == Some(&Command::NO_TOUCH),
            has_restarted: false,
            has_only_short_keys: false,
            author,
            deadline: deadline + calls.map(Call::extra_time).sum::<Duration>(),
            limits: WaitLimits::default(),
            key_misses: 0,
            shard_misses: 0,
            mispredictions: 0,
            aborted: SortedMap::new(),
        }
    }

    fn expect(&mut self, cluster: &impl Cluster, request: &Command) {
        for call in request.commands().iter().filter_map(Command::as_call) {
            let expected = cluster.expect_keys(call);
            self.expected.keys.extend(expected.keys);
            self.expects_all_shards |= expected.needs_all_shards;
        }
    }

    fn has_expectations(&self) -> bool {
        self.expects_all_shards || !self.expected.is_empty()
    }

    pub(crate) fn check_cancellations(&self) -> Result<(), Stop> {
        match self.limits.cancellations.iter().any(Cancellation::is_cancelled) {
            true => Err(Stop::Reply(Reply::Refused(Refusal::Locked))),
            false => Ok(()),
        }
    }

    /// Stops a request that could go on, if it has waited and a client has left meanwhile.
    pub(crate) fn check_departures(&self, cluster: &impl Cluster) -> Result<(), Stop> {
        if cluster.mutants().has("runs_an_abandoned_transaction") {
            return Ok(());
        }
        // Each wait must be checked, because the clients of a failed request go on alone, with a new grace.
        let mut checked = Ok(());
        for wait in &self.limits.waits {
            checked = checked.and(wait.check_delay(cluster.uptime()));
        }
        checked.map_err(Stop::Failed)
    }

    /// As [`Plan::check_departures`], after a wait with the locks that has begun at some time.
    pub(crate) fn check_departures_since(
        &self,
        began: Duration,
        cluster: &impl Cluster,
    ) -> Result<(), Stop> {
        self.limits.waits.iter().for_each(|wait| wait.restart(began));
        self.check_departures(cluster)
    }

    /// Stops a request whose lock a shard has not granted yet, if it must not wait any longer.
    pub(crate) async fn check_waits(
        &self,
        cluster: &impl Cluster,
        shard: Slot,
        keys: &Footprint,
    ) -> Result<(), Stop> {
        self.check_cancellations()?;
        if self.limits.waits.is_empty() {
            return Ok(());
        }
        let reply = cluster.ask(shard, CrossShard::ScriptAge { keys: keys.clone() }.into()).await;
        let (holder, now) = (Holder::from_reply(reply.ok()), cluster.uptime());
        // Each wait must learn of a script, also after another wait has ended.
        let mut checked = Ok(());
        for wait in &self.limits.waits {
            checked = checked.and(wait.check_return(holder, now));
        }
        checked.map_err(Stop::Failed)
    }

    /// What is locked in a shard; none if the shard takes no part.
    pub(crate) fn lock_in(&self, slots: SlotRange) -> Option<Footprint> {
        let mut footprint = self.footprint.within(slots);
        footprint.keys.extend(self.expected.within(slots).keys);
        let takes_part = !footprint.is_empty()
            || self.expects_all_shards
            || self.shard_misses >= MISSES_BEFORE_ALL
            || (self.footprint.is_empty() && slots.first == Slot::FIRST);
        footprint.is_whole |= self.key_misses >= MISSES_BEFORE_WHOLE;
        takes_part.then_some(footprint)
    }
}

async fn run(attempt: &mut Attempt<'_, impl Cluster>, request: &Command) -> Result<Executed, Stop> {
    attempt.lock().await?;
    attempt.consider_waiters(request)?;
    let Plan { has_script, mispredictions, .. } = *attempt.plan;
    if has_script && mispredictions < MISPREDICTIONS_MAX && attempt.shards().len() > 1 {
        if mispredictions > 0 {
            // The keys are locked, so the replicas here can catch up with them.
            attempt.cluster.sleep(PAUSE * mispredictions.pow(2)).await;
        }
        attempt.copy_replicas().await;
    }
    if let Command::Guarded { versions, .. } = request {
        attempt.watch(versions)?;
    }
    let mut pending = Vec::new();
    for (place, command) in request.commands().iter().enumerate() {
        let started = match (attempt.plan.aborted.get(&place), command.as_call()) {
            (Some(reply), _) => Pending::Ready(reply.clone()),
            (None, Some(call)) => Pending::Ready(attempt.call(place, call).await?),
            (None, None) => attempt.start(command).await?,
        };
        if let Pending::Ready(reply) = &started {
            attempt.hold(reply)?;
        }
        pending.push(started);
    }
    let mut completion = attempt.commit().await?;
    for (place, found) in &attempt.found_keys {
        if let Some(call) = request.commands()[*place].as_call() {
            attempt.cluster.learn_keys(call, found);
        }
    }
    let unsettled = attempt.unsettled();
    // A client's node has the messages and invalidations of a write before the client has the reply.
    // After many writes, the client's next command could wait for the locks until it is refused.
    let must_wait = attempt.has_listeners || !unsettled.is_empty() || attempt.has_many_writes();
    if let Some(completion) = completion.take_if(|_| must_wait) {
        completion.run(attempt.cluster).await;
        attempt.settle(&unsettled).await;
    }
    let replies = pending.into_iter().map(|pending| attempt.finish(pending)).collect();
    Ok(Executed { reply: attempt.correct_lengths(request, request.reply_of(replies)), completion })
}

async fn renew<T>(cluster: &impl Cluster, id: TransactionId, shards: Vec<Slot>) -> T {
    loop {
        cluster.sleep(RENEW_EVERY).await;
        shards.iter().for_each(|shard| cluster.tell(*shard, Step::Renew.to(*shard, id)));
    }
}

/// The keys of a command, in its order.
pub(crate) fn keys_of(command: &Command) -> Vec<Bytes> {
    let mut keys = Vec::new();
    command.for_each_key(&mut |key| keys.push(key.clone()));
    keys
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    use quorate_core::UnixMillis;
    use quorate_redis::cross_shard::{Grant, Granted};
    use quorate_redis::script::{self, Evaluation};

    use super::*;
    use crate::{ExpectedKeys, Patience, Script, ScriptEvent, Transport, Wait};

    /// Two shards. Scripts are expected to need the second, which is silent until the client has left.
    #[derive(Default)]
    struct SilentShard {
        patience: Arc<Patience>,
        uptime: Cell<Duration>,
    }

    struct EmptyScript;

    impl Script for EmptyScript {
        async fn next(&mut self, _: &mut Predictor) -> ScriptEvent {
            let (reply, spent) = (Reply::Done, Duration::ZERO);
            ScriptEvent::Done(Evaluation { reply, spent, is_aborted: false })
        }

        fn reply(&mut self, _: Reply) {}
    }

    impl Transport for SilentShard {
        async fn ask(&self, slot: Slot, _: Command) -> Result<Reply, String> {
            if slot != Slot::FIRST {
                self.uptime.set(Duration::from_secs(5));
                self.patience.departure.cancel();
                return Err("it has no leader".into());
            }
            let (grant, now, awaited, shares) = (Grant::default(), UnixMillis(1), vec![], vec![]);
            Ok(Granted { grant, now, has_listeners: false, awaited, shares }.to_reply())
        }
    }

    impl Cluster for SilentShard {
        type Script = EmptyScript;

        fn shards(&self) -> Vec<SlotRange> {
            let second = SlotRange { first: Slot::FIRST.next().unwrap(), last: Slot::LAST };
            vec![SlotRange { first: Slot::FIRST, last: Slot::FIRST }, second]
        }

        fn tell(&self, _: Slot, _: Command) {}

        async fn sleep(&self, _: Duration) {
            pending().await
        }

        fn uptime(&self) -> Duration {
            self.uptime.get()
        }

        fn random(&self) -> u64 {
            1
        }

        async fn compute<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
            Some(work())
        }

        fn expect_keys(&self, _: &Call) -> ExpectedKeys {
            ExpectedKeys { keys: Vec::new(), needs_all_shards: true }
        }

        fn start(&self, _: &Call, _: UnixMillis, _: bool) -> EmptyScript {
            EmptyScript
        }
    }

    #[test]
    fn a_script_does_not_run_after_its_client_has_left_during_the_wait_for_an_expected_shard() {
        let cluster = SilentShard::default();
        let waits = vec![Wait::new(cluster.patience.clone(), Duration::ZERO)];
        let limits = WaitLimits { waits, ..WaitLimits::default() };
        let request = script::Script::Call(Call::default()).into();
        let executing = pin!(execute_unless(&cluster, &request, ScriptSite::Coordinator, limits));
        let outcome = executing.poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(&outcome, Poll::Ready(Err(it)) if it.is_abandoned()), "{outcome:?}");
    }
}

//! Runs the scripts of a transaction.

use std::time::Duration;

use quorate_redis::cross_shard::{Step, TransactionId};
use quorate_redis::script::{self, Call};
use quorate_redis::{Command, Refusal, Reply, Slot};

use crate::attempt::{Attempt, Stop};
use crate::concurrency::race;
use crate::{Cluster, Resource, Script, ScriptEvent, ScriptSite};

/// How often a script's first shard is asked whether a client has killed it.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// After so many commands for its own shard alone, a script starts again at that shard's leader.
const ROUND_TRIPS_MAX: u32 = 100;
/// After so many scripts have come back from a leader, all run here. Each of them starts the whole request again.
const SPANNING_MAX: usize = 3;

impl<C: Cluster> Attempt<'_, C> {
    /// The reply to the script at a place of the request.
    pub(crate) async fn call(&mut self, place: usize, call: &Call) -> Result<Reply, Stop> {
        self.flush().await?;
        let _permit = self.cluster.reserve(Resource::Interpreter).await;
        let killed = killed(self.cluster, self.shards()[0], self.id);
        let outcome = race(Box::pin(self.evaluate(place, call)), killed).await;
        self.has_written = false;
        match outcome {
            Err(Stop::Reply(reply)) => Err(Stop::Script(place, reply)),
            outcome => outcome,
        }
    }

    async fn evaluate(&mut self, place: usize, call: &Call) -> Result<Reply, Stop> {
        let mut may_run_at_leader = self.is_in_one_shard(&call.keys)
            && !self.plan.spanning.contains(&place)
            && self.plan.spanning.len() < SPANNING_MAX;
        if self.plan.site == ScriptSite::Leader && may_run_at_leader {
            return match self.fetch([script::Script::Call(call.clone()).into()]).await {
                Err(Stop::Reply(Reply::Refused(Refusal::OtherShard))) => {
                    Err(Stop::NeedsCoordinator(place))
                }
                replies => replies.map(|[reply]| reply),
            };
        }
        let mut script = self.cluster.start(call, self.at, self.plan.has_restarted);
        let (mut limit, mut commands) = (None, 0);
        let home = call.home().and_then(|key| self.place_of(Slot::of(key)));
        loop {
            match (script.next().await, limit.take()) {
                (ScriptEvent::Done(evaluation), _) if evaluation.is_aborted => {
                    return Err(Stop::Reply(evaluation.reply));
                }
                (_, Some(limit)) => return Err(Stop::Reply(limit)),
                (ScriptEvent::Done(evaluation), None) => return Ok(evaluation.reply),
                (ScriptEvent::Restart, None) => return Err(Stop::Restart),
                (ScriptEvent::Command(command), None) => {
                    command.for_each_slot(&mut |slot| {
                        may_run_at_leader &= self.place_of(slot) == home
                    });
                    commands += 1;
                    if may_run_at_leader && commands > ROUND_TRIPS_MAX {
                        return Err(Stop::NeedsLeader);
                    }
                    let reply = self.execute_for_script(&command).await?;
                    // The interpreter words the error.
                    limit = reply.is_beyond_limit().then(|| reply.clone());
                    script.reply(
                        Some(reply).filter(|it| {
                            limit.is_none() || *it == Reply::Refused(Refusal::Eventual)
                        }),
                    );
                }
            }
        }
    }
    async fn execute_for_script(&mut self, command: &Command) -> Result<Reply, Stop> {
        match self.execute(command).await {
            // A command with several keys may have written in another shard, so the script cannot go on.
            Err(Stop::Reply(reply @ Reply::Refused(Refusal::OutOfMemory)))
                if command.is_in_one_slot() =>
            {
                Ok(reply)
            }
            Err(Stop::Reply(reply)) if reply.is_beyond_limit() => Ok(reply),
            outcome => outcome.inspect(|_| self.has_written |= !command.is_read()),
        }
    }
}

/// Ends if a client kills the script, or its lock is lost.
async fn killed(cluster: &impl Cluster, shard: Slot, id: TransactionId) -> Result<Reply, Stop> {
    loop {
        cluster.sleep(POLL_EVERY).await;
        match cluster.ask(shard, Step::Running.to(shard, id)).await {
            Ok(reply @ Reply::Refused(Refusal::Killed)) => return Err(Stop::Reply(reply)),
            Ok(Reply::Refused(Refusal::LockLost)) => return Err(Stop::LockLost),
            _ => {}
        }
    }
}

//! Runs the scripts of a transaction.

use std::time::Duration;

use quorate_redis::cross_shard::{Step, TransactionId};
use quorate_redis::script::{self, Call, Evaluation};
use quorate_redis::{Command, Refusal, Reply, Slot};

use crate::attempt::{Attempt, Stop};
use crate::concurrency::race;
use crate::undeclared::KeyLog;
use crate::{Cluster, FoundKeys, Resource, Script, ScriptEvent, ScriptSite};

/// How often a script's first shard is asked whether a client has killed it.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// After so many commands for its own shard alone, a script starts again at that shard's leader.
const ROUND_TRIPS_MAX: u32 = 100;
/// After so many scripts have come back from a leader, all run here. Each of them starts the whole request again.
const SPANNING_MAX: usize = 3;
/// After so many commands without a prediction, a script gets guesses. It ends after as many more that follow a wrong guess.
const UNPREDICTED_MAX: u32 = 100;
/// For how many parts of a command across shards the coordinator asks the predictor. That happens on its own thread.
const PREDICTED_PARTS_MAX: u32 = 8;

impl<C: Cluster> Attempt<'_, C> {
    /// The reply to the script at a place of the request.
    pub(crate) async fn call(&mut self, place: usize, call: &Call) -> Result<Reply, Stop> {
        self.flush().await?;
        let began = self.cluster.uptime();
        let _permit = self.cluster.reserve(Resource::Interpreter).await;
        self.plan.check_departures_since(began, self.cluster)?;
        let killed = killed(self.cluster, self.shards()[0], self.id);
        // The memory limit stops no script that has begun to write.
        self.has_written = call.allows_oom;
        let outcome = race(Box::pin(self.evaluate(place, call)), killed).await;
        self.has_written = false;
        match outcome {
            Err(Stop::Reply(reply)) => Err(Stop::Script(place, reply)),
            outcome => outcome,
        }
    }

    async fn evaluate(&mut self, place: usize, call: &Call) -> Result<Reply, Stop> {
        let may_run_at_leader = self.is_in_one_shard(&call.keys)
            && !self.plan.spanning.contains(&place)
            && self.plan.spanning.len() < SPANNING_MAX;
        if self.plan.site == ScriptSite::Leader && may_run_at_leader {
            self.verify().await?;
            return match self.fetch([script::Script::Call(call.clone()).into()]).await {
                Err(Stop::Reply(Reply::Refused(Refusal::OtherShard))) => {
                    Err(Stop::NeedsCoordinator(place))
                }
                replies => replies.map(|[reply]| reply),
            };
        }
        let home = call.home().and_then(|key| self.place_of(Slot::of(key)));
        let mut keys = KeyLog::new(call);
        let evaluation = self.run_here(call, home.filter(|_| may_run_at_leader), &mut keys).await?;
        let found = keys.finish(&|slot| self.place_of(slot));
        self.found_keys.push((place, found));
        if evaluation.is_aborted
            || self.predictor.guesses.is_active
            || self.predictor.is_batch_full()
        {
            self.verify().await?;
        }
        self.predictor.guesses.is_active = false;
        match (self.is_mispredicted, evaluation.is_aborted) {
            (true, _) => Err(Stop::Mispredicted),
            (false, true) => Err(Stop::Reply(evaluation.reply)),
            (false, false) => Ok(evaluation.reply),
        }
    }

    /// Runs a script on this node. `home` is the participant whose leader could run it instead.
    async fn run_here(
        &mut self,
        call: &Call,
        mut home: Option<usize>,
        keys: &mut KeyLog,
    ) -> Result<Evaluation, Stop> {
        self.predictor.reserve_memory(self.cluster);
        let mut script = self.cluster.start(call, self.at, self.plan.has_restarted);
        let (mut limit, mut commands, mut unpredicted, mut wasted) = (None, 0, 0, 0);
        loop {
            let event = script.next(&mut self.predictor).await;
            for prediction in std::mem::take(&mut self.predictor.unqueued) {
                commands += 1;
                keys.add(&prediction.command);
                home = home.filter(|home| *home == prediction.place);
                self.has_written |= !prediction.command.is_read();
                self.queue_predicted(prediction);
            }
            let command = match (event, limit.take()) {
                (ScriptEvent::Done(evaluation), _) if evaluation.is_aborted => {
                    return Ok(evaluation);
                }
                (_, Some(limit)) => return Err(Stop::Reply(limit)),
                (ScriptEvent::Done(evaluation), None) => return Ok(evaluation),
                (ScriptEvent::Restart, None) => return Err(Stop::Restart),
                (ScriptEvent::Command(command), None) => command,
            };
            command.for_each_slot(&mut |slot| {
                home = home.filter(|it| self.place_of(slot) == Some(*it))
            });
            // A leader's fork could not answer it.
            home = home.filter(|_| !command.asks_about_accesses());
            commands += 1;
            keys.add(&command);
            if home.is_some() && commands > ROUND_TRIPS_MAX {
                self.cluster.learn_keys(call, &FoundKeys::default());
                return Err(Stop::NeedsLeader);
            }
            if self.predictor.is_batch_full() {
                self.verify().await?;
            } else {
                unpredicted += 1;
                wasted += u32::from(self.is_mispredicted);
            }
            if wasted > UNPREDICTED_MAX {
                return Err(Stop::Mispredicted);
            }
            self.predictor.reserve_memory(self.cluster);
            self.predictor.guesses.is_active =
                unpredicted > UNPREDICTED_MAX && self.predictor.lacks_a_copy();
            let reply = self.execute_for_script(&command).await?;
            // The interpreter words the error.
            limit = reply.is_beyond_limit().then(|| reply.clone());
            script.reply(reply);
        }
    }

    async fn execute_for_script(&mut self, command: &Command) -> Result<Reply, Stop> {
        self.predictions_left = PREDICTED_PARTS_MAX;
        let outcome = self.execute(command).await;
        self.predictions_left = 0;
        match outcome {
            Err(stop) if self.is_in_doubt() => Err(stop),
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

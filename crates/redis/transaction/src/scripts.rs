//! Runs the scripts of a transaction.

use std::time::Duration;

use quorate_redis::cross_shard::{Step, TransactionId};
use quorate_redis::script::{self, Call};
use quorate_redis::{Refusal, Reply, Slot};

use crate::attempt::{Attempt, Stop};
use crate::concurrency::race;
use crate::{Cluster, Script, ScriptEvent, ScriptSite};

/// How often a script's first shard is asked whether a client has killed it.
const POLL_EVERY: Duration = Duration::from_millis(100);

impl<C: Cluster> Attempt<'_, C> {
    /// The reply to the script at a place of the request.
    pub(crate) async fn call(&mut self, place: usize, call: &Call) -> Result<Reply, Stop> {
        self.flush().await?;
        let killed = killed(self.cluster, self.shards()[0], self.id);
        match race(Box::pin(self.evaluate(call)), killed).await {
            Err(Stop::Reply(reply)) => Err(Stop::Script(place, reply)),
            outcome => outcome,
        }
    }

    async fn evaluate(&mut self, call: &Call) -> Result<Reply, Stop> {
        if self.plan.site == ScriptSite::Leader && self.is_in_one_shard(&call.keys) {
            return match self.fetch([script::Script::Call(call.clone()).into()]).await {
                Err(Stop::Reply(Reply::Refused(Refusal::OtherShard))) => {
                    Err(Stop::NeedsCoordinator)
                }
                replies => replies.map(|[reply]| reply),
            };
        }
        let mut script = self.cluster.start(call, self.at, self.plan.has_restarted);
        let mut limit = None;
        loop {
            match (script.next().await, limit.take()) {
                (ScriptEvent::Done(evaluation), _) if evaluation.is_aborted => {
                    return Err(Stop::Reply(evaluation.reply));
                }
                (_, Some(limit)) => return Err(Stop::Reply(limit)),
                (ScriptEvent::Done(evaluation), None) => return Ok(evaluation.reply),
                (ScriptEvent::Restart, None) => return Err(Stop::Restart),
                (ScriptEvent::Command(command), None) => match self.execute(&command).await {
                    // The interpreter words the error.
                    Err(Stop::Reply(reply)) if reply.is_beyond_limit() => {
                        limit = Some(reply);
                        script.reply(None);
                    }
                    reply => script.reply(Some(reply?)),
                },
            }
        }
    }
}

/// Ends if a client kills the script, or its lock is lost.
async fn killed(cluster: &impl Cluster, shard: Slot, id: TransactionId) -> Result<Reply, Stop> {
    loop {
        cluster.sleep(POLL_EVERY).await;
        match cluster.ask(shard, Step::Running.of(id)).await {
            Ok(reply @ Reply::Refused(Refusal::Killed)) => return Err(Stop::Reply(reply)),
            Ok(Reply::Refused(Refusal::LockLost)) => return Err(Stop::LockLost),
            _ => {}
        }
    }
}

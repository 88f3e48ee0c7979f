//! One request as a task of a node's process. It is routed as the API routes it, and runs the production coordinator.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Mutants, UnixMillis};
use quorate_multiraft::tasks::Mailbox;
use quorate_node::error::Error;
use quorate_redis::cross_shard::{CrossShard, Step};
use quorate_redis::footprint::Footprint;
use quorate_redis::script::Cancellation;
use quorate_redis::store::Fork;
use quorate_redis::{Command, Refusal, Reply, Slot, SlotRange, script};
use quorate_redis_transaction::{
    Cluster, Executed, Holder, Patience, ReplicaCopy, ScriptSite, Transport, Unavailable, Wait,
    WaitLimits, execute, execute_unless,
};
use quorate_sim::Rng;

use super::model::{Action, balance};
use super::requests::{Form, Request, database, name, numbers};
use super::script::Replayed;

const PAUSE: Duration = Duration::from_millis(20);
const BUSY_AFTER_MS: u64 = 1_000;

/// What a task asks of the simulator.
pub(super) enum Call {
    Ask(Slot, Command),
    /// The same for a client that may leave.
    AskUnless(Slot, Command, Cancellation),
    Series(Vec<(SlotRange, Command)>),
    /// The client of this number leaves after some time.
    Leave(u64, Duration, Cancellation),
    Sleep(Duration),
    /// Crashes the leader of a slot.
    Crash(Slot),
    /// The client of this number sends its request, and has its outcome.
    Invoke(u64, Request),
    Return(u64, Result<Reply, Unavailable>),
}

pub(super) type Answer = Result<Reply, Error>;

/// What the task that is polled sees of its process.
#[derive(Default)]
pub(super) struct Process {
    pub(super) mutants: Mutants,
    pub(super) now: Cell<Duration>,
    pub(super) shards: RefCell<Vec<SlotRange>>,
    pub(super) last_id: Cell<u64>,
}

/// A kind of step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Lock,
    Run,
    Decide,
    Commit,
}

/// A fault that strikes a coordinator's first step of some phase.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mishap {
    /// The step is delayed, while leases are renewed.
    Delay(Duration),
    /// They are not renewed either.
    Freeze(Duration),
    /// The step is sent, and its reply is lost.
    LostReply,
    /// The step is sent, and its leader crashes after this time.
    LeaderCrash(Duration),
    /// The coordinator sends nothing more.
    Death,
    /// In all phases, the replicas on the coordinator's node have no data, so most predictions are wrong.
    StaleReplicas,
    /// In whichever phase, the client leaves after this time. Its waits for locks are limited as in the API.
    Departure(Duration),
}

pub(in crate::slots) struct Client {
    mailbox: Mailbox<Call, Answer>,
    process: Rc<Process>,
    mishap: Cell<Option<(Phase, Mishap)>>,
    is_frozen: Cell<bool>,
    is_dead: Cell<bool>,
    has_stale_replicas: bool,
    /// Only a client that leaves has one.
    patience: Option<Arc<Patience>>,
}

impl Mishap {
    pub(super) fn draw(rng: &mut Rng) -> (Phase, Mishap) {
        let time = rng.duration_by_magnitude(&(Duration::from_millis(30)..Duration::from_secs(3)));
        let all = [
            Mishap::Delay(time),
            Mishap::Freeze(time),
            Mishap::LostReply,
            Mishap::LeaderCrash(time / 100),
            Mishap::Death,
            Mishap::StaleReplicas,
            Mishap::Departure(time / 10),
        ];
        (*rng.pick(&[Phase::Lock, Phase::Run, Phase::Decide, Phase::Commit]), *rng.pick(&all))
    }
}

impl Phase {
    pub(super) fn of(command: &Command) -> Option<Phase> {
        let CrossShard::Step { step, .. } = command.as_cross_shard()? else { return None };
        match step {
            Step::Lock { .. } => Some(Phase::Lock),
            Step::Run(_) => Some(Phase::Run),
            Step::Decide { .. } => Some(Phase::Decide),
            Step::Commit => Some(Phase::Commit),
            _ => None,
        }
    }
}

impl Client {
    pub(super) fn new(
        mailbox: Mailbox<Call, Answer>,
        process: Rc<Process>,
        mishap: Option<(Phase, Mishap)>,
    ) -> Self {
        Client {
            mailbox,
            process,
            mishap: Cell::new(mishap),
            is_frozen: Cell::new(false),
            is_dead: Cell::new(false),
            has_stale_replicas: matches!(mishap, Some((_, Mishap::StaleReplicas))),
            patience: None,
        }
    }

    pub(super) async fn run(mut self, number: u64, request: Request) {
        if let Some((_, Mishap::Departure(after))) = self.mishap.get() {
            let patience = Arc::new(Patience::new(Arc::new(BUSY_AFTER_MS.into())));
            self.mailbox.call(Call::Leave(number, after, patience.departure.clone())).await.ok();
            self.patience = Some(patience);
        }
        let (outcome, completion) = match self.request(number, request).await {
            Ok(Executed { reply, completion }) => (Ok(reply), completion),
            Err(failure) => (Err(failure), None),
        };
        self.mailbox.call(Call::Return(number, outcome)).await.ok();
        if let Some(completion) = completion {
            completion.run(&self).await;
        }
    }

    async fn request(&self, number: u64, mut request: Request) -> Result<Executed, Unavailable> {
        let mut versions = Vec::new();
        for action in request.actions.iter_mut().filter(|_| request.form == Form::Watched) {
            let Action::Add(key, by) = *action else { continue };
            let [watch, get] = [Command::Watch { key: name(key) }, Command::Get { key: name(key) }]
                .map(|command| command.in_database(database(key)));
            let replies = (self.route(&watch).await?.reply, self.route(&get).await?.reply);
            let (Reply::Value(version), Some(old)) = (&replies.0, numbers(&replies.1)) else {
                return Err(Unavailable::NotDone(format!(
                    "WATCH and GET have answered {replies:?}"
                )));
            };
            versions.push((name(key), Some(version.clone())));
            *action = Action::Replace { key, old: balance(&old), new: balance(&old) + by };
        }
        let (command, form) = (request.command(versions), request.form);
        self.mailbox.call(Call::Invoke(number, request)).await.ok();
        match form {
            Form::Coordinated => execute(self, &command, ScriptSite::Coordinator).await,
            _ => self.route(&command).await,
        }
    }

    pub(in crate::slots) async fn route(&self, command: &Command) -> Result<Executed, Unavailable> {
        let slot = command.slot().expect("each request has a key");
        let wait = self.patience.clone().map(|patience| Wait::new(patience, self.uptime()));
        let site = loop {
            let shard = self.shards().into_iter().find(|shard| shard.contains(slot));
            let mut spans_shards = false;
            command.for_each_slot(&mut |slot| {
                spans_shards |= shard.is_some_and(|it| !it.contains(slot))
            });
            if spans_shards {
                break ScriptSite::Coordinator;
            }
            match self.send(slot, command.clone()).await? {
                Reply::Refused(Refusal::OtherShard) => break ScriptSite::Coordinator,
                Reply::Refused(Refusal::Slow) => break ScriptSite::Leader,
                Reply::Refused(Refusal::Locked) if wait.is_none() => self.sleep(PAUSE).await,
                Reply::Moved(_) => self.sleep(PAUSE).await,
                Reply::Refused(Refusal::Locked) => {
                    let question = CrossShard::ScriptAge { keys: Footprint::of(command) };
                    let holder = Holder::from_reply(self.send(slot, question.into()).await.ok());
                    wait.iter().try_for_each(|it| it.check_return(holder, self.uptime()))?;
                }
                reply => return Ok(Executed { reply, completion: None }),
            }
        };
        let limits = WaitLimits { waits: Vec::from_iter(wait), ..WaitLimits::default() };
        execute_unless(self, command, site, limits).await
    }

    /// The replies to the first steps of a series.
    pub(super) async fn send_series(
        &self,
        steps: Vec<(SlotRange, Command)>,
    ) -> Result<Vec<Reply>, Unavailable> {
        match self.mailbox.call(Call::Series(steps)).await? {
            Reply::List(replies) => Ok(replies),
            other => panic!("a series is answered with {other:?}"),
        }
    }

    /// Sends a request to one shard, once.
    pub(super) async fn send(&self, slot: Slot, command: Command) -> Result<Reply, Unavailable> {
        let call = match &self.patience {
            Some(patience) => Call::AskUnless(slot, command, patience.departure.clone()),
            None => Call::Ask(slot, command),
        };
        self.mailbox.call(call).await.map_err(Unavailable::from)
    }
}

impl Transport for Client {
    async fn ask(&self, slot: Slot, command: Command) -> Result<Reply, String> {
        let is_due = self.mishap.get().is_some_and(|(phase, _)| Phase::of(&command) == Some(phase));
        let mishap = if is_due { self.mishap.take().map(|(_, mishap)| mishap) } else { None };
        match mishap {
            Some(Mishap::Delay(time)) => self.sleep(time).await,
            Some(Mishap::Freeze(time)) => {
                self.is_frozen.set(true);
                self.sleep(time).await;
                self.is_frozen.set(false);
            }
            Some(Mishap::Death) => self.is_dead.set(true),
            _ => {}
        }
        if self.is_dead.get() {
            return Err("the coordinator has died".into());
        }
        let answer = self.mailbox.call(Call::Ask(slot, command));
        match mishap {
            Some(Mishap::LostReply) => return Err("the reply is lost".into()),
            Some(Mishap::LeaderCrash(after)) => {
                self.sleep(after).await;
                self.mailbox.call(Call::Crash(slot)).await.ok();
            }
            _ => {}
        }
        answer.await.map_err(|error| error.to_string())
    }

    fn mutants(&self) -> Mutants {
        self.process.mutants
    }
}

impl Cluster for Client {
    type Script = Replayed;

    fn shards(&self) -> Vec<SlotRange> {
        self.process.shards.borrow().clone()
    }

    fn tell(&self, slot: Slot, command: Command) {
        if !self.is_frozen.get() && !self.is_dead.get() {
            drop(self.mailbox.call(Call::Ask(slot, command)));
        }
    }

    async fn sleep(&self, time: Duration) {
        self.mailbox.call(Call::Sleep(time)).await.ok();
    }

    fn uptime(&self) -> Duration {
        self.process.now.get()
    }

    fn random(&self) -> u64 {
        self.process.last_id.set(self.process.last_id.get() + 1);
        self.process.last_id.get()
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        Some(work())
    }

    async fn copy_replica(&self, _: Slot, at: UnixMillis) -> Option<ReplicaCopy> {
        let copy: ReplicaCopy =
            Box::new(move |commands: &[Command]| Fork::empty(at).predict(commands));
        self.has_stale_replicas.then_some(copy)
    }

    fn start(&self, call: &script::Call, _: UnixMillis, _: bool) -> Replayed {
        Replayed { call: call.clone(), replies: Vec::new() }
    }
}

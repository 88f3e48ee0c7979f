//! The steps of a saga: their functions, and the rules by which the cluster runs them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use super::worker::{Failure, Job};
use super::{Start, Task, millis, start_words};
use crate::client::BoxFuture;
use crate::routed::command::Cmd;

/// The function of a task, a step or an undo.
pub(super) type Function =
    Arc<dyn Fn(Job) -> BoxFuture<'static, Result<Bytes, Failure>> + Send + Sync>;

/// A step of a saga. Producers give their steps to [`Task::with_steps`], and workers to
/// [`Queue::saga_worker`](super::Queue::saga_worker).
#[derive(Clone)]
pub struct Step {
    pub(super) name: Bytes,
    rules: StepRules,
    pub(super) work: Option<Function>,
    pub(super) undo: Option<Function>,
}

/// How the cluster runs one step. Begin with the default, and set fields. Any other needs feature level 21.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepRules {
    /// Its tries, in place of [`Task::tries`]. They do not concern its undo.
    pub tries: Option<u32>,
    /// Only the workers of this *step queue* get it and its undo.
    pub queue: Option<Bytes>,
    /// The step has no worker, and waits until then. A delay counts from the beginning of the step.
    pub wait: Option<Start>,
    /// Whether a [signal](super::Queue::signal) with the step's name ends that wait. Without the signal the saga is undone.
    pub takes_signal: bool,
    /// Whether the saga goes on without the signal.
    pub is_optional: bool,
}

impl Step {
    /// A step that runs a function. What that returns is the step's result.
    pub fn new<F, R>(
        name: impl Into<Bytes>,
        work: impl Fn(Job) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<R, Failure>> + Send + 'static,
        R: Into<Bytes>,
    {
        Step { work: Some(function(work)), ..Step::with_rules(name, StepRules::default()) }
    }

    /// A step without a function, for a producer.
    pub fn with_rules(name: impl Into<Bytes>, rules: StepRules) -> Self {
        Step { name: name.into(), rules, work: None, undo: None }
    }

    /// A step that waits for so long.
    pub fn sleep(name: impl Into<Bytes>, time: Duration) -> Self {
        Step::with_rules(name, StepRules { wait: Some(Start::In(time)), ..StepRules::default() })
    }

    /// A step that waits until a time of the cluster.
    pub fn sleep_until(name: impl Into<Bytes>, time: SystemTime) -> Self {
        Step::with_rules(name, StepRules { wait: Some(Start::At(time)), ..StepRules::default() })
    }

    /// A step that waits for the signal with its name, whose data is its result. After the timeout the saga is undone.
    pub fn signal(name: impl Into<Bytes>, timeout: Duration) -> Self {
        let mut step = Step::sleep(name, timeout);
        step.rules.takes_signal = true;
        step
    }

    /// Has the saga go on without the signal, with an empty result.
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.rules.is_optional = true;
        self
    }

    /// Gives it an undo. That also runs if the step has failed, so it must accept that the step never happened.
    #[must_use]
    pub fn undo<F, R>(self, undo: impl Fn(Job) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<R, Failure>> + Send + 'static,
        R: Into<Bytes>,
    {
        Step { undo: Some(function(undo)), ..self }
    }

    /// See [`StepRules::tries`].
    #[must_use]
    pub fn tries(mut self, tries: u32) -> Self {
        self.rules.tries = Some(tries);
        self
    }

    /// See [`StepRules::queue`].
    #[must_use]
    pub fn queue(mut self, step_queue: impl Into<Bytes>) -> Self {
        self.rules.queue = Some(step_queue.into());
        self
    }
}

impl Task {
    /// Makes it a saga with these steps.
    #[must_use]
    pub fn with_steps(mut self, steps: &[Step]) -> Self {
        (self.steps, self.step_rules) =
            steps.iter().map(|it| (it.name.clone(), it.rules.clone())).unzip();
        self
    }

    /// The last words of its `TASK.ADD`.
    pub(super) fn add_steps(&self, command: &mut Cmd) {
        if self.step_rules.iter().all(|rules| *rules == StepRules::default()) {
            let names = Vec::from_iter(self.steps.iter().map(|step| &step[..]));
            command.arg((!names.is_empty()).then_some(("STEPS", names)));
            return;
        }
        for (place, name) in self.steps.iter().enumerate() {
            let rules = self.step_rules.get(place).cloned().unwrap_or_default();
            command.arg("STEP").arg(&name[..]).arg(rules.tries.map(|tries| ("TRIES", tries)));
            command.arg(rules.queue.as_deref().map(|queue| ("QUEUE", queue)));
            command.arg(rules.wait.map(|end| match end {
                Start::In(time) => ("WAIT", millis(time)),
                end => ("UNTIL", start_words(end).1),
            }));
            command
                .arg(rules.takes_signal.then_some("SIGNAL"))
                .arg(rules.is_optional.then_some("OPTIONAL"));
        }
    }
}

pub(super) fn function<F, R>(work: impl Fn(Job) -> F + Send + Sync + 'static) -> Function
where
    F: Future<Output = Result<R, Failure>> + Send + 'static,
    R: Into<Bytes>,
{
    Arc::new(move |job| {
        let running = work(job);
        Box::pin(async move { running.await.map(Into::into) })
    })
}

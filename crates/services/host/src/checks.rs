//! Runs the host's probes, scripts and aliases of other nodes, and ends TTLs in time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use quorate_frontend::tasks;
use quorate_registry::probing::{DEFAULT_TIMEOUT_MS, INTERVAL_MS_MIN, LATE_BY_MS, Streak};
use quorate_registry::records::{Probe, Status};
use serde_json::Value;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::definitions::{Definition, Source, escaped};
use crate::host::{HostAgent, State};
use crate::local::aliased;
use crate::local_check::LocalCheck;
use crate::members::{MemberCall, index_of, json_of};
use crate::script;

/// As in Consul.
const SCRIPT_TIMEOUT_MS: u64 = 30_000;
/// The time between the first runs of two scripts, so that a host's scripts do not all run at once.
const SCRIPTS_APART: Duration = Duration::from_millis(25);
const RETRY_SCRIPT_AFTER: Duration = Duration::from_secs(1);
/// The least time between two reads for the alias of another node. Each change of a check in the cluster ends such a read.
const ALIAS_EVERY: Duration = Duration::from_secs(1);

/// The task of each check that needs one, with the job that it does.
pub(crate) type Running = BTreeMap<String, (Job, JoinHandle<()>)>;

#[derive(Clone, PartialEq)]
pub(crate) enum Job {
    /// Runs a probe, or the script if there are arguments.
    Repeat(Box<Probe>, Vec<String>),
    Follow {
        node: String,
        instance: String,
        source: Source,
    },
}

impl Job {
    fn of(definition: &Definition) -> Option<Self> {
        match definition.local.clone() {
            Some(LocalCheck::Script { args, timing }) => Some(Job::Repeat(timing, args)),
            Some(LocalCheck::Alias { node, instance }) => (!node.is_empty()).then(|| Job::Follow {
                node,
                instance,
                source: definition.source.clone(),
            }),
            None => Some(Job::Repeat(definition.check.probe.clone()?, Vec::new())),
        }
    }
}

impl HostAgent {
    /// Starts and ends tasks, so that each job has one.
    pub(crate) fn update_jobs(self: &Arc<Self>) {
        let mut state = self.state();
        let State { local, running, .. } = &mut *state;
        running.retain(|id, (job, task)| {
            let is_current =
                local.definitions.checks.get(id).and_then(Job::of).as_ref() == Some(&*job);
            if !is_current {
                task.abort();
            }
            is_current
        });
        let mut new_scripts = 0;
        for (id, definition) in &local.definitions.checks {
            if !running.contains_key(id)
                && let Some(job) = Job::of(definition)
            {
                let (host, check) = (self.clone(), id.clone());
                let task = match job.clone() {
                    Job::Repeat(probe, args) => {
                        let delay = (!args.is_empty()).then(|| SCRIPTS_APART * new_scripts);
                        new_scripts += u32::from(delay.is_some());
                        tasks::spawn("check", async move {
                            sleep(delay.unwrap_or_default()).await;
                            host.repeat(&check, &probe, &args).await;
                        })
                    }
                    Job::Follow { node, instance, source } => tasks::spawn("alias", async move {
                        host.follow(&check, &node, &instance, &source).await
                    }),
                };
                running.insert(id.clone(), (job, task));
            }
        }
    }

    /// Never returns.
    pub(crate) async fn keep_time(self: Arc<Self>) {
        loop {
            let pause_ms =
                self.tick().map_or(u64::MAX, |at_ms| at_ms.saturating_sub(self.clock.now_ms()));
            drop(timeout(Duration::from_millis(pause_ms.max(1)), self.needs_tick.notified()).await);
        }
    }

    /// Does what is due. Returns the time at which more is due.
    pub(crate) fn tick(self: &Arc<Self>) -> Option<u64> {
        let tick = self.state().local.tick(self.clock.now_ms());
        for id in &tick.reaped {
            tracing::info!(instance = %id, "an instance was critical for too long, and is deregistered");
        }
        if !tick.reaped.is_empty() {
            self.update_jobs();
            self.changes.send_replace(());
        }
        if tick.has_new_status || !tick.reaped.is_empty() {
            self.needs_sync.notify_one();
            self.needs_save.notify_one();
        }
        tick.next_ms
    }

    async fn repeat(&self, id: &str, probe: &Probe, args: &[String]) {
        let limit = Duration::from_millis(match probe.timeout_ms {
            0 if args.is_empty() => DEFAULT_TIMEOUT_MS,
            0 => SCRIPT_TIMEOUT_MS,
            given => given,
        });
        let mut streak = Streak::default();
        loop {
            let began = Instant::now();
            let finding = match args.is_empty() {
                true => self.connector.probe(probe, limit).await,
                false => script::check(args, limit).await,
            };
            if finding.is_none() && !args.is_empty() {
                self.warn("a script has to wait", "the agent lacks files, processes or memory");
                sleep(RETRY_SCRIPT_AFTER).await;
                continue;
            }
            let current = self.state().local.reports.status(id);
            // A late result shows a pause of the agent, and nothing about the service.
            if began.elapsed() <= limit + Duration::from_millis(LATE_BY_MS)
                && let Some((found, output)) = finding
                && let Some(status) = streak.count(probe, found, current)
            {
                self.note(id, status, &output);
            }
            sleep(Duration::from_millis(probe.interval_ms.max(INTERVAL_MS_MIN))).await;
        }
    }

    /// While the members are away, the alias keeps its status.
    async fn follow(&self, id: &str, node: &str, instance: &str, source: &Source) {
        let mut index = 0;
        loop {
            let read = |path: &str| {
                MemberCall::new(
                    Method::GET,
                    &format!("{path}/{}?stale&wait=30s", escaped(node)),
                    self.token_for(source),
                )
            };
            if let Ok(response) = self.members.send(&read("health/node").after(index)).await
                && let Ok(listed) = self.members.send(&read("catalog/node")).await
                && !response.status().is_server_error()
                && !listed.status().is_server_error()
            {
                index = index_of(&response).unwrap_or(0);
                let [checks, listed] =
                    [response, listed].map(|it| json_of(&it).unwrap_or_default());
                let exists = listed.is_object()
                    && (instance.is_empty() || listed["Services"][instance].is_object());
                let (status, output) =
                    aliased(exists && checks.is_array(), worst(&checks, instance));
                self.note(id, status, &output);
            }
            sleep(ALIAS_EVERY).await;
        }
    }

    fn note(&self, id: &str, status: Status, output: &str) {
        let mut state = self.state();
        let has_new_output = state.local.reports.get(id).is_some_and(|it| {
            it.output != output
                && (it.output.is_empty() || state.settings.files.outputs_every.is_zero())
        });
        if state.local.note(id, status, output, self.clock.now_ms()) {
            tracing::info!(check = %id, status = status.word(), "a check has a new status");
            self.needs_tick.notify_one();
            self.needs_save.notify_one();
        } else if !has_new_output || state.local.reports.output_bytes_max == 0 {
            return;
        }
        self.needs_sync.notify_one();
    }
}

/// The status and the name of the worst among a node's checks that count for an instance.
fn worst<'a>(checks: &'a Value, instance: &str) -> Option<(Status, &'a str)> {
    let counted =
        checks.as_array()?.iter().filter(|it| it["ServiceID"] == "" || it["ServiceID"] == instance);
    counted
        .filter_map(|it| Some((Status::of_word(it["Status"].as_str()?)?, it["Name"].as_str()?)))
        .max()
}
